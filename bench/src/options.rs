//! The options of a load, parsed from the command line and checked.

#![forbid(unsafe_code)]

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use crate::args::{Flag, Flags, Parsed, flag, switch};
use crate::dialer::{Dialer, TLS_FLAGS};
use crate::keys::{Distribution, min_key_size};

/// The kind of server, and the protocol in which it is driven.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    /// Opens the connections to them.
    pub dialer: Dialer,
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
    /// The length of a key in bytes.
    pub key_size: usize,
    /// The length of a value in bytes.
    pub value_size: usize,
    /// The number of keys that a range returns; in a registry, the instances of a service.
    pub range_keys: u64,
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

/// The flag for the addresses of servers, for the loads that Redis cannot run.
pub const ENDPOINTS: Flag = flag(
    "endpoints",
    "LIST",
    "addresses, host:port,... [127.0.0.1:2379]",
);

/// The flags that name a server, for the loads that Redis cannot run.
pub const SERVER_FLAGS: &[Flag] = &[
    flag("target", "NAME", "server to load: quoin or etcd [quoin]"),
    ENDPOINTS,
];

/// The flags that every load has.
pub const RUN_FLAGS: &[Flag] = &[
    flag(
        "timeout",
        "TIME",
        "requests and events that do not arrive for this long have failed [10s]",
    ),
    flag("seed", "N", "seed of keys and values [1]"),
    flag("json", "FILE", "write the result as JSON"),
    flag(
        "html",
        "FILE",
        "write the result as one self-contained page",
    ),
    switch("quiet", "no progress line"),
];

/// The flags of the loads in [`Workload`].
pub const FLAGS: &Flags = &[LOAD_FLAGS, TLS_FLAGS, RUN_FLAGS];

const LOAD_FLAGS: &[Flag] = &[
    flag(
        "target",
        "NAME",
        "protocol: quoin (its own), etcd (gRPC, which quoin supports, too) or redis [quoin]",
    ),
    flag(
        "endpoints",
        "LIST",
        "addresses, host:port,... [127.0.0.1:2379; redis 127.0.0.1:6379]",
    ),
    flag("connections", "N", "connections [50]"),
    flag("in-flight", "N", "requests in flight per connection [32]"),
    flag(
        "rate",
        "N",
        "open loop: N requests per second, latency from the intended send time",
    ),
    flag(
        "keys",
        "N",
        "number of different keys, which stay in the store [100k]",
    ),
    flag(
        "distribution",
        "NAME",
        "keys: uniform, zipfian or sequential [uniform]",
    ),
    flag("key-size", "BYTES", "length of a key [24]"),
    flag("value-size", "BYTES", "length of a value [256]"),
    flag("duration", "TIME", "length of the measured part [10s]"),
    flag(
        "total",
        "N",
        "stop after N requests instead of after a time",
    ),
    flag("warmup", "TIME", "load before the measured part [1s]"),
    flag("threads", "N", "worker threads [1]"),
    flag(
        "consistency",
        "l|s",
        "reads: l (linearizable) or s (serializable) [l]",
    ),
    flag("range-keys", "N", "range: keys per request [100]"),
    flag("rw-ratio", "N", "mixed: reads per write [1]"),
    flag("leases", "N", "keepalive: leases to renew [10k]"),
    flag(
        "ttl",
        "SECONDS",
        "keepalive: time to live of the leases [600]",
    ),
    switch(
        "no-preload",
        "do not write all keys before a load that reads",
    ),
];

