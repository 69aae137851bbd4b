//! Collects the writes of a front into log entries, and keeps track of the waiting requests.
//!
//! A front adds each write to its `BatchBuilder`, and registers the client in its
//! [`waiters::Waiters`]. Once per turn it sends the batch to the replica, where it becomes the
//! data of one log entry without being encoded again. [`reads`] collects the reads that need a
//! confirmation by the quorum.

pub mod waiters;

pub mod reads;

/// The number of a front of this server, from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FrontId(pub u16);
