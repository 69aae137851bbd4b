//! Builds the settings from the values of the flags.

use super::error::{FlagError, FlagNotice};
use super::gates::{self, GateSetting};
use super::log_rotation;
use super::members::{check_members, check_own_entry, parse_members};
use super::retention;
use super::self_managing;
use super::settings::{Config, DEFAULT_PEER_URL, Discovery, DiscoveryService, DnsService};
use super::tls::Side;
use super::url;
use super::value::FlagValue;
use quoin_state::limits;
use std::time::Duration;

/// The largest `--election-timeout`, as in etcd.
const ELECTION_MS_CEILING: u64 = 50_000;
/// Default of `--watch-progress-notify-interval`, as in etcd.
const WATCH_PROGRESS_MS_DEFAULT: u64 = 600_000;
/// The smallest `--watch-progress-notify-interval`, as in etcd.
const WATCH_PROGRESS_MS_FLOOR: u64 = 100;

/// etcd's default for `--initial-cluster`, which sample files repeat.
const DEFAULT_CLUSTER: &str = "default=http://localhost:2380";

/// Stores the value of a flag.
pub type Setter = fn(&mut ConfigBuilder, FlagValue<'_>) -> Result<(), FlagError>;

/// The settings so far, and the values whose meaning depends on other flags.
#[derive(Default)]
pub struct ConfigBuilder {
    pub config: Config,
    /// The members of the new cluster; empty if not given.
    pub initial_cluster: String,
    /// Where the members find each other; empty if not given.
    pub discovery_dns: DnsService,
    pub discovery_service: DiscoveryService,
    /// The name of the member that `--force-new-cluster` is meant for; empty if not given.
    pub survivor: String,
    pub compaction_mode: String,
    pub compaction_retention: String,
    pub rotates_log: bool,
    pub log_rotation_json: String,
    gates: Vec<GateSetting>,
}

/// Stores a valid value in `setting`.
pub fn set<T>(setting: &mut T, value: Result<T, FlagError>) -> Result<(), FlagError> {
    *setting = value?;
    Ok(())
}

impl ConfigBuilder {
    /// Adds a message for the log.
    pub fn add_notice(&mut self, notice: FlagNotice) {
        if !self.config.notices.contains(&notice) {
            self.config.notices.push(notice);
        }
    }

    /// Returns `number`, or `max` with a warning if `number` is larger. This is not an error,
    /// because etcd accepts more.
    fn at_most(&mut self, value: FlagValue<'_>, number: u64, max: u64) -> u64 {
        if number > max {
            self.add_notice(FlagNotice::warn(format!(
                "--{}: {number} is lowered to {max}, the maximum",
                value.name
            )));
        }
        number.min(max)
    }

    pub fn set_quota(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        self.config.quota_bytes = match value.number::<i64>()? {
            0 => Some(limits::QUOTA_BYTES_DEFAULT),
            quota => u64::try_from(quota)
                .ok()
                .map(|quota| self.at_most(value, quota, limits::QUOTA_BYTES_CEILING)),
        };
        Ok(())
    }

    pub fn set_request_bytes(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        let max = limits::REQUEST_BYTES_CEILING as u64;
        let bytes = self.at_most(value, value.number()?, max);
        self.config.request_bytes_max = usize::try_from(bytes).unwrap_or(usize::MAX);
        Ok(())
    }

    pub fn set_cluster_state(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        if !["", "new", "existing", "auto"].contains(&value.text) {
            return Err(value.error("'new', 'existing' or 'auto'"));
        }
        self.config.is_existing_cluster = value.text == "existing";
        self.config.self_managing.is_enabled = value.text == "auto";
        Ok(())
    }

    pub fn set_streams(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        // As in etcd, both 0 and etcd's default, the largest number, mean no limit.
        self.config.streams_max =
            Some(value.number::<u32>()?).filter(|it| ![0, u32::MAX].contains(it));
        Ok(())
    }

    pub fn set_watch_progress(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        let min = Duration::from_millis(WATCH_PROGRESS_MS_FLOOR);
        let interval = match value.duration()? {
            // As in etcd, 0 selects the default.
            Duration::ZERO => Duration::from_millis(WATCH_PROGRESS_MS_DEFAULT),
            interval => interval,
        };
        if interval < min {
            self.add_notice(FlagNotice::warn(format!(
                "--{}: {interval:?} is raised to {min:?}, the minimum",
                value.name
            )));
        }
        let millis = interval.max(min).as_millis();
        self.config.watch_progress_ms = u64::try_from(millis).unwrap_or(u64::MAX);
        Ok(())
    }

    pub fn set_slow_call(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        let text = value.default;
        self.config.slow_call_ns = match value.nanos()? {
            // As in etcd, 0 selects the default.
            0 => FlagValue { text, ..value }.nanos()?,
            nanos => nanos,
        };
        Ok(())
    }

    /// Ignores the default of `--initial-cluster` if a discovery is configured, as etcd does in
    /// configuration files.
    pub fn prefer_discovery_to_default_cluster(&mut self) {
        let has_discovery =
            !self.discovery_dns.domain.is_empty() || !self.discovery_service.endpoints.is_empty();
        if has_discovery && self.initial_cluster == DEFAULT_CLUSTER {
            self.initial_cluster.clear();
        }
    }

    pub fn set_feature_gates(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        let gates = gates::read(value.text)?;
        self.gates.extend(&gates);
        for (gate, _, why) in gates.into_iter().filter(|(_, _, why)| !why.is_empty()) {
            self.add_notice(FlagNotice::info(format!(
                "the feature gate {gate} has no effect: {why}"
            )));
        }
        Ok(())
    }

    pub fn set_metrics(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        self.config.extensive_metrics = value.text == "extensive";
        if !["", "basic", "extensive"].contains(&value.text) {
            self.add_notice(FlagNotice::warn(format!(
                "--metrics must be basic or extensive; '{}' means basic, as in etcd",
                value.text
            )));
        }
        Ok(())
    }

    pub fn set_discovery_endpoints(&mut self, value: FlagValue<'_>) -> Result<(), FlagError> {
        let endpoints = value.text.split(',').map(str::trim);
        let endpoints = endpoints.filter(|_| !value.text.is_empty());
        let checked = endpoints.map(|endpoint| {
            // As in etcd, the scheme may be missing.
            let scheme = if endpoint.contains("://") {
                ""
            } else {
                "http://"
            };
            url::parse_urls(value.name, &format!("{scheme}{endpoint}"))?;
            Ok(endpoint.to_owned())
        });
        set(&mut self.discovery_service.endpoints, checked.collect())
    }

    /// Returns how the members find each other; `None` if `--initial-cluster` lists them, or if
    /// this member is the only one.
    fn discovery(&mut self) -> Result<Option<Discovery>, FlagError> {
        let dns = &self.discovery_dns;
        let service = &self.discovery_service;
        let has_service = !service.token.is_empty() || !service.endpoints.is_empty();
        let ways = [
            !self.initial_cluster.is_empty(),
            !dns.domain.is_empty(),
            has_service,
        ];
        if ways.into_iter().filter(|is_given| *is_given).count() > 1 {
            return Err(FlagError(
                "only one of --initial-cluster, --discovery-srv and --discovery-endpoints may name \
                 the members"
                    .to_owned(),
            ));
        }
        if has_service && (service.token.is_empty() || service.endpoints.is_empty()) {
            return Err(FlagError(
                "--discovery-endpoints and --discovery-token must be set together".to_owned(),
            ));
        }
        if has_service && service.cert_file.is_some() != service.key_file.is_some() {
            return Err(FlagError(
                "--discovery-cert and --discovery-key must be set together".to_owned(),
            ));
        }
        if has_service {
            // As in etcd, the discovery token is also the cluster token, which distinguishes
            // clusters with the same URLs.
            self.config.cluster_token.clone_from(&service.token);
            return Ok(Some(Discovery::Registry(with_login(service.clone())?)));
        }
        Ok((!dns.domain.is_empty()).then(|| Discovery::Dns(dns.clone())))
    }

    /// Computes the settings that depend on several flags, and checks all settings.
    pub fn build(mut self) -> Result<Config, FlagError> {
        let (auto_compaction, warning) =
            retention::auto_compaction(&self.compaction_mode, &self.compaction_retention)?;
        self.config.notices.extend(warning.map(FlagNotice::warn));
        self.config.discovery = self.discovery()?;
        let mut config = self.config;
        config.auto_compaction = auto_compaction;
        config.features = gates::features(&self.gates);
        let checks = config
            .features
            .iter()
            .find(|gate| gate.0 == gates::INITIAL_CORRUPT_CHECK);
        config.corruption_check_at_start = checks.is_some_and(|(_, _, is_on)| *is_on);
        if config.name.is_empty() {
            return Err(FlagError("--name must not be empty".to_owned()));
        }
        if config.data_dir.as_os_str().is_empty() && !config.is_temporary {
            if config.name.contains('/') {
                return Err(FlagError(
                    "--name contains a '/', so it cannot name the data directory: give --data-dir"
                        .to_owned(),
                ));
            }
            config.data_dir = format!("{}.etcd", config.name).into();
        }
        if config.advertise_client.is_empty() {
            config.advertise_client.clone_from(&config.listen_client);
        }
        // As in etcd, the default stands for this member alone, whatever its name is.
        let is_default = self.initial_cluster == DEFAULT_CLUSTER && config.name != "default";
        if !self.initial_cluster.is_empty() && !is_default {
            let members = parse_members(&self.initial_cluster, &config.name)?;
            config.cluster_refusal = check_own_entry(&members, &config).err();
            check_members(&members, &config)?;
            config.cluster = members;
        }
        config
            .notices
            .extend(config.tracing.warning().map(FlagNotice::warn));
        if self.rotates_log {
            log_rotation::enable(&mut config, &self.log_rotation_json);
        }
        self_managing::read_survivor(&mut config, &self.survivor)?;
        self_managing::check(&config)?;
        check_tls(&mut config)?;
        check_ranges(&config)?;
        config.audit.check()?;
        Ok(config)
    }
}

impl Config {
    /// Stores the members that were found, in the form of `--initial-cluster`. This member advertises
    /// the URLs at which the others have found it, because its id is computed from them.
    pub fn set_found_members(&mut self, members: &str) -> Result<(), FlagError> {
        let members = parse_members(members, &self.name)?;
        if let Some(own) = members.iter().find(|member| member.name == self.name) {
            self.advertise_peer.clone_from(&own.peer_urls);
        }
        check_own_entry(&members, self)?;
        check_members(&members, self)?;
        self.cluster = members;
        Ok(())
    }
}

/// Separates the password from `--discovery-user`, if it has no flag of its own.
fn with_login(mut service: DiscoveryService) -> Result<DiscoveryService, FlagError> {
    if service.password.0.is_empty()
        && let Some((user, password)) = service.user.split_once(':')
    {
        (service.user, service.password.0) = (user.to_owned(), password.to_owned());
    }
    if service.user.is_empty() == service.password.0.is_empty() {
        Ok(service)
    } else {
        Err(FlagError(
            "--discovery-user and --discovery-password must be set together".to_owned(),
        ))
    }
}

/// Checks the certificates against the addresses at which the server listens.
fn check_tls(config: &mut Config) -> Result<(), FlagError> {
    // It is usual to serve the metrics without TLS, so that causes no warning.
    let metrics = config.listen_metrics.iter().filter(|url| url.secure);
    let clients = config
        .listen_client
        .iter()
        .chain(&config.listen_http)
        .chain(metrics);
    let clients = config.tls.clients.check(Side::Clients, clients)?;
    // `check_dialled` decides about the other members' URLs with TLS.
    let dialled = config.cluster.iter().flat_map(|member| &member.peer_urls);
    let dialled = dialled.filter(|url| !url.secure && !config.listen_peer.contains(url));
    let peers = config.listen_peer.iter().chain(dialled);
    let peers = config.tls.peers.check(Side::Peers, peers)?;
    config.notices.extend(clients.into_iter().chain(peers));

    let tls = &config.tls;
    let for_clients = [
        &config.listen_client,
        &config.listen_http,
        &config.listen_metrics,
    ];
    tls.clients
        .check_ca_is_used(Side::Clients, for_clients.into_iter().flatten())?;
    // The CA for peers also verifies the members that this one dials. And a single server does not open the default
    // peer port, but often has the certificates of a cluster.
    if !tls.peers.client_cert_auth || url::texts(&config.listen_peer) == [DEFAULT_PEER_URL] {
        return Ok(());
    }
    tls.peers
        .check_ca_is_used(Side::Peers, config.listen_peer.iter())
}

fn check_ranges(config: &Config) -> Result<(), FlagError> {
    let refuse = |text: String| Err(FlagError(text));
    if config.request_bytes_max == 0 {
        // With 0, etcd starts and then waits forever, because the first entry that it writes is too
        // large.
        return refuse(
            "--max-request-bytes must be at least 1: otherwise every write would be refused"
                .to_owned(),
        );
    }
    if config
        .fronts
        .is_some_and(|fronts| fronts > limits::FRONTS_MAX)
    {
        return refuse(format!("--fronts must be at most {}", limits::FRONTS_MAX));
    }
    if config.heartbeat_ms == 0
        || config.election_ms < config.heartbeat_ms.saturating_mul(5)
        || config.election_ms > ELECTION_MS_CEILING
    {
        return refuse(format!(
            "--election-timeout ({}) must be at least five times --heartbeat-interval ({}) and \
             at most {}",
            config.election_ms, config.heartbeat_ms, ELECTION_MS_CEILING
        ));
    }
    Ok(())
}
