//! The intervals of clocks and schedulers, and the time limits of a start and a stop.

/// Default of `--heartbeat-interval`, the length of one Raft tick.
pub const HEARTBEAT_MS_DEFAULT: u64 = 100;
/// After this many election timeouts without a leader, the server ends the streams that require a
/// leader, as in etcd, and refuses the requests that wait for one.
pub const LEADERLESS_ELECTION_TIMEOUTS: u64 = 3;
/// For this long after an election, a request that needs a higher cluster version waits for members that have yet to
/// publish theirs.
pub const VERSIONS_WAIT_MS: u64 = 3_000;
/// Interval of the clock ticks of a worker that is not idle. A tick may wait half as long again for a
/// turn that it can share.
pub const TICK_MS: u64 = 25;
/// Scheduler time slice of the threads that handle writes: the kernel's shortest, so that they run
/// soon after they wake.
pub const SLICE_NS: u64 = 100_000;
/// Clients that connect during the start wait at most this long until the server is ready, as in
/// etcd. After that, the server accepts them, but can serve only requests that need no leader.
pub const START_CLIENTS_MS: u64 = 5_000;
/// How long a server that stops waits for requests that are on their way: until gRPC clients have
/// confirmed that they send no more, and native clients without the notice *going away* are quiet.
pub const STOP_CALLS_MS: u64 = 1_000;
/// How long a server that stops waits for the uploads over HTTP that make progress.
pub const STOP_UPLOADS_MS: u64 = 3_000;
/// A native client is quiet if it has sent and received nothing for this long.
pub const STOP_QUIET_MS: u64 = 50;
/// After a signal has begun a graceful stop, further signals are ignored for this long: `timeout`
/// and service managers send one signal to the process and another to its process group.
pub const STOP_REPEAT_MS: u64 = 2_000;
/// How long a graceful stop may take before the process exits anyway.
pub const STOP_DEADLINE_MS: u64 = 30_000;
