//! Finds out which member of which cluster this server is. Once the data directory knows that, the
//! flags no longer count.

use crate::config::{ClusterMember, Config, FlagError, Url, all_match, texts};
use crate::data_dir::stored_cluster_file::StoredClusterFile;
use crate::runtime::discovery;
use crate::runtime::network::listen::{self, PeerListener};
use crate::runtime::peers;
use crate::runtime::tls::TlsContext;
use quoin_data::data_dir::{DataDir, Identity, ids};
use quoin_data::start_error::StartError;
use quoin_etcd::Member;
use quoin_etcd::ids::{HistoryId, MemberId};
use quoin_node_base::cluster_version::SUPPORTED;
use quoin_replica::cluster::cluster_file::ClusterFile;
use quoin_state::rng::Rng;
use quoin_storage::disk::Disk;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the first start waits for the member's own name to appear in the DNS, as in etcd. In
/// Kubernetes, the name of a pod appears only after the pod has started.
const RESOLVE_PATIENCE: Duration = Duration::from_secs(30);

/// A member and what it knows about its cluster.
pub struct OpenedMember {
    pub identity: Identity,
    pub cluster_file: StoredClusterFile,
    /// The sockets for the other members, if there are any.
    pub listeners: Vec<PeerListener>,
    /// Whether the server began alone and has no cluster file, although its flags list several members.
    pub is_listed_with_others: bool,
}

impl OpenedMember {
    /// Returns whether this start removes the other members without looking at the history, or asking them.
    pub fn forces_unconditionally(&self, config: &Config) -> bool {
        let cluster_file = self.cluster_file.get();
        let asks_nobody = config.forces_any_history() && !config.self_managing.is_enabled;
        self.cluster_file.has_had_others()
            && (cluster_file.is_forcing || asks_nobody && !cluster_file.was_forced)
    }

    /// Returns the id that this member gives the history if it leads one that has none.
    pub fn first_history(&self) -> HistoryId {
        HistoryId::from_random(Rng::new(self.identity.log_id).next_u64())
    }

    /// Returns the id of the history of a member that has always run alone, unless it has stored another.
    pub fn lone_history(&self) -> Option<HistoryId> {
        (!self.cluster_file.has_had_others()).then(|| self.first_history())
    }
}

/// Returns the member as which a server that manages itself waits for a store. Nothing of it is stored.
pub fn waiting(config: &Config, disk: &Arc<dyn Disk>) -> Result<OpenedMember, StartError> {
    let identity = Identity {
        cluster_id: 0,
        member_id: bootstrap_id(config, &config.advertise_peer),
        log_id: ids::random()?,
        renewed_log_id: 0,
        restored_state: 0,
        initialized: false,
    };
    let own = Member {
        id: MemberId(identity.member_id),
        peer_urls: texts(&config.advertise_peer),
        ..Member::default()
    };
    // A cluster file with one member is never written.
    let mut cluster_file = ClusterFile::new(identity.log_id, Vec::new(), vec![own]);
    describe_own(&mut cluster_file, config, identity.member_id);
    Ok(OpenedMember {
        identity,
        cluster_file: StoredClusterFile::new(disk, cluster_file),
        listeners: listen::open_for_peers(&config.listen_peer, config.reuse_port)?,
        is_listed_with_others: false,
    })
}

/// Reads the member in the data directory, or creates it there.
pub fn open(
    config: &Config,
    dir: &DataDir,
    disk: &Arc<dyn Disk>,
    tls: Option<&TlsContext>,
) -> Result<OpenedMember, StartError> {
    let stored = dir.identity(&**disk)?;
    let manages_itself = config.self_managing.is_enabled;
    let config = &with_listed_urls(config, stored.as_ref())?;
    let existing_cluster_file = stored
        .map(|identity| StoredClusterFile::read(disk, identity.log_id))
        .transpose()?;
    let (identity, cluster_file, found) = match (stored, existing_cluster_file.flatten()) {
        (Some(identity), Some(cluster_file)) => (identity, cluster_file, config.clone()),
        (Some(identity), None) => {
            let found = find_initial_members(config, &identity, dir, &**disk)?;
            (
                identity,
                StoredClusterFile::new(disk, bootstrap_cluster_file(&found, &identity)),
                found,
            )
        }
        (None, _) => {
            let found = discovery::find_members(config, dir, &**disk)?;
            let (identity, cluster_file) = match found.is_existing_cluster {
                true if found.cluster.len() < 2 => {
                    return Err(StartError::NoMember(dir.path().to_owned()));
                }
                true => join(&found, tls)?,
                false => {
                    new_identity(&found).map(|new| (new, bootstrap_cluster_file(&found, &new)))?
                }
            };
            (identity, StoredClusterFile::new(disk, cluster_file), found)
        }
    };
    // Open the addresses for members before the identity is written, because the identity depends
    // on the members' URLs: if an address cannot be opened, the operator can still correct the
    // URLs. Members that connect wait until the state is recovered.
    let listeners = match cluster_file.get().members.len() {
        1 if !manages_itself => Vec::new(),
        _ => listen::open_for_peers(&config.listen_peer, config.reuse_port)?,
    };
    if stored.is_none() {
        dir.mark()?;
    }
    let written = cluster_file.update(|cluster_file| {
        describe_own(cluster_file, config, identity.member_id);
        // A new member has nobody to remove, and must not do so when it starts itself again.
        cluster_file.was_forced |= stored.is_none() && config.forces_new_cluster;
    });
    if stored.is_some() {
        log_differing_flags(config, &identity, &cluster_file.get());
    } else {
        // Only a new member must fail here: others have to start on a full disk, too.
        written?;
        if !found.is_existing_cluster {
            discovery::store_members(&found, &**disk)?;
        }
        identity.write(&**disk)?;
    }
    Ok(OpenedMember {
        identity,
        is_listed_with_others: !manages_itself
            && !cluster_file.has_had_others()
            && found.cluster.len() > 1,
        cluster_file,
        listeners,
    })
}

