//! The mmapped copy-on-write B+tree.
//!
//! One file holds four ordered maps that change together in one transaction. A commit publishes
//! the new state in memory, at once for all cores; a checkpoint makes a published state durable.
//! After a crash, the server replays from the log what was committed after the newest checkpoint.
//!
//! ```text
//! Writer::begin -> Txn (insert, remove) -> commit: published root  <- Reader::pin (any core)
//! Writer::checkpoint -> CheckpointJob::run (checkpoint thread) -> Writer::finish_checkpoint
//! ```

mod api;
mod check;
mod checkpoint;
#[cfg(any(test, feature = "sim"))]
pub mod counting;
mod edit;
mod entry_size;
mod inspect;
mod leaf_fill;
mod live_pages;
#[expect(unsafe_code, reason = "pages that threads share")]
mod memory;
mod meta_pages;
#[cfg(any(test, feature = "sim"))]
pub mod model;
pub(crate) mod open;
mod options;
mod page_source;
mod plan;
mod planner;
mod probe;
mod read;
mod read_only;
pub(crate) mod scrub;
mod space;
mod together;
mod txn;
mod version;
mod write_buffer;
mod writer;

pub use api::{
    Interval, LOOKUP_BATCH_KEYS, Removed, ScanMode, TREES, TreeError, TreeId, TreeRead, TreeWrite,
};
pub use check::{CheckReport, check};
pub use checkpoint::{CheckpointDone, CheckpointJob, CheckpointStep};
pub use entry_size::{entry_bytes, leaf_bytes};
pub use inspect::{CellDump, Inspector, PageDump};
pub(crate) use memory::HINT_BITS;
pub use memory::{HintSlot, Hints, READERS_MAX, Reader, Snapshot};
pub use open::{TreeHandle, open};
pub use options::TreeOptions;
pub use plan::EditPlan;
pub use probe::{Probe, SeenPages};
pub use read_only::{open_read_only, open_without_keys, read_user_data};
pub use scrub::{Scrub, ScrubReport};
pub use txn::Txn;
pub use write_buffer::finder::{Finder, FoundKeys};
pub use write_buffer::flush::{FlushPlan, TrimPlan};
pub use writer::{TreeStats, Writer};
