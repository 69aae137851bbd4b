//! Opens everything that a server needs: the data directory, the listening sockets, and the state of
//! the member. `threads` then starts its threads.

pub mod exposure;
mod member;
mod requirements;
mod settings;
mod store;
pub mod threads;
mod tokens;

use self::member::OpenedMember;
use self::store::{Disks, Store};
use crate::config::{Config, IoBackend};
use crate::data_dir::log_directory::Directories;
use crate::data_dir::{adoption, restored};
use crate::runtime::async_io::executor::IdleExecutor;
use crate::runtime::audit::writer::AuditWriter;
use crate::runtime::machine::cgroup::CgroupLimits;
use crate::runtime::machine::clock::Clock;
use crate::runtime::machine::{memory, os};
use crate::runtime::network::access::HttpAccess;
use crate::runtime::network::listen::{self, Listener};
use crate::runtime::network::tls::acceptor::TlsAcceptor;
use crate::runtime::observability::metrics::MetricsSettings;
use crate::runtime::observability::tracing::queue::TraceQueue;
use crate::runtime::peers::PeerSettings;
use crate::runtime::profiler;
use crate::runtime::self_managing::{Context, Plan};
use crate::runtime::threads::placement::{self, CoreClaim, Placement};
use crate::runtime::tls::TlsContexts;
use quoin_data::data_dir::{DataDir, NewDirectory, Steps, ids, layout, member_folder};
use quoin_data::start_error::StartError;
use quoin_node::front::{AuthConfig, FrontConfig};
use quoin_node::replica::Replica;
use quoin_state::command::CommandKind;
use quoin_storage::disk::{Disk, RealDisk, Ring};
use quoin_storage::log::LogWriter;
use quoin_storage::tree::TreeHandle;
use std::sync::Arc;

/// A server that is ready to start its threads.
pub struct OpenedServer {
    /// The member.
    pub node: Node,
    /// The cores of the threads.
    pub placement: Placement,
    /// The executors of the workers, in their order.
    pub executors: Vec<IdleExecutor>,
    /// This server's claim to its first core; keep it, so that other servers begin with other cores.
    pub core_claim: Option<CoreClaim>,
    /// The sockets for clients.
    pub listeners: Vec<Listener>,
    /// The directories of the data and of the log; keep them, because they hold the locks.
    pub directories: Arc<Directories>,
}

/// Checks the machine, opens the files and sockets of the configuration, and recovers the state.
pub fn open(config: &Config, clock: Clock) -> Result<OpenedServer, StartError> {
    if !layout::has_store(&config.data_dir) && !adoption::is_pending(&config.data_dir) {
        check_first_start(config)?;
    }
    let auth = settings::auth(config, tokens::open(&config.auth)?)?;
    let cgroup = CgroupLimits::read();
    let (mut placement, core_claim) = choose_placement(config, cgroup.cores())?;
    if config.polls {
        placement.start_polling();
        requirements::warn_if_polling_harms(&placement, cgroup.cpu_millis);
    }
    if config.profiles {
        profiler::start(&placement.background_cores)?;
    }
    let addresses = [
        &config.listen_client,
        &config.listen_http,
        &config.listen_metrics,
    ];
    let addresses = addresses.iter().map(|urls| urls.len()).sum();
    requirements::check_open_files(placement.workers.len(), addresses)?;
    let io = requirements::open_io(config.io_backend, &placement.executors())?;
    adoption::adopt(
        &config.data_dir,
        config.wal_dir.as_deref(),
        config.compress_values,
        Steps::ALL,
    )?;
    let (data, log) = DataDir::open_with_log(&config.data_dir, config.wal_dir.as_deref())?;
    let directories = Arc::new(Directories { data, log });
    // Scripts take the folder 'member' for a sign that the member has data.
    let _if_refused = NewDirectory(vec![directories.data.store_path().to_owned()]);
    check_directories(config, &directories)?;
    let tls = TlsContexts::open(config)?;
    tls.watch_files(&placement.background_cores)?;
    let acceptor = tls
        .clients
        .clone()
        .map(|context| TlsAcceptor::start(context, &placement.cores_without_raft()).map(Arc::new));
    let acceptor = acceptor.transpose()?;
    let listeners = listen::open(config, acceptor.as_ref())?;
    let disk = open_disk(&directories.data)?;
    let log_disk = directories.log.as_ref().map(open_disk).transpose()?;
    let ring = io.ring.map(|ring| ring.polling(placement.log_polls()));
    let disks = Disks {
        log: for_log(log_disk.unwrap_or_else(|| disk.clone()), ring),
        data: Arc::new(disk),
        segment_bytes: store::segment_bytes_for_tests(config),
    };
    let prepared = Prepared {
        auth,
        fronts: placement.fronts(),
        io_backend: io.backend,
        tls,
    };
    let node = Node::open(config, &directories, &disks, clock, prepared);
    Ok(OpenedServer {
        node: node.inspect_err(|_| directories.record_failed_start())?,
        placement,
        executors: io.executors,
        core_claim,
        listeners,
        directories,
    })
}

