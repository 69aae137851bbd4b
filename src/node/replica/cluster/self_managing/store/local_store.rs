//! A server's own store, and the steps that it can take.

use crate::cluster::self_managing::wait::Wait;
use crate::consensus::EntryId;
use crate::consensus::lineage::LogSummary;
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
    /// Its log, with the entries that are not applied. It must be read after the view, because applying an
    /// entry can commit further ones.
    pub whole_log: Option<LogSummary>,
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

    /// Returns the last entry of its log, if it is detached and has applied all that it knows to be committed.
    pub fn log_end(&self) -> Option<EntryId> {
        let whole = self.whole_log.as_ref().filter(|_| !self.is_attached)?;
        (self.view.log.as_ref()?.committed >= whole.committed).then_some(whole.last)
    }

    pub(super) fn is_sole_voter(&self) -> bool {
        self.view.roster.voters == [self.server.id]
    }
}
