//! The deadlines of all leases; see the parent module.

use quoin_protocol::api::GrantedLease;
use quoin_state::limits;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

const SECOND: u64 = 1_000_000_000;

/// The deadline of an expired lease whose end is not proposed yet. (No real deadline is this early,
/// because the shortest lease lasts a second.)
const EXPIRED: u64 = 0;
/// The deadline of an expired lease whose end is proposed and not yet applied.
const EXPIRING: u64 = 1;

/// Returns how many seconds of a lease may pass before its remaining time is logged: half of the
/// TTL, but at least one minute and at most five.
pub fn checkpoint_step_s(ttl: i64) -> i64 {
    (ttl / 2).clamp(limits::LEASE_STEP_MIN_S, limits::LEASE_STEP_MAX_S)
}

/// One lease. There may be millions, so it takes only 40 bytes, including its id.
#[derive(Debug, Clone, Copy)]
struct Lease {
    granted_at: u64,
    /// The seconds that a renewal grants.
    ttl: i64,
    /// The remaining seconds according to the log, including what is proposed and not yet applied.
    /// A new leader would give the lease this much time.
    logged_remaining: i64,
    /// The time at which the lease expires, or `EXPIRED` or `EXPIRING`.
    deadline_ns: u64,
}

const _: () = assert!(size_of::<Lease>() == 32);

impl Lease {
    fn renew(&mut self, now_ns: u64) {
        self.deadline_ns = after(now_ns, self.ttl);
    }

    /// Returns when the lease has to be checked unless it is renewed: when its remaining time has
    /// to be logged, or when it expires.
    fn wake_ns(&self) -> u64 {
        let left = self.logged_remaining - checkpoint_step_s(self.ttl);
        if left > 0 {
            self.deadline_ns.saturating_sub(seconds_ns(left))
        } else {
            self.deadline_ns
        }
    }

    fn is_expired(&self) -> bool {
        self.deadline_ns <= EXPIRING
    }
}

/// Changes for the leader to propose.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct LeaseProposals {
    /// Leases that have expired.
    pub expire: Vec<GrantedLease>,
    /// Leases with the remaining seconds to log; 0 means the full TTL.
    pub write: Vec<(GrantedLease, i64)>,
}

impl LeaseProposals {
    /// Returns whether there is nothing to propose.
    pub fn is_empty(&self) -> bool {
        self.expire.is_empty() && self.write.is_empty()
    }
}

/// The deadlines of a leader's leases. `A` identifies a waiter for the reply to a renewal.
#[derive(Debug)]
pub struct Lessor<A> {
    leases: BTreeMap<i64, Lease>,
    /// Time and lease id. Each lease has at least one timer, which is never too late. A timer that
    /// fires too early is set again, so a renewal does not need to change it.
    timers: BinaryHeap<Reverse<(u64, i64)>>,
    /// Expired leases, in the order in which they were found.
    expired_leases: VecDeque<GrantedLease>,
    /// The number of the first `expired_leases` that have to expire one by one.
    singly: usize,
    /// Leases whose remaining time is to be logged.
    to_checkpoint: VecDeque<(GrantedLease, i64)>,
    /// The number of leases that are `EXPIRING`.
    expiring: usize,
    /// The unanswered renewals of each lease, with their times of arrival. They wait for the end of
    /// the lease, or for the log entry that clears its remaining time.
    waiting: BTreeMap<i64, VecDeque<(u64, A)>>,
    /// How long clients wait for the answer to a renewal.
    request_limit_ns: u64,
    last_check_ns: u64,
    /// No lease expires before this time.
    hold_until_ns: u64,
}

