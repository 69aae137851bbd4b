//! This member, as it introduces itself to the others.

use super::connector::Connector;
use super::directories::Directories;
use super::names::Names;
use super::own_store::OwnStore;
use super::responder::Responder;
use super::time_limits::TimeLimits;
use crate::config::Url;
use crate::data_dir::stored_cluster_file::StoredClusterFile;
use crate::runtime::tls::TlsContext;
use quoin_etcd::ids::{ClusterId, DirectoryId, MemberId};
use quoin_etcd::{Member, url};
use quoin_node_base::cluster_version::SUPPORTED;
use quoin_node_base::roster::Roster;
use quoin_replica::peer::frame::Hello;
use quoin_replica::peer::server_status::{ClusterView, ServerStatus, StoreState};
use quoin_transport::sync::lock;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};

pub struct LocalMember {
    pub cluster: ClusterId,
    pub id: MemberId,
    /// The id of its data directory.
    pub directory: Option<DirectoryId>,
    pub cluster_file: Arc<StoredClusterFile>,
    pub directories: Directories,
    pub tls: Option<Arc<TlsContext>>,
    pub limits: TimeLimits,
    pub names: Names,
    pub responder: Responder,
    /// Whether another member has reported that this one was removed.
    pub is_removed: AtomicBool,
    /// The members that have last answered at other URLs than their own.
    found_elsewhere: Mutex<Vec<Member>>,
    store: OwnStore,
    attached: OnceLock<()>,
    roster: Mutex<Arc<Roster>>,
}

impl LocalMember {
    /// Begins detached, with the members in the cluster file.
    pub fn new(
        cluster: ClusterId,
        id: MemberId,
        store: OwnStore,
        cluster_file: Arc<StoredClusterFile>,
        directories: Directories,
        tls: Option<Arc<TlsContext>>,
        limits: TimeLimits,
    ) -> LocalMember {
        let known = cluster_file.get();
        let roster = Roster {
            members: known.members,
            ..Roster::default()
        };
        LocalMember {
            cluster,
            id,
            directory: known.directory,
            found_elsewhere: Mutex::default(),
            store,
            attached: OnceLock::new(),
            cluster_file,
            directories,
            tls,
            limits,
            names: Names::default(),
            responder: Responder::new(&limits),
            is_removed: AtomicBool::new(false),
            roster: Mutex::new(Arc::new(roster)),
        }
    }

    /// Returns the members, as last seen in the store.
    pub fn roster(&self) -> Arc<Roster> {
        Arc::clone(&lock(&self.roster))
    }

    pub fn set_roster(&self, roster: Roster) {
        self.responder.follow(&roster);
        *lock(&self.roster) = Arc::new(roster);
    }

    /// Notes the members that have answered at other URLs than their own.
    pub fn set_found_elsewhere(&self, members: Vec<Member>) {
        assert!(
            members.iter().all(|it| it.id != self.id),
            "a member does not dial its own copy"
        );
        *lock(&self.found_elsewhere) = members;
    }

    /// Returns the URLs at which to dial a member: its own, and then those at which it was found.
    pub fn urls_of(&self, member: &Member) -> Vec<Url> {
        let found = lock(&self.found_elsewhere);
        let found = found.iter().filter(|found| found.id == member.id);
        let places = [member].into_iter().chain(found);
        places.flat_map(|it| parse_urls(&it.peer_urls)).collect()
    }

    /// Lets this member connect to the others.
    pub fn attach(&self) {
        self.attached.set(()).expect("a member is attached once");
    }

    /// Returns whether this member may have connections to the others.
    pub fn is_attached(&self) -> bool {
        self.attached.get().is_some()
    }

    /// Blocks until this member may connect to the others. That never happens if its store is found to be outdated; the
    /// process then begins again.
    pub fn wait_until_attached(&self) {
        self.attached.wait();
    }

    /// Returns whether the server runs on its member's store, and not on a placeholder.
    pub fn has_store(&self) -> bool {
        self.store.reader.is_some()
    }

    /// Returns what this member says about its store and its cluster, if it has this leader.
    pub fn view(&self, leader: Option<MemberId>) -> ClusterView {
        let published = self.responder.published();
        let mut view = self
            .store
            .view(self.cluster, self.id, self.cluster_file.get());
        view.leader = leader;
        view.list = published.list;
        view.ended.extend(published.ended);
        view
    }

