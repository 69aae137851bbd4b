//! What a server does with the store that it has: run it, leave it alone, or set it aside.
//!
//! The servers in a list may hold stores of several histories, and the latest one counts. `--force-new-cluster`
//! shows which that is, because the survivor removes all others. After a new founding or a restore, the times
//! at which the stores were created show it.

use super::peer_statuses::PeerStatuses;
use super::wait::Wait;
use crate::peer::server_status::{ClusterView, ServerStatus, StoreState};
use quoin_etcd::Member;

/// What is known of a store without opening it.
#[derive(Debug, Clone, Default)]
pub struct StoredMember {
    /// The server's name and peer URLs, with the id and the directory of the store.
    pub server: Member,
    /// Its cluster as it has last seen it, without a leader and without the roles.
    pub known: ClusterView,
    /// Whether it is the only member of its cluster.
    pub is_alone: bool,
    /// Whether it was admitted, and has never received its first snapshot.
    pub is_blank: bool,
}

/// The next step of a [`StoredMember`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredStep {
    /// Take part in its cluster.
    Run,
    /// Set the store aside, and apply to the cluster with this id as a server without one.
    SetAside(u64),
    /// Delete the store: it has no data, and neither has any other server.
    Discard,
    /// Leave the store alone, and ask again later.
    Wait(Wait),
}

impl StoredMember {
    /// Returns what this server tells the others while it has no leader.
    pub fn status(&self) -> ServerStatus {
        ServerStatus {
            server: self.server.clone(),
            state: StoreState::Store(self.known.clone()),
        }
    }

    /// Decides. Only a cluster that has a leader and wants this server can make it give up its data.
    pub fn next_step(&self, statuses: &PeerStatuses) -> StoredStep {
        if self.is_blank && statuses.are_all_empty() {
            return StoredStep::Discard;
        }
        let wants_it = |view: &&ClusterView| view.roster.place_of(&self.server).is_some();
        let views = statuses.views().filter(|view| !self.has_superseded(view));
        let views: Vec<&ClusterView> = views.collect();
        let mut all = views.iter().copied().chain([&self.known]);
        if all.any(|view| self.is_removed_by(view)) {
            // A view that still lists this member is behind, or one of the history that has ended.
            let is_current = |view: &&ClusterView| view.leader != 0 && !self.is_listed_by(view);
            return match views.into_iter().filter(wants_it).find(is_current) {
                Some(view) => StoredStep::SetAside(view.cluster),
                None => StoredStep::Wait(Wait::Removed),
            };
        }
        if self.is_confirmed(statuses) {
            return StoredStep::Run;
        }
        let rivals: Vec<&ClusterView> = self.rivals(statuses).filter(wants_it).collect();
        let is_later = |view: &&ClusterView| view.created_ms > self.known.created_ms;
        let live = rivals.iter().find(|view| view.leader != 0);
        match (live, rivals.iter().copied().find(is_later)) {
            // A lone server has a cluster that can serve, too, so only the operator knows which one counts.
            (Some(live), _) if !self.is_alone && rivals.iter().all(is_later) => {
                StoredStep::SetAside(live.cluster)
            }
            (Some(&rival), _) | (None, Some(rival)) => {
                StoredStep::Wait(Wait::TwoClusters(rival.cluster))
            }
            (None, None) => StoredStep::Run,
        }
    }

    /// Returns whether its own cluster has a leader, and lists it.
    pub fn is_confirmed(&self, statuses: &PeerStatuses) -> bool {
        !self.is_removed_by(&self.known) && statuses.live_views().any(|it| self.is_listed_by(it))
    }

    /// Returns a listed server that serves another history, to whose clients it shows other keys.
    pub fn serving_rival<'c>(&self, statuses: &'c PeerStatuses) -> Option<&'c Member> {
        let serves_other = |view: &ClusterView| view.leader != 0 && !self.is_own(view);
        let mut answered = statuses.answered();
        answered
            .find(|it| it.view().is_some_and(serves_other))
            .map(|it| &it.server)
    }

    /// Returns the views of the stores of other histories that may still run.
    fn rivals<'c>(&self, statuses: &'c PeerStatuses) -> impl Iterator<Item = &'c ClusterView> {
        statuses.answered().filter_map(|other| {
            let view = other.view()?;
            let has_left = view.roster.removed.contains(&other.server.id);
            (!has_left && !self.is_own(view) && !self.has_superseded(view)).then_some(view)
        })
    }

    fn is_listed_by(&self, view: &ClusterView) -> bool {
        self.is_own(view) && view.roster.member(self.server.id).is_some()
    }

    fn is_removed_by(&self, view: &ClusterView) -> bool {
        view.cluster == self.known.cluster && view.roster.removed.contains(&self.server.id)
    }

    /// Returns whether a view is one of the history that `--force-new-cluster` has ended for this store's.
    fn has_superseded(&self, view: &ClusterView) -> bool {
        let is_removed = |member: &Member| self.known.roster.removed.contains(&member.id);
        view.cluster == self.known.cluster
            && !self.is_own(view)
            && !self.is_removed_by(&self.known)
            // It may be a later history that has kept a member which this one was about to remove.
            && !self.is_removed_by(view)
            && view.roster.members.iter().any(is_removed)
    }

    /// Returns whether nothing shows that a view is one of another cluster, or of another history.
    fn is_own(&self, view: &ClusterView) -> bool {
        let may_equal = |one: u64, other: u64| one == other || one == 0 || other == 0;
        let listed = view.roster.member(self.server.id);
        let directory = listed.map_or(0, |listed| listed.directory);
        view.cluster == self.known.cluster
            && may_equal(view.history_id, self.known.history_id)
            && may_equal(directory.into(), self.server.directory.into())
    }

    /// Returns whether this store, which was set aside, holds nothing that a cluster needs: the log of
    /// the same history has removed it. A founding, a restore and `--force-new-cluster` begin another one.
    pub fn is_needless_for(&self, view: &ClusterView) -> bool {
        self.known.history_id != 0
            && view.history_id == self.known.history_id
            && self.is_removed_by(view)
    }
}
