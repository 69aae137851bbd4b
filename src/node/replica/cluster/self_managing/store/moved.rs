//! Notices a store that was restored under other addresses, as in another Kubernetes namespace.
//!
//! The original cluster may still run at the stored peer URLs, with the same ids. Such a store must neither
//! connect to it as a member, nor act on its responses.
//!
//! The copies do not elect a leader among themselves, because two clusters would then continue one history. A
//! forced recovery begins a new one, and records the survivor's new URLs. The only member of a cluster dials
//! nobody, so it runs, and updates its own URLs.

use super::LocalStore;
use crate::cluster::self_managing::peer_statuses::{PeerStatuses, StatusResponse};
use crate::cluster::self_managing::wait::Wait;
use crate::peer::server_status::{ServerStatus, StoreState};
use quoin_etcd::Member;
use std::borrow::Cow;

impl LocalStore {
    /// Returns whether this store is detached, and has the peer URLs of neither its server nor a listed one.
    pub(super) fn may_have_moved(&self) -> bool {
        self.records_urls
            && !self.is_attached
            && !self
                .configured_servers()
                .any(|server| self.view.wants(server))
    }

    /// Returns whether, in addition, no response shows that the stored URLs still lead to the listed servers.
    pub(super) fn has_moved(&self, statuses: &PeerStatuses) -> bool {
        self.may_have_moved() && !statuses.responses.iter().any(|it| self.disproves_move(it))
    }

    fn configured_servers(&self) -> impl Iterator<Item = &Member> {
        self.view.list.iter().chain([&self.server])
    }

    /// Returns whether one server has both a stored and a listed URL, or the cluster has given this member its
    /// new URLs in an entry that this store lacks.
    fn disproves_move(&self, response: &StatusResponse) -> bool {
        let Ok(status) = &response.result else {
            return false;
        };
        let addresses = [&response.asked, &status.server];
        let is_stored = addresses.iter().any(|it| self.view.wants(it));
        let is_listed = self
            .configured_servers()
            .any(|listed| addresses.iter().any(|it| it.shares_url(listed)));
        let view = status.view().filter(|view| self.shares_history(view));
        let own = view.and_then(|view| view.roster.member(self.server.id));
        is_stored && is_listed || own.is_some_and(|own| own.shares_url(&self.server))
    }

    /// Returns the status with which this server asks the others. A store that may have moved does not describe
    /// itself, because the original cluster would take that for a sign of life from its own member.
    pub fn question(&self) -> ServerStatus {
        let mut status = self.status();
        if self.may_have_moved() {
            status.state = StoreState::Unknown;
        }
        status
    }

    /// Returns the responses that count: for a store that has moved, none from the stored URLs.
    pub(super) fn relevant<'s>(&self, statuses: &'s PeerStatuses) -> Cow<'s, PeerStatuses> {
        let mut relevant = Cow::Borrowed(statuses);
        if self.has_moved(statuses) {
            relevant
                .to_mut()
                .responses
                .retain(|response| !self.view.wants(&response.asked));
        }
        relevant
    }

    /// Returns the peer URLs that this store's member needs, if the store has moved.
    pub fn new_peer_urls(&self, statuses: &PeerStatuses) -> Option<&[String]> {
        let own = self
            .configured_servers()
            .find(|it| it.name == self.server.name)?;
        self.has_moved(statuses).then_some(&own.peer_urls)
    }

    /// Returns the wait of a store that has moved. The only member of a cluster dials nobody, so it may run.
    pub(super) fn wait_if_moved(&self, statuses: &PeerStatuses) -> Option<Wait> {
        let roster = &self.view.roster;
        let has_others = roster.wanted().any(|place| place.id != self.server.id);
        (has_others && self.has_moved(statuses)).then(|| Wait::Moved {
            stored: join_urls(roster.wanted()),
            listed: join_urls(self.configured_servers()),
        })
    }
}

fn join_urls<'m>(servers: impl Iterator<Item = &'m Member>) -> String {
    let mut urls = Vec::from_iter(servers.flat_map(|it| it.peer_urls.clone()));
    urls.sort_unstable();
    urls.dedup();
    urls.join(",")
}
