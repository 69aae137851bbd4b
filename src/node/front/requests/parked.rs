//! What a front keeps of parked requests, and why they wait.

use super::ids::ConnectionId;
use quoin_etcd::Method;
use quoin_etcd::maintenance::SnapshotRequest;
use quoin_node_base::loading::PageWait;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::wire::Kind;
use quoin_state::command::CommandKind;

/// Why requests are parked. Whatever ends a wait must not itself wait for a parked request, or the two could wait for
/// each other for ever. Each variant says why that cannot happen.
#[derive(Debug, Clone, Copy)]
pub enum Reason {
    /// The member may be behind. The replica ends each read barrier, with or without a quorum, and needs nothing from
    /// the front for that.
    Barrier,
    /// These pages are not in memory. A load thread reads them, which needs only the disk.
    Pages(PageWait),
    /// The response needs at least this many bytes of memory, which are reserved for it when they are free. This cannot
    /// deadlock: a request holds no such memory while it waits for some, and a request that holds some waits only for
    /// the replica, the disk, the throttle or its own client.
    ///
    /// The later commands of a native connection wait behind a command with this reason.
    Memory(usize),
    /// The write of a heavy writer yields to watches that are far behind, and then waits as for [`Reason::Throttle`].
    Watches,
    /// A pipelined write yields to light writers. Neither they nor watches need this write to make progress, and both
    /// waits end after `WRITE_QUEUE_MS` in any case.
    ///
    /// The later commands of its connection wait behind it, but reads and renewals pass.
    Throttle,
}

/// What to do when the wait has ended.
#[derive(Debug)]
pub enum Work {
    /// Serve the run that the waiter has.
    Gets {
        /// The number of gets in the run when it was parked. They count as that many items of the connection's turn in
        /// the queue of ready work.
        count: usize,
    },
    /// Serve the read of keys or leases that the body has in the native form.
    Read {
        kind: Kind,
        /// Whether the response is a stream of messages.
        streamed: bool,
    },
    /// Answer the question about users or roles whose message is the body.
    AuthQuery(Method),
    /// Pass the call whose message is the body through the gate again.
    Call(Method),
    /// Pass the native requests in this many bytes of the connection's input through the gate again. The frames stay in
    /// the input, which is paused until the barrier has ended.
    Frames(usize),
    Hash {
        revision: i64,
        all: bool,
    },
    Snapshot(SnapshotRequest),
    ListMembers,
    Defragment,
    /// Propose the command that the body has in the form of the log.
    Command(Command),
}

/// The format in which `Maintenance/Snapshot` sends the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotFormat {
    /// The format of docs/reference/formats.md.
    Quoin,
    /// The same with values as they are stored, and without the SHA-256 at its end.
    AsStored,
    /// Like `AsStored`, without the zeros that pad compressed values.
    Unpadded,
    /// A bbolt file, as etcd sends it.
    Etcd,
}

/// A command without its body.
#[derive(Debug)]
pub struct Command {
    pub envelope: Vec<u8>,
    pub kind: CommandKind,
    pub may_change_much: bool,
}

/// One or more consecutive requests of a connection that wait together.
#[derive(Debug)]
pub struct Parked {
    /// If this waiter is gone, the requests have expired or were cancelled, and the record is dropped.
    pub waiter: WaiterId,
    pub connection: ConnectionId,
    pub reason: Reason,
    /// When the wait began.
    pub since_ns: u64,
    pub work: Work,
    pub body: Vec<u8>,
}

impl Parked {
    /// Returns the bytes of memory that the record uses.
    pub fn bytes(&self) -> usize {
        size_of::<Parked>() + self.body.len()
    }
}
