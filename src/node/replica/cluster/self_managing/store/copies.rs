//! Notices a store on another server than its own: a copy, or a volume that was swapped.
//!
//! A store records its member's peer URLs. If those are another listed server's, the store is a copy or has
//! moved, and only that server can tell which. So the server waits for that server's response, and runs
//! unless both stores belong to the same member. A lone server records no URLs, but its member's id is
//! derived from them.
//!
//! Members also dial each other at the URLs from which they have responded, so swapped members keep voting. A
//! member that runs at the URLs of another slot takes over that slot and leaves its own as a vacancy, in one
//! entry. If an unresponsive member holds the slot, it is replaced first. If two members run in each other's
//! slots, one sets its store aside once all voters are healthy, and the other takes over the slot as above.
//! So only one store is copied.

use super::LocalStore;
use super::relation::Relation;
use crate::cluster::self_managing::peer_statuses::{PeerStatuses, PeerStore, StatusResponse};
use crate::cluster::self_managing::wait::Wait;
use crate::peer::server_status::ClusterView;
use quoin_etcd::Member;
use quoin_etcd::cluster::MemberRequest;
use std::cmp::Reverse;

/// The next step towards running at its own peer URLs, for a member on another server's volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Repair {
    /// Send this request to the leader.
    Request(MemberRequest),
    /// Set the store aside, so that the member which runs in its place can stay there.
    SetAside,
}

impl LocalStore {
    /// Returns whether the cluster expects this store on a server.
    fn belongs_on(&self, server: &Member, list: &[Member]) -> bool {
        let own = if self.records_urls {
            self.view.roster.member(self.server.id)
        } else {
            // A server that has always run alone stores no URLs. But its member's id is computed
            // from them, so the listed server with that id is the one on which the store belongs.
            list.iter().find(|listed| listed.id == self.server.id)
        };
        own.is_some_and(|own| own.shares_url(server))
    }

    /// Returns the response of the listed server to which this store belongs, if that is another one.
    pub fn owner<'s>(&self, statuses: &'s PeerStatuses) -> Option<&'s StatusResponse> {
        let list = &statuses.list;
        let is_owner = |response: &&StatusResponse| self.belongs_on(&response.asked, list);
        let owner = statuses.listed_responses().find(is_owner);
        owner.filter(|_| !self.belongs_on(&self.server, list))
    }

    /// Returns a wait if this store belongs to another listed server, which does not respond. Only
    /// that owner can tell whether the store has moved here, or is a copy of one that it still
    /// runs. An attached store does not wait, because that question was settled before it was
    /// attached.
    pub(super) fn wait_for_owner(&self, statuses: &PeerStatuses) -> Option<Wait> {
        let owner = self.owner(statuses)?;
        let must_wait = !owner.is_known() && !self.is_attached;
        must_wait.then(|| Wait::Owner(owner.asked.label()))
    }

    /// Returns whether another store of the same member is the original.
    pub(super) fn is_copy_of(&self, twin: PeerStore<'_>, list: &[Member]) -> bool {
        let committed = |view: &ClusterView| view.log.as_ref().map(|log| log.committed);
        // The member may have got other URLs since this store was copied. So if the twin has more
        // entries of the same log, its roster decides on which server the member belongs.
        let knows_better = self.records_urls
            && twin.view.roster.members.len() > 1
            && self.fork_with(twin.view).is_none()
            && committed(twin.view) > committed(&self.view);
        let newer = twin
            .view
            .roster
            .member(self.server.id)
            .filter(|_| knows_better);
        // Of two stores that belong nowhere, the one that serves or has more entries is the original.
        let rank = |server: &Member, view: &ClusterView| {
            let belongs = match newer {
                Some(member) => member.shares_url(server),
                None => self.belongs_on(server, list),
            };
            let name = Reverse(server.name.clone());
            (belongs, view.leader.is_some(), committed(view), name)
        };
        rank(twin.server, twin.view) > rank(&self.server, &self.view)
    }

    /// Returns the members that have answered at other peer URLs than this store has for them, with the ids of
    /// their stores and the URLs of their servers. Swapped members can reach each other only there.
    pub fn members_found_elsewhere(&self, statuses: &PeerStatuses) -> Vec<Member> {
        let is_elsewhere = |server: &&Member| {
            let member = self.view.roster.member(server.id);
            member.is_some_and(|member| !member.shares_url(server))
        };
        let peers = self.stores_that_are(Relation::Peer, statuses);
        peers
            .map(|other| other.server)
            .filter(is_elsewhere)
            .cloned()
            .collect()
    }

    /// Returns what this member can do now about running on another server than its own.
    pub fn repair(&self, statuses: &PeerStatuses) -> Option<Repair> {
        self.owner(statuses)?;
        let roster = &self.view.roster;
        // If the slot at this server's URLs is the member's own, or there is none, there is no slot
        // to take over. That includes a lone server, whose member takes its URLs from the flags.
        let place = roster
            .place_of(&self.server)
            .filter(|it| it.id != self.server.id)?;
        let have_all_answered = statuses.listed_responses().all(StatusResponse::is_known);
        if self.view.leader.is_none() || !have_all_answered {
            return None;
        }
        if roster.vacancy(place.id).is_some() {
            return Some(Repair::Request(MemberRequest::Relocate {
                member: self.server.id,
                vacancy: place.id,
            }));
        }
        let peers = Vec::from_iter(self.stores_that_are(Relation::Peer, statuses));
        if peers.iter().all(|other| other.server.id != place.id) {
            return Some(Repair::Request(MemberRequest::Replace(place.id)));
        }
        let misplaced = self.members_found_elsewhere(statuses);
        let has_last_name = misplaced.iter().all(|other| other.name < self.server.name);
        (has_last_name && self.can_spare_voter(&peers)).then_some(Repair::SetAside)
    }

    /// Returns whether all members follow the leader, and a quorum remains without one of them.
    fn can_spare_voter(&self, peers: &[PeerStore<'_>]) -> bool {
        let roster = &self.view.roster;
        let is_healthy = |member: &Member| {
            let follows = |it: &PeerStore<'_>| it.view.leader == self.view.leader;
            member.id == self.server.id
                || peers
                    .iter()
                    .any(|it| it.server.id == member.id && follows(it))
        };
        roster.voters.len() >= 3
            && roster.members.iter().all(is_healthy)
            && !roster.members.iter().any(|it| roster.is_joining(it))
    }
}