/// Refuses directories that lack the store which the operator expects there.
fn check_directories(config: &Config, directories: &Directories) -> Result<(), StartError> {
    member_folder::check_owner(directories.data.path())?;
    if !config.is_existing_cluster && !config.self_managing.is_enabled {
        directories.check_before_founding()?;
    }
    let mut both = std::iter::once(&directories.data).chain(&directories.log);
    both.try_for_each(requirements::warn_if_not_private)
}

/// Keeps etcd, and releases that do not know the layout, from starting on the data directory. A failure
/// is only logged, because a member must start on a full disk.
fn guard(dir: &DataDir, log_id: u64) {
    let path = dir.path();
    if !dir.is_inside() {
        crate::log_warn!(
            "the store lies beside the folder 'member' in {0}, so a copy of that folder is no backup, \
             and deleting it deletes no data; to move the store into the folder, stop the server and \
             run 'quoinctl data move {0}'",
            path.display()
        );
    }
    if path.join(member_folder::GUARDED).exists() && !path.join(member_folder::MEMBER).exists() {
        crate::log_warn!(
            "the folder 'member' in {} was deleted, but the data lies beside it and is served; to \
             begin with an empty store, empty the whole directory",
            path.display()
        );
    }
    let guarded = member_folder::guard(path, log_id).and_then(|()| {
        if dir.is_inside() {
            dir.mark()
        } else {
            member_folder::record_guard(path)
        }
    });
    if let Err(error) = guarded {
        crate::log_warn!(
            "nothing keeps etcd or an older release from starting on the data directory: {error}"
        );
    }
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
             data, but '{1}' has: 7a8a845a ignores merge keys, and keeps its data there. Move '{1}' \
             to '{0}', or elsewhere to begin with an empty store",
            config.data_dir.display(),
            other.display()
        ))),
        _ => Ok(()),
    }
}

fn open_disk(dir: &DataDir) -> Result<RealDisk, StartError> {
    let disk = dir.disk()?.on_missing(requirements::log_missing_feature);
    requirements::warn_if_nearly_full(disk.free_bytes()?);
    Ok(disk)
}

/// Prepares a disk for the log; with a ring, the log is written through it.
fn for_log(disk: RealDisk, ring: Option<Ring>) -> Arc<dyn Disk> {
    let disk = disk.on_wait(|segment| {
        crate::log_warn!(
            "the server waits until the disk has completed a write of the previous process to \
             {segment} (quoin explain 'The start waits for a write')"
        );
    });
    Arc::new(match ring {
        Some(ring) => disk.with_ring(ring),
        None => disk,
    })
}

/// Assigns the threads to cores; also returns the claim to the first core. Restricts the calling
/// thread, and all threads that it starts later, to the cores that the operator has chosen.
/// Otherwise `quota` counts: the number of cores whose time the control group allows.
fn choose_placement(
    config: &Config,
    quota: Option<usize>,
) -> Result<(Placement, Option<CoreClaim>), StartError> {
    let mut cores = match os::allowed_cores() {
        Ok(cores) => cores,
        Err(error) if config.cores.is_none() => {
            crate::log_warn!(
                "the cores cannot be listed (sched_getaffinity: {error}), so the server assumes one"
            );
            let placement = Placement {
                background_cores: (0..os::CORES_MAX).collect(),
                ..Placement::sharing(&[0], 1, config.fronts)
            };
            return Ok((placement, None));
        }
        Err(error) => return Err(StartError::system("the cores cannot be listed")(error)),
    };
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
    } else if let Some(quota) = quota.filter(|quota| *quota < cores.len()) {
        crate::log_info!(
            "the control group allows the time of {quota} of {} cores, so the server starts the \
             workers for that many, and does not pin them",
            cores.len()
        );
        let place = |fronts| Placement::sharing(&cores, quota, fronts);
        return Ok((within_memory(config, place), None));
    }
    let claim = placement::claim_first_core(&mut cores[..choices]);
    let place = |fronts| Placement::new(&cores, fronts);
    Ok((within_memory(config, place), claim))
}

