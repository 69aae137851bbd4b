//! The ids of a front's connections and of what belongs to them.

/// The id of a connection within its front; never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    slot: u32,
    generation: u32,
}

impl ConnectionId {
    /// An id that no connection has.
    const NONE: ConnectionId = ConnectionId {
        slot: u32::MAX,
        generation: 0,
    };

    pub(crate) fn new(slot: usize, generation: u32) -> ConnectionId {
        ConnectionId {
            // The cast loses nothing, because the slab of connections has only a few entries more than
            // `CONNECTIONS_PER_FRONT`.
            slot: slot as u32,
            generation,
        }
    }

    /// Returns the connection's index among the front's connections. It is small, and reused later.
    pub fn slot(self) -> usize {
        self.slot as usize
    }

    pub(crate) fn generation(self) -> u32 {
        self.generation
    }
}

/// The id of a lock workflow; never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockWorkflowId(pub(crate) u64);

/// The id of a request that waits for a claim. Later requests have higher ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimWaitId(pub(crate) u64);

impl ClaimWaitId {
    pub const BEFORE_FIRST: ClaimWaitId = ClaimWaitId(0);
}

/// The id of a queue while requests wait for its items; never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId(pub(crate) u64);

/// The owner of a watch stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchOwner {
    pub connection: ConnectionId,
    /// The id in the frames of the stream.
    pub stream: u64,
    /// The lock workflow that uses the stream, if any. It receives the events instead of the
    /// client.
    pub lock_workflow: Option<LockWorkflowId>,
}

impl WatchOwner {
    /// Returns the owner of the stream that watches a queue for the front itself. It has no connection.
    pub fn of_queue(queue: QueueId) -> WatchOwner {
        WatchOwner {
            connection: ConnectionId::NONE,
            stream: queue.0,
            lock_workflow: None,
        }
    }

    /// Returns the queue that was passed to [`WatchOwner::of_queue`]; `None` for a client's stream.
    #[inline]
    pub fn queue(self) -> Option<QueueId> {
        (self.connection == ConnectionId::NONE).then_some(QueueId(self.stream))
    }
}

/// The id that no request has. An error with this id concerns the whole connection.
pub const NO_REQUEST: u64 = 0;
