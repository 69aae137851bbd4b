//! All flags: the type and default of each, and how the server treats it.
//!
//! A new flag needs an entry in [`FLAGS`] and a field in [`Config`]; docs/internals/changes.md
//! lists all steps.
//!
//! [`Config`]: super::settings::Config

use super::builder::{ConfigBuilder, Setter, set};
use super::error::FlagError;
use super::settings::DEFAULT_PEER_URL;
use super::spelling::nearest;
use super::syntax;
use super::value::boolean;
use ValueType::{Bool, Duration, List, Number, Text};

/// The type of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    /// Text, after `=` or as the next argument.
    Text,
    /// A comma-separated list; in a configuration file it must be a list.
    List,
    /// An integer.
    Number,
    /// A duration; in a configuration file, a bare number counts in nanoseconds.
    Duration,
    /// A boolean: no value, or `true` or `false` after `=`.
    Bool,
}

/// How the server treats a flag.
#[derive(Debug, Clone, Copy)]
pub enum Support {
    /// Supported: it has etcd's meaning or is quoin's own. The function stores the value.
    Supported(Setter),
    /// Accepted without any effect, for the reason in the text. The log mentions it once.
    Ignored(&'static str),
    /// Asks for a feature that is missing, which the text describes; the server runs without it and
    /// logs a warning.
    Unsupported(&'static str),
    /// Asks for something that the server must not run without; the text says what is missing.
    Rejected(&'static str),
    /// Has the effect of its successor, with a warning.
    Replaced(Successor),
    /// Another name for the given flag, accepted without a warning.
    Alias(&'static str),
}

/// What etcd has put in the place of a flag.
#[derive(Debug, Clone, Copy)]
pub enum Successor {
    /// A flag that takes the same values.
    Flag(&'static str),
    /// A feature gate.
    Gate(&'static str),
}

/// A flag: its name, type, default, treatment and help text.
#[derive(Debug)]
pub struct Flag {
    pub name: &'static str,
    pub value_type: ValueType,
    pub default: &'static str,
    pub support: Support,
    pub help: &'static str,
}

/// A flag as it was given, with its value.
pub type GivenFlag = (&'static Flag, String);

const fn flag(
    name: &'static str,
    value_type: ValueType,
    default: &'static str,
    setter: Setter,
    help: &'static str,
) -> Flag {
    Flag {
        name,
        value_type,
        default,
        support: Support::Supported(setter),
        help,
    }
}

/// Returns a flag that `--help` does not list.
pub const fn etcd_flag(
    name: &'static str,
    value_type: ValueType,
    default: &'static str,
    support: Support,
) -> Flag {
    Flag {
        name,
        value_type,
        default,
        support,
        help: "",
    }
}

/// Returns another name for the flag `target`.
const fn alias(
    name: &'static str,
    value_type: ValueType,
    default: &'static str,
    target: &'static str,
) -> Flag {
    etcd_flag(name, value_type, default, Support::Alias(target))
}

const ENGINE: Support =
    Support::Ignored("it tunes etcd's storage engine, and quoin has a different one");
const PEERS: Support = Support::Ignored("quoin's members have no such setting");
const OLD_DISCOVERY: Support = Support::Rejected(
    "asks for etcd's old discovery service: use --discovery-endpoints and --discovery-token",
);
const OLD_DISCOVERY_DETAIL: Support = Support::Ignored("it concerns etcd's old discovery service");
const DISCOVERY_CONNECTION: Support =
    Support::Ignored("the server makes only unary calls to the discovery service");

/// The flags of quoin and of etcd 3.7.
#[rustfmt::skip]
pub const FLAGS: &[Flag] = &[
    flag("name", Text, "default", |b, value| set(&mut b.config.name, Ok(value.text.to_owned())),
        "the name of this member"),
    flag("data-dir", Text, "", |b, value| set(&mut b.config.data_dir, Ok(value.text.into())),
        "the data directory; defaults to the member name followed by '.etcd'"),
    flag("wal-dir", Text, "", |b, value| set(&mut b.config.wal_dir, Ok(value.non_empty())),
        "a separate directory for the WAL, preferably on a dedicated disk"),
    flag("config-file", Text, "", |_, _| Ok(()),
        "a YAML or JSON file with flags as its keys; all other flags and variables are ignored, or refused if the server would lose TLS, authentication or its data"),
    flag("temporary", Bool, "false", |_, _| Ok(()),
        "for tests: print a free loopback URL, serve an empty store there, and delete it when the server or its parent process ends; only on the command line"),
    flag("listen-client-urls", Text, "http://localhost:2379", |b, value| set(&mut b.config.listen_client, value.or_default().urls()),
        "the comma-separated URLs to listen on for clients"),
    flag("listen-client-http-urls", Text, "", |b, value| set(&mut b.config.listen_http, value.urls()),
        "the URLs to listen on for the JSON gateway and other HTTP routes; if set, --listen-client-urls does not serve them"),
    flag("advertise-client-urls", Text, "", |b, value| set(&mut b.config.advertise_client, value.urls()),
        "the URLs advertised to clients; defaults to --listen-client-urls"),
    flag("listen-peer-urls", Text, DEFAULT_PEER_URL, |b, value| set(&mut b.config.listen_peer, value.or_default().urls()),
        "the URLs to listen on for peers; a single server leaves the default closed, unless its state is 'auto'"),
    flag("initial-advertise-peer-urls", Text, DEFAULT_PEER_URL, |b, value| set(&mut b.config.advertise_peer, value.or_default().urls()),
        "the URLs advertised to peers; they determine the member id"),
    flag("initial-cluster", Text, "", |b, value| set(&mut b.initial_cluster, Ok(value.text.to_owned())),
        "the initial members as NAME=URL,..., identical on each of them; when joining, the members of the running cluster; ignored once the member has data"),
    flag("initial-cluster-state", Text, "new", ConfigBuilder::set_cluster_state,
        "'new'; 'existing' if the member has data or was added to a running cluster; or 'auto' to bootstrap, join, and rejoin after data loss automatically"),
    flag("initial-cluster-file", Text, "", |b, value| set(&mut b.config.self_managing.list_file, Ok(value.non_empty())),
        "with cluster state 'auto': a file that lists the members, instead of --initial-cluster; it may change at run time"),
    flag("bootstrap-archive", Text, "", |b, value| set(&mut b.config.self_managing.archive, Ok(value.text.to_owned())),
        "with cluster state 'auto': bootstrap an empty cluster only if this archive is reachable and empty"),
    flag("bootstrap-restore", Bool, "false", |b, value| set(&mut b.config.self_managing.restores, Ok(value.is_true())),
        "restore the latest state from --bootstrap-archive if it has data and no member does"),
    flag("bootstrap-with-majority", Bool, "false", |b, value| set(&mut b.config.bootstraps_with_majority, Ok(value.is_true())),
        "let a new cluster serve once a quorum of its initial members has started, instead of all; remove the flag afterwards"),
    // Installations of the last release's chart pass these names, also to a newer image.
    alias("founding-archive", Text, "", "bootstrap-archive"),
    alias("founding-restore", Bool, "false", "bootstrap-restore"),
    alias("found-with-majority", Bool, "false", "bootstrap-with-majority"),
    flag("force-new-cluster", Bool, "false", |b, value| set(&mut b.config.forces_new_cluster, Ok(value.is_true())),
        "remove all other members to recover from quorum loss; acts again only after a start without the flag"),
    flag("force-new-cluster-on", Text, "", |b, value| set(&mut b.survivor, Ok(value.text.to_owned())),
        "like --force-new-cluster, but only on the member with this name; NAME@HISTORY acts only on that history, and so only once"),
    flag("keep-history", Bool, "false", |b, value| set(&mut b.config.keeps_history, Ok(value.is_true())),
        "omit the revision bump of a forced recovery or of --bootstrap-restore; safe only if no old client has seen a write that is lost"),
    flag("max-learners", Number, "1", |b, value| set(&mut b.config.change_rules.learners_max, value.number::<i64>().map(|most| usize::try_from(most).unwrap_or(0))),
        "the maximum number of learners (non-voting members)"),
    flag("strict-reconfig-check", Bool, "true", |b, value| set(&mut b.config.change_rules.is_strict, Ok(value.is_true())),
        "refuse membership changes that would cause quorum loss"),
    flag("initial-cluster-token", Text, "etcd-cluster", |b, value| set(&mut b.config.cluster_token, Ok(value.text.to_owned())),
        "distinguishes clusters with the same URLs"),
    flag("discovery-srv", Text, "", |b, value| set(&mut b.discovery_dns.domain, Ok(value.text.to_owned())),
        "the domain whose SRV records list the members of a new cluster, instead of --initial-cluster"),
    flag("discovery-srv-name", Text, "", |b, value| set(&mut b.discovery_dns.name, Ok(value.text.to_owned())),
        "a suffix for the SRV record name: _etcd-server-SUFFIX._tcp"),
    flag("discovery-endpoints", List, "", ConfigBuilder::set_discovery_endpoints,
        "the endpoints of the discovery service: a running cluster through which initial members find each other"),
    flag("discovery-token", Text, "", |b, value| set(&mut b.discovery_service.token, Ok(value.text.to_owned())),
        "the new cluster's name in the discovery service"),
    flag("discovery-request-timeout", Duration, "5s", |b, value| set(&mut b.discovery_service.timeout, value.duration()),
        "the timeout for discovery requests"),
    flag("discovery-cacert", Text, "", |b, value| set(&mut b.discovery_service.ca_file, Ok(value.non_empty())),
        "the CA bundle that verifies the discovery service; defaults to the system's CAs"),
    flag("discovery-cert", Text, "", |b, value| set(&mut b.discovery_service.cert_file, Ok(value.non_empty())),
        "the client certificate for the discovery service"),
    flag("discovery-key", Text, "", |b, value| set(&mut b.discovery_service.key_file, Ok(value.non_empty())),
        "the key of --discovery-cert"),
    flag("discovery-insecure-transport", Bool, "true", |b, value| set(&mut b.discovery_service.requires_tls, Ok(!value.is_true())),
        "if false, use TLS for discovery even without https:// or certificate files"),
    flag("discovery-insecure-skip-tls-verify", Bool, "false", |b, value| set(&mut b.discovery_service.skips_verification, Ok(value.is_true())),
        "accepts every certificate there"),
    flag("discovery-user", Text, "", |b, value| set(&mut b.discovery_service.user, Ok(value.text.to_owned())),
        "the user for the discovery service, as NAME or NAME:PASSWORD"),
    flag("discovery-password", Text, "", |b, value| set(&mut b.discovery_service.password.0, Ok(value.text.to_owned())),
        "the password of --discovery-user; unlike a flag, ETCD_DISCOVERY_PASSWORD is hidden from other users of the machine"),
    flag("auto-compaction-mode", Text, "periodic", |b, value| set(&mut b.compaction_mode, Ok(value.text.to_owned())),
        "what --auto-compaction-retention counts: periodic (time) or revision"),
    flag("auto-compaction-retention", Text, "0", |b, value| set(&mut b.compaction_retention, Ok(value.or_default().text.to_owned())),
        "how much history to keep: hours, a duration such as 30m, or revisions; 0 keeps all"),
    flag("quota-backend-bytes", Number, "0", ConfigBuilder::set_quota,
        "the store size at which writes are refused; 0 means 64 GiB, a negative number means no limit, and the maximum is 512 GiB"),
    flag("max-request-bytes", Number, "1572864", ConfigBuilder::set_request_bytes,
        "the request size limit; at most 16 MiB"),
    flag("max-txn-ops", Number, "128", |b, value| set(&mut b.config.txn_ops_max, value.number()),
        "the maximum number of operations in a transaction"),
    flag("max-concurrent-streams", Number, "0", ConfigBuilder::set_streams,
        "the maximum number of gRPC streams per connection; 0 means as many as the memory allows"),
    flag("grpc-keepalive-interval", Duration, "2h", |b, value| set(&mut b.config.keepalive_interval_ns, value.nanos()),
        "how long an HTTP/2 client may be silent before the server pings it; at least 1s, and 0 turns the pings off"),
    flag("grpc-keepalive-timeout", Duration, "20s", |b, value| set(&mut b.config.keepalive_timeout_ns, value.nanos()),
        "how long it may stay silent after that ping before it is disconnected; 0 turns the pings off"),
    flag("snapshot-count", Number, "0", |b, value| set(&mut b.config.snapshot_count, syntax::non_zero(value)),
        "the maximum number of log entries between checkpoints; 0 means that only bytes and time count"),
    flag("catch-up-log-bytes", Number, "268435456", |b, value| set(&mut b.config.catch_up_log_bytes, value.number()),
        "how many bytes of log entries to keep for lagging members, in files of up to four times that size; a member that needs more fetches a snapshot"),
    flag("catch-up-slows-writers", Bool, "true", |b, value| set(&mut b.config.catch_up_slows_writers, Ok(value.is_true())),
        "let a saturated leader apply backpressure to writers while that helps a voter catch up"),
    flag("corrupt-check-time", Duration, "1h", |b, value| set(&mut b.config.corruption_check_ns, value.nanos()),
        "how often the leader compares the data of all members; 0 means never"),
    flag("heartbeat-interval", Number, "100", |b, value| set(&mut b.config.heartbeat_ms, value.number()),
        "the duration of a Raft tick in milliseconds"),
    flag("election-timeout", Number, "1000", |b, value| set(&mut b.config.election_ms, value.number()),
        "the election timeout in milliseconds; the other peer timeouts scale with it"),
    flag("initial-election-tick-advance", Bool, "true", |b, value| set(&mut b.config.advances_first_election, Ok(value.is_true())),
        "after a start, hold the first election as soon as a quorum has connected and no leader is known"),
    flag("raft-read-timeout", Duration, "0s", |b, value| set(&mut b.config.peer_read_ns, value.nanos()),
        "the timeout for a silent peer connection, if longer than the default of four election timeouts"),
    flag("raft-write-timeout", Duration, "0s", |b, value| set(&mut b.config.peer_write_ns, value.nanos()),
        "the same as --raft-read-timeout; the longer one applies"),
    flag("leader-priority", Number, "0", |b, value| set(&mut b.config.leader_priority, value.number()),
        "the healthy member with the highest priority becomes leader; may be negative"),
    flag("watch-progress-notify-interval", Duration, "10m", ConfigBuilder::set_watch_progress,
        "the interval of progress notifications to idle watches that request them; at least 100ms, and 0 means 10m"),
    flag("enable-grpc-gateway", Bool, "true", |b, value| set(&mut b.config.gateway, Ok(value.is_true())),
        "serve etcd's API as JSON under /v3/"),
    flag("enable-ui", Bool, "true", |b, value| set(&mut b.config.ui, Ok(value.is_true())),
        "serve the web dashboard under /ui; requires --enable-grpc-gateway"),
    flag("enable-ui-editing", Bool, "false", |b, value| set(&mut b.config.ui_editing, Ok(value.is_true())),
        "show the dashboard's controls for putting and deleting keys; only RBAC protects the data"),
    flag("enable-pprof", Bool, "false", |b, value| set(&mut b.config.profiles, Ok(value.is_true())),
        "serve CPU and heap profiles under /debug/pprof/"),
    flag("cors", Text, "", |b, value| set(&mut b.config.cors, syntax::origins(value)),
        "the comma-separated origins whose pages may call the JSON gateway and read responses; * allows all"),
    flag("host-whitelist", Text, "", |b, value| set(&mut b.config.host_whitelist, Ok(value.words())),
        "the comma-separated host names that HTTP clients may use without TLS, besides IP addresses, localhost and the advertised hosts; without it, only browsers are restricted; * allows all"),
    flag("socket-reuse-port", Bool, "false", |b, value| set(&mut b.config.reuse_port, Ok(value.is_true())),
        "let other processes listen on the same ports (SO_REUSEPORT)"),
    flag("feature-gates", Text, "", ConfigBuilder::set_feature_gates,
        "etcd's feature gates; only InitialCorruptCheck has an effect, and the log says why the others have none"),
    flag("listen-metrics-urls", Text, "", |b, value| set(&mut b.config.listen_metrics, value.urls()),
        "additional addresses that serve only /metrics, /health, /livez and /readyz"),
    flag("metrics", Text, "basic", ConfigBuilder::set_metrics,
        "basic, or extensive to include the durations of gRPC calls"),
    flag("enable-distributed-tracing", Bool, "false", |b, value| set(&mut b.config.tracing.is_enabled, Ok(value.is_true())),
        "send the spans of sampled requests to an OpenTelemetry collector"),
    flag("distributed-tracing-address", Text, "localhost:4317", |b, value| set(&mut b.config.tracing.address, Ok(value.or_default().text.to_owned())),
        "the collector's OTLP/gRPC address, without TLS"),
    flag("distributed-tracing-service-name", Text, "etcd", |b, value| set(&mut b.config.tracing.service_name, Ok(value.or_default().text.to_owned())),
        "the service.name of the spans; the same on all members"),
    flag("distributed-tracing-instance-id", Text, "", |b, value| set(&mut b.config.tracing.instance_id, Ok(value.text.to_owned())),
        "the service.instance.id of the spans; unique to each member"),
    flag("distributed-tracing-sampling-rate", Number, "0", |b, value| set(&mut b.config.tracing.per_million, value.number()),
        "the number of requests sampled per million, unless the client's traceparent decides"),
    flag("warning-apply-duration", Duration, "100ms", |b, value| set(&mut b.config.slow_apply_ns, value.nanos()),
        "log reads that take longer than this, and writes that take longer to apply"),
    flag("warning-unary-request-duration", Duration, "300ms", ConfigBuilder::set_slow_call,
        "log unary calls that take longer than this; 0 means 300ms"),
    flag("log-level", Text, "info", |b, value| set(&mut b.config.log_level, syntax::level(value)),
        "debug, info, warn, error or fatal"),
    flag("log-format", Text, "json", |b, value| set(&mut b.config.log_format, syntax::format(value)),
        "json or console"),
    flag("log-outputs", List, "default", |b, value| set(&mut b.config.log_outputs, syntax::log_outputs(value)),
        "stderr, stdout or files, separated by commas"),
    flag("enable-log-rotation", Bool, "false", |b, value| set(&mut b.rotates_log, Ok(value.is_true())),
        "rotate the file that --log-outputs names"),
    flag("log-rotation-config-json", Text, "", |b, value| set(&mut b.log_rotation_json, Ok(value.text.to_owned())),
        "a JSON object with maxsize (MiB, 100 by default), maxage (days), maxbackups, localtime and compress"),
    flag("audit-log", Text, "", |b, value| set(&mut b.config.audit.path, Ok(value.non_empty())),
        "the audit log file, which records who changed which key, logins and denied requests"),
    flag("audit-prefix", List, "", |b, value| b.config.audit.add_prefixes(value),
        "record changes only for keys with these prefixes; may be repeated; defaults to all keys"),
    flag("audit-log-max-bytes", Number, "104857600", |b, value| set(&mut b.config.audit.file_bytes, value.number()),
        "the size at which the audit log is rotated"),
    flag("audit-log-max-files", Number, "10", |b, value| set(&mut b.config.audit.files, value.number()),
        "the number of audit log files to keep, including the current one"),
    flag("audit-buffer-bytes", Number, "33554432", |b, value| set(&mut b.config.audit.buffer_bytes, value.number()),
        "the buffer size for unwritten audit records; on overflow, records are dropped and a gap is recorded"),
    flag("snapshot-format", Text, "auto", |b, value| set(&mut b.config.snapshot_format, syntax::snapshot_format(value)),
        "the format of the backups that 'snapshot save' receives: quoin; etcd, which etcdutl restores; or auto, which is etcd for gRPC calls with a user-agent, such as those of etcdctl, and quoin for all others"),
    flag("watches-slow-writers", Bool, "true", |b, value| set(&mut b.config.watches_slow_writers, Ok(value.is_true())),
        "slow down heavy writers while watches fall behind although their clients read quickly"),
    flag("compress-values", Bool, "true", |b, value| set(&mut b.config.compress_values, Ok(value.is_true())),
        "compress values over 1 KiB when clients write them through this member, and when converting etcd's data"),
    flag("without-v2-keys", Bool, "false", |b, value| set(&mut b.config.without_v2_keys, Ok(value.is_true())),
        "convert etcd's data even if it has keys of API version 2, which stay behind in etcd's files"),
    flag("cores", Text, "", |b, value| set(&mut b.config.cores, syntax::cores(value).map(Some)),
        "the CPU cores to run on, such as 0-3,5; defaults to all"),
    flag("fronts", Text, "", |b, value| set(&mut b.config.fronts, value.number().map(Some)),
        "the number of threads that serve clients; 0 means one thread for everything; the default depends on the number of cores"),
    flag("pin-threads", Bool, "true", |b, value| set(&mut b.config.pins_threads, Ok(value.is_true())),
        "pin threads to CPU cores, except under a CPU limit; set to false if other busy processes share the cores"),
    flag("poll", Bool, "false", |b, value| set(&mut b.config.polls, Ok(value.is_true())),
        "busy-poll instead of sleeping, for the lowest latency on dedicated cores"),
    flag("memory-mlock", Bool, "false", |b, value| set(&mut b.config.locks_memory, Ok(value.is_true())),
        "keep the tree file in memory, so that no read waits for the disk"),
    flag("io-backend", Text, "auto", |b, value| set(&mut b.config.io_backend, syntax::io_backend(value)),
        "the I/O backend for sockets and the WAL: io_uring, epoll, or auto, which means io_uring if this process may use it and epoll otherwise"),
    flag("version", Bool, "", |_, _| Ok(()),
        "print the version"),
    flag("help", Bool, "", |_, _| Ok(()),
        "print this text"),
    // The remaining flags of etcd.
    etcd_flag("backend-batch-interval", Duration, "", ENGINE),
    etcd_flag("backend-batch-limit", Number, "0", ENGINE),
    etcd_flag("backend-bbolt-freelist-type", Text, "map", ENGINE),
    etcd_flag("bootstrap-defrag-threshold-megabytes", Number, "0", ENGINE),
    etcd_flag("compaction-batch-limit", Number, "1000", ENGINE),
    etcd_flag("compaction-sleep-interval", Duration, "10ms", ENGINE),
    etcd_flag("max-snapshots", Number, "5", ENGINE),
    etcd_flag("max-wals", Number, "5", ENGINE),
    etcd_flag("snapshot-catchup-entries", Number, "5000", ENGINE),
    etcd_flag("v2-deprecation", Text, "write-only", ENGINE),
    etcd_flag("compact-hash-check-time", Duration, "1m", PEERS),
    etcd_flag("downgrade-check-time", Duration, "5s", PEERS),
    etcd_flag("pre-vote", Bool, "true", PEERS),
    etcd_flag("socket-reuse-address", Bool, "false", Support::Ignored("the server can always reuse a port whose old connections are still closing")),
    etcd_flag("grpc-keepalive-min-time", Duration, "5s", Support::Ignored("clients may send keepalive pings as often as they like")),
    etcd_flag("unsafe-no-fsync", Bool, "false", Support::Ignored("quoin always syncs writes before it acknowledges them")),
    etcd_flag("logger", Text, "zap", Support::Ignored("log lines use zap's format")),
    flag("auth-token", Text, "simple", |b, value| b.config.auth.set_token(value, &mut b.config.notices),
        "the token type: simple, or jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m with one or both of the keys"),
    flag("auth-token-ttl", Number, "300", |b, value| b.config.auth.set_ttl(value, &mut b.config.notices),
        "how many seconds a simple token stays valid after its last use"),
    flag("bcrypt-cost", Number, "10", |b, value| b.config.auth.set_cost(value, &mut b.config.notices),
        "the bcrypt cost of new password hashes, from 4 to 31; each step doubles the login time"),
    flag("require-auth-setup", Bool, "false", |b, value| set(&mut b.config.auth.requires_setup, Ok(value.is_true())),
        "in a cluster that holds no data, refuse key, watch, lease and lock requests until authentication is first enabled"),
    flag("allow-empty-passwords", Bool, "false", |b, value| set(&mut b.config.auth.allows_empty_passwords, Ok(value.is_true())),
        "let anybody log in as a user whose password is empty, as etcd does"),
    flag("cert-file", Text, "", |b, value| set(&mut b.config.tls.clients.cert_file, Ok(value.non_empty())),
        "the server certificate for client URLs, followed by its intermediates; reloaded on change"),
    flag("key-file", Text, "", |b, value| set(&mut b.config.tls.clients.key_file, Ok(value.non_empty())),
        "the key of --cert-file"),
    flag("auto-tls", Bool, "false", |b, value| set(&mut b.config.tls.clients.is_automatic, Ok(value.is_true())),
        "create a self-signed certificate if --cert-file is not given"),
    flag("trusted-ca-file", Text, "", |b, value| set(&mut b.config.tls.clients.trusted_ca_file, Ok(value.non_empty())),
        "the CA bundle that verifies clients; setting it requires mTLS"),
    flag("client-cert-auth", Bool, "false", |b, value| set(&mut b.config.tls.clients.client_cert_auth, Ok(value.is_true())),
        "require a client certificate from a CA in --trusted-ca-file (mTLS); its CN is the user for requests without a token"),
    flag("client-cert-optional", Bool, "false", |b, value| set(&mut b.config.tls.clients.client_cert_optional, Ok(value.is_true())),
        "with --client-cert-auth, also accept clients without a certificate; they are anonymous until they log in"),
    flag("client-cert-file", Text, "", |b, value| set(&mut b.config.tls.clients.client_cert_file, Ok(value.non_empty())),
        "validated but unused: the server does not connect to itself"),
    flag("client-key-file", Text, "", |b, value| set(&mut b.config.tls.clients.client_key_file, Ok(value.non_empty())),
        "the key of --client-cert-file"),
    flag("client-crl-file", Text, "", |b, value| set(&mut b.config.tls.clients.crl_file, Ok(value.non_empty())),
        "the CRL for client certificates"),
    flag("client-cert-allowed-hostname", List, "", |b, value| set(&mut b.config.tls.clients.allowed_hosts, Ok(value.words())),
        "the allowed hosts; a client certificate must have one as a SAN"),
    flag("peer-cert-file", Text, "", |b, value| set(&mut b.config.tls.peers.cert_file, Ok(value.non_empty())),
        "the peer certificate, followed by its intermediates; reloaded on change"),
    flag("peer-key-file", Text, "", |b, value| set(&mut b.config.tls.peers.key_file, Ok(value.non_empty())),
        "the key of --peer-cert-file"),
    flag("peer-auto-tls", Bool, "false", |b, value| set(&mut b.config.tls.peers.is_automatic, Ok(value.is_true())),
        "create a self-signed certificate if --peer-cert-file is not given"),
    flag("peer-trusted-ca-file", Text, "", |b, value| set(&mut b.config.tls.peers.trusted_ca_file, Ok(value.non_empty())),
        "the CA bundle that verifies peers; setting it requires mTLS"),
    flag("peer-client-cert-auth", Bool, "false", |b, value| set(&mut b.config.tls.peers.client_cert_auth, Ok(value.is_true())),
        "require a peer certificate from a CA in --peer-trusted-ca-file (mTLS)"),
    flag("peer-client-cert-file", Text, "", |b, value| set(&mut b.config.tls.peers.client_cert_file, Ok(value.non_empty())),
        "the certificate for outgoing peer connections; defaults to --peer-cert-file"),
    flag("peer-client-key-file", Text, "", |b, value| set(&mut b.config.tls.peers.client_key_file, Ok(value.non_empty())),
        "the key of --peer-client-cert-file"),
    flag("peer-crl-file", Text, "", |b, value| set(&mut b.config.tls.peers.crl_file, Ok(value.non_empty())),
        "the CRL for peer certificates"),
    flag("peer-cert-allowed-hostname", List, "", |b, value| set(&mut b.config.tls.peers.allowed_hosts, Ok(value.words())),
        "the allowed hosts; a peer certificate must have one as a SAN"),
    flag("client-cert-allowed-cn", List, "", |b, value| set(&mut b.config.tls.clients.allowed_names, Ok(value.words())),
        "the CNs allowed in client certificates"),
    flag("peer-cert-allowed-cn", List, "", |b, value| set(&mut b.config.tls.peers.allowed_names, Ok(value.words())),
        "the CNs allowed in peer certificates"),
    flag("peer-skip-client-san-verification", Bool, "false", |b, value| set(&mut b.config.tls.skips_peer_addresses, Ok(value.is_true())),
        "let peers connect from addresses that do not match their certificates' SANs"),
    flag("self-signed-cert-validity", Number, "1", |b, value| set(&mut b.config.tls.automatic_years, Ok(value.number().unwrap_or(0))),
        "how many years the certificates of --auto-tls and --peer-auto-tls are valid"),
    flag("cipher-suites", List, "", |b, value| set(&mut b.config.tls.cipher_suites, Ok(value.words())),
        "the TLS 1.2 cipher suites; defaults to all supported ones"),
    flag("tls-min-version", Text, "TLS1.2", |b, value| set(&mut b.config.tls.version_min, Ok(value.or_default().text.to_owned())),
        "the minimum TLS version: TLS1.2 or TLS1.3"),
    flag("tls-max-version", Text, "", |b, value| set(&mut b.config.tls.version_max, Ok(value.text.to_owned())),
        "the maximum TLS version; defaults to TLS1.3"),
    etcd_flag("discovery", Text, "", OLD_DISCOVERY),
    etcd_flag("discovery-fallback", Text, "exit", OLD_DISCOVERY_DETAIL),
    etcd_flag("discovery-proxy", Text, "", OLD_DISCOVERY_DETAIL),
    etcd_flag("discovery-dial-timeout", Duration, "2s", Support::Ignored("--discovery-request-timeout includes the time to connect")),
    etcd_flag("discovery-keepalive-time", Duration, "2s", DISCOVERY_CONNECTION),
    etcd_flag("discovery-keepalive-timeout", Duration, "6s", DISCOVERY_CONNECTION),
];

impl Flag {
    /// Whether the flag is a setting, rather than one that only prints something.
    pub fn is_setting(&self) -> bool {
        !["help", "version"].contains(&self.name)
    }

    /// Whether a value has the same meaning as leaving the flag out.
    pub fn is_default(&self, value: &str) -> bool {
        match self.value_type {
            ValueType::Bool => boolean(value) == boolean(self.default),
            _ => value.is_empty() || value == self.default,
        }
    }
}

/// The other programs in etcd's binary, and what to use instead.
const PROGRAMS: &[(&str, &str)] = &[
    (
        "gateway",
        "use any TCP proxy, or give quoin's clients several endpoints",
    ),
    ("grpc-proxy", "etcd's own grpc-proxy also works with quoin"),
];

/// Returns one of etcd's other programs by name, and what to use instead.
pub fn program(name: &str) -> Option<(&'static str, &'static str)> {
    PROGRAMS.iter().copied().find(|(known, _)| *known == name)
}

/// Returns the error for an unknown flag, with a suggestion.
pub fn unknown(name: &str) -> FlagError {
    FlagError(match nearest(name, FLAGS.iter().map(|flag| flag.name)) {
        Some(known) => format!("unknown flag --{name}; did you mean --{known}?"),
        None => format!("unknown flag --{name}; quoin --help lists the flags"),
    })
}

#[cfg(test)]
mod tests {
    use super::{FLAGS, Support};

    #[test]
    fn the_page_on_compatibility_names_only_supported_flags() {
        let page = include_str!("../../../docs/reference/etcd/flags.md");
        let (_, table) = page.split_once("| flags | here |").expect("the table");
        let (table, _) = table.split_once("\n\n").expect("its end");
        let cells = table.lines().filter_map(|row| row.split('|').nth(1));
        let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        let names = Vec::from_iter(names);
        assert!(names.len() > 10, "only {names:?}");
        for name in names {
            let support = FLAGS
                .iter()
                .find(|it| it.name == name)
                .map(|it| &it.support);
            assert!(matches!(support, Some(Support::Supported(_))), "--{name}");
        }
    }

    #[test]
    fn each_flag_is_unique_and_has_help_if_it_is_supported() {
        let mut names: Vec<&str> = FLAGS.iter().map(|flag| flag.name).collect();
        for flag in FLAGS {
            let is_supported = matches!(flag.support, Support::Supported(_));
            assert_eq!(is_supported, !flag.help.is_empty(), "{}", flag.name);
            assert!(flag.is_default(flag.default), "{}", flag.name);
        }
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), FLAGS.len());
    }
}