/// Calls `place` with the operator's number of fronts. Without one, the placement gets no more fronts
/// than there is memory for.
fn within_memory(config: &Config, place: impl Fn(Option<u16>) -> Placement) -> Placement {
    let (placement, fronts_max) = (place(config.fronts), memory::fronts_max());
    if config.fronts.is_none() && placement.fronts() > usize::from(fronts_max) {
        place(Some(fronts_max))
    } else {
        placement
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
    /// What the server does by itself, if its state is `auto`.
    pub plan: Option<Plan>,
}

/// What a start has settled before it opens the store.
struct Prepared {
    auth: AuthConfig,
    fronts: usize,
    io_backend: IoBackend,
    tls: TlsContexts,
}

impl Node {
    /// Recovers the state in the data directory.
    fn open(
        config: &Config,
        directories: &Arc<Directories>,
        disks: &Disks,
        clock: Clock,
        prepared: Prepared,
    ) -> Result<Node, StartError> {
        let tls = prepared.tls;
        adoption::take_restored(&directories.data)?;
        restored::install(&directories.data, Steps::ALL)?;
        let context = || Context::new(config, directories, &disks.data, tls.peers.clone());
        let plan = config
            .self_managing
            .is_enabled
            .then(|| Plan::make(context()))
            .transpose()?;
        let (member, store) = if plan.as_ref().is_some_and(Plan::waits) {
            open_placeholder(config, directories, disks)?
        } else {
            open_member(config, directories, disks, &tls)?
        };
        if config.locks_memory {
            let file = store.tree.page_file();
            file.keep_in_memory(memory::lockable_bytes(), requirements::warn_of_unlocked);
        }
        let (audit, recorder) = settings::open_audit(config, &member, &store)?.unzip();
        let boot = ids::random()?;
        let settings = settings::replica(config, &member, &store, boot, prepared.fronts);
        let mut front = settings::front(config, &member, &store, boot, prepared.auth)?;
        front.auth.always_adds_auth_context = audit.is_some();
        let applied = store.machine.meta().applied_index;
        front.auth.unapplied_change = store.recovered.last_with(CommandKind::Auth, applied);
        let peers = settings::peers(config, member, &store, &disks.data, tls.peers.clone())?;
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

fn open_member(
    config: &Config,
    directories: &Directories,
    disks: &Disks,
    tls: &TlsContexts,
) -> Result<(OpenedMember, Store), StartError> {
    let dir = &directories.data;
    let mut member = member::open(config, dir, &disks.data, tls.peers.as_deref())?;
    directories.prepare_log(&mut member.identity, Steps::ALL)?;
    let store = Store::open(config, dir, disks, &mut member)?;
    guard(dir, member.identity.log_id);
    Ok((member, store))
}

/// Opens what a server needs that waits: it answers probes and other servers, and opens no data.
fn open_placeholder(
    config: &Config,
    directories: &Directories,
    disks: &Disks,
) -> Result<(OpenedMember, Store), StartError> {
    let mut member = member::waiting(config, &disks.data)?;
    let store = Store::open(config, &directories.data, disks, &mut member)?;
    Ok((member, store))
}

#[cfg(test)]
mod tests {
    use super::choose_placement;
    use crate::config::Config;
    use crate::runtime::machine::os;

    #[test]
    fn other_servers_do_not_change_the_order_of_chosen_cores() {
        let config = Config {
            cores: Some(os::allowed_cores().unwrap()),
            ..Config::default()
        };
        let [first, second] = [(); 2].map(|()| choose_placement(&config, Some(1)).unwrap());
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
            choose_placement(&config, Some(1)).unwrap();
            std::thread::spawn(os::allowed_cores).join().unwrap()
        });
        assert_eq!(starter.join().unwrap().unwrap(), [core]);
    }
}
