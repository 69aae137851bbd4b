//! Opens everything that a server needs before its threads start: the data directory, the listening
//! sockets, and the state of the member.

#![forbid(unsafe_code)]

mod member;
mod settings;
mod store;

use self::store::{Disks, Store};
use crate::node::front::FrontConfig;
use crate::node::replica::Replica;
use crate::runtime::async_io::IoBackend;
use crate::runtime::clock::Clock;
use crate::runtime::config::Config;
use crate::runtime::data_dir::{DataDir, IDENTITY, ids};
use crate::runtime::network::access::HttpAccess;
use crate::runtime::network::listen::{self, Listener};
use crate::runtime::network::tls::acceptor::TlsAcceptor;
use crate::runtime::observability::metrics::MetricsSettings;
use crate::runtime::peers::PeerSettings;
use crate::runtime::start_error::StartError;
use crate::runtime::threads::placement::{self, Placement};
use crate::runtime::tls::TlsContexts;
use crate::runtime::{os, requirements};
use quoin_storage::disk::{Disk, Ring};
use quoin_storage::log::LogWriter;
use quoin_storage::tree::TreeHandle;
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;

/// A server that is ready to start its threads.
pub struct OpenedServer {
    /// The member.
    pub node: Node,
    /// The cores of the threads.
    pub placement: Placement,
    /// This server's claim to its first core; keep it, so that other servers begin with other cores.
    pub core_claim: Option<UnixDatagram>,
    /// The sockets for clients.
    pub listeners: Vec<Listener>,
    /// The directories of the data and of the log; keep them, because they hold the locks.
    pub directories: Vec<DataDir>,
}

/// Checks the machine, opens the files and sockets of the configuration, and recovers the state.
pub fn open(config: &Config, clock: Clock) -> Result<OpenedServer, StartError> {
    if let Some(refusal) = &config.cluster_refusal
        && !config.data_dir.join(IDENTITY).exists()
    {
        return Err(StartError::Flags(refusal.to_string()));
    }
    let (placement, core_claim) = choose_placement(config)?;
    let addresses = [
        &config.listen_client,
        &config.listen_http,
        &config.listen_metrics,
    ];
    let addresses = addresses.iter().map(|urls| urls.len()).sum();
    requirements::check_open_files(placement.workers.len(), addresses)?;
    let (io_backend, ring) =
        requirements::choose_io_backend(config.io_backend, placement.workers.len())?;
    let dir = DataDir::open(&config.data_dir)?;
    let log_dir = match &config.wal_dir {
        Some(path) => Some(DataDir::open_for_log(path)?),
        None => None,
    };
    for dir in std::iter::once(&dir).chain(&log_dir) {
        requirements::warn_if_not_private(dir)?;
    }
    let tls = TlsContexts::open(config)?;
    tls.watch_files(&placement.background_cores)?;
    let acceptor = tls
        .clients
        .clone()
        .map(|context| TlsAcceptor::start(context, &placement.cores_without_raft()).map(Arc::new));
    let acceptor = acceptor.transpose()?;
    let listeners = listen::open(config, acceptor.as_ref())?;
    let disk: Arc<dyn Disk> = Arc::new(dir.disk()?);
    requirements::warn_if_nearly_full(disk.free_bytes()?);
    let log_disk = open_log_disk(log_dir.as_ref().unwrap_or(&dir), ring)?;
    requirements::warn_if_nearly_full(log_disk.free_bytes()?);
    let disks = Disks {
        data: disk,
        log: log_disk,
    };
    let parts = (placement.fronts(), io_backend, tls);
    Ok(OpenedServer {
        node: Node::open(config, (&dir, &disks), clock, parts)?,
        placement,
        core_claim,
        listeners,
        directories: std::iter::once(dir).chain(log_dir).collect(),
    })
}

/// Returns the files of the log's directory; with a ring, the log is written through it.
fn open_log_disk(dir: &DataDir, ring: Option<Ring>) -> Result<Arc<dyn Disk>, StartError> {
    let disk = dir.disk()?.on_wait(|segment| {
        crate::log_warn!(
            "the server waits until the disk has completed a write of the previous process to \
             {segment} (quoin explain 'The start waits for a write')"
        );
    });
    Ok(Arc::new(match ring {
        Some(ring) => disk.with_ring(ring),
        None => disk,
    }))
}

