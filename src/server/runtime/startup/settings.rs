//! Derives the settings of the parts of a server from its flags and its data.

use super::member::OpenedMember;
use super::store::Store;
use crate::config::Config;
use crate::config::{DEFAULT_PEER_URL, Url, texts};
use crate::runtime::audit::writer::{AuditWriter, MemberStart};
use crate::runtime::machine::clock::unix_ms;
use crate::runtime::machine::memory;
use crate::runtime::network::hosts::AllowedHosts;
use crate::runtime::network::listen::Listener;
use crate::runtime::peers::{
    Directories, LocalMember, MissingStore, OwnStore, PeerSettings, TimeLimits,
};
use crate::runtime::tls::TlsContext;
use crate::version::VERSION;
use quoin_data::data_dir::{MEMBERS, ids};
use quoin_data::start_error::StartError;
use quoin_etcd::ids::{ClusterId, MemberId};
use quoin_front::login::tokens::{Secret, Tokens};
use quoin_front::{AuthConfig, FrontConfig, WatchLimits};
use quoin_node_base::messages::FrontId;
use quoin_node_base::roster::Roster;
use quoin_replica::ReplicaConfig;
use quoin_replica::consensus::bootstrap_log;
use quoin_replica::peer::server_status::Contents;
use quoin_state::apply::validate;
use quoin_state::audit::ChangeRecorder;
use quoin_state::command::Incarnation;
use quoin_storage::disk::Disk;
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex};

/// Returns the settings in which a temporary server advertises the ports that it has got, instead of port 0.
pub fn with_bound_ports(config: &Config, listeners: &[Listener]) -> Config {
    let mut config = config.clone();
    if config.is_temporary && config.advertise_client == config.listen_client {
        let for_clients = listeners
            .iter()
            .filter(|it| !it.listener_kind.is_http_only());
        config.advertise_client = for_clients.map(|it| it.url.clone()).collect();
    }
    config
}

pub fn front(
    config: &Config,
    member: &OpenedMember,
    store: &Store,
    boot: u64,
    auth: AuthConfig,
) -> Result<FrontConfig, StartError> {
    let identity = &member.identity;
    Ok(FrontConfig {
        front: FrontId(0),
        has_own_worker: false,
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
        history_id: member.first_history(),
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
        members: member.cluster_file.get().members.into(),
        has_no_store: store.missing.is_some(),
        is_detached: store.is_detached(config),
        awaits_members: awaits_members(member, store),
        awaited_bump: awaited_bump(store),
        snapshot_format: config.snapshot_format,
        compress_values: config.compress_values,
        watches_slow_writers: config.watches_slow_writers,
        auth,
        window: Arc::default(),
    })
}

/// Returns whether the store is a restored one that lacks the votes of members. Damage is reported by the
/// readers that follow.
fn awaits_members(member: &OpenedMember, store: &Store) -> bool {
    let own = member.identity.member_id;
    let known = member.cluster_file.get().members;
    let reader = store.tree.reader().expect("the first readers have slots");
    Roster::read_newest(&reader, MemberId(own), &known)
        .is_ok_and(|roster| roster.awaited().next().is_some())
}

/// Returns [`FrontConfig::awaited_bump`], and logs what it means for clients.
fn awaited_bump(store: &Store) -> Option<u64> {
    let is_due = store.machine.meta().is_bump_due();
    let awaited = store.recovered.unapplied.last_bump.or(is_due.then_some(0));
    if awaited.is_some() {
        crate::log_info!(
            "this store begins a new history: it serves keys once a leader has bumped the revision, \
             and has compacted all earlier ones"
        );
    }
    awaited
}

/// Returns the settings of the fronts for users.
pub fn auth(config: &Config, tokens: Tokens) -> Result<AuthConfig, StartError> {
    Ok(AuthConfig {
        tokens: Arc::new(tokens),
        bcrypt_cost: config.auth.bcrypt_cost,
        requires_setup: config.auth.requires_setup,
        allows_empty_passwords: config.auth.allows_empty_passwords,
        ..AuthConfig::new(secret()?)
    })
}

fn secret() -> Result<Secret, StartError> {
    let mut bytes = [0; 32];
    for part in bytes.chunks_mut(size_of::<u64>()) {
        part.copy_from_slice(&ids::random()?.to_le_bytes());
    }
    Ok(Secret(bytes))
}

pub fn replica(
    config: &Config,
    member: &OpenedMember,
    store: &Store,
    boot: u64,
    fronts: usize,
) -> ReplicaConfig {
    let identity = &member.identity;
    let cluster_file = member.cluster_file.get();
    let plan = memory::plan(fronts);
    memory::log_plan(&plan);
    let fronts = u16::try_from(fronts).unwrap_or(u16::MAX);
    let incarnation = Incarnation {
        member: identity.member_id,
        boot,
    };
    let mut settings =
        ReplicaConfig::single_member(ClusterId(identity.cluster_id), incarnation, fronts);
    settings.voters = cluster_file.initial_members.iter().map(|id| id.0).collect();
    settings.members = cluster_file.members.into();
    settings.change_rules = config.change_rules;
    settings.manages_itself = config.self_managing.is_enabled;
    settings.core.election_ticks = config.election_ticks();
    settings.core.is_detached = store.is_detached(config);
    settings.core.started_ms = NonZeroU64::new(unix_ms());
    settings.core.priority = config.leader_priority;
    settings.core.advances_first_election = config.advances_first_election;
    if config.is_temporary {
        // Each sync takes a block of the log, and only a checkpoint frees it. These keep the log within three segments.
        (settings.checkpoint.entries, settings.checkpoint.log_bytes) = (256, 128 << 10);
    }
    settings.checkpoint.entries = config.snapshot_count.unwrap_or(settings.checkpoint.entries);
    settings.checkpoint.dirty_bytes = plan.dirty_bytes_checkpoint;
    settings.checkpoint.dirty_bytes_pause = plan.dirty_bytes_pause;
    settings.response_bytes_in_transit = plan.front.response_bytes_in_transit();
    // The replica's memory does not depend on the number of fronts.
    settings.core.tail_bytes = memory::plan(1).front.scale_late(settings.core.tail_bytes);
    settings.log_bytes_kept = config.catch_up_log_bytes;
    settings.catch_up_slows_writers = config.catch_up_slows_writers;
    settings.tick_ns = config.heartbeat_ms * 1_000_000;
    settings.quota_bytes = config.quota_bytes;
    settings.auto_compaction = config.auto_compaction;
    settings.corruption_check_ns = config.corruption_check_ns;
    settings.corruption_check_at_start = config.corruption_check_at_start;
    if store.missing.is_some() {
        // The replica of a placeholder store waits for a leader that does not exist.
        settings.voters = vec![!identity.member_id | 1];
        (
            settings.checkpoint.reserve_kept,
            settings.corruption_check_at_start,
        ) = (0, false);
    }
    settings
}

