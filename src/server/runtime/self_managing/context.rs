//! The settings, the files and the list of a server that manages itself.

use crate::config::{ClusterMember, Config, texts};
use crate::data_dir::log_directory::Directories;
use crate::runtime::peers::{LocalMember, StatusClient, TimeLimits};
use crate::runtime::tls::TlsContext;
use quoin_data::data_dir::ids;
use quoin_etcd::Member;
use quoin_etcd::ids::MemberId;
use quoin_storage::disk::Disk;
use std::sync::Arc;

pub struct Context {
    pub(super) config: Config,
    pub(super) directories: Arc<Directories>,
    /// The directory of the store.
    pub(super) disk: Arc<dyn Disk>,
    pub(super) status_client: StatusClient,
}

impl Context {
    /// `disk` is the directory of the store, and `tls` is for the connections to other members.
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
            status_client: StatusClient::new(tls, TimeLimits::of(config)),
        }
    }

    /// Reads the operator's list; see `PeerStatuses::list`.
    fn list(&self) -> Result<Vec<Member>, String> {
        let listed = self
            .config
            .current_list()
            .map_err(|error| error.to_string())?;
        let initial_member = |listed: ClusterMember| {
            let peer_urls = texts(&listed.peer_urls);
            Member {
                id: MemberId(ids::member_id(&peer_urls, &self.config.cluster_token)),
                name: listed.name,
                peer_urls,
                ..Member::default()
            }
        };
        let mut initial_members = Vec::from_iter(listed.into_iter().map(initial_member));
        initial_members.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(initial_members)
    }

    /// Reads the list, and tells the others that list and this server's URLs from now on.
    pub(super) fn publish_list(&self, local: &LocalMember) -> Result<Vec<Member>, String> {
        let list = self.list();
        local.responder.publish(|own| {
            if let Ok(list) = &list {
                own.list.clone_from(list);
            }
            own.server = Some(self.server(&own.list));
        });
        list
    }

    /// Describes this server. The list may spell its URLs differently, and the cluster may have either form.
    pub(super) fn server(&self, list: &[Member]) -> Member {
        let listed = list.iter().filter(|listed| listed.name == self.config.name);
        let mut peer_urls = texts(&self.config.advertise_peer);
        peer_urls.extend(listed.flat_map(|own| own.peer_urls.clone()));
        peer_urls.sort_unstable();
        peer_urls.dedup();
        Member {
            name: self.config.name.clone(),
            peer_urls,
            ..Member::default()
        }
    }
}
