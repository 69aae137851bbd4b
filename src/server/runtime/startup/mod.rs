//! Opens everything that a server needs: the data directory, the listening sockets, and the state of
//! the member. `threads` then starts its threads.

mod cpu_layout;
pub mod exposure;
mod force;
mod ignored_directories;
mod member;
mod requirements;
mod settings;
mod store;
pub mod threads;
mod tokens;
mod volume;

pub use self::volume::Volume;

use self::cpu_layout::CpuLayout;
use self::volume::OpenedStore;
use crate::config::{Config, IoBackend};
use crate::data_dir::adoption;
use crate::runtime::async_io::executor::IdleExecutor;
use crate::runtime::audit::writer::AuditWriter;
use crate::runtime::machine::cgroup::CgroupLimits;
use crate::runtime::machine::clock::Clock;
use crate::runtime::machine::memory;
use crate::runtime::network::access::HttpAccess;
use crate::runtime::network::listen::{self, Listener};
use crate::runtime::network::tls::acceptor::TlsAcceptor;
use crate::runtime::observability::disk_space::DiskMonitor;
use crate::runtime::observability::metrics::MetricsSettings;
use crate::runtime::observability::tracing::queue::TraceQueue;
use crate::runtime::peers::PeerSettings;
use crate::runtime::profiler;
use crate::runtime::self_managing::Plan;
use crate::runtime::tls::TlsContexts;
use quoin_data::data_dir::{NewDirectory, Steps, ids, layout};
use quoin_data::start_error::StartError;
use quoin_front::{AuthConfig, FrontConfig};
use quoin_replica::Replica;
use quoin_storage::log::LogWriter;
use quoin_storage::tree::TreeHandle;
use std::sync::Arc;

/// A server that is ready to start its threads.
pub struct OpenedServer {
    /// The member.
    pub node: Node,
    /// The threads and their cores.
    pub cpu_layout: CpuLayout,
    /// The executors of the workers, in their order.
    pub executors: Vec<IdleExecutor>,
    /// The sockets for clients.
    pub listeners: Vec<Listener>,
    /// The directories of the data and of the log.
    pub volume: Volume,
}

/// Checks the machine, opens the files and sockets of the configuration, and recovers the state.
pub fn open(config: &Config, clock: Clock) -> Result<OpenedServer, StartError> {
    ignored_directories::check(config)?;
    if !ignored_directories::holds_store(&config.data_dir) {
        check_first_start(config)?;
    }
    let auth = settings::auth(config, tokens::open(&config.auth)?)?;
    let cpu_layout = CpuLayout::choose(config)?;
    requirements::check_address_space(cpu_layout.counts)?;
    if config.polls {
        requirements::warn_if_polling_harms(&cpu_layout.placement, CgroupLimits::read().cpu_millis);
    }
    if config.profiles {
        profiler::start()?;
    }
    let addresses = [
        &config.listen_client,
        &config.listen_http,
        &config.listen_metrics,
    ];
    let addresses = addresses.iter().map(|urls| urls.len()).sum();
    requirements::check_open_files(cpu_layout.placement.workers.len(), addresses)?;
    let io = requirements::open_io(config.io_backend, &cpu_layout.executor_settings())?;
    adoption::adopt(
        &config.data_dir,
        config.wal_dir.as_deref(),
        adoption::Conversion {
            compress_values: config.compress_values,
            without_v2_keys: config.without_v2_keys,
        },
        Steps::ALL,
    )?;
    let locked = volume::lock(config)?;
    // Scripts take the directory 'member' for a sign that the member has data.
    let stores = locked.iter().map(|it| it.data.store_path().to_owned());
    let _if_refused = NewDirectory(stores.collect());
    if let Ok(directories) = &locked {
        volume::check_directories(config, directories)?;
    }
    let tls = TlsContexts::open(config)?;
    tls.watch_files()?;
    let acceptor = tls
        .clients
        .clone()
        .map(|context| TlsAcceptor::start(context, cpu_layout.counts.helpers).map(Arc::new));
    let acceptor = acceptor.transpose()?;
    let listeners = listen::open(config, acceptor.as_ref())?;
    let config = &settings::with_bound_ports(config, &listeners);
    let ring = io.ring.map(|ring| ring.polling(cpu_layout.log_polls()));
    let (volume, opened) = volume::open(config, locked, ring, &tls)?;
    let prepared = Prepared {
        auth,
        fronts: cpu_layout.counts.fronts.max(1),
        io_backend: io.backend,
        disk_monitor: volume.monitor(config),
        tls,
    };
    let node = Node::new(config, opened, clock, prepared);
    if let (Err(_), Volume::Real(directories)) = (&node, &volume) {
        directories.record_failed_start(memory::stop_record_bytes_max());
    }
    Ok(OpenedServer {
        node: node?,
        cpu_layout,
        executors: io.executors,
        listeners,
        volume,
    })
}

