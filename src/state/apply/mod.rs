//! Implements the key-value API on the store.
//!
//! A front checks each request with [`validate`] when it admits it. It serves reads itself from a
//! published root ([`range()`], [`TxnReader`]). Writes arrive in the order of the log. The
//! [`StateMachine`] runs each of them with [`execute()`], many in one transaction of the tree, and
//! publishes the result. [`mod@execute`] contains the table of all commands.
//!
//! The outcome of a write depends only on the request and on the log before it. The one exception
//! is disk space (see [`StateMachine`]).

mod access;
mod alarm;
mod atomic;
mod audit;
mod bump;
mod command;
mod compaction_hash;
mod counts;
mod damage;
mod delete_range;
mod entry;
mod entry_runner;
mod envelope;
pub mod execute;
mod failure;
mod history_hash;
mod intervals;
mod lease;
mod lease_reader;
mod look_ahead;
mod member;
mod open_txn;
mod outcome;
mod progress;
mod purge;
mod put;
mod range;
pub mod replicated_limits;
mod response_limit;
mod restore;
mod sessions;
mod space_estimate;
mod state_machine;
mod store;
mod txn;
mod user_check;
mod users;
pub mod validate;

#[cfg(test)]
mod tests;

pub use alarm::{alarms, is_raised};
pub use atomic::{ClaimCursors, ClaimedKeys};
pub use bump::BumpCommand;
pub use command::{Action, Command, DecodeError};
pub use compaction_hash::CompactionHash;
pub use counts::Counts;
pub use damage::Damage;
pub use entry::{Entry, ResponseBudget};
pub use envelope::{Envelope, Origin, SessionTag, TagVersion};
pub use execute::execute;
pub use failure::Failure;
pub use history_hash::{HistoryHash, hash_change};
pub use lease::LeaseChange;
pub use lease_reader::LeaseReader;
pub use look_ahead::keys_of_batch;
pub use member::{
    RecordChange, RosterChange, awaits_auth_setup, change_roster, history_id, history_in,
    lineage_in, lineage_record, member_record, parent, record_auth_setup, roster_record,
    set_history_id, set_lineage, set_parent, vacancy_records, version_floor,
};
pub use outcome::{Outcome, OutcomeKind, ReturnedCommand, SessionReply};
pub use progress::{BYTES_PER_STEP, CommandProgress, ExecutionState, RemainingKeys};
pub use purge::{BatchStart, Purge, PurgeWork};
pub use range::{
    PageCounts, PairSize, RangeReader, RangeWalk, StopReason, key_only, push_pair, range,
    with_api_pair,
};
pub use restore::{
    RestoreError, RestorePurpose, check_state, check_store, event_problem, finish_restore,
    restore_batch, restore_state_batch, set_restored_revision, with_stored_form,
};
pub use sessions::{SessionCommand, Sessions};
pub use space_estimate::{LargeChange, SpaceEstimate, large_changes};
pub use state_machine::{BatchLimits, StateMachine};
pub use store::{Store, StoreTxn};
pub use txn::{
    ReadCheck, TxnReader, check_reads, deletes_intervals, has_atomic_ops, is_read_only,
    is_serializable, may_be_costly,
};
pub use users::change_users;