impl<A: Copy> Lessor<A> {
    /// Creates an empty set of leases, for a member that becomes leader now. Clients wait for the
    /// answer to a renewal for `request_limit_ns` at most.
    pub fn new(request_limit_ns: u64, now_ns: u64) -> Lessor<A> {
        Lessor {
            leases: BTreeMap::new(),
            timers: BinaryHeap::new(),
            expired_leases: VecDeque::new(),
            singly: 0,
            to_checkpoint: VecDeque::new(),
            expiring: 0,
            waiting: BTreeMap::new(),
            request_limit_ns,
            last_check_ns: now_ns,
            hold_until_ns: 0,
        }
    }

    /// Returns the number of leases.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Returns whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Adds a lease that was just granted, or that was read from the store. `logged_remaining` are
    /// the remaining seconds according to the log.
    pub fn add(&mut self, lease: GrantedLease, ttl: i64, logged_remaining: i64, now_ns: u64) {
        let entry = Lease {
            granted_at: lease.granted_at,
            ttl,
            logged_remaining,
            deadline_ns: after(now_ns, logged_remaining),
        };
        let before = self.leases.insert(lease.id, entry);
        assert!(before.is_none(), "a lease is granted while it exists");
        self.timers.push(Reverse((entry.wake_ns(), lease.id)));
        self.prune_timers();
    }

    #[cfg(test)]
    pub(super) fn timers_len(&self) -> usize {
        self.timers.len()
    }

    /// Removes the lease with that id. Its waiters receive a remaining time of 0.
    pub fn revoked(&mut self, id: i64, mut respond: impl FnMut(A, i64)) {
        if let Some(lease) = self.leases.remove(&id) {
            self.expiring -= usize::from(lease.deadline_ns == EXPIRING);
            for (_, waiter) in self.waiting.remove(&id).unwrap_or_default() {
                respond(waiter, 0);
            }
            self.prune_timers();
        }
    }

    /// Removes this lease, unless its id now belongs to another lease.
    pub fn expired(&mut self, lease: GrantedLease, respond: impl FnMut(A, i64)) {
        if self.find(lease).is_some() {
            self.revoked(lease.id, respond);
        }
    }

    /// Records that the remaining seconds of a lease were logged; 0 means the full TTL. In that
    /// case the renewals that waited are answered, and the lease has its full TTL from now on.
    pub fn written(
        &mut self,
        lease: GrantedLease,
        remaining: i64,
        now_ns: u64,
        mut respond: impl FnMut(A, i64),
    ) {
        let Some(entry) = self.find(lease) else {
            return;
        };
        if remaining != 0 || entry.is_expired() {
            return;
        }
        entry.renew(now_ns);
        let ttl = entry.ttl;
        for (_, waiter) in self.waiting.remove(&lease.id).unwrap_or_default() {
            respond(waiter, ttl);
        }
    }

    fn find(&mut self, lease: GrantedLease) -> Option<&mut Lease> {
        let entry = self.leases.get_mut(&lease.id);
        entry.filter(|entry| entry.granted_at == lease.granted_at)
    }

    /// Gives a lease its full time again when a renewal arrives. [`Lessor::keep_alive`] returns the
    /// reply later, when it may be sent.
    pub fn extend(&mut self, id: i64, now_ns: u64) {
        let lease = self.leases.get_mut(&id);
        if let Some(lease) = lease.filter(|lease| !lease.is_expired()) {
            lease.renew(now_ns);
        }
    }

    /// Renews a lease. Returns its remaining seconds, or 0 if it does not exist. Returns `None` if
    /// the reply follows later: for an expired lease, after its deletion; for a lease whose
    /// remaining time is in the log, after the log entry that clears it.
    pub fn keep_alive(&mut self, id: i64, waiter: A, now_ns: u64) -> Option<i64> {
        let Some(lease) = self.leases.get_mut(&id) else {
            return Some(0);
        };
        if !lease.is_expired() {
            lease.renew(now_ns);
            // If another renewal is waiting, the logged time is already being cleared.
            let settled = !self.waiting.contains_key(&id);
            if settled && lease.logged_remaining == lease.ttl {
                return Some(lease.ttl);
            }
            if settled {
                lease.logged_remaining = lease.ttl;
                let granted_at = lease.granted_at;
                self.to_checkpoint
                    .push_back((GrantedLease { id, granted_at }, 0));
            }
        }
        // Drop renewals whose clients have given up. Otherwise waiters would pile up while nothing
        // can be logged.
        let waiters = self.waiting.entry(id).or_default();
        let limit_ns = self.request_limit_ns;
        let is_over = |(since_ns, _): &(u64, A)| now_ns >= since_ns + limit_ns;
        while waiters.front().is_some_and(is_over) {
            waiters.pop_front();
        }
        waiters.push_back((now_ns, waiter));
        None
    }