/// Checks the settings that matter only if the data directory is new.
fn check_first_start(config: &Config) -> Result<(), StartError> {
    if let Some(refusal) = &config.cluster_refusal {
        return Err(StartError::Flags(refusal.to_string()));
    }
    match &config.unmerged_data_dir {
        // Otherwise an upgraded server would serve an empty store.
        Some(other) if layout::has_store(other) => Err(StartError::Flags(format!(
            "a merge key in the configuration file selects the data directory '{}', which has no \
             data, but '{1}' has: release 7a8a845a ignores merge keys, and keeps its data there. \
             Move '{1}' to '{0}', or elsewhere to begin with an empty store",
            config.data_dir.display(),
            other.display()
        ))),
        _ => Ok(()),
    }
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
    /// Writes the audit log, if there is one.
    pub audit: Option<AuditWriter>,
    /// What the server does by itself.
    pub plan: Plan,
}

/// What a start has settled besides the store.
struct Prepared {
    auth: AuthConfig,
    fronts: usize,
    io_backend: IoBackend,
    disk_monitor: DiskMonitor,
    tls: TlsContexts,
}

impl Node {
    /// Creates the parts of a server on a recovered store.
    fn new(
        config: &Config,
        opened: OpenedStore,
        clock: Clock,
        prepared: Prepared,
    ) -> Result<Node, StartError> {
        let OpenedStore {
            member,
            store,
            disk,
            plan,
        } = opened;
        let tls = prepared.tls;
        if config.locks_memory {
            let file = store.tree.page_file();
            file.keep_in_memory(memory::lockable_bytes(), requirements::warn_of_unlocked);
        }
        let (audit, recorder) = settings::open_audit(config, &member, &store)?.unzip();
        let boot = ids::random()?;
        let settings = settings::replica(config, &member, &store, boot, prepared.fronts);
        let mut front = settings::front(config, &member, &store, boot, prepared.auth)?;
        front.auth.always_adds_auth_context = audit.is_some();
        front.auth.unapplied_change = store.recovered.unapplied.last_auth_change;
        let peers = settings::peers(config, member, &store, &disk, tls.peers.clone())?;
        let (log, machine) = (store.recovered, store.machine);
        let mut replica = Replica::new(settings, log, machine, ids::random()?, clock.now_ns())
            .map_err(|error| StartError::Storage(error.to_string()))?;
        if let Some(recorder) = recorder {
            replica.audit_with(recorder);
        }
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
                traces: Arc::new(TraceQueue::new(config.tracing.clone())),
                io_backend: prepared.io_backend,
                disk: Arc::new(prepared.disk_monitor),
                tls: tls.iter().cloned().collect(),
                audit: audit
                    .as_ref()
                    .map_or_else(Arc::default, |writer| Arc::clone(&writer.queue.metrics)),
            },
            audit,
            plan,
        })
    }
}
