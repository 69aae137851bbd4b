//! What a server does with the store that it has: run it, leave it alone, or set it aside.

use super::census::Census;
use super::wait::Wait;
use crate::peer::standing::ClusterView;
use quoin_etcd::Member;

/// What is known of a store without opening it.
#[derive(Debug, Clone, Default)]
pub struct StoredMember {
    /// The server's name and peer URLs, with the id and the directory of the store.
    pub server: Member,
    /// The id of its cluster.
    pub cluster: u64,
    /// The id of its history; 0 if it is not known.
    pub history_id: u64,
    /// Whether it has learned that it was removed.
    pub is_removed: bool,
    /// Whether it is the only member of its cluster.
    pub is_alone: bool,
}

/// The next step of a [`StoredMember`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredStep {
    /// Take part in its cluster.
    Run,
    /// Set the store aside, and apply to the cluster with this id as a server without one.
    SetAside(u64),
    /// Leave the store alone, and ask again later.
    Wait(Wait),
}

impl StoredMember {
    /// Decides. Only a cluster with a leader can keep a store from running, and only one that wants this
    /// server can make it give up the store.
    pub fn next_step(&self, census: &Census) -> StoredStep {
        let id = self.server.id;
        if self.is_confirmed(census) {
            return StoredStep::Run;
        }
        let has_removed_it =
            |view: &ClusterView| view.cluster == self.cluster && view.roster.removed.contains(&id);
        let is_removed = self.is_removed || census.live_views().any(has_removed_it);
        // A member of its own cluster that lists neither it nor its removal is behind.
        let wants_another_store = |view: &&ClusterView| {
            (is_removed || !self.is_own(view)) && view.roster.place_of(&self.server).is_some()
        };
        match census.live_views().find(wants_another_store) {
            // Its own cluster can serve, too, so only the operator knows which one counts.
            Some(view) if self.is_alone && !is_removed => {
                StoredStep::Wait(Wait::TwoClusters(view.cluster))
            }
            Some(view) => StoredStep::SetAside(view.cluster),
            None if is_removed => StoredStep::Wait(Wait::Removed),
            None => StoredStep::Run,
        }
    }

    /// Returns whether its own cluster has a leader, and lists it. No further answer changes the step then.
    pub fn is_confirmed(&self, census: &Census) -> bool {
        let lists_it =
            |view: &ClusterView| self.is_own(view) && view.roster.member(self.server.id).is_some();
        !self.is_removed && census.live_views().any(lists_it)
    }

    /// Returns whether nothing shows that a view is one of another cluster, or of another history.
    pub fn is_own(&self, view: &ClusterView) -> bool {
        let may_equal = |one: u64, other: u64| one == other || one == 0 || other == 0;
        let listed = view.roster.member(self.server.id);
        let directory = listed.map_or(0, |listed| listed.directory);
        view.cluster == self.cluster
            && may_equal(view.history_id, self.history_id)
            && may_equal(directory.into(), self.server.directory.into())
    }

    /// Returns whether this store, which was set aside, holds nothing that a cluster needs: the log of
    /// the same history has removed it. A founding, a restore and `--force-new-cluster` begin another one.
    pub fn is_superseded_by(&self, view: &ClusterView) -> bool {
        self.history_id != 0
            && (view.cluster, view.history_id) == (self.cluster, self.history_id)
            && view.roster.removed.contains(&self.server.id)
    }
}
