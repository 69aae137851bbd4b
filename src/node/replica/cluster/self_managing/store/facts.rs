//! Derives from two stores the facts by which `verdict` decides.

use super::LocalStore;
use super::relation::Relation;
use super::verdict::{Claim, Facts, Kinship, Logs, Quorum, Rivalry, Sides, Voters, Written};
use crate::cluster::self_managing::peer_statuses::{PeerStatuses, PeerStore};
use crate::peer::server_status::{ClusterView, Contents};
use std::cmp::Ordering;
use std::num::NonZeroU64;

/// What the stores of one history say together. A single one may be behind.
struct History {
    is_written: bool,
    began_ms: Option<NonZeroU64>,
}

impl History {
    fn of<'v>(views: impl Iterator<Item = &'v ClusterView>) -> History {
        let views = Vec::from_iter(views);
        let logs = views.iter().filter_map(|view| view.log.as_ref());
        History {
            is_written: views.iter().any(|view| view.contents == Contents::Written),
            began_ms: logs.filter_map(|log| log.lineage.began_ms).min(),
        }
    }
}

impl LocalStore {
    /// Returns the facts about this store and another one. The other responses show how strong each side is.
    pub(super) fn facts(&self, other: PeerStore<'_>, statuses: &PeerStatuses) -> Facts {
        let kinship = match self.relation(other, statuses) {
            Relation::Obsolete => Kinship::Obsolete,
            Relation::Twin if self.is_copy_of(other, &statuses.list) => Kinship::Original,
            Relation::Twin => Kinship::Duplicate,
            Relation::Peer => Kinship::Peer(self.compare_logs(other)),
            Relation::Rival => Kinship::Rival(self.compare_histories(other.view, statuses)),
        };
        let quorum = self.quorum_beside(other.view, kinship, statuses);
        // Servers on the old disks of removed members can elect a leader of their own beside the
        // true majority. So the leader of a fork whose voters this store has removed counts only
        // once this side has lost its quorum. Otherwise it could fence healthy members.
        let is_former = |voter| self.view.roster.removed.contains(voter);
        let is_doubtful = kinship == Kinship::Peer(Logs::Forked)
            && quorum != Quorum::Lost
            && other.view.roster.voters.iter().any(is_former);
        Facts {
            has_removed_this: self.is_removed_by(other),
            has_ended_this: other.view.names(&self.server)
                && other.view.ended.contains(&self.view.history_key()),
            kinship,
            sides: Sides {
                voters: self.compare_voters(other.view, kinship),
                other_has_leader: other.view.leader.is_some() && !is_doubtful,
                quorum,
                other_wins_draw: self.loses_draw(other.view, kinship),
            },
        }
    }

    fn compare_logs(&self, other: PeerStore<'_>) -> Logs {
        let view = other.view;
        // A member is promoted only after it has received a snapshot. So if the other store lists
        // this blank one as a voter, this member has lost the data that it had.
        if self.view.contents == Contents::Blank && view.roster.voters.contains(&self.server.id) {
            return Logs::VoterIsBlank;
        }
        // If the cluster has shrunk to this member, the log of a member that it has removed proves
        // nothing. Otherwise old disk snapshots of the former members, which list more voters,
        // would fence it.
        let is_former = self.is_sole_voter() && self.view.roster.removed.contains(&other.server.id);
        let Some(theirs) = view.log.as_ref().filter(|_| !view.is_fenced && !is_former) else {
            return Logs::Compatible;
        };
        if self.fork_with(view).is_some() {
            Logs::Forked
        } else if self
            .log_end()
            .is_some_and(|end| theirs.committed > end.index)
        {
            Logs::Longer
        } else {
            Logs::Compatible
        }
    }

    fn compare_histories(&self, other: &ClusterView, statuses: &PeerStatuses) -> Rivalry {
        let views = |relation| {
            self.stores_that_are(relation, statuses)
                .map(|store| store.view)
        };
        let own = History::of(views(Relation::Peer).chain([&self.view]));
        let theirs = History::of(
            views(Relation::Rival).filter(|view| view.history_key() == other.history_key()),
        );
        Rivalry {
            written: match (own.is_written, theirs.is_written) {
                (false, false) => Written::Neither,
                (true, false) => Written::This,
                (false, true) => Written::Other,
                (true, true) => Written::Both,
            },
            began: theirs.began_ms.cmp(&own.began_ms),
            claim: if other.wants(&self.server) {
                Claim::Wanted
            } else if other.names(&self.server) {
                Claim::Listed
            } else {
                Claim::Unknown
            },
        }
    }

    fn compare_voters(&self, other: &ClusterView, kinship: Kinship) -> Voters {
        let is_peer = matches!(kinship, Kinship::Peer(_));
        let theirs = other.roster.voters.len();
        match theirs.cmp(&self.view.roster.voters.len()) {
            Ordering::Less if theirs <= 1 => Voters::Sole,
            Ordering::Less => Voters::Fewer,
            Ordering::Equal if is_peer && other.roster.voters == [self.server.id] => {
                Voters::OnlyThis
            }
            Ordering::Equal if is_peer && theirs == 1 && !self.is_sole_voter() => Voters::Sole,
            Ordering::Equal => Voters::AsMany,
            Ordering::Greater => Voters::More,
        }
    }

    fn quorum_beside(
        &self,
        other: &ClusterView,
        kinship: Kinship,
        statuses: &PeerStatuses,
    ) -> Quorum {
        // The other fork has a leader, and so a majority of the same voters. Any two such
        // majorities share a member, which cannot be on both sides. So this side has no quorum,
        // whatever its silent servers hold.
        let is_outvoted = kinship == Kinship::Peer(Logs::Forked)
            && other.leader.is_some()
            && other.roster.voters == self.view.roster.voters;
        if self.is_sole_voter() {
            Quorum::Alone
        } else if self.has_quorum(statuses) {
            Quorum::Present
        } else if is_outvoted
            || statuses
                .responses
                .iter()
                .all(|response| response.is_known())
        {
            Quorum::Lost
        } else {
            Quorum::Undecided
        }
    }

    fn loses_draw(&self, other: &ClusterView, kinship: Kinship) -> bool {
        match (kinship, self.fork_with(other)) {
            // The side with the higher term id at the fork loses. A side that has begun no term
            // there has the original log, and wins, because `None` sorts first.
            (Kinship::Peer(_), Some(index)) => {
                let term_id = |view: &ClusterView| view.log.as_ref()?.id_at(index);
                term_id(&self.view) > term_id(other)
            }
            _ => other.history_key() > self.view.history_key(),
        }
    }
}
