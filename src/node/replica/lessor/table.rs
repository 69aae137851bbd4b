//! The deadlines of all leases; see the parent module.

use super::deadline::{Lease, LeaseState};
use super::stalls::StallGuard;
use quoin_node_base::messages::LeaseDeadline;
use quoin_protocol::api::GrantedLease;
use quoin_state::limits;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

/// Lease timers checked in one turn.
const LEASE_TIMERS_PER_TURN: usize = 4_096;
/// Leases whose remaining time is written to the Raft log in one turn.
const LEASE_WRITES_PER_TURN: usize = 512;

/// With fewer timers than this, none are removed.
const TIMERS_MIN: usize = 1024;

/// The remaining seconds that are logged to give a lease its full TTL again.
const FULL_TTL: i64 = 0;

/// The remaining seconds in the reply to the renewal of a lease that does not exist.
const NO_LEASE: i64 = 0;

/// The time at which a lease has to be checked. Timers are ordered by their time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    at_ns: u64,
    id: i64,
}

impl Timer {
    /// Returns the next timer of a lease, for a heap that yields the earliest first.
    fn of(id: i64, lease: &Lease) -> Reverse<Timer> {
        let at_ns = lease.wake_ns();
        Reverse(Timer { at_ns, id })
    }
}

/// A renewal that is not answered yet.
#[derive(Debug)]
struct WaitingRenewal<A> {
    since_ns: u64,
    waiter: A,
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
    /// Each lease has at least one timer, which is never too late. A timer that fires too early is set
    /// again, so a renewal does not need to change it.
    timers: BinaryHeap<Reverse<Timer>>,
    /// Expired leases, in the order in which they were found.
    expired_leases: VecDeque<GrantedLease>,
    /// The number of the first `expired_leases` that have to expire one by one.
    singly: usize,
    /// Leases whose remaining time is to be logged.
    to_checkpoint: VecDeque<(GrantedLease, i64)>,
    /// The number of leases that are [`LeaseState::Expiring`].
    expiring: usize,
    /// The unanswered renewals of each lease, oldest first. They wait for the end of the lease, or for
    /// the log entry that clears its remaining time.
    waiting: BTreeMap<i64, VecDeque<WaitingRenewal<A>>>,
    /// How long clients wait for the response to a renewal.
    request_limit_ns: u64,
    stalls: StallGuard,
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
            stalls: StallGuard::new(now_ns),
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
        let entry = Lease::new(lease.granted_at, ttl, logged_remaining, now_ns);
        let before = self.leases.insert(lease.id, entry);
        assert!(before.is_none(), "a lease is granted while it exists");
        self.timers.push(Timer::of(lease.id, &entry));
        self.prune_timers();
    }

    #[cfg(test)]
    pub(super) fn timers_len(&self) -> usize {
        self.timers.len()
    }

    /// Removes the lease with that id. Its waiters receive a remaining time of 0.
    pub fn revoked(&mut self, id: i64, respond: impl FnMut(A, i64)) {
        if let Some(lease) = self.leases.remove(&id) {
            if lease.state() == LeaseState::Expiring {
                self.expiring -= 1;
            }
            self.answer_waiting(id, NO_LEASE, respond);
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
        respond: impl FnMut(A, i64),
    ) {
        let Some(entry) = self.find(lease) else {
            return;
        };
        if remaining != FULL_TTL || !entry.is_live() {
            return;
        }
        entry.renew(now_ns);
        let ttl = entry.ttl;
        self.answer_waiting(lease.id, ttl, respond);
    }

    /// Answers all renewals that wait for a lease with these remaining seconds.
    fn answer_waiting(&mut self, id: i64, ttl: i64, mut respond: impl FnMut(A, i64)) {
        for renewal in self.waiting.remove(&id).unwrap_or_default() {
            respond(renewal.waiter, ttl);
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
        if let Some(lease) = lease.filter(|lease| lease.is_live()) {
            lease.renew(now_ns);
        }
    }

    /// Renews a lease. Returns its remaining seconds, or 0 if it does not exist. Returns `None` if
    /// the reply follows later: for an expired lease, after its deletion; for a lease whose
    /// remaining time is in the log, after the log entry that clears it.
    pub fn keep_alive(&mut self, id: i64, waiter: A, now_ns: u64) -> Option<i64> {
        let Some(lease) = self.leases.get_mut(&id) else {
            return Some(NO_LEASE);
        };
        if lease.is_live() {
            lease.renew(now_ns);
            // If another renewal is waiting, the logged time is already being cleared.
            if !self.waiting.contains_key(&id) {
                if !lease.has_logged_time() {
                    return Some(lease.ttl);
                }
                lease.clear_logged_time();
                self.to_checkpoint.push_back((lease.granted(id), FULL_TTL));
            }
        }
        self.add_waiting(id, waiter, now_ns);
        None
    }

    /// Lets a renewal wait, and drops those of the lease whose clients have given up. Otherwise they
    /// would pile up while nothing can be logged.
    fn add_waiting(&mut self, id: i64, waiter: A, now_ns: u64) {
        let renewals = self.waiting.entry(id).or_default();
        while let Some(oldest) = renewals.front()
            && now_ns >= oldest.since_ns + self.request_limit_ns
        {
            renewals.pop_front();
        }
        renewals.push_back(WaitingRenewal {
            since_ns: now_ns,
            waiter,
        });
    }

    /// Returns whether [`Lessor::keep_alive`] would return the full time of a lease at once: the
    /// lease has not expired, and the log does not contain its remaining time.
    pub fn can_renew(&self, id: i64) -> bool {
        let lease = self.leases.get(&id);
        let is_complete = |lease: &Lease| lease.is_live() && !lease.has_logged_time();
        lease.is_some_and(is_complete) && !self.waiting.contains_key(&id)
    }

    /// Returns the whole seconds that a lease has left; `None` if it does not exist.
    pub fn seconds_left(&self, id: i64, now_ns: u64) -> Option<i64> {
        Some(self.leases.get(&id)?.seconds_left(now_ns))
    }

    /// Returns the deadline of every lease.
    pub fn deadlines(&self) -> Vec<LeaseDeadline> {
        let deadlines = self.leases.iter().map(|(id, lease)| LeaseDeadline {
            at_ns: lease.deadline_ns(),
            lease: *id,
        });
        deadlines.collect()
    }

    /// Finds leases that have expired, or whose remaining time has to be logged; a bounded number
    /// in each call.
    ///
    /// The caller must have processed all received renewals before. After a stall some may still be
    /// in sockets, so no lease expires for a moment.
    pub fn expire_due(&mut self, now_ns: u64) {
        self.stalls.record_check(now_ns);
        if now_ns < self.stalls.hold_until_ns() {
            return;
        }
        for _ in 0..LEASE_TIMERS_PER_TURN {
            let Some(&Reverse(Timer { at_ns, id })) = self.timers.peek() else {
                return;
            };
            if at_ns > now_ns {
                return;
            }
            self.timers.pop();
            self.wake(id, now_ns);
        }
    }

    /// Handles the timer of a lease: expires it, or logs its remaining time if that is due.
    fn wake(&mut self, id: i64, now_ns: u64) {
        let Some(lease) = self.leases.get_mut(&id) else {
            return;
        };
        if !lease.is_live() {
            return;
        }
        if lease.deadline_ns() <= now_ns {
            lease.expire();
            self.expired_leases.push_back(lease.granted(id));
            return;
        }
        if lease.wake_ns() <= now_ns {
            let remaining = lease.log_remaining_time(now_ns);
            self.to_checkpoint.push_back((lease.granted(id), remaining));
        }
        self.timers.push(Timer::of(id, lease));
    }

    /// Returns the changes to propose now: a limited number, so that they do not delay other work.
    /// The caller must propose them, or return them with [`Lessor::put_back`].
    ///
    /// Leases expire only after the previous ones have ended. The log thus never contains expiries
    /// that together need more disk space than there is, although there is enough for each.
    pub fn take_proposals(&mut self) -> LeaseProposals {
        let expire = self.take_expiries();
        let writes = self.to_checkpoint.len().min(LEASE_WRITES_PER_TURN);
        let write = self.to_checkpoint.drain(..writes).collect();
        LeaseProposals { expire, write }
    }

    /// Returns the next group of leases to expire, unless the previous group has not ended.
    fn take_expiries(&mut self) -> Vec<GrantedLease> {
        let mut group = Vec::new();
        if self.expiring > 0 {
            return group;
        }
        let group_max = match self.singly {
            0 => limits::LEASES_EXPIRING_MAX,
            _ => 1,
        };
        while group.len() < group_max
            && let Some(lease) = self.expired_leases.pop_front()
        {
            self.singly = self.singly.saturating_sub(1);
            // A client may have revoked the lease in the meantime.
            if let Some(entry) = self.find(lease)
                && entry.state() == LeaseState::Expired
            {
                entry.propose_expiry();
                group.push(lease);
            }
        }
        self.expiring = group.len();
        group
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
        let Some(entry) = entry.filter(|entry| entry.state() == LeaseState::Expiring) else {
            return false;
        };
        entry.take_back_expiry();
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
        let first = first.map_or(u64::MAX, |Reverse(timer)| timer.at_ns);
        first.max(self.stalls.hold_until_ns())
    }

    /// Removes the timers of leases that no longer exist, once they outnumber the others. The total
    /// cost is thus proportional to the number of timers that were ever created.
    fn prune_timers(&mut self) {
        if self.timers.len() <= 2 * self.leases.len() + TIMERS_MIN {
            return;
        }
        let live = self.leases.iter().filter(|(_, lease)| lease.is_live());
        self.timers = live.map(|(id, lease)| Timer::of(*id, lease)).collect();
    }
}
