//! What the store of another server is to this one.

use super::LocalStore;
use crate::cluster::self_managing::peer_statuses::{PeerStatuses, PeerStore};
use crate::peer::server_status::{ClusterView, Contents};
use quoin_etcd::Member;
use quoin_etcd::ids::{HistoryId, MemberId, are_different};
use std::collections::BTreeSet;
use std::num::NonZeroU64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// It has the same member and directory, so one of the two is a copy.
    Twin,
    /// It has another member of the same history.
    Peer,
    /// Its member was removed, or its history has ended for another one than this.
    Obsolete,
    /// It has another history, which may still serve.
    Rival,
}

/// Returns whether the removals in one store's log say anything about another store: only if that log continues the
/// other's. Ids prove nothing, because every restore of a backup has the same ones. And within a history, the log that
/// has the removal may be the fork that loses.
fn removals_count_for(remover: &ClusterView, other: &ClusterView) -> bool {
    let logs = remover.log.as_ref().zip(other.log.as_ref());
    remover.cluster == other.cluster
        && if have_different_histories(remover, other) {
            was_forced_from(remover, other)
        } else {
            logs.is_none_or(|(one, another)| one.fork(another).is_none())
        }
}

/// Returns whether a history is a forced recovery of another one. Releases before 0.7.0 and members that do not manage
/// themselves leave no record of that, besides the removal of all members but the survivor.
fn was_forced_from(forced: &ClusterView, origin: &ClusterView) -> bool {
    let members = &forced.roster.members;
    let survivors = members
        .iter()
        .filter(|member| origin.roster.member(member.id).is_some());
    // A forced recovery keeps the lineage, so a different `began_ms` shows that `forced` does not
    // descend from `origin`. That holds only if the lineage of `origin` is as old as its log. If
    // the log comes from a release without lineages, each side may have begun its own lineage after
    // the recovery, and then the times differ although `forced` descends from `origin`.
    let has_own_beginning = origin
        .log
        .as_ref()
        .is_some_and(|log| log.lineage.may_begin_with_log())
        && began_ms(origin) != began_ms(forced);
    // If `origin` knows of an ended history, or has removed a member of `forced`, it may itself be
    // a forced recovery, made after its member was removed. It is then the newer history, and that
    // removal must not count against it.
    let may_be_forced = !origin.ended.is_empty()
        || members
            .iter()
            .any(|member| origin.roster.removed.contains(&member.id));
    survivors.count() <= 1 && !has_own_beginning && !may_be_forced
}

fn began_ms(view: &ClusterView) -> Option<NonZeroU64> {
    view.log.as_ref()?.lineage.began_ms
}

/// Returns whether two stores provably have different histories. A new history has a lineage before
/// it has an id, so if either id is missing, the times at which the lineages began are compared.
fn have_different_histories(one: &ClusterView, other: &ClusterView) -> bool {
    match one.history.zip(other.history) {
        Some((one, other)) => one != other,
        None => are_different(began_ms(one), began_ms(other)),
    }
}

/// Returns whether a view has the member of a server with another directory, as a forced recovery gives it one.
fn has_other_directory(view: &ClusterView, server: &Member) -> bool {
    let listed = view.roster.member(server.id);
    are_different(listed.and_then(|it| it.directory), server.directory)
}

impl LocalStore {
    pub(super) fn relation(&self, other: PeerStore<'_>, statuses: &PeerStatuses) -> Relation {
        let view = other.view;
        if view.roster.removed.contains(&other.server.id) || self.has_superseded(other) {
            Relation::Obsolete
        } else if !self.shares_history(view) || has_other_directory(&self.view, other.server) {
            let mut views = statuses.views().chain([&self.view]);
            if views.any(|it| it.ended.contains(&view.history_key())) {
                Relation::Obsolete
            } else {
                Relation::Rival
            }
        } else if other.server.id == self.server.id {
            Relation::Twin
        } else {
            Relation::Peer
        }
    }

