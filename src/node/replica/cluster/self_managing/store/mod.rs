//! What a server does with the store that it has: run it, wait, or set it aside.
//! `docs/internals/decisions/volumes.md` states the rules.
//!
//! For each other store, `facts` gathers what `relation` and `copies` find, and `verdict` decides by a table. This file
//! turns the verdicts into a step. `recovery` judges the operator's requests.
//! `moved` keeps a store that was restored under other addresses away from its original cluster.

mod copies;
mod facts;
mod local_store;
mod moved;
mod recovery;
mod relation;
mod verdict;

#[cfg(test)]
mod tests;

pub use copies::Repair;
pub use local_store::{LocalStore, StoreStep};

use self::relation::Relation;
use self::verdict::Verdict;
use super::old_store::KeptEntries;
use super::peer_statuses::{PeerStatuses, PeerStore};
use super::wait::Wait;
use crate::peer::server_status::{Contents, ServerStatus};
use quoin_etcd::Member;

impl LocalStore {
    /// Decides. The first rule that objects counts.
    pub fn next_step(&self, statuses: &PeerStatuses) -> StoreStep {
        let statuses = &*self.relevant(statuses);
        if self.view.contents == Contents::Blank && statuses.are_all_without_data() {
            return StoreStep::Discard;
        }
        let (verdict, witnesses) = self.judge(statuses);
        let witness = || witnesses[0].server.label();
        let peers = self.stores_that_are(Relation::Peer, statuses);
        match (verdict, self.wait_for_owner(statuses)) {
            (Verdict::Removed, _) => self.leave_obsolete(Wait::Removed, statuses),
            (Verdict::Ended, _) => self.leave_obsolete(Wait::Ended, statuses),
            (Verdict::Copy, _) => {
                self.join_or_wait(peers.chain([witnesses[0]]), Wait::Copy(witness()))
            }
            (_, Some(for_owner)) => StoreStep::Wait(for_owner),
            _ if self.view.is_fenced => self.join_or_wait(peers, Wait::Fenced),
            (Verdict::Fence, _) => StoreStep::Fence(witness()),
            (Verdict::TwoClusters, _) => StoreStep::Wait(Wait::TwoClusters(witness())),
            (Verdict::Unwritten, _) => {
                self.join_or_wait(witnesses.iter().copied(), Wait::Unwritten(witness()))
            }
            (Verdict::Run, _) => self
                .wait_if_moved(statuses)
                .map_or(StoreStep::Run, StoreStep::Wait),
        }
    }

    /// Returns the verdict that applies, and the other stores that lead to it.
    fn judge<'s>(&self, statuses: &'s PeerStatuses) -> (Verdict, Vec<PeerStore<'s>>) {
        let own = if self.view.roster.removed.contains(&self.server.id)
            || self.is_admission_undone(statuses)
        {
            Verdict::Removed
        } else if self.view.ended.contains(&self.view.history_key()) {
            Verdict::Ended
        } else {
            Verdict::Run
        };
        let verdicts = Vec::from_iter(
            self.other_stores(statuses)
                .map(|other| (self.facts(other, statuses).verdict(), other)),
        );
        let first = verdicts
            .iter()
            .map(|(verdict, _)| *verdict)
            .fold(own, Verdict::min);
        let witnesses = verdicts
            .into_iter()
            .filter(|(verdict, _)| *verdict == first);
        (first, witnesses.map(|(_, other)| other).collect())
    }

    /// Returns a server whose log fences this store. A member that does not manage itself heeds no other verdict.
    pub fn fenced_by<'s>(&self, statuses: &'s PeerStatuses) -> Option<&'s Member> {
        let fences =
            |other: &PeerStore<'_>| self.facts(*other, statuses).verdict() == Verdict::Fence;
        Some(self.other_stores(statuses).find(fences)?.server)
    }

    /// Returns whether the status with which a server has asked this one fences this store. A sole voter that has
    /// gone back may know nobody to ask.
    ///
    /// Anybody can send a status, so it must have this member's URL, and the random id of one of this log's terms.
    pub fn is_fenced_by_asker(&self, asker: &ServerStatus) -> bool {
        let Some(view) = asker.view().filter(|_| self.is_sole_voter()) else {
            return false;
        };
        let logs = self.view.log.as_ref().zip(view.log.as_ref());
        let other = PeerStore {
            server: &asker.server,
            view,
        };
        view.wants(&self.server)
            && logs.is_some_and(|(own, theirs)| own.lineage.shares_term_with(&theirs.lineage))
            && self.facts(other, &PeerStatuses::default()).verdict() == Verdict::Fence
    }

    /// Returns whether a start need not wait for further responses: a leader of its own history lists it, and
    /// no rule objects so far.
    pub fn is_confirmed(&self, statuses: &PeerStatuses) -> bool {
        let mut peers = self.stores_that_are(Relation::Peer, statuses);
        peers.any(|other| other.view.leader.is_some() && self.is_listed_by(other.view))
            && self.next_step(statuses) == StoreStep::Run
    }

    /// Returns the servers to ask besides the list, which may be as old as the volume: the members and
    /// vacancies, and for a sole voter those that have asked it.
    pub fn unlisted_peers(&self, askers: Vec<Member>) -> Vec<Member> {
        let places = self.view.roster.wanted();
        // A store that may have moved also asks its own stored URLs. They may be just another name
        // of this server, and the response then shows that the store has not moved.
        let asks_own = self.may_have_moved();
        let others = places
            .filter(|place| asks_own || place.id != self.server.id)
            .cloned();
        others.chain(self.unlisted_askers(askers)).collect()
    }

    /// Returns those of the servers that have asked this one which it asks in turn. A cluster of several voters
    /// asks none, so that a server with a wrong list cannot stop it.
    pub fn unlisted_askers(&self, mut askers: Vec<Member>) -> Vec<Member> {
        askers.retain(|_| self.is_sole_voter());
        askers
    }

    /// Returns the entries that the cluster must have before the store is deleted; `None` if no summary
    /// covers them. Those that a fenced store has not committed may have been acknowledged, too.
    pub fn entries_to_keep(&self) -> Option<KeptEntries> {
        let mut log = self.view.log.clone()?;
        if self.view.is_fenced {
            log.last = self.log_end().filter(|end| end.term == log.last.term)?;
        }
        Some(KeptEntries {
            history: self.view.history?,
            log,
        })
    }

    fn leave_obsolete(&self, wait: Wait, statuses: &PeerStatuses) -> StoreStep {
        // The store is set aside only for a cluster that has gone on without it. A view that still
        // lists this member does not show that: it is behind, or belongs to the history that has
        // ended.
        let current = statuses.stores().filter(|other| {
            !self.is_listed_by(other.view)
                && self.relation(*other, statuses) != Relation::Obsolete
                && !(wait == Wait::Ended && self.shares_history(other.view))
        });
        self.join_or_wait(current, wait.clone())
    }

    /// Sets the store aside for the first of these clusters that has a leader and wants this server.
    fn join_or_wait<'s>(
        &self,
        mut candidates: impl Iterator<Item = PeerStore<'s>>,
        wait: Wait,
    ) -> StoreStep {
        let admits =
            |other: &PeerStore<'_>| other.view.leader.is_some() && other.view.wants(&self.server);
        match candidates.find(admits) {
            Some(other) => StoreStep::SetAside(other.view.cluster),
            None => StoreStep::Wait(wait),
        }
    }
}
