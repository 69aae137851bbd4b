//! Carries out what `quoin_node::cluster::self_managing` decides, on the thread `quoin-reconcile`.
//!
//! At its start, such a server makes a `plan`. If it may run its store, the `member_monitor` looks after it. Otherwise
//! the server runs on a placeholder store, so that probes and other servers get answers, and the `bootstrap`
//! asks the others until something can be done. Whatever changes the data directory ends with a restart of the
//! process. `context` has what all of them need, and `archive` runs `quoinctl`.

mod archive;
mod bootstrap;
mod context;
mod member_monitor;
mod plan;

pub use context::Context;
pub use plan::Plan;
