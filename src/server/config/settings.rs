//! The settings of a server.

use super::audit::AuditSettings;
use super::auth::{AuthSettings, Password};
use super::error::{FlagError, FlagNotice};
use super::tls::TlsSettings;
use super::tracing::TracingSettings;
use super::url::Url;
use crate::log_file::LogRotation;
use crate::logger::{Format, Level, LogOutput};
use quoin_front::SnapshotFormat;
use quoin_replica::AutoCompaction;
use quoin_replica::cluster::changes::ChangeRules;
use std::path::PathBuf;
use std::time::Duration;

/// A feature gate of etcd's as configured: its name, its stage, and whether it is on.
pub type Feature = (&'static str, &'static str, bool);

/// How a server accesses its sockets, and writes its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IoBackend {
    /// Through io_uring.
    IoUring,
    /// Through epoll and plain system calls, which every common container runtime allows.
    Epoll,
}

/// The settings of a server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Config {
    /// This member's name.
    pub name: String,
    /// Whether the server deletes its data when it ends.
    pub is_temporary: bool,
    /// The data directory. For a temporary server, the path is empty until the start has created one.
    pub data_dir: PathBuf,
    /// Where a release that ignores the merge keys of the configuration file keeps its data.
    pub unmerged_data_dir: Option<PathBuf>,
    /// The directory of the log, if it has its own.
    pub wal_dir: Option<PathBuf>,
    /// The data directory of the flags and variables that the configuration file overrides.
    pub ignored_data_dir: Option<IgnoredDirectory>,
    /// The ignored flag or variable for the data directory, if the configuration file names no directory itself.
    pub unplaced_data_dir: Option<String>,
    /// Their directory of the log.
    pub ignored_wal_dir: Option<IgnoredDirectory>,
    /// The addresses for clients.
    pub listen_client: Vec<Url>,
    /// The addresses for HTTP/1.1; if empty, the addresses for clients serve it.
    pub listen_http: Vec<Url>,
    /// Additional addresses that serve only metrics and health.
    pub listen_metrics: Vec<Url>,
    /// The certificates, and what else concerns TLS.
    pub tls: TlsSettings,
    /// The settings for passwords and tokens.
    pub auth: AuthSettings,
    /// Whether other processes may listen on the same ports.
    pub reuse_port: bool,
    /// The client URLs that this member advertises.
    pub advertise_client: Vec<Url>,
    /// The addresses for peers; opened as soon as the cluster has several members.
    pub listen_peer: Vec<Url>,
    /// The peer URLs that this member advertises; the member id is computed from them.
    pub advertise_peer: Vec<Url>,
    /// The members of the cluster with their peer URLs; empty if it has only this one.
    pub cluster: Vec<ClusterMember>,
    /// How to find the members, if they are not given.
    pub discovery: Option<Discovery>,
    /// Why `cluster` does not fit this member. That matters only if the data directory is new.
    pub cluster_refusal: Option<FlagError>,
    /// Whether the member has data, or joins a running cluster.
    pub is_existing_cluster: bool,
    /// What the member does by itself.
    pub self_managing: SelfManaging,
    /// Whether a quorum of the initial members is enough to serve.
    pub bootstraps_with_majority: bool,
    /// Whether this member removes all others.
    pub forces_new_cluster: bool,
    /// If set, it does so only while its store has this history.
    pub forced_history: Option<quoin_etcd::ids::HistoryId>,
    /// Whether a forced recovery, or the restore of an archive, omits the revision bump.
    pub keeps_history: bool,
    /// The settings that decide about changes of the members.
    pub change_rules: ChangeRules,
    /// Distinguishes clusters with the same URLs.
    pub cluster_token: String,
    /// The size of the database at which writes are refused; `None` means no limit.
    pub quota_bytes: Option<u64>,
    /// Which history to keep.
    pub auto_compaction: AutoCompaction,
    /// The largest request in bytes.
    pub request_bytes_max: usize,
    /// The maximum number of operations in one transaction.
    pub txn_ops_max: usize,
    /// The maximum number of gRPC streams per connection, if the operator has set one.
    pub streams_max: Option<u32>,
    /// How long an HTTP/2 client may be silent before it gets a ping; 0 means for ever.
    pub keepalive_interval_ns: u64,
    /// How long it may then stay silent; 0 turns the pings off, too.
    pub keepalive_timeout_ns: u64,
    /// The origins whose pages may call the gateway and read responses (CORS); `*` allows all.
    pub cors: Vec<String>,
    /// Further host names under which HTTP clients may address the server without TLS; `*` allows all.
    pub host_whitelist: Vec<String>,
    /// Whether the JSON gateway is enabled.
    pub gateway: bool,
    /// Whether the dashboard is enabled; see [`Config::serves_dashboard`].
    pub ui: bool,
    /// Whether the dashboard shows the controls that change keys.
    pub ui_editing: bool,
    /// Whether profiles are served under `/debug/pprof/`.
    pub profiles: bool,
    /// The maximum number of log entries between two checkpoints; `None` means no such limit.
    pub snapshot_count: Option<u64>,
    /// Bytes of log entries that are kept for members that are behind.
    pub catch_up_log_bytes: u64,
    /// Whether a saturated leader slows its writers so that a voter can catch up.
    pub catch_up_slows_writers: bool,
    /// How often the leader compares the data of all members; 0 means never.
    pub corruption_check_ns: u64,
    /// Whether this member compares its data with that of the others after its start.
    pub corruption_check_at_start: bool,
    /// The duration of a Raft tick.
    pub heartbeat_ms: u64,
    /// The election timeout.
    pub election_ms: u64,
    /// `--raft-read-timeout` and `--raft-write-timeout`: no connection between members is given up
    /// after a shorter silence than either.
    pub peer_read_ns: u64,
    /// See `peer_read_ns`.
    pub peer_write_ns: u64,
    /// The healthy member with the highest priority leads.
    pub leader_priority: i32,
    /// Whether the first election after a start comes before the election timeout.
    pub advances_first_election: bool,
    /// The interval of progress notifications to idle watches that requested them.
    pub watch_progress_ms: u64,
    /// The lowest level that is logged.
    pub log_level: Level,
    /// The format of the log.
    pub log_format: Format,
    /// The destinations of the log.
    pub log_outputs: Vec<LogOutput>,
    /// How the file among the outputs is rotated, if it is.
    pub log_rotation: Option<LogRotation>,
    /// The format of all backups; `None` if it depends on the client.
    pub snapshot_format: Option<SnapshotFormat>,
    /// Whether writers are paced so that watches keep up.
    pub watches_slow_writers: bool,
    /// Whether long values are compressed.
    pub compress_values: bool,
    /// Whether etcd's data is converted even if it has keys of API version 2.
    pub without_v2_keys: bool,
    /// The audit log.
    pub audit: AuditSettings,
    /// Whether the metrics include the durations of gRPC calls.
    pub extensive_metrics: bool,
    /// etcd's feature gates as configured.
    pub features: Vec<Feature>,
    /// A turn of the replica that takes longer than this is logged.
    pub slow_apply_ns: u64,
    /// A call with a single response that takes longer than this is logged.
    pub slow_call_ns: u64,
    /// Distributed tracing.
    pub tracing: TracingSettings,
    /// The cores to run on; `None` means every core that the process may use.
    pub cores: Option<Vec<usize>>,
    /// The number of workers with fronts, in addition to the worker of the replica; 0 means one
    /// worker for both. `None` chooses by the number of cores.
    pub fronts: Option<u16>,
    /// Whether threads are pinned by their roles. Otherwise each may run on all of the server's cores.
    pub pins_threads: bool,
    /// Whether workers poll for work instead of sleeping.
    pub polls: bool,
    /// Whether the tree file is locked in memory.
    pub locks_memory: bool,
    /// How to access sockets and the log; `None` chooses io_uring if this process may use it.
    pub io_backend: Option<IoBackend>,
    /// Messages about the flags, for the log.
    pub notices: Vec<FlagNotice>,
}

