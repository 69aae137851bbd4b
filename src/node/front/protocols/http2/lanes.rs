//! The streams of a connection that have a complete message, and wait for its turn or for capacity.
//!
//! Frames are decoded as they arrive, whatever waits here. So a renewal is found behind thousands of calls, and a call
//! that is cancelled while it waits is never executed.

use quoin_etcd::Method;
use quoin_http2::StreamId;
use std::collections::VecDeque;

/// Streams in the order in which they began to wait. A stream that ends stays in it, and is skipped.
pub type StreamQueue = VecDeque<StreamId>;

/// Removes the streams that have ended from a queue, once they are many. `open` is the number of all open streams.
#[inline]
pub fn prune(queue: &mut StreamQueue, open: usize, is_open: impl Fn(&StreamId) -> bool) {
    if queue.capacity() > 4 * open + 256 {
        queue.retain(is_open);
        queue.shrink_to_fit();
    }
}

/// The kind of message that waits. The lanes are served in this order, and each gets an equal part of the connection's
/// turn, so a flood in one starves no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    Renewals,
    /// The messages of watch streams.
    Messages,
    Calls,
    /// Writes may have long messages, which must not wait for a client that is slow to read its lists. A transaction
    /// may be a list itself, so puts do not wait behind transactions either.
    Puts,
    Transactions,
}

impl Lane {
    pub const ALL: [Lane; 5] = [
        Lane::Renewals,
        Lane::Messages,
        Lane::Calls,
        Lane::Puts,
        Lane::Transactions,
    ];

    pub fn of(method: Method) -> Lane {
        match method {
            Method::LeaseKeepAlive => Lane::Renewals,
            Method::Put | Method::Add | Method::Append => Lane::Puts,
            Method::Txn | Method::AtomicTxn | Method::Claim => Lane::Transactions,
            _ if method.is_stream() => Lane::Messages,
            _ => Lane::Calls,
        }
    }
}

#[derive(Debug, Default)]
pub struct Lanes([StreamQueue; Lane::ALL.len()]);

impl Lanes {
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(StreamQueue::is_empty)
    }

    pub fn of(&self, lane: Lane) -> &StreamQueue {
        &self.0[lane as usize]
    }

    pub fn of_mut(&mut self, lane: Lane) -> &mut StreamQueue {
        &mut self.0[lane as usize]
    }

    /// See [`prune`].
    pub fn prune(&mut self, open: usize, is_open: impl Fn(&StreamId) -> bool) {
        self.0
            .iter_mut()
            .for_each(|queue| prune(queue, open, &is_open));
    }
}
