//! The deadline of one lease, and the steps from its grant to its end.

use quoin_protocol::api::GrantedLease;

/// The remaining time of a lease is written to the Raft log at intervals of half its TTL, but of at
/// least this many and at most [`LEASE_STEP_MAX_S`] seconds. A restart therefore extends a lease by
/// little more than one interval. Leases with a TTL up to this minimum start again with their full
/// TTL.
const LEASE_STEP_MIN_S: i64 = 60;
/// The longest interval, in seconds, at which the remaining time of a lease is written to the Raft
/// log.
const LEASE_STEP_MAX_S: i64 = 300;

const SECOND: u64 = 1_000_000_000;

// The deadlines that stand for states. No real deadline is this early, because the shortest lease lasts
// a second.
const EXPIRED: u64 = 0;
const EXPIRING: u64 = 1;

/// Returns how many seconds of a lease may pass before its remaining time is logged: half of the
/// TTL, but at least one minute and at most five.
pub fn checkpoint_step_s(ttl: i64) -> i64 {
    (ttl / 2).clamp(LEASE_STEP_MIN_S, LEASE_STEP_MAX_S)
}

/// How far a lease is from its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseState {
    /// It can be renewed.
    Live,
    /// It has expired, and its end is not proposed yet.
    Expired,
    /// Its end is proposed, and not yet applied.
    Expiring,
}

/// One lease. There may be millions, so it takes only 40 bytes, including its id.
#[derive(Debug, Clone, Copy)]
pub struct Lease {
    pub granted_at: u64,
    /// The seconds that a renewal grants.
    pub ttl: i64,
    /// The remaining seconds according to the log, including what is proposed and not yet applied.
    /// A new leader would give the lease this much time.
    logged_remaining: i64,
    /// The time at which the lease expires, or `EXPIRED` or `EXPIRING`.
    deadline_ns: u64,
}

const _: () = assert!(size_of::<Lease>() == 32);

impl Lease {
    /// Returns a lease that expires `logged_remaining` seconds from now.
    pub fn new(granted_at: u64, ttl: i64, logged_remaining: i64, now_ns: u64) -> Lease {
        Lease {
            granted_at,
            ttl,
            logged_remaining,
            deadline_ns: after(now_ns, logged_remaining),
        }
    }

    /// Returns how commands name this lease, which has this id.
    pub fn granted(&self, id: i64) -> GrantedLease {
        let granted_at = self.granted_at;
        GrantedLease { id, granted_at }
    }

    pub fn state(&self) -> LeaseState {
        match self.deadline_ns {
            EXPIRED => LeaseState::Expired,
            EXPIRING => LeaseState::Expiring,
            _ => LeaseState::Live,
        }
    }

    pub fn is_live(&self) -> bool {
        self.state() == LeaseState::Live
    }

    /// Returns when the lease expires; a time long past if it is not live.
    pub fn deadline_ns(&self) -> u64 {
        self.deadline_ns
    }

    /// Returns the whole seconds until the deadline.
    pub fn seconds_left(&self, now_ns: u64) -> i64 {
        let left = self.deadline_ns.saturating_sub(now_ns) / SECOND;
        i64::try_from(left).unwrap_or(i64::MAX)
    }

    /// Returns when the lease has to be checked unless it is renewed: when its remaining time has
    /// to be logged, or when it expires.
    pub fn wake_ns(&self) -> u64 {
        let left = self.logged_remaining - checkpoint_step_s(self.ttl);
        if left > 0 {
            self.deadline_ns.saturating_sub(seconds_ns(left))
        } else {
            self.deadline_ns
        }
    }

    /// Gives the lease its full TTL from now on.
    pub fn renew(&mut self, now_ns: u64) {
        debug_assert!(self.is_live(), "an expired lease never comes back");
        self.deadline_ns = after(now_ns, self.ttl);
    }

    /// Returns whether the log gives the lease another time than its full TTL.
    pub fn has_logged_time(&self) -> bool {
        self.logged_remaining != self.ttl
    }

    /// Records that the remaining time is about to be logged, and returns it in seconds.
    pub fn log_remaining_time(&mut self, now_ns: u64) -> i64 {
        let left_ns = self.deadline_ns - now_ns;
        let left = i64::try_from(left_ns.div_ceil(SECOND)).unwrap_or(i64::MAX);
        self.logged_remaining = left.min(self.logged_remaining);
        self.logged_remaining
    }

    /// Records that the log is about to give the lease its full TTL again.
    pub fn clear_logged_time(&mut self) {
        self.logged_remaining = self.ttl;
    }

    /// Records that the deadline has passed.
    pub fn expire(&mut self) {
        debug_assert_eq!(self.state(), LeaseState::Live);
        self.deadline_ns = EXPIRED;
    }

    /// Records that the end of the lease is proposed.
    pub fn propose_expiry(&mut self) {
        debug_assert_eq!(self.state(), LeaseState::Expired);
        self.deadline_ns = EXPIRING;
    }

    /// Records that the proposal to end the lease was not made, or has failed.
    pub fn take_back_expiry(&mut self) {
        debug_assert_eq!(self.state(), LeaseState::Expiring);
        self.deadline_ns = EXPIRED;
    }
}

fn seconds_ns(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(SECOND)
}

/// Returns the time `seconds` after `now_ns`, or the last time that the clock can show, 584 years
/// ahead, if that is earlier.
fn after(now_ns: u64, seconds: i64) -> u64 {
    now_ns.saturating_add(seconds_ns(seconds))
}
