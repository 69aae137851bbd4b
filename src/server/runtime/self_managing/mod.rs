//! Carries out what `quoin_node::cluster::self_managing` decides, on the thread `quoin-steward`.
//!
//! At its start, such a server makes a `plan`. If it may run its store, the `caretaker` looks after it. Otherwise
//! the server runs on a placeholder store, so that probes and other servers get answers, and the `waiting_room`
//! asks the others until something can be done. Whatever changes the data directory ends with a restart of the
//! process. `premises` has what all of them need, and `archive` runs `quoinctl`.

mod archive;
mod caretaker;
mod plan;
mod premises;
mod waiting_room;

pub use plan::Plan;
pub use premises::Premises;
