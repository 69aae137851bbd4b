//! The forms of a request on its way through a front: an `operation` once it is decoded, a `get` if it can join a run,
//! and a `parked` record while it waits. `ids` names whom it belongs to.

pub mod get;
pub mod ids;
pub mod operation;
pub mod parked;
