//! Leases that clients hold: each is renewed for a while, through any member, and then abandoned. No
//! lease may end early, whichever members have led in the meantime.

use super::SECOND;
use super::member::Member;
use super::scenarios::grant_lease;
use quoin_node_base::messages::{FrontId, FrontMessage, LeaseRequests, Renewal};
use quoin_node_base::waiters::WaiterId;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// Leases with lower ids belong to other clients, which also revoke them.
pub const FIRST_HELD: i64 = 1_000;

/// The shortest time that a lease may last. [`grant_lease`] asks for three seconds, and the clock of
/// a leader is at most 5 % fast.
const SHORTEST: u64 = 3 * SECOND * 100 / 105;

/// The requests of the clients that hold leases.
#[derive(Default)]
pub struct LeaseHolders {
    /// When the request for each lease was sent; the first lease has the id [`FIRST_HELD`].
    grants: Vec<u64>,
    /// The lease of each renewal, and when the renewal was sent. Its waiter is its position.
    renewals: Vec<(i64, u64)>,
}

impl LeaseHolders {
    /// Asks a member for another lease, or to renew one of the newest.
    pub fn act(&mut self, member: &mut Member, now_ns: u64, rng: &mut Rng) {
        let next = FIRST_HELD + self.grants.len() as i64;
        if self.grants.is_empty() || rng.one_in(10) {
            self.grants.push(now_ns);
            return grant_lease(member, next);
        }
        let back = 1 + rng.below(self.grants.len().min(5) as u64) as i64;
        let waiter = WaiterId(self.renewals.len() as u64);
        self.renewals.push((next - back, now_ns));
        member.send(FrontMessage::Leases(LeaseRequests {
            keep_alives: vec![Renewal {
                waiter,
                id: next - back,
            }],
            ..LeaseRequests::new(FrontId(0))
        }));
    }

    /// Checks that no lease has ended early. `renewed` are the waiters of successful renewals, and
    /// `ended` says when each lease was seen to have ended.
    pub fn check(
        &self,
        renewed: &BTreeSet<WaiterId>,
        ended: &BTreeMap<i64, u64>,
    ) -> Result<(), String> {
        let grants = (FIRST_HELD..).zip(self.grants.iter().copied());
        let renewals = (0..).map(WaiterId).zip(self.renewals.iter().copied());
        let successful = renewals.filter(|(waiter, _)| renewed.contains(waiter));
        for (id, sent_ns) in grants.chain(successful.map(|(_, renewal)| renewal)) {
            if let Some(ended_ns) = ended.get(&id)
                && *ended_ns < sent_ns + SHORTEST
            {
                return Err(format!(
                    "lease {id} had its full time at {sent_ns}, and has ended by {ended_ns}"
                ));
            }
        }
        Ok(())
    }
}

/// Which of these leases the members have in their stores.
#[derive(Default)]
pub struct LeaseHistory {
    /// The leases that have not ended, each with an applied index at which it existed.
    pub living: BTreeMap<i64, u64>,
    /// When each of the others was first seen to have ended.
    pub ended: BTreeMap<i64, u64>,
}

impl LeaseHistory {
    /// Records which leases exist after the entry `applied`.
    pub fn observe(&mut self, existing: &[i64], applied: u64, now_ns: u64) {
        for id in existing {
            if !self.ended.contains_key(id) {
                self.living.entry(*id).or_insert(applied);
            }
        }
        self.living.retain(|id, seen| {
            // Members that are behind may not have granted the lease yet.
            let has_ended = *seen < applied && !existing.contains(id);
            if has_ended {
                self.ended.insert(*id, now_ns);
            }
            !has_ended
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_that_ends_early_is_found() {
        let holders = LeaseHolders {
            grants: vec![SECOND],
            renewals: vec![(FIRST_HELD, 3 * SECOND)],
        };
        let verdict = |renewed: &[u64], ended_ns| {
            let renewed = renewed.iter().copied().map(WaiterId).collect();
            let ended = BTreeMap::from([(FIRST_HELD, ended_ns)]);
            holders.check(&renewed, &ended).is_ok()
        };
        assert!(verdict(&[], 4 * SECOND) && !verdict(&[], 3 * SECOND));
        assert!(verdict(&[0], 6 * SECOND) && !verdict(&[0], 5 * SECOND));
    }

    #[test]
    fn members_that_are_behind_do_not_show_whether_a_lease_has_ended() {
        let mut history = LeaseHistory::default();
        history.observe(&[7], 10, 1);
        history.observe(&[], 9, 2);
        assert!(history.ended.is_empty());
        history.observe(&[], 11, 3);
        history.observe(&[7], 10, 4);
        assert_eq!(history.ended, BTreeMap::from([(7, 3)]));
        assert!(history.living.is_empty());
    }
}