    /// Returns how this server names itself in its status.
    pub fn server(&self, view: &ClusterView) -> Member {
        let own = self.responder.published().server;
        let own = own.or_else(|| view.roster.member(self.id).cloned());
        Member {
            id: self.id,
            directory: self.directory,
            ..own.unwrap_or_default()
        }
    }

    /// Returns the status of this server with a view.
    pub fn status(&self, view: ClusterView) -> ServerStatus {
        ServerStatus {
            server: self.server(&view),
            state: StoreState::Store(view.into()),
        }
    }

    /// Returns what this member needs to open a connection.
    pub fn connector(&self) -> Connector<'_> {
        Connector {
            tls: self.tls.as_deref(),
            names: &self.names,
            limits: &self.limits,
        }
    }

    /// Returns the first frame for another member.
    pub fn hello(&self, to: MemberId) -> Hello {
        Hello {
            cluster: self.cluster,
            from: self.id,
            to,
            supported_version: SUPPORTED,
            cluster_version: self.roster().version,
            directory: self.directory,
        }
    }

    /// Returns the data directory that another member must have, if it is known.
    pub fn directory_of(&self, member: MemberId) -> Option<DirectoryId> {
        let listed = self.roster().member(member).and_then(|it| it.directory);
        listed.or_else(|| self.directories.recorded(member))
    }

    /// Returns the directory that a member must have, after it has connected with `directory`. That of
    /// an initial member is recorded now; that of an added member is in the log, which may not be applied
    /// here yet. The result is `None` if nothing can be recorded.
    pub fn admit_directory(
        &self,
        member: MemberId,
        directory: Option<DirectoryId>,
    ) -> Option<DirectoryId> {
        match self.roster().member(member) {
            Some(known) if known.directory.is_some() => known.directory,
            Some(Member {
                is_added: false, ..
            }) => self.directories.record(member, directory),
            _ => directory,
        }
    }

    /// Stores that another member has recorded this member's directory. Several connections learn
    /// that at the same time, and none of them returns before it is durable: the log then reports the
    /// connection, and from that line on this member can restart without the other one.
    pub fn store_confirmation(&self, member: MemberId) {
        if self.directories.missing().contains(&member) {
            // If the cluster file cannot be written, this member only has to ask again after a restart.
            let _ = self.cluster_file.update(|cluster_file| {
                if !cluster_file.confirmed_by.contains(&member) {
                    cluster_file.confirmed_by.push(member);
                }
            });
        }
        self.directories.recorded_by(member);
    }
}

/// Returns those of these URLs that are valid.
pub fn parse_urls(urls: &[String]) -> Vec<Url> {
    urls.iter()
        .filter_map(|text| url::parse(text).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_replica::cluster::cluster_file::ClusterFile;
    use quoin_storage::disk::{Disk, sim::SimDisk};
    use std::thread;
    use std::time::Duration;

    #[test]
    fn no_connection_goes_on_before_its_confirmation_is_durable() {
        let simulated = SimDisk::new(1);
        let disk: Arc<dyn Disk> = Arc::new(simulated.clone());
        let member = |id| Member {
            id,
            ..Member::default()
        };
        let cluster_file = ClusterFile {
            log_id: 7,
            members: vec![member(MemberId(1)), member(MemberId(2))],
            ..ClusterFile::default()
        };
        let cluster_file = Arc::new(StoredClusterFile::new(&disk, cluster_file));
        let directories = Directories::open(disk, 7, vec![MemberId(2)], 0).unwrap();
        let limits = TimeLimits::new(0, 0);
        let local = LocalMember::new(
            ClusterId(7),
            MemberId(1),
            OwnStore::default(),
            cluster_file,
            directories,
            None,
            limits,
        );
        thread::scope(|scope| {
            // This update holds the file, as one on a slow disk does.
            let slow = local.cluster_file.update(|_| {
                let lanes = [(); 2].map(|()| scope.spawn(|| local.store_confirmation(MemberId(2))));
                thread::sleep(Duration::from_millis(200));
                assert!(lanes.iter().all(|lane| !lane.is_finished()));
                assert!(!local.directories.takes_part());
            });
            slow.unwrap();
        });
        assert!(local.directories.takes_part());
        let disk: Arc<dyn Disk> = Arc::new(simulated.crash());
        let cluster_file = StoredClusterFile::read(&disk, 7).unwrap().unwrap();
        assert_eq!(cluster_file.get().confirmed_by, [MemberId(2)]);
    }
}