/// Returns the settings in which this member advertises its URLs as `--initial-cluster` spells them,
/// because the others compute its id from that spelling.
fn with_listed_urls(config: &Config, stored: Option<&Identity>) -> Result<Config, StartError> {
    let mut config = config.clone();
    let own = config.cluster.iter().find(|own| own.name == config.name);
    let Some(listed) = own.map(|own| own.peer_urls.clone()) else {
        return Ok(config);
    };
    let advertised = &config.advertise_peer;
    let checked = match stored {
        None => check_same_addresses(&listed, advertised, RESOLVE_PATIENCE),
        // A member with data starts in any case, so it does not wait.
        Some(_) => check_same_addresses(&listed, advertised, Duration::ZERO),
    };
    match (checked, stored) {
        (Err(refusal), None) => return Err(StartError::Flags(refusal.to_string())),
        (Err(refusal), Some(_)) => config.cluster_refusal = Some(refusal),
        (Ok(()), Some(stored)) if stored.member_id != bootstrap_id(&config, &listed) => {}
        (Ok(()), _) => config.advertise_peer = listed,
    }
    Ok(config)
}

fn check_same_addresses(
    listed: &[Url],
    advertised: &[Url],
    patience: Duration,
) -> Result<(), FlagError> {
    let started = Instant::now();
    let mut has_logged = false;
    let is_same = |a: &Url, b: &Url| peers::have_same_address(a, b) == Ok(true);
    while !all_match(listed, advertised, is_same) {
        let different = FlagError::different_own_urls(listed, advertised);
        let mut pairs = listed
            .iter()
            .flat_map(|a| advertised.iter().map(move |b| (a, b)));
        match pairs.find_map(|(a, b)| peers::have_same_address(a, b).err()) {
            // The name may have appeared since the comparison.
            None if all_match(listed, advertised, is_same) => break,
            None => return Err(different),
            Some(why) if started.elapsed() >= patience => {
                return Err(FlagError(format!("{different}; {why}")));
            }
            Some(why) if !has_logged => {
                crate::log_warn!("{why}; the server tries again for {patience:?}");
                has_logged = true;
            }
            Some(_) => std::thread::sleep(Duration::from_millis(250)),
        }
    }
    Ok(())
}

/// Enters the settings of this incarnation in the member's own entry.
fn describe_own(cluster_file: &mut ClusterFile, config: &Config, id: u64) {
    if let Some(own) = cluster_file
        .members
        .iter_mut()
        .find(|member| member.id == MemberId(id))
    {
        own.name.clone_from(&config.name);
        own.client_urls = texts(&config.advertise_client);
        (own.supported_version, own.directory) = (SUPPORTED, cluster_file.directory);
    }
}

/// The id of an initial member with these peer URLs.
fn bootstrap_id(config: &Config, peer_urls: &[Url]) -> u64 {
    let urls: Vec<String> = peer_urls.iter().map(ToString::to_string).collect();
    ids::member_id(&urls, &config.cluster_token)
}

/// The ids of the initial members.
fn initial_members(config: &Config) -> Vec<u64> {
    let listed = config.cluster.iter().map(|member| &member.peer_urls);
    let own = config.cluster.is_empty().then_some(&config.advertise_peer);
    let ids = listed.chain(own).map(|urls| bootstrap_id(config, urls));
    let mut ids: Vec<u64> = ids.collect();
    ids.sort_unstable();
    ids
}

