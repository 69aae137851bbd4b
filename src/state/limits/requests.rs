//! Limits on requests, leases, locks, elections and waits for claims.

use super::connections::REQUESTS;
use super::shared::SharedBudget;
use super::{KIB, MIB};

/// Default of `--max-request-bytes`: the largest request body, as in etcd.
pub const REQUEST_BYTES_DEFAULT: usize = 1536 * KIB;
/// The largest value that `--max-request-bytes` accepts. A write is also limited by
/// [`COMMAND_BYTES_MAX`](super::COMMAND_BYTES_MAX), which is slightly less.
pub const REQUEST_BYTES_CEILING: usize = 16 * MIB;
/// Allowance for the parts of a request other than keys and values.
pub const REQUEST_OVERHEAD_BYTES: usize = 512 * KIB;
/// The largest stream message through the JSON gateway, and the largest compressed message. The
/// limit does not depend on `--max-request-bytes`, because such a message is decoded in one go.
pub const WHOLE_MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_DEFAULT + REQUEST_OVERHEAD_BYTES;
/// Default of `--max-txn-ops`. The limit applies separately to the compares of a transaction and to
/// the operations of each branch.
pub const TXN_OPS_DEFAULT: usize = 128;
/// Returns how long a request may wait, as in etcd; the default is 7 s. After that, the client
/// receives a timeout, and the outcome is unknown.
pub const fn request_limit_ns(election_ns: u64) -> u64 {
    5_000_000_000 + 2 * election_ns
}

/// The maximum number of fronts of a server.
pub const FRONTS_MAX: u16 = 128;

/// If the replica's loop was stalled for this long, renewals may be waiting in sockets, so no lease
/// expires for [`LEASE_HOLD_MS`].
pub const LEASE_STALL_MS: u64 = 250;
/// No lease expires for this long after a stall.
pub const LEASE_HOLD_MS: u64 = 500;
/// Leases that expire together. The next ones expire when these are deleted.
pub const LEASES_EXPIRING_MAX: usize = 64;
/// Keys of the leases that expire together; a single lease may exceed the limit. Up to this number,
/// keys are deleted without a check for disk space: the applier pauses while less than
/// [`RESERVE_KEPT`](super::RESERVE_KEPT) of the reserve is left.
pub const LEASE_KEYS_PER_GROUP: u64 = 1_024;
/// If a message to another member contains this many replies to lease requests, further ones are
/// sent in another message.
pub const LEASE_REPLIES_PER_MESSAGE: usize = 65_536;

/// Open calls of the lock and election services, including those whose client has left and whose
/// key is not yet deleted. Further calls are refused.
pub const LOCK_CALLS: SharedBudget = REQUESTS;
/// How long a front caches the keys of a lock or election after their last use.
pub const KEYS_BY_AGE_MS: u64 = 10_000;
/// What a wait for a claim counts against [`LONG_CALL_BYTES`](super::LONG_CALL_BYTES) besides its prefixes: its own
/// memory, and that of its queue with two watches.
pub const CLAIM_WAIT_BYTES: usize = 1_536;
/// How long a woken consumer has to claim, before the front wakes the next. A claim takes a round trip and a sync.
pub const CLAIM_RECHECK_MS: u64 = 100;
/// A deadline or a recheck of a wait gets a timer only this long before it is due, because each turn sets that timer
/// anew. Even an idle worker has a turn within this time, for its clock tick.
pub const CLAIM_TIMER_MS: u64 = 250;
/// The requests of a front whose times are recorded, for traces and for the log.
pub const TIMED_REQUESTS: usize = 8_192;
/// The sampled requests that wait for the exporter, which holds at most as many again.
pub const QUEUED_TRACES: usize = 4_096;
/// How long a server that stops waits for the last export.
pub const TRACE_FLUSH_MS: u64 = 1_000;
