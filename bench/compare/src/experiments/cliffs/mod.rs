//! Ordinary workloads whose cost can multiply, or that can reach a limit of the server.
//!
//! Each runs over gRPC on a new server. A call that is refused or hangs is counted, and the workload
//! still has its figure. A wrong response is an error.

mod conditions;
mod defrag;
pub mod failures;
pub mod fixture;
pub mod keys;
mod pages;
mod transactions;
mod watches;

use super::Experiment;

/// The name that selects all of these rows.
pub const GROUP: &str = "cliffs";

/// Many streams resume watches from an old revision.
pub const RESUME: Experiment =
    Experiment::on_servers("cliffs-resume", watches::resume).in_group(GROUP);

/// A list in pages, at an old revision.
pub const PAGES: Experiment = Experiment::on_servers("cliffs-pages", pages::list).in_group(GROUP);

/// Thousands of watch streams on one connection.
pub const STREAMS: Experiment =
    Experiment::on_servers("cliffs-streams", watches::share_connection).in_group(GROUP);

/// One transaction with a large response.
pub const LARGE_TXN: Experiment =
    Experiment::on_servers("cliffs-large-txn", transactions::large).in_group(GROUP);

/// Many transactions whose responses are large together.
pub const MANY_TXNS: Experiment =
    Experiment::on_servers("cliffs-many-txns", transactions::many).in_group(GROUP);

/// Many equal conditions on large values.
pub const CONDITIONS: Experiment =
    Experiment::on_servers("cliffs-conditions", conditions::empty_operands).in_group(GROUP);

/// Many different conditions on large values.
pub const OPERANDS: Experiment =
    Experiment::on_servers("cliffs-operands", conditions::long_operands).in_group(GROUP);

/// Defragmentations beside a watcher that has stopped reading.
pub const DEFRAG: Experiment =
    Experiment::on_servers("cliffs-defrag", defrag::beside_stalled_watch).in_group(GROUP);
