//! Three members, each of which may run any version.

use crate::contents::LARGE_REQUESTS;
use crate::programs::Programs;
use quoin::client::BlockingClient;
use quoin_testkit::two_users::CHEAP_HASHES;
use quoin_testkit::{Cluster, PATIENCE, wait_for};
use std::net::{SocketAddr, TcpListener};
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The stores of a cluster contain the peer URLs, so these never change. No other test uses these
/// loopback addresses.
const PEERS: [&str; 3] = ["127.81.0.1:2380", "127.81.0.2:2380", "127.81.0.3:2380"];
/// Only the test that listens here may use [`PEERS`], also among several processes.
const LOCK: &str = "127.81.0.4:2380";

/// The tests of one process queue here, so that their wait for each other has no time limit.
static TURN: Mutex<()> = Mutex::new(());

/// A cluster at [`PEERS`].
pub struct ReleaseCluster {
    cluster: Cluster,
    /// The last field, so that the members end before it is released.
    _lock: (TcpListener, MutexGuard<'static, ()>),
}

impl ReleaseCluster {
    /// Starts all members on the stores in `dir`, or on new ones, and waits until they serve.
    pub fn start(programs: &Programs, dir: &Path) -> ReleaseCluster {
        let ReleaseCluster { cluster, _lock } = ReleaseCluster::new(programs, dir, &[]);
        ReleaseCluster {
            cluster: cluster.started(),
            _lock,
        }
    }

    /// Prepares the members, with these further flags, and starts none.
    pub fn new(programs: &Programs, dir: &Path, flags: &[&str]) -> ReleaseCluster {
        let turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let _lock = (wait_for("the lock", || TcpListener::bind(LOCK)), turn);
        let peers = PEERS.map(|peer| peer.parse().expect("an address"));
        let mut cluster = Cluster::with_peer_addresses(peers)
            .in_dir(dir)
            .with_flags(&[&[LARGE_REQUESTS, CHEAP_HASHES], flags].concat());
        cluster.programs.fill(programs.server());
        ReleaseCluster { cluster, _lock }
    }

    /// Returns the address of a member for clients.
    pub fn address(&self, member: usize) -> SocketAddr {
        self.addresses[member].clients
    }

    /// Returns a patient client that uses only this member.
    pub fn client(&self, member: usize) -> BlockingClient {
        self.cluster.client(member).with_deadline(PATIENCE)
    }

    /// Stops a member, and starts today's server for it.
    pub fn upgrade(&mut self, member: usize) {
        self.switch(member, &Programs::today());
    }

    /// Stops a member, and starts the server of these programs for it.
    pub fn switch(&mut self, member: usize, programs: &Programs) {
        self.stop(member);
        self.programs[member] = programs.server();
        self.restart(member);
    }

    /// Removes a member that has ended, adds a new one with the same name and addresses, and starts
    /// today's server for it.
    pub fn replace(&mut self, member: usize) {
        let old = self.ids[member];
        self.remove(member);
        self.add(member, false);
        assert_ne!(self.ids[member], old);
        self.programs[member] = Programs::today().server();
        self.start_empty(member);
    }

    /// Starts a member that was added in place of one that has ended, on an empty directory.
    pub fn start_empty(&mut self, member: usize) {
        std::fs::remove_dir_all(self.data_dir(member)).expect("it has data");
        let mut command = self.joining(member);
        self.restart_as(member, &mut command);
    }
}

impl Deref for ReleaseCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for ReleaseCluster {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}