/// The identity for a new data directory.
fn new_identity(config: &Config) -> Result<Identity, StartError> {
    // The members of a cluster have names, so this may be one whose disk is not mounted.
    if config.cluster.is_empty() && config.name != "default" && !config.is_temporary {
        crate::log_warn!(
            "member '{}' starts alone with an empty store, because the data directory {} is empty \
             and --initial-cluster is not given; if the member belongs to a cluster, stop it and \
             check whether its disk is mounted (quoin explain 'The data directory holds no member')",
            config.name,
            config.data_dir.display()
        );
    }
    Ok(Identity {
        cluster_id: ids::cluster_id(&initial_members(config), 0),
        member_id: bootstrap_id(config, &config.advertise_peer),
        log_id: ids::random()?,
        renewed_log_id: 0,
        restored_state: 0,
        initialized: false,
    })
}

/// Returns the cluster file of an initial member. The others' client addresses are missing: each member
/// publishes its own.
fn bootstrap_cluster_file(config: &Config, identity: &Identity) -> ClusterFile {
    let is_other = |member: &&ClusterMember| {
        !identity.is_sole_member() && bootstrap_id(config, &member.peer_urls) != identity.member_id
    };
    let others = config.cluster.iter().filter(is_other).map(|member| Member {
        id: MemberId(bootstrap_id(config, &member.peer_urls)),
        name: member.name.clone(),
        peer_urls: texts(&member.peer_urls),
        ..Member::default()
    });
    let own = Member {
        id: MemberId(identity.member_id),
        peer_urls: texts(&config.advertise_peer),
        ..Member::default()
    };
    let members: Vec<Member> = others.chain([own]).collect();
    let initial_members = BTreeSet::from_iter(members.iter().map(|member| member.id));
    ClusterFile::new(identity.log_id, Vec::from_iter(initial_members), members)
}

/// Returns the identity and the cluster file of a member that was added to a running cluster.
fn join(config: &Config, tls: Option<&TlsContext>) -> Result<(Identity, ClusterFile), StartError> {
    let joined = peers::find_own_member(config, tls)?;
    crate::log_info!(
        "this server joins cluster {:x} as member {:x}",
        joined.cluster.0,
        joined.member
    );
    let identity = Identity {
        cluster_id: joined.cluster.0,
        member_id: joined.member.0,
        log_id: ids::random()?,
        renewed_log_id: 0,
        restored_state: 0,
        initialized: false,
    };
    Ok((
        identity,
        ClusterFile::new(identity.log_id, Vec::new(), joined.members),
    ))
}

/// Returns the settings with the initial members of a data directory that has no cluster file: one that
/// a restore or an earlier release has written, or that of a server that runs alone.
fn find_initial_members(
    config: &Config,
    identity: &Identity,
    dir: &DataDir,
    disk: &dyn Disk,
) -> Result<Config, StartError> {
    let fits = |found: &Config| {
        let cluster_id = ids::cluster_id(&initial_members(found), identity.restored_state);
        (identity.cluster_id, identity.member_id)
            == (cluster_id, bootstrap_id(found, &found.advertise_peer))
    };
    let without_list = Config {
        cluster: Vec::new(),
        discovery: None,
        ..config.clone()
    };
    if !identity.is_sole_member()
        && let Ok(stored) = discovery::find_members(&without_list, dir, disk)
        && fits(&stored)
    {
        return Ok(stored);
    }
    let found = discovery::find_members(config, dir, disk)?;
    // A server that runs alone may change its URLs.
    if identity.is_sole_member() || fits(&found) {
        return Ok(found);
    }
    Err(StartError::OtherCluster {
        path: dir.path().to_owned(),
        what: "a member of a cluster, but the flags describe another member or cluster",
    })
}

fn log_differing_flags(config: &Config, identity: &Identity, cluster_file: &ClusterFile) {
    let listed = config
        .cluster
        .iter()
        .flat_map(|member| texts(&member.peer_urls));
    let stored = cluster_file
        .members
        .iter()
        .flat_map(|member| member.peer_urls.clone());
    let has_other_token = cluster_file.initial_members.len() > 1
        && !config.is_existing_cluster
        && !initial_members(config).contains(&identity.member_id);
    let differs = config.cluster_refusal.is_some()
        || has_other_token
        || BTreeSet::from_iter(listed) != BTreeSet::from_iter(stored);
    if differs && !config.cluster.is_empty() && !config.self_managing.is_enabled {
        let describe = |member: &Member| format!("{}={}", member.name, member.peer_urls.join(","));
        let advice = if config.is_existing_cluster {
            "; if this server was just added to a cluster, stop it and empty its data directory \
                 (quoin explain 'A member has an old data directory')"
        } else {
            ""
        };
        crate::log_warn!(
            "--initial-cluster, --initial-advertise-peer-urls or --initial-cluster-token differ from \
             the data directory, and have no effect; the members are {}{advice}",
            cluster_file
                .members
                .iter()
                .map(describe)
                .collect::<Vec<_>>()
                .join(" ")
        );
    }
}
