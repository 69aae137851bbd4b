//! Transactions: which branches they take (`BranchPath`), what they may read ([`ReadLimit`]), the
//! check before they run, the decisions of their atomic operations, and their execution.

mod admission;
mod check;
mod condition;
mod cost;
mod decide;
mod kinds;
mod path;
mod reader;
mod run;
mod value_ranks;

pub use admission::{ReadCheck, check_reads};
#[cfg(test)]
pub(super) use cost::ReadLimit;
pub use kinds::{deletes_intervals, has_atomic_ops, is_read_only, is_serializable, may_be_costly};
pub(super) use path::PausedPath;
pub use reader::TxnReader;
pub(super) use run::write_txn;