/// Returns what the start has found out about the store.
fn own_store(
    member: &OpenedMember,
    store: &Store,
    disk: &dyn Disk,
) -> Result<OwnStore, StartError> {
    // Only a restore of several members leaves both this number and a list.
    let is_restored =
        member.identity.restored_state != 0 && disk.list()?.iter().any(|name| name == MEMBERS);
    let reader = store.tree.reader().expect("the first readers have slots");
    Ok(OwnStore {
        reader: store.missing.is_none().then(|| Mutex::new(reader)),
        contents: match store.missing {
            Some(MissingStore::Joining) => Contents::Blank,
            None if !is_restored && !store.recovered.unapplied.may_write => Contents::Unwritten,
            _ => Contents::Written,
        },
        is_fenced: store.is_fenced || store.missing == Some(MissingStore::LogLost),
        lone_history: member.lone_history(),
    })
}

/// Returns how to reach the other members, and how they reach this one.
pub fn peers(
    config: &Config,
    member: OpenedMember,
    store: &Store,
    disk: &Arc<dyn Disk>,
    tls: Option<Arc<TlsContext>>,
) -> Result<PeerSettings, StartError> {
    let own_store = own_store(&member, store, &**disk)?;
    let OpenedMember {
        identity,
        cluster_file,
        mut listeners,
        ..
    } = member;
    let known = cluster_file.get();
    // Every log begins in the first term, and a member stores a newer term before it votes or
    // acknowledges an entry. So a log in the first term belongs to a new member.
    let is_new =
        store.missing.is_none() && store.recovered.hard_state.term <= bootstrap_log().0.term;
    let is_missing =
        |id: &MemberId| is_new && id.0 != identity.member_id && !known.confirmed_by.contains(id);
    let missing = known
        .initial_members
        .iter()
        .copied()
        .filter(is_missing)
        .collect();
    let missing_max = if config.bootstraps_with_majority {
        known.initial_members.len().saturating_sub(1) / 2
    } else {
        0
    };
    let directories = Directories::open(Arc::clone(disk), identity.log_id, missing, missing_max)?;
    let manages_itself = config.self_managing.is_enabled;
    if !manages_itself && (store.missing.is_some() || known.members.len() == 1) {
        listeners.clear();
    }
    let cluster = ClusterId(identity.cluster_id);
    let local = LocalMember::new(
        cluster,
        MemberId(identity.member_id),
        own_store,
        Arc::new(cluster_file),
        directories,
        tls,
        TimeLimits::of(config),
    );
    if !store.is_detached(config) {
        local.attach();
    }
    Ok(PeerSettings {
        local,
        // Several single servers on one machine have the same default.
        listens_alone: listeners.is_empty()
            && store.missing.is_none()
            && texts(&config.listen_peer) != [DEFAULT_PEER_URL],
        listeners,
        addresses: (config.listen_peer.clone(), config.reuse_port),
        advertised_urls: advertised_urls(config),
        hosts: AllowedHosts::new(config),
        checks_addresses: !config.tls.skips_peer_addresses,
        requires_certificates: config.tls.peers.trusted_ca_file.is_some()
            && config.listen_peer.iter().all(|url| url.secure),
        disk: Arc::clone(disk),
        missing_store: store.missing,
        quota_bytes: config.quota_bytes,
        leader_priority: config.leader_priority,
        manages_itself,
    })
}

/// Opens the audit log, if the member has one. A placeholder store has none, because its log is not the member's.
pub fn open_audit(
    config: &Config,
    member: &OpenedMember,
    store: &Store,
) -> Result<Option<(AuditWriter, ChangeRecorder)>, StartError> {
    let start = MemberStart {
        cluster_id: member.identity.cluster_id,
        member_id: member.identity.member_id,
        applied_index: store.machine.meta().applied_index,
        last_index: store.recovered.last_index,
    };
    let path = config
        .audit
        .path
        .as_deref()
        .filter(|_| store.missing.is_none());
    path.map(|path| AuditWriter::open(path, &config.audit, start))
        .transpose()
}

/// Returns the peer URLs that the operator has given this member. One with data needs none, and one that manages
/// itself compares its URLs with its store before it serves.
fn advertised_urls(config: &Config) -> Vec<Url> {
    let is_default = texts(&config.advertise_peer) == [DEFAULT_PEER_URL];
    if is_default || config.self_managing.is_enabled {
        return Vec::new();
    }
    config.advertise_peer.clone()
}
