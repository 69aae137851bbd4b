//! The records of the audit log. docs/reference/audit-log.md describes them.
//!
//! - `changes` records what the applier changes, and `clients` what a front permits and refuses.
//! - Both collect their records in a `batch`, which leaves the worker once per turn.
//! - `lines` turns batches into lines of JSON, on the writer's thread; `fields` keeps bytes data.
//! - `query` finds the lines about a key.
//!
//! `runtime::audit` has the files.

mod batch;
mod calls;
mod changes;
mod clients;
mod fields;
mod lines;
mod query;

pub use batch::{Author, Batch, Event, Position};
pub use calls::{Call, request_name};
pub use changes::ChangeRecorder;
pub use clients::ClientRecorder;
pub use fields::JsonFields;
pub use lines::LineFormatter;
pub use query::{Cursor, Page, Query};