    /// Returns whether [`Lessor::keep_alive`] would return the full time of a lease at once: the
    /// lease has not expired, and the log does not contain its remaining time.
    pub fn can_renew(&self, id: i64) -> bool {
        let lease = self.leases.get(&id);
        let is_complete =
            |lease: &Lease| !lease.is_expired() && lease.logged_remaining == lease.ttl;
        lease.is_some_and(is_complete) && !self.waiting.contains_key(&id)
    }

    /// Returns the whole seconds that a lease has left; `None` if it does not exist.
    pub fn seconds_left(&self, id: i64, now_ns: u64) -> Option<i64> {
        let lease = self.leases.get(&id)?;
        let left = lease.deadline_ns.saturating_sub(now_ns) / SECOND;
        Some(i64::try_from(left).unwrap_or(i64::MAX))
    }

    /// Returns the deadline and id of every lease.
    pub fn deadlines(&self) -> Vec<(u64, i64)> {
        let leases = self.leases.iter();
        leases.map(|(id, lease)| (lease.deadline_ns, *id)).collect()
    }

    /// Finds leases that have expired, or whose remaining time has to be logged; a bounded number
    /// in each call.
    ///
    /// The caller must have processed all received renewals before. After a stall some may still be
    /// in sockets, so no lease expires for a moment.
    pub fn expire_due(&mut self, now_ns: u64) {
        let stalled_ns = now_ns.saturating_sub(self.last_check_ns);
        self.last_check_ns = now_ns;
        let (hold_ns, pause_ns) = (limits::LEASE_HOLD_MS * MS, limits::LEASE_HOLD_PAUSE_MS * MS);
        let is_pause_over = self.hold_until_ns == 0 || now_ns >= self.hold_until_ns + pause_ns;
        if stalled_ns >= limits::LEASE_STALL_MS * MS && is_pause_over {
            self.hold_until_ns = now_ns + hold_ns;
        }
        if now_ns < self.hold_until_ns {
            return;
        }
        for _ in 0..limits::LEASE_TIMERS_PER_TURN {
            let Some(&Reverse((at_ns, id))) = self.timers.peek() else {
                return;
            };
            if at_ns > now_ns {
                return;
            }
            self.timers.pop();
            self.wake(id, now_ns);
        }
    }

    fn wake(&mut self, id: i64, now_ns: u64) {
        let Some(lease) = self.leases.get_mut(&id) else {
            return;
        };
        if lease.is_expired() {
            return;
        }
        let granted_at = lease.granted_at;
        let granted = GrantedLease { id, granted_at };
        if lease.deadline_ns <= now_ns {
            lease.deadline_ns = EXPIRED;
            self.expired_leases.push_back(granted);
            return;
        }
        if lease.wake_ns() <= now_ns {
            let left_ns = lease.deadline_ns - now_ns;
            let left = i64::try_from(left_ns.div_ceil(SECOND)).unwrap_or(i64::MAX);
            lease.logged_remaining = left.min(lease.logged_remaining);
            self.to_checkpoint
                .push_back((granted, lease.logged_remaining));
        }
        self.timers.push(Reverse((lease.wake_ns(), id)));
    }

