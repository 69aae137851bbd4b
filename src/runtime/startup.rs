//! Opens everything that a server needs before its threads start: the data directory, the listening
//! sockets, and the state of the member.

#![forbid(unsafe_code)]

use crate::apply::{BatchLimits, StateMachine, validate};
use crate::consensus::confchange::Membership;
use crate::consensus::{RecoveredLog, bootstrap_log};
use crate::etcd::Member;
use crate::limits;
use crate::node::front::{FrontConfig, WatchLimits};
use crate::node::messages::{ClusterId, FrontId};
use crate::node::peer::cluster_version;
use crate::node::replica::{Replica, ReplicaConfig};
use crate::propose::MemberRun;
use crate::runtime::async_io::IoBackend;
use crate::runtime::clock::Clock;
use crate::runtime::config::{Config, Url};
use crate::runtime::data_dir::storage::Storage;
use crate::runtime::data_dir::{self, DataDir, Identity, ids};
use crate::runtime::discovery;
use crate::runtime::network::access::HttpAccess;
use crate::runtime::network::listen::{self, Listener, PeerListener};
use crate::runtime::network::tls::acceptor::TlsAcceptor;
use crate::runtime::observability::metrics::MetricsSettings;
use crate::runtime::peers::{Directories, PeerSettings};
use crate::runtime::start_error::StartError;
use crate::runtime::threads::placement::{self, Placement};
use crate::runtime::tls::{TlsContext, TlsContexts};
use crate::runtime::version::VERSION;
use crate::runtime::{os, requirements};
use quoin_storage::disk::{Disk, Ring};
use quoin_storage::log::{LogOptions, LogWriter};
use quoin_storage::tree::{TreeHandle, TreeOptions};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Instant;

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
    let config = &discovery::find_members(config, &dir, &*disk, ids::random()?)?;
    check_conditional_flags(config)?;
    let stored = dir.identity(&*disk)?;
    let identity = match stored {
        Some(identity) => identity,
        None if config.is_existing_cluster => {
            return Err(StartError::NoMember(dir.path().to_owned()));
        }
        None => new_identity(config)?,
    };
    check_identity(config, &identity, &dir)?;
    // Open the addresses for members before the identity is written, because the identity depends
    // on the members' URLs: if an address cannot be opened, the operator can still correct the
    // URLs. Members that connect wait until the state is recovered.
    let peers = listen::open_for_peers(config)?;
    if stored.is_none() {
        discovery::store_members(config, &*disk)?;
        identity.write(&*disk)?;
    }
    let disks = (disk, log_disk);
    let fronts = placement.fronts();
    let sockets = (peers, io_backend, tls);
    Ok(OpenedServer {
        node: Node::open(config, &dir, disks, identity, clock, fronts, sockets)?,
        placement,
        core_claim,
        listeners,
        directories: std::iter::once(dir).chain(log_dir).collect(),
    })
}

