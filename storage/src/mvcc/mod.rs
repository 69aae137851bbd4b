//! Multi-version concurrency control on top of the tree: reads at any retained revision, and
//! compaction.
//!
//! Three trees hold the data, and they change in one transaction:
//! - The *key tree* maps each key to the state after its latest event ([`KeyMetadata`]). The entries
//!   of live keys are counted.
//! - The *revision tree* maps revisions to events. Every entry is counted.
//! - The *state tree* holds small state, such as leases and alarms ([`state`]).
//!
//! Every event points to the previous event of the same key, and has a *jump* further back
//! (`jump`), so that a key's state at any retained revision is found in O(log versions) steps.
//! [`Meta`] records how far history reaches, what is compacted, and which log entries are applied.
//! It is stored as the tree's user data and so is part of every published root.
//!
//! A [`View`] reads, a [`WriteTxn`] makes one revision, [`compact`] and a [`Purger`] remove old
//! history. All are generic over the tree, and perform no I/O of their own.

mod check;
mod compact;
mod count;
mod dead;
mod error;
mod event;
mod find;
mod get_together;
mod jump;
mod key_history;
mod key_rebuild;
mod key_table;
pub mod lease;
mod live_events;
mod meta;
mod purge_progress;
mod read;
mod read_ahead;
mod record;
mod restore;
mod revision;
mod space_estimate;
pub mod state;
#[cfg(test)]
mod tests;
mod value;
mod varint;
mod write;

pub use check::check;
pub use compact::{Purger, compact, compact_step};
pub use count::KeyCounter;
pub use error::Error;
pub use event::{Event, KeyMetadata, KeyValue};
pub(crate) use key_rebuild::KeyRebuild;
pub use key_table::{KeyTable, SortedKeys};
pub use live_events::LiveEvents;
pub use meta::{BUMP_IS_DUE, CONF_STATE_MAX, EXTRA_MAX, Horizon, Meta, users_summary};
pub use read::{ScanItem, View};
pub use read_ahead::{READ_AHEAD_BYTES, ReadAhead};
pub use restore::restore_event;
pub use revision::{REVISION_MAX, Revision};
pub use space_estimate::{interval_delete_bytes, kept_value_bytes, lease_delete_bytes};
pub use value::{CompressedValue, Value};
pub(crate) use value::{ZSTD_LEVEL, ZSTD_MAGIC};
pub use write::{EVENT_COST, WriteTxn};