/// A directory that an ignored setting selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IgnoredDirectory {
    /// The flag or the variable.
    pub setting: String,
    /// The directory.
    pub path: PathBuf,
}

/// The settings of `--initial-cluster-state=auto`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SelfManaging {
    /// Whether the state is `auto`.
    pub is_enabled: bool,
    /// The file with the member list, if `--initial-cluster` does not have it.
    pub list_file: Option<String>,
    /// The archive that must have no data before an empty cluster is bootstrapped; empty if there is none.
    pub archive: String,
    /// Whether that archive is restored if it has data.
    pub restores: bool,
}

/// How the initial members of a cluster find each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    /// Through SRV records of the DNS.
    Dns(DnsService),
    /// Through a discovery service, in which each member registers itself.
    Registry(DiscoveryService),
}

/// Identifies the SRV records `_etcd-server-NAME._tcp.DOMAIN`, or `_etcd-server._tcp.DOMAIN` if the
/// name is empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DnsService {
    /// The domain.
    pub domain: String,
    /// The name; may be empty.
    pub name: String,
}

/// A running cluster of quoin or etcd, in which the members of a new cluster find each other.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DiscoveryService {
    /// Distinguishes the clusters that use the service.
    pub token: String,
    /// The addresses of its members, as HOST:PORT or as URLs.
    pub endpoints: Vec<String>,
    /// How long a call may take.
    pub timeout: Duration,
    /// The CAs of its certificates; those of the system if there is no file.
    pub ca_file: Option<PathBuf>,
    /// The certificate that this server presents there.
    pub cert_file: Option<PathBuf>,
    /// Its key.
    pub key_file: Option<PathBuf>,
    /// Whether endpoints without a scheme have TLS, even if no file is named.
    pub requires_tls: bool,
    /// Whether every certificate of the service is accepted.
    pub skips_verification: bool,
    /// The user as which this server logs in there; empty if it does not.
    pub user: String,
    /// The password of that user.
    pub password: Password,
}

/// A member as `--initial-cluster` lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterMember {
    /// The member's name.
    pub name: String,
    /// The URLs at which the other members reach it.
    pub peer_urls: Vec<Url>,
}

impl Config {
    /// Whether the server serves the dashboard, which makes its calls through the JSON gateway.
    pub fn serves_dashboard(&self) -> bool {
        self.ui && self.gateway
    }

    /// The number of Raft ticks in an election timeout.
    pub fn election_ticks(&self) -> usize {
        usize::try_from(self.election_ms / self.heartbeat_ms).unwrap_or(usize::MAX)
    }
}

/// The default of `--listen-peer-urls` and `--initial-advertise-peer-urls`.
pub const DEFAULT_PEER_URL: &str = "http://localhost:2380";
