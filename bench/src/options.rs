//! The options of a load. `flags` makes them from the command line.

mod flags;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use quoin_client::Client;

use crate::content::Content;
use crate::dialer::Dialer;
use crate::keys::Distribution;

pub use flags::{ForeignKeyArgs, LoadArgs, PaceArgs, RunArgs, ServerArgs, SharedArgs};

/// The kind of server, and the protocol in which it is driven.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Target {
    /// quoin, over its native protocol.
    Quoin,
    /// etcd, or quoin, over gRPC.
    Etcd,
    /// Redis, over RESP.
    Redis,
}

impl Target {
    /// Returns the name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Target::Quoin => "quoin",
            Target::Etcd => "etcd",
            Target::Redis => "redis",
        }
    }
}

/// The requests of a load.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Workload {
    /// Writes one key.
    Put,
    /// Reads one key.
    Get,
    /// Reads a range of keys.
    Range,
    /// Runs a transaction with a comparison, a write and a read.
    Txn,
    /// Reads and writes single keys.
    Mixed {
        /// The share of reads, from 0 to 1.
        reads: f64,
    },
    /// Renews leases.
    KeepAlive,
    /// Simulates a registry of services: instances renew their leases and change or withdraw their
    /// entries; clients list the instances of a service.
    Registry,
    /// Puts a new key and deletes another one, in turn.
    Churn,
    /// Updates a key as kube-apiserver does.
    Renew,
    /// Adds 1 to a counter.
    Add,
}

impl Workload {
    /// Returns the name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Workload::Put => "put",
            Workload::Get => "get",
            Workload::Range => "range",
            Workload::Txn => "txn",
            Workload::Mixed { .. } => "mixed",
            Workload::KeepAlive => "keepalive",
            Workload::Registry => "registry",
            Workload::Churn => "churn",
            Workload::Renew => "renew",
            Workload::Add => "add",
        }
    }

    /// Whether the load needs leases.
    pub fn leases(self) -> bool {
        matches!(self, Workload::KeepAlive | Workload::Registry)
    }

    fn reads(self) -> bool {
        matches!(
            self,
            Workload::Get | Workload::Range | Workload::Mixed { .. }
        )
    }
}

/// When the measured part of a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// After a duration.
    After(Duration),
    /// After a number of requests.
    Total(u64),
}

/// The leases of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Leases {
    /// The id of the first lease; the others follow.
    pub first: i64,
    /// The number of leases.
    pub count: u64,
    /// The time to live of each lease in seconds.
    pub ttl: i64,
    /// A time in nanoseconds of the run. If set, it replaces `ttl`: each lease is granted for the
    /// whole seconds that remain until then.
    pub until: Option<u64>,
}

impl Leases {
    /// Returns leases whose ids no earlier run has used. Each has a time to live of `ttl` seconds.
    pub fn new(count: u64, ttl: i64) -> Leases {
        // There are a thousand ids for each microsecond since 1970; no run grants leases faster.
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let micros = since.map_or(0, |since| since.as_micros() as u64);
        Leases {
            first: ((micros << 10) & (i64::MAX as u64 >> 1)) as i64 + 1,
            count,
            ttl,
            until: None,
        }
    }

    /// Returns the time to live in seconds for a lease whose request has the start time `start`.
    pub fn ttl_at(&self, start: u64) -> i64 {
        match self.until {
            None => self.ttl,
            Some(until) => (until.saturating_sub(start) / 1_000_000_000) as i64,
        }
    }
}

