//! The settings, the files and the list of a server that manages itself.

use crate::config::{ClusterMember, Config, texts};
use crate::data_dir::log_directory::Directories;
use crate::data_dir::stored_cluster_file::StoredClusterFile;
use crate::runtime::peers::{Questioner, TimeLimits};
use crate::runtime::tls::TlsContext;
use quoin_data::data_dir::{Identity, ids};
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_node::cluster::cluster_file::ClusterFile;
use quoin_node::cluster::install::INSTALL;
use quoin_node::cluster::roster::Roster;
use quoin_node::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_node::cluster::self_managing::stored::StoredMember;
use quoin_node::peer::server_status::ClusterView;
use quoin_storage::disk::Disk;
use std::sync::Arc;

/// See the module.
pub struct Context {
    pub(super) config: Config,
    pub(super) directories: Arc<Directories>,
    /// The folder of the store.
    pub(super) disk: Arc<dyn Disk>,
    pub(super) questioner: Questioner,
}

impl Context {
    /// `disk` is the folder of the store, and `tls` is for the connections to other members.
    pub fn new(
        config: &Config,
        directories: &Arc<Directories>,
        disk: &Arc<dyn Disk>,
        tls: Option<Arc<TlsContext>>,
    ) -> Context {
        Context {
            config: config.clone(),
            directories: Arc::clone(directories),
            disk: Arc::clone(disk),
            questioner: Questioner::new(tls, TimeLimits::of(config)),
        }
    }

    /// Reads the operator's list; see [`PeerStatuses::list`].
    pub(super) fn list(&self) -> Result<Vec<Member>, String> {
        let listed = self
            .config
            .current_list()
            .map_err(|error| error.to_string())?;
        let founder = |listed: ClusterMember| {
            let peer_urls = texts(&listed.peer_urls);
            Member {
                id: ids::member_id(&peer_urls, &self.config.cluster_token),
                name: listed.name,
                peer_urls,
                ..Member::default()
            }
        };
        let mut founders = Vec::from_iter(listed.into_iter().map(founder));
        founders.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(founders)
    }

    /// Describes this server. The list may spell its URLs differently, and the cluster may have either form.
    pub(super) fn server(&self, list: &[Member], directory: u32) -> Member {
        let listed = list.iter().filter(|listed| listed.name == self.config.name);
        let mut peer_urls = texts(&self.config.advertise_peer);
        peer_urls.extend(listed.flat_map(|own| own.peer_urls.clone()));
        peer_urls.sort_unstable();
        peer_urls.dedup();
        Member {
            name: self.config.name.clone(),
            peer_urls,
            directory,
            ..Member::default()
        }
    }

    /// Reads the identity and the cluster file; `None` if there is no store.
    pub(super) fn read_store(&self) -> Result<Option<(Identity, ClusterFile)>, StartError> {
        let Some(identity) = self.directories.data.identity(&*self.disk)? else {
            return Ok(None);
        };
        let stored = StoredClusterFile::read(&self.disk, identity.log_id)?;
        let new = || ClusterFile::new(identity.log_id, Vec::new(), Vec::new());
        Ok(Some((
            identity,
            stored.map_or_else(new, |stored| stored.get()),
        )))
    }

    /// Returns what decides about the store in the data directory, which has these files.
    pub(super) fn stored_member(
        &self,
        list: &[Member],
        identity: &Identity,
        file: &ClusterFile,
    ) -> StoredMember {
        let dir = &self.directories.data;
        let has_snapshot = identity.initialized || dir.store_path().join(INSTALL).exists();
        let mut stored = known_of(self.server(list, file.directory), identity, file);
        stored.known.created_ms = dir.created_ms();
        stored.is_blank = file.founders.is_empty() && file.members.len() > 1 && !has_snapshot;
        stored
    }

    /// Asks the others about a store. With `is_hasty`, it is enough that its own cluster confirms it.
    pub(super) fn ask_about(
        &self,
        stored: &StoredMember,
        list: Vec<Member>,
        is_hasty: bool,
    ) -> PeerStatuses {
        let enough = |statuses: &PeerStatuses| is_hasty && stored.is_confirmed(statuses);
        self.questioner.ask_all(list, &stored.status(), enough)
    }
}

/// Returns what these files say about the store of a server.
pub(super) fn known_of(server: Member, identity: &Identity, file: &ClusterFile) -> StoredMember {
    StoredMember {
        server: Member {
            id: identity.member_id,
            ..server
        },
        known: ClusterView {
            cluster: identity.cluster_id,
            history_id: file.history_id,
            roster: Roster {
                members: file.members.clone(),
                removed: file.removed.clone(),
                ..Roster::default()
            },
            ..ClusterView::default()
        },
        is_alone: match file.members.len() {
            0 => identity.is_sole_member(),
            members => members == 1,
        },
        is_blank: false,
    }
}