impl Options {
    /// Returns a closed loop of puts, with one connection and one request in flight, that lasts a
    /// second. Other loads are based on it.
    pub fn plain(target: Target, server: SocketAddr) -> Options {
        Options {
            target,
            endpoints: vec![server],
            dialer: Dialer::default(),
            workload: Workload::Put,
            serializable: false,
            connections: 1,
            in_flight: 1,
            rate: None,
            keys: 100_000,
            distribution: Distribution::Uniform,
            key_size: 24,
            value_size: 256,
            range_keys: 100,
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

    /// Returns [`Options::plain`] with the options that all loads based on it have on the command
    /// line: addresses, timeout, and reports.
    pub fn plain_from_args(parsed: &Parsed) -> Result<Options, String> {
        let targets = [("quoin", Target::Quoin), ("etcd", Target::Etcd)];
        let target = parsed.choice("target", &targets, Target::Quoin)?;
        Options::of_run(parsed, target, "127.0.0.1:2379")
    }

    fn of_run(parsed: &Parsed, target: Target, default: &str) -> Result<Options, String> {
        let list = parsed.text("endpoints").unwrap_or(default);
        let (dialer, endpoints) = Dialer::from_args(list, parsed)?;
        Ok(Options {
            timeout: parsed.duration("timeout", Duration::from_secs(10))?,
            seed: parsed.number("seed", 1, 0, u64::MAX)?,
            quiet: parsed.has("quiet"),
            json: parsed.text("json").map(PathBuf::from),
            html: parsed.text("html").map(PathBuf::from),
            endpoints: endpoints.clone(),
            dialer,
            ..Options::plain(target, endpoints[0])
        })
    }

    /// Parses and checks the options of `workload`.
    pub fn from_args(workload: Workload, parsed: &Parsed) -> Result<Options, String> {
        let targets = [
            ("quoin", Target::Quoin),
            ("etcd", Target::Etcd),
            ("redis", Target::Redis),
        ];
        let distributions = [
            ("uniform", Distribution::Uniform),
            ("zipfian", Distribution::Zipfian),
            ("sequential", Distribution::Sequential),
        ];
        let target = parsed.choice("target", &targets, Target::Quoin)?;
        let default = if target == Target::Redis {
            "127.0.0.1:6379"
        } else {
            "127.0.0.1:2379"
        };
        if parsed.has("total") && parsed.has("duration") {
            return Err("--total and --duration exclude each other".into());
        }
        let stop = match parsed.has("total") {
            true => Stop::Total(parsed.number("total", 0, 1, u64::MAX)?),
            false => Stop::After(parsed.duration("duration", Duration::from_secs(10))?),
        };
        let workload = with_read_ratio(workload, parsed)?;
        let options = Options {
            workload,
            serializable: parsed.choice(
                "consistency",
                &[
                    ("l", false),
                    ("s", true),
                    ("linearizable", false),
                    ("serializable", true),
                ],
                false,
            )?,
            connections: parsed.number("connections", 50, 1, 60_000)? as usize,
            in_flight: parsed.number("in-flight", 32, 1, 65_536)? as usize,
            rate: parsed.fraction("rate", 0.001, 1e9)?,
            keys: parsed.number("keys", 100_000, 1, u64::MAX)?,
            distribution: parsed.choice("distribution", &distributions, Distribution::Uniform)?,
            key_size: parsed.number("key-size", 24, 1, 64 << 20)? as usize,
            value_size: parsed.number("value-size", 256, 0, 1 << 30)? as usize,
            range_keys: parsed.number("range-keys", 100, 1, 1 << 32)?,
            leases: leases(workload, parsed)?,
            stop,
            warmup: parsed.duration("warmup", Duration::from_secs(1))?,
            threads: parsed.number("threads", 1, 1, 1024)? as usize,
            preload: workload.leases() || workload.reads() && !parsed.has("no-preload"),
            ..Options::of_run(parsed, target, default)?
        };
        options.check(parsed)?;
        Ok(options)
    }

    fn check(&self, parsed: &Parsed) -> Result<(), String> {
        if self.stop == Stop::After(Duration::ZERO) {
            return Err("--duration 0: nothing would be measured".into());
        }
        if self.timeout.is_zero() {
            return Err("--timeout 0: every request would fail".into());
        }
        let shortest = min_key_size(self.keys);
        if self.key_size < shortest {
            return Err(format!(
                "--key-size {}: too short for {} different keys, which need {shortest} bytes",
                self.key_size, self.keys
            ));
        }
        if self.threads > self.connections {
            return Err(format!(
                "--threads {}: more than the {} connections to share out",
                self.threads, self.connections
            ));
        }
        let reject_flag = |flag: &str, workload: &str| match parsed.has(flag) {
            true => Err(format!("--{flag} belongs to '{workload}'")),
            false => Ok(()),
        };
        if !matches!(self.workload, Workload::Mixed { .. }) {
            reject_flag("rw-ratio", "mixed")?;
        }
        if self.workload != Workload::Range {
            reject_flag("range-keys", "range")?;
        }
        if !self.workload.leases() {
            reject_flag("leases", "keepalive")?;
            reject_flag("ttl", "keepalive")?;
        }
        if !self.workload.reads() && self.workload != Workload::Txn {
            reject_flag("consistency", "get, range, txn or mixed")?;
        }
        if self.target == Target::Redis {
            if matches!(self.workload, Workload::Range | Workload::Txn) || self.workload.leases() {
                let name = self.workload.name();
                return Err(format!(
                    "'{name}' has no counterpart in Redis; use put, get or mixed"
                ));
            }
            reject_flag("consistency", "quoin and etcd")?;
        }
        Ok(())
    }
}

fn leases(workload: Workload, parsed: &Parsed) -> Result<Leases, String> {
    if !workload.leases() {
        return Ok(Leases::default());
    }
    let count = parsed.number("leases", 10_000, 1, 1 << 32)?;
    let ttl = parsed.number("ttl", 600, 1, 9_000_000_000)? as i64;
    Ok(Leases::new(count, ttl))
}

fn with_read_ratio(workload: Workload, parsed: &Parsed) -> Result<Workload, String> {
    Ok(match workload {
        Workload::Mixed { .. } => {
            let ratio = parsed.fraction("rw-ratio", 0.0, 1e9)?.unwrap_or(1.0);
            Workload::Mixed {
                reads: ratio / (ratio + 1.0),
            }
        }
        other => other,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::parse_line;

    fn options(workload: Workload, text: &str) -> Result<Options, String> {
        Options::from_args(workload, &parse_line(FLAGS, text)?)
    }

    #[test]
    fn the_defaults_are_the_documented_ones() {
        let put = options(Workload::Put, "").unwrap();
        assert_eq!((put.connections, put.in_flight, put.threads), (50, 32, 1));
        assert_eq!((put.keys, put.key_size, put.value_size), (100_000, 24, 256));
        assert_eq!(
            put.endpoints,
            ["127.0.0.1:2379".parse::<SocketAddr>().unwrap()]
        );
        assert!(!put.preload && options(Workload::Get, "").unwrap().preload);
        assert!(!options(Workload::Get, "--no-preload").unwrap().preload);
        let redis = options(Workload::Put, "--target redis").unwrap();
        assert_eq!(
            redis.endpoints,
            ["127.0.0.1:6379".parse::<SocketAddr>().unwrap()]
        );
    }

    #[test]
    fn a_ratio_becomes_a_share() {
        let mixed = options(Workload::Mixed { reads: 0.0 }, "--rw-ratio 3").unwrap();
        assert_eq!(mixed.workload, Workload::Mixed { reads: 0.75 });
    }

    #[test]
    fn contradictions_are_refused_by_name() {
        let refused = |workload, text: &str, what: &str| {
            let error = options(workload, text).unwrap_err();
            assert!(error.contains(what), "{text}: {error}");
        };
        refused(
            Workload::Put,
            "--total 5 --duration 3s",
            "exclude each other",
        );
        refused(Workload::Put, "--duration 0", "nothing would be measured");
        refused(Workload::Put, "--timeout 0", "every request would fail");
        refused(Workload::Put, "--key-size 3", "need 5 bytes");
        refused(
            Workload::Put,
            "--threads 4 --connections 2",
            "more than the 2 connections",
        );
        refused(Workload::Put, "--rw-ratio 2", "belongs to 'mixed'");
        refused(Workload::Get, "--range-keys 2", "belongs to 'range'");
        refused(Workload::Put, "--consistency s", "belongs to");
        refused(Workload::Get, "--consistency x", "must be one of l, s");
        refused(Workload::Txn, "--target redis", "no counterpart in Redis");
        refused(
            Workload::Put,
            "--target mysql",
            "must be one of quoin, etcd, redis",
        );
        refused(Workload::Put, "--cert a.crt", "need each other");
        refused(Workload::Put, "--endpoints nowhere", "wanted: host:port");
        refused(Workload::Put, "--rate 0", "must lie between");
    }
}