    pub(super) fn stores_that_are<'s>(
        &self,
        relation: Relation,
        statuses: &'s PeerStatuses,
    ) -> impl Iterator<Item = PeerStore<'s>> {
        self.other_stores(statuses)
            .filter(move |other| self.relation(*other, statuses) == relation)
    }

    /// Returns the stores of the other servers that have responded. A response with this server's
    /// name is left out: a second entry of the list may lead to this server, whose store would then
    /// look like its own twin.
    pub(super) fn other_stores<'s>(
        &self,
        statuses: &'s PeerStatuses,
    ) -> impl Iterator<Item = PeerStore<'s>> {
        statuses
            .stores()
            .filter(|other| other.server.name != self.server.name)
    }

    /// Returns a server that serves another history, to whose clients it shows other keys.
    pub fn serving_rival<'s>(&self, statuses: &'s PeerStatuses) -> Option<&'s Member> {
        let mut stores = statuses.stores();
        let rival = stores.find(|it| it.view.leader.is_some() && !self.shares_history(it.view))?;
        Some(rival.server)
    }

    /// Returns whether nothing shows that a view is one of another cluster, or of another history.
    pub(super) fn shares_history(&self, view: &ClusterView) -> bool {
        view.cluster == self.view.cluster
            && !have_different_histories(view, &self.view)
            && !has_other_directory(view, &self.server)
    }

    pub(super) fn is_listed_by(&self, view: &ClusterView) -> bool {
        self.shares_history(view) && view.roster.member(self.server.id).is_some()
    }

    /// Returns the index from which another store of this history has committed entries that Raft cannot
    /// give this one.
    pub(super) fn fork_with(&self, view: &ClusterView) -> Option<u64> {
        let applied = self.view.log.as_ref()?;
        let theirs = view.log.as_ref()?;
        let conflict = || {
            self.whole_log
                .as_ref()?
                .conflict_with(theirs)
                .filter(|index| *index <= theirs.committed)
        };
        applied.fork(theirs).or_else(conflict)
    }

    /// Returns whether this store's log has removed the member of another one, or, with
    /// `--force-new-cluster`, members of its history.
    fn has_superseded(&self, other: PeerStore<'_>) -> bool {
        let is_removed = |member: &Member| self.view.roster.removed.contains(&member.id);
        let members = &other.view.roster.members;
        removals_count_for(&self.view, other.view)
            && !is_removed(&self.server)
            // If each has removed the other, neither removal proves anything.
            && !other.view.roster.removed.contains(&self.server.id)
            && (is_removed(other.server)
                || !self.shares_history(other.view) && members.iter().any(is_removed))
    }

    /// Returns whether the log of another store has removed this member.
    pub(super) fn is_removed_by(&self, other: PeerStore<'_>) -> bool {
        removals_count_for(other.view, &self.view)
            && !self.view.roster.removed.contains(&other.server.id)
            && !self.view.ended.contains(&other.view.history_key())
            && (other.view.roster.removed.contains(&self.server.id)
                || self.is_forgotten_by(other.view))
    }

    /// Returns whether this store is blank, the leader responds, and neither it nor any other
    /// responding member lists this one. A blank store has no log by which to tell whether these
    /// members have removed it, or are only behind. It counts as removed anyway, because it has no
    /// data to lose.
    pub(super) fn is_admission_undone(&self, statuses: &PeerStatuses) -> bool {
        let leads = |other: PeerStore<'_>| other.view.leader == Some(other.server.id);
        self.view.contents == Contents::Blank
            && statuses
                .stores()
                .any(|it| leads(it) && self.shares_history(it.view))
            && !statuses.views().any(|view| self.is_listed_by(view))
    }

    /// Returns whether a store has applied the entries that made this one a member, and lacks it.
    fn is_forgotten_by(&self, view: &ClusterView) -> bool {
        let logs = self.view.log.as_ref().zip(view.log.as_ref());
        logs.is_some_and(|(own, theirs)| theirs.committed >= own.committed)
            && self.shares_history(view)
            && self.fork_with(view).is_none()
            && self.is_listed_by(&self.view)
            && !self.is_listed_by(view)
    }

    /// Returns the ended histories that the others report, and that this server has to record. It takes the
    /// end of its own history only from that history, so that it serves again when the operator removes a
    /// store that was forced or restored by mistake.
    pub fn newly_ended(&self, statuses: &PeerStatuses) -> BTreeSet<HistoryId> {
        let mut ended = BTreeSet::new();
        for view in statuses.views().filter(|view| view.names(&self.server)) {
            let counts = |id: &&HistoryId| {
                **id != self.view.history_key() || view.history_key() == self.view.history_key()
            };
            ended.extend(view.ended.iter().filter(counts));
        }
        ended.retain(|id| !self.view.ended.contains(id));
        ended
    }

    /// Returns whether a majority of this store's voters answers, and can vote together with it.
    pub(super) fn has_quorum(&self, statuses: &PeerStatuses) -> bool {
        let own = PeerStore {
            server: &self.server,
            view: &self.view,
        };
        let stores = Vec::from_iter(self.stores_that_are(Relation::Peer, statuses).chain([own]));
        let agrees = |view: &ClusterView| self.fork_with(view).is_none();
        let agreeing = || stores.iter().map(|it| it.view).filter(|view| agrees(view));
        let is_sound = |view: &ClusterView| {
            agrees(view) && !view.is_fenced && view.contents != Contents::Blank
        };
        // If several servers have a store of this voter, all of these stores must be sound. Only
        // one of them will run, and it may be the one that cannot vote.
        let can_vote = |voter: &&MemberId| {
            let mut of_voter = stores
                .iter()
                .filter(|it| it.server.id == **voter)
                .peekable();
            of_voter.peek().is_some()
                && of_voter.all(|it| is_sound(it.view))
                && !agreeing().any(|view| view.roster.removed.contains(voter))
        };
        let voters = &self.view.roster.voters;
        agreeing().any(|view| view.leader.is_some())
            || voters.iter().filter(can_vote).count() > voters.len() / 2
    }
}