/// Assigns the threads to cores; also returns the claim to the first core. Restricts the calling
/// thread, and all threads that it starts later, to the cores that the operator has chosen.
fn choose_placement(config: &Config) -> Result<(Placement, Option<UnixDatagram>), StartError> {
    let mut cores =
        os::allowed_cores().map_err(StartError::system("the cores cannot be listed"))?;
    let mut choices = cores.len();
    if let Some(asked) = &config.cores {
        if !asked.iter().all(|core| cores.contains(core)) {
            return Err(StartError::CoresNotAllowed {
                asked: asked.clone(),
                allowed: cores,
            });
        }
        os::pin_thread(asked).map_err(StartError::system("the cores cannot be selected"))?;
        cores.clone_from(asked);
        // The operator has chosen the first core, too.
        choices = 1;
    }
    let claim = placement::claim_first_core(&mut cores[..choices]);
    Ok((Placement::new(&cores, config.fronts), claim))
}

/// The parts of a server, opened and not yet running.
pub struct Node {
    /// The replica, on one of the workers.
    pub replica: Replica,
    /// Writes to the log.
    pub log: LogWriter,
    /// Reads the tree.
    pub tree: TreeHandle,
    /// The settings of all fronts; each gets its own number.
    pub front: FrontConfig,
    /// The rules for HTTP clients.
    pub access: Arc<HttpAccess>,
    /// The settings for the metrics.
    pub metrics: MetricsSettings,
    /// How to reach the other members.
    pub peers: PeerSettings,
}

impl Node {
    /// Recovers the state in the data directory. `io_backend` is how the workers access all sockets,
    /// and `tls` secures them.
    fn open(
        config: &Config,
        (dir, disks): (&DataDir, &Disks),
        clock: Clock,
        (fronts, io_backend, tls): (usize, IoBackend, TlsContexts),
    ) -> Result<Node, StartError> {
        let mut member = member::open(config, dir, &disks.data, tls.peers.as_deref())?;
        let store = Store::open(config, (dir, disks), &mut member)?;
        let boot = ids::random()?;
        let settings = settings::replica(config, (&member, &store), boot, fronts);
        let front = settings::front(config, (&member, &store), boot)?;
        let peers = settings::peers(config, (member, &store), &disks.data, tls.peers.clone())?;
        let (log, machine) = (store.recovered, store.machine);
        let replica = Replica::new(settings, log, machine, ids::random()?, clock.now_ns())
            .map_err(|error| StartError::Storage(error.to_string()))?;
        Ok(Node {
            replica,
            log: store.log,
            tree: store.tree,
            front,
            access: Arc::new(HttpAccess::new(config)),
            peers,
            metrics: MetricsSettings {
                features: config.features.clone(),
                extensive: config.extensive_metrics,
                slow_turn_ns: config.slow_apply_ns,
                slow_call_ns: config.slow_call_ns,
                io_backend,
                tls: tls.iter().cloned().collect(),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::choose_placement;
    use crate::runtime::config::Config;
    use crate::runtime::os;

    #[test]
    fn other_servers_do_not_change_the_order_of_chosen_cores() {
        let config = Config {
            cores: Some(os::allowed_cores().unwrap()),
            ..Config::default()
        };
        let [first, second] = [(); 2].map(|()| choose_placement(&config).unwrap());
        assert_eq!(first.0, second.0);
    }

    #[test]
    fn threads_that_are_started_later_use_only_the_chosen_cores() {
        let core = os::allowed_cores().unwrap()[0];
        // The choice must not affect the thread of this test, which may run other tests later.
        let starter = std::thread::spawn(move || {
            let config = Config {
                cores: Some(vec![core]),
                ..Config::default()
            };
            choose_placement(&config).unwrap();
            std::thread::spawn(os::allowed_cores).join().unwrap()
        });
        assert_eq!(starter.join().unwrap().unwrap(), [core]);
    }
}