/// The options of a load.
#[derive(Debug, Clone)]
pub struct Options {
    /// The kind of server.
    pub target: Target,
    /// The server's addresses; the connections are distributed over them.
    pub endpoints: Vec<SocketAddr>,
    /// Whether variables, and no `--endpoints`, lead to the store, which the user may not have meant.
    pub is_store_implicit: bool,
    /// Opens the connections to them.
    pub dialer: Dialer,
    /// Whether the Rust client library sends the requests to quoin, instead of the tool's driver.
    pub uses_library: bool,
    /// The requests.
    pub workload: Workload,
    /// Whether reads are serializable, answered from the member's own state without contacting
    /// others.
    pub serializable: bool,
    /// The number of connections of all workers together.
    pub connections: usize,
    /// The maximum number of requests in flight on each connection.
    pub in_flight: usize,
    /// The requests per second of an open loop; `None` means a closed loop.
    pub rate: Option<f64>,
    /// The number of keys.
    pub keys: u64,
    /// How keys are chosen.
    pub distribution: Distribution,
    /// The length of a key in bytes, including the prefix.
    pub key_size: usize,
    /// If set, puts lengthen one key in a hundred to this many bytes.
    pub long_key_size: Option<usize>,
    /// The length of a value in bytes.
    pub value_size: usize,
    /// What the values consist of.
    pub content: Content,
    /// The number of keys that a range returns; in a registry, the instances of a service.
    pub range_keys: u64,
    /// Whether ranges leave the values out.
    pub keys_only: bool,
    /// The prefix of every key.
    pub prefix: String,
    /// Whether each value begins with the start time of its request.
    pub timestamped: bool,
    /// The leases, if the load needs any.
    pub leases: Leases,
    /// When to stop.
    pub stop: Stop,
    /// The time before the measured part.
    pub warmup: Duration,
    /// The time without a response after which requests count as failed.
    pub timeout: Duration,
    /// The number of worker threads.
    pub threads: usize,
    /// Whether every key is written first.
    pub preload: bool,
    /// The seed for keys and values.
    pub seed: u64,
    /// Whether the progress line is omitted.
    pub quiet: bool,
    /// Whether the latency of every request is kept.
    pub trace: bool,
    /// The file for the result as JSON.
    pub json: Option<PathBuf>,
    /// The file for the result as an HTML page.
    pub html: Option<PathBuf>,
}

impl Options {
    /// Returns how long the servers may be silent until a run ends. For the client library, the timeout is a call's
    /// deadline, which may be shorter than a failover.
    pub fn silence_max(&self) -> Duration {
        if self.uses_library {
            self.timeout.max(Duration::from_secs(10))
        } else {
            self.timeout
        }
    }

    /// Returns a closed loop of puts, with one connection and one request in flight, that lasts a
    /// second. Other loads are based on it.
    pub fn plain(target: Target, server: SocketAddr) -> Options {
        Options {
            target,
            endpoints: vec![server],
            is_store_implicit: false,
            dialer: Dialer::default(),
            uses_library: false,
            workload: Workload::Put,
            serializable: false,
            connections: 1,
            in_flight: 1,
            rate: None,
            keys: 100_000,
            distribution: Distribution::Uniform,
            key_size: 24,
            long_key_size: None,
            value_size: 256,
            content: Content::Random,
            range_keys: 100,
            keys_only: false,
            prefix: String::new(),
            timestamped: false,
            leases: Leases::default(),
            stop: Stop::After(Duration::from_secs(1)),
            warmup: Duration::ZERO,
            timeout: Duration::from_secs(20),
            threads: 1,
            preload: false,
            seed: 1,
            quiet: true,
            trace: false,
            json: None,
            html: None,
        }
    }

    /// Returns a client of the library that begins with one of the endpoints, and fails over to the others.
    pub fn client(&self, first: SocketAddr) -> Client {
        let mut servers = self.endpoints.clone();
        let position = servers.iter().position(|server| *server == first);
        servers.rotate_left(position.unwrap_or(0));
        self.dialer.client(&servers, self.timeout)
    }

    /// Returns a prefix, below that of `--prefix`, which no earlier run has used.
    pub fn new_run_prefix(&self) -> String {
        format!("{}w{:x}/", self.prefix, Leases::new(0, 0).first)
    }

    /// Fails if a worker would have no connection.
    pub fn check_threads(&self) -> Result<(), String> {
        if self.threads > self.connections {
            return Err(format!(
                "--threads {}: more than the {} connections to distribute",
                self.threads, self.connections
            ));
        }
        Ok(())
    }

    /// Returns the endpoints as a report names them.
    pub fn describe_endpoints(&self) -> String {
        let names = self.endpoints.iter().map(|at| self.dialer.describe(*at));
        names.collect::<Vec<_>>().join(",")
    }
}