/// Refuses the flags that matter with the members that were found, and logs the others.
fn check_conditional_flags(config: &Config) -> Result<(), StartError> {
    let checked = config.check_conditional_flags();
    checked.map_err(|refusal| StartError::RefusedInCluster(refusal.to_string()))?;
    for flag in &config.conditional_flags {
        crate::log_info!("--{} has no effect with the other settings", flag.name);
    }
    Ok(())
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

/// The id of a founding member with these peer URLs.
fn founding_id(config: &Config, peer_urls: &[Url]) -> u64 {
    let urls: Vec<String> = peer_urls.iter().map(ToString::to_string).collect();
    ids::member_id(&urls, &config.cluster_token)
}

/// The ids of the founding members.
fn founders(config: &Config) -> Vec<u64> {
    let listed = config.cluster.iter().map(|member| &member.peer_urls);
    let own = (config.cluster.is_empty()).then_some(&config.advertise_peer);
    let ids = listed.chain(own).map(|urls| founding_id(config, urls));
    let mut ids: Vec<u64> = ids.collect();
    ids.sort_unstable();
    ids
}

/// The identity for a new data directory.
fn new_identity(config: &Config) -> Result<Identity, StartError> {
    // The members of a cluster have names, so this may be one whose disk is not mounted.
    if config.cluster.is_empty() && config.name != "default" {
        crate::log_warn!(
            "member '{}' starts alone with an empty store, because the data directory {} is empty \
             and --initial-cluster is not given; if the member belongs to a cluster, stop it and \
             check whether its disk is mounted (quoin explain 'The data directory holds no member')",
            config.name,
            config.data_dir.display()
        );
    }
    Ok(Identity {
        cluster_id: ids::cluster_id(&founders(config), 0),
        member_id: founding_id(config, &config.advertise_peer),
        log_id: ids::random()?,
        restored_state: 0,
        initialized: false,
    })
}

/// Checks that the flags describe the member and the cluster to which the data belongs. Otherwise each
/// member of a cluster might serve alone.
fn check_identity(config: &Config, identity: &Identity, dir: &DataDir) -> Result<(), StartError> {
    let founders = founders(config);
    let cluster_id = ids::cluster_id(&founders, identity.restored_state);
    let member_id = founding_id(config, &config.advertise_peer);
    let fits = match founders.len() {
        // A server that runs alone may change its URLs.
        1 => identity.is_sole_member(),
        _ => (identity.cluster_id, identity.member_id) == (cluster_id, member_id),
    };
    if fits {
        return Ok(());
    }
    Err(StartError::OtherCluster {
        path: dir.path().to_owned(),
        what: match identity.is_sole_member() {
            true => "a server that runs alone, but the flags list several members",
            false => "a member of a cluster, but the flags describe another member or cluster",
        },
    })
}

/// Checks that the stored voters are the founding members: in this version, the members of a cluster
/// cannot change. An earlier version started each restored member as the only voter if the flags did
/// not list the others.
fn check_voters(stored: &[u8], founders: &[u64], dir: &DataDir) -> Result<(), StartError> {
    match Membership::decode(stored) {
        Ok(stored) if stored.ids() != founders => Err(StartError::OtherCluster {
            path: dir.path().to_owned(),
            what: "a member that an earlier version has started without the others of its cluster",
        }),
        // A new member has stored no voters yet. The replica reports voters that cannot be decoded.
        _ => Ok(()),
    }
}

/// Returns the information about the members that clients receive, in the order of their ids. The
/// others' addresses for clients are missing: each member publishes its own.
fn members(config: &Config, identity: &Identity) -> Arc<[Member]> {
    let strings = |urls: &[Url]| urls.iter().map(ToString::to_string).collect();
    let others = config.cluster.iter();
    let others = others.filter(|member| member.name != config.name);
    let mut members: Vec<Member> = others
        .map(|member| Member {
            id: founding_id(config, &member.peer_urls),
            name: member.name.clone(),
            peer_urls: strings(&member.peer_urls),
            client_urls: Vec::new(),
            supported_version: 0,
        })
        .collect();
    members.push(Member {
        id: identity.member_id,
        name: config.name.clone(),
        peer_urls: strings(&config.advertise_peer),
        client_urls: strings(&config.advertise_client),
        supported_version: cluster_version::SUPPORTED,
    });
    members.sort_by_key(|member| member.id);
    members.into()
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

/// The disks of the tree and of the log.
type Disks = (Arc<dyn Disk>, Arc<dyn Disk>);

impl Node {
    /// Recovers the state in the data directory. `disks` are those of the tree and of the log;
    /// `peer_listeners` are the sockets for other members, `io_backend` is how the workers access all
    /// sockets, and `tls` secures them.
    fn open(
        config: &Config,
        dir: &DataDir,
        disks: Disks,
        identity: Identity,
        clock: Clock,
        fronts: usize,
        (peer_listeners, io_backend, tls): (Vec<PeerListener>, IoBackend, TlsContexts),
    ) -> Result<Node, StartError> {
        let started = Instant::now();
        let boot = ids::random()?;
        // The seed of the log must stay secret, so it is a random number of its own: clients can
        // compute other seeds from what they see, such as lease ids.
        let log_options = LogOptions::new(identity.log_id, ids::random()?);
        let tree_options = TreeOptions {
            unflushed_bytes_max: limits::UNFLUSHED_BYTES_MAX,
            reserve_file_bytes: limits::TREE_RESERVE_BYTES,
            ..TreeOptions::default()
        };
        let disk = Arc::clone(&disks.0);
        let Storage {
            log,
            recovered,
            writer,
            shared,
        } = Storage::open(dir, disks, identity, log_options, tree_options)?;
        report_map_errors(&shared, dir)?;
        let applier = StateMachine::open(writer, BatchLimits::default())
            .map_err(|failure| StartError::Storage(failure.to_string()))?;
        let (revision, applied) = (applier.meta().revision, applier.meta().applied_index);
        crate::log_info!(
            "recovered revision {revision} and applied index {applied}; the log has {} entries up \
             to index {}; this took {} ms",
            recovered.last_index - recovered.terms.base().index,
            recovered.last_index,
            started.elapsed().as_millis()
        );
        let sockets = (peer_listeners, tls.peers.clone());
        let peers = peer_settings(config, &identity, disk, &recovered, sockets)?;
        let settings = replica_config(config, &identity, boot, fronts);
        check_voters(&applier.meta().conf_state, &settings.voters, dir)?;
        let replica = Replica::new(settings, recovered, applier, ids::random()?, clock.now_ns())
            .map_err(|error| StartError::Storage(error.to_string()))?;
        Ok(Node {
            replica,
            log,
            tree: shared,
            front: front_config(config, &identity, boot)?,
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

/// Returns how to reach the other members, and how they reach this one.
fn peer_settings(
    config: &Config,
    identity: &Identity,
    disk: Arc<dyn Disk>,
    log: &RecoveredLog,
    (listeners, tls): (Vec<PeerListener>, Option<Arc<TlsContext>>),
) -> Result<PeerSettings, StartError> {
    let mut members = Vec::new();
    for member in &config.cluster {
        if member.name != config.name {
            let id = founding_id(config, &member.peer_urls);
            members.push((id, member.peer_urls.clone()));
        }
    }
    // Every log begins in the first term, and a member stores a newer term before it votes or
    // acknowledges an entry. So a log in the first term belongs to a new member.
    let is_new = log.hard_state.term <= bootstrap_log().0.term;
    let others = members.iter().map(|(id, _)| *id);
    let missing = others.filter(|_| is_new).collect();
    Ok(PeerSettings {
        cluster: ClusterId(identity.cluster_id),
        member: identity.member_id,
        members,
        directories: Directories::open(disk, identity.log_id, missing)?,
        listeners,
        tls,
        checks_addresses: !config.tls.skips_peer_addresses,
    })
}

fn front_config(
    config: &Config,
    identity: &Identity,
    boot: u64,
) -> Result<FrontConfig, StartError> {
    Ok(FrontConfig {
        front: FrontId(0),
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
        boot,
        limits: validate::Limits {
            txn_ops: config.txn_ops_max,
            request_bytes: config.request_bytes_max,
            lease_ttl_min: validate::lease_ttl_min(
                config.election_ticks() as u64,
                config.heartbeat_ms,
            ),
        },
        quota_bytes: config.quota_bytes,
        watch_limits: WatchLimits::default(),
        watch_progress_ns: config.watch_progress_ms.saturating_mul(1_000_000),
        seed: ids::random()?,
        hash_seed: ids::random()?,
        version: VERSION,
        election_ns: config.election_ms * 1_000_000,
        members: members(config, identity),
    })
}

fn replica_config(config: &Config, identity: &Identity, boot: u64, fronts: usize) -> ReplicaConfig {
    let fronts = u16::try_from(fronts).unwrap_or(u16::MAX);
    let run = MemberRun {
        member: identity.member_id,
        boot,
    };
    let mut settings = ReplicaConfig::single_member(ClusterId(identity.cluster_id), run, fronts);
    if config.cluster.len() > 1 {
        settings.voters = founders(config);
    }
    settings.core.election_ticks = config.election_ticks();
    settings.checkpoint.entries = config.snapshot_count.unwrap_or(u64::MAX);
    settings.log_bytes_kept = config.catch_up_log_bytes;
    settings.tick_ns = config.heartbeat_ms * 1_000_000;
    settings.auto_compaction = config.auto_compaction;
    settings.corruption_check_ns = config.corruption_check_ns;
    settings.corruption_check_at_start = config.corruption_check_at_start;
    settings
}

/// Makes the process name the tree file in its last message if a read through the memory map fails.
fn report_map_errors(shared: &TreeHandle, dir: &DataDir) -> Result<(), StartError> {
    let file = shared.page_file();
    let path = dir.path().join(data_dir::TREE).display().to_string();
    os::report_bus_errors(file.map().address(), file.map().address_space(), path).map_err(
        StartError::system("the handler of bus errors cannot be installed"),
    )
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
