//! Where a request waits after the front has accepted it.
//!
//! Each such request has a `waiter` in `pending`. It either waits for the replica's reply, after it was sent in one of
//! the `batches`, or it is in `parking`: it has had no effect yet, and needs a read barrier, pages, memory or the
//! throttle first.

mod batches;
pub mod parking;
pub mod pending;
pub mod waiter;
