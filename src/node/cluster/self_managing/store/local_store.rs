//! A server's own store, and the steps that it can take.

use crate::cluster::self_managing::wait::Wait;
use crate::consensus::EntryId;
use crate::peer::server_status::{ClusterView, ServerStatus, StoreState};
use quoin_etcd::Member;
use quoin_etcd::ids::ClusterId;

/// The store of this server.
#[derive(Debug, Clone, Default)]
pub struct LocalStore {
    /// The server's name and peer URLs, with the member and the directory of the store.
    pub server: Member,
    /// What the store says about its cluster.
    pub view: ClusterView,
    /// Whether its replica takes part in the cluster.
    pub is_attached: bool,
    /// The last entry of its log, if it is detached and has applied all that it knows to be committed.
    pub log_end: Option<EntryId>,
    /// Whether it records its member's peer URLs, as it does once it has had other members.
    pub records_urls: bool,
}

/// The next step of a [`LocalStore`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreStep {
    /// Take part in its cluster.
    Run,
    /// Record that it must never vote again, as the server with this name has shown.
    Fence(String),
    /// Set the store aside, and apply to the cluster with this id as a server without one.
    SetAside(ClusterId),
    /// Delete the store: it has no data, and neither has any other server.
    Discard,
    /// Stay detached, and ask again later.
    Wait(Wait),
}

impl LocalStore {
    /// Returns what this server tells the others.
    pub fn status(&self) -> ServerStatus {
        ServerStatus {
            server: self.server.clone(),
            state: StoreState::Store(self.view.clone().into()),
        }
    }

    pub(super) fn is_sole_voter(&self) -> bool {
        self.view.roster.voters == [self.server.id]
    }
}