    /// Returns the changes to propose now: a limited number, so that they do not delay other work.
    /// The caller must propose them, or return them with [`Lessor::put_back`].
    ///
    /// Leases expire only after the previous ones have ended. The log thus never contains expiries
    /// that together need more disk space than there is, although there is enough for each.
    pub fn take_proposals(&mut self) -> LeaseProposals {
        let mut proposals = LeaseProposals::default();
        let most = match self.singly {
            0 => limits::LEASES_EXPIRING_MAX,
            _ => 1,
        };
        while self.expiring == 0
            && proposals.expire.len() < most
            && let Some(lease) = self.expired_leases.pop_front()
        {
            self.singly = self.singly.saturating_sub(1);
            // A client may have revoked the lease in the meantime.
            if let Some(entry) = self.find(lease)
                && entry.deadline_ns == EXPIRED
            {
                entry.deadline_ns = EXPIRING;
                proposals.expire.push(lease);
            }
        }
        self.expiring += proposals.expire.len();
        let writes = self.to_checkpoint.len().min(limits::LEASE_WRITES_PER_TURN);
        proposals.write.extend(self.to_checkpoint.drain(..writes));
        proposals
    }

    /// Takes back changes that could not be proposed.
    pub fn put_back(&mut self, proposals: LeaseProposals) {
        for lease in proposals.expire.into_iter().rev() {
            if self.take_back_expiry(lease) {
                self.expired_leases.push_front(lease);
            }
        }
        for write in proposals.write.into_iter().rev() {
            self.to_checkpoint.push_front(write);
        }
    }

    /// Takes back expired leases that could not be proposed. All other expired leases are proposed
    /// before them.
    pub fn postpone(&mut self, expire: Vec<GrantedLease>) {
        for lease in expire {
            if self.take_back_expiry(lease) {
                self.expired_leases.push_back(lease);
            }
        }
    }

    /// Records that the expiry of a lease has met damage. The leases of a group are tried again one
    /// by one. A lease that fails alone stays, because its keys cannot be deleted.
    pub fn not_expired(&mut self, lease: GrantedLease, was_alone: bool) {
        if self.take_back_expiry(lease) && !was_alone {
            self.expired_leases.push_front(lease);
            self.singly += 1;
        }
    }

    /// Takes back the proposal to expire a lease; returns whether it has to be made again.
    fn take_back_expiry(&mut self, lease: GrantedLease) -> bool {
        let entry = self.find(lease);
        let Some(entry) = entry.filter(|entry| entry.deadline_ns == EXPIRING) else {
            return false;
        };
        entry.deadline_ns = EXPIRED;
        self.expiring -= 1;
        true
    }

    /// Returns when to call [`Lessor::expire_due`] next if nothing else happens.
    pub fn next_ns(&self) -> u64 {
        let can_end = !self.expired_leases.is_empty() && self.expiring == 0;
        if can_end || !self.to_checkpoint.is_empty() {
            return 0;
        }
        let first = self.timers.peek();
        let first = first.map_or(u64::MAX, |Reverse((at_ns, _))| *at_ns);
        first.max(self.hold_until_ns)
    }

    /// Removes the timers of leases that no longer exist, once they outnumber the others. The total
    /// cost is thus proportional to the number of timers that were ever created.
    fn prune_timers(&mut self) {
        if self.timers.len() <= 2 * self.leases.len() + TIMERS_MIN {
            return;
        }
        let live = self.leases.iter().filter(|(_, lease)| !lease.is_expired());
        self.timers = live
            .map(|(id, lease)| Reverse((lease.wake_ns(), *id)))
            .collect();
    }
}

/// With fewer timers than this, none are removed.
const TIMERS_MIN: usize = 1024;

const MS: u64 = 1_000_000;

fn seconds_ns(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(SECOND)
}

/// Returns the time `seconds` after `now_ns`, or the last time that the clock can show, 584 years
/// ahead, if that is earlier.
fn after(now_ns: u64, seconds: i64) -> u64 {
    now_ns.saturating_add(seconds_ns(seconds))
}
