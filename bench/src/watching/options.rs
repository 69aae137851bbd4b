//! The options of a watch run: what to watch and what to write, parsed from the command line and
//! checked.

#![forbid(unsafe_code)]

use std::time::Duration;

use super::event_checker::Layout;
use crate::args::{Flag, Flags, Parsed, flag};
use crate::dialer::TLS_FLAGS;
use crate::keys::min_key_size;
use crate::options::{Leases, Options, RUN_FLAGS, SERVER_FLAGS, Stop, Workload};
use crate::workload::TIMESTAMP_BYTES;

/// The kind of load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchLoad {
    /// Many watches of the same key, or of some keys in turn.
    FanOut,
    /// A watch for each key, and writes at a fixed rate.
    Latency,
    /// A registry of services.
    Registry,
}

/// A load with watches.
#[derive(Debug, Clone)]
pub struct WatchPlan {
    /// The requests that create the events.
    pub writes: Options,
    /// The number of connections with watches.
    pub connections: usize,
    /// The number of watches on each connection.
    pub watches: u64,
    /// Whether a watch of one key requests that key alone, instead of a range that contains only
    /// it.
    pub single_key: bool,
}

impl WatchPlan {
    /// Returns which watch covers which keys.
    pub fn layout(&self) -> Layout {
        Layout {
            prefix: self.writes.prefix.clone(),
            key_size: self.writes.key_size,
            keys: self.writes.keys,
            keys_per_watch: self.writes.range_keys,
            single_key: self.single_key,
        }
    }

    /// Returns the number of watches on all connections.
    pub fn total(&self) -> u64 {
        self.connections as u64 * self.watches
    }
}

/// The flags of `watch` and `watch-latency`.
pub const WATCH_FLAGS: &Flags = &[
    SERVER_FLAGS,
    FLAGS_OF_WATCH,
    VALUE_FLAGS,
    TLS_FLAGS,
    RUN_FLAGS,
];

const FLAGS_OF_WATCH: &[Flag] = &[
    flag(
        "connections",
        "N",
        "connections that watch [100; watch-latency 10]",
    ),
    flag("watches", "N", "watches on each of them [100]"),
    flag(
        "keys",
        "N",
        "keys to watch, one for each watch, in turn [1; watch-latency as many as watches]",
    ),
    flag(
        "writers",
        "N",
        "connections that write [1; watch-latency 10]",
    ),
    flag(
        "in-flight",
        "N",
        "writes in flight on each of them [1; watch-latency 32]",
    ),
    flag(
        "rate",
        "N",
        "writes per second, in an open loop [a closed loop; watch-latency 10k]",
    ),
    flag(
        "total",
        "N",
        "watch: stop after N writes, once all of their events have arrived [1000]",
    ),
    flag(
        "duration",
        "TIME",
        "watch-latency: length of the measured part [10s]",
    ),
    flag(
        "warmup",
        "TIME",
        "watch-latency: load before the measured part [1s]",
    ),
];

pub const REGISTRY_FLAGS: &Flags = &[
    SERVER_FLAGS,
    FLAGS_OF_REGISTRY,
    VALUE_FLAGS,
    TLS_FLAGS,
    RUN_FLAGS,
];

const FLAGS_OF_REGISTRY: &[Flag] = &[
    flag("services", "N", "services; each is watched [100]"),
    flag(
        "instances",
        "N",
        "instances of each service, every one with an entry and a lease [20]",
    ),
    flag("connections", "N", "connections that watch [10]"),
    flag("watches", "N", "watches of a service on each of them [100]"),
    flag(
        "writers",
        "N",
        "connections of the instances and of the clients that list services [50]",
    ),
    flag("in-flight", "N", "requests in flight on each of them [8]"),
    flag(
        "rate",
        "N",
        "requests per second, in an open loop [a closed loop]",
    ),
    flag("ttl", "SECONDS", "time to live of the leases [600]"),
    flag("duration", "TIME", "length of the measured part [10s]"),
    flag("warmup", "TIME", "load before the measured part [1s]"),
];

const VALUE_FLAGS: &[Flag] = &[flag(
    "value-size",
    "BYTES",
    "length of a value, at least 8 [256]",
)];

/// Returns the name of a plan's load.
pub fn name(writes: &Options) -> &'static str {
    match (writes.workload, writes.stop) {
        (Workload::Registry, _) => "registry",
        (_, Stop::Total(_)) => "watch",
        (_, Stop::After(_)) => "watch-latency",
    }
}

impl WatchPlan {
    /// Returns a plan with the defaults of a kind and the given flags.
    pub fn from_args(kind: WatchLoad, parsed: &Parsed) -> Result<WatchPlan, String> {
        let number = |name: &str, default: u64, most: u64| parsed.number(name, default, 1, most);
        let [connections, watches, writers, in_flight] = match kind {
            WatchLoad::FanOut => [100, 100, 1, 1],
            WatchLoad::Latency => [10, 100, 10, 32],
            WatchLoad::Registry => [10, 100, 50, 8],
        };
        let connections = number("connections", connections, 60_000)? as usize;
        let watches = number("watches", watches, 1 << 20)?;
        let (keys, keys_per_watch) = match kind {
            WatchLoad::FanOut => (number("keys", 1, 1 << 24)?, 1),
            WatchLoad::Latency => (number("keys", connections as u64 * watches, 1 << 24)?, 1),
            WatchLoad::Registry => {
                let services = number("services", 100, 1 << 20)?;
                let instances = number("instances", 20, 1 << 12)?;
                (services * instances, instances)
            }
        };
        let writers = number("writers", writers, 60_000)? as usize;
        let stop = match kind {
            WatchLoad::FanOut => Stop::Total(number("total", 1000, 1 << 40)?),
            _ => Stop::After(parsed.duration("duration", Duration::from_secs(10))?),
        };
        let rate = parsed.fraction("rate", 0.001, 1e9)?;
        let writes = Options {
            in_flight: number("in-flight", in_flight, 65_536)? as usize,
            rate: match kind {
                WatchLoad::Latency => rate.or(Some(10_000.0)),
                _ => rate,
            },
            value_size: parsed.number("value-size", 256, TIMESTAMP_BYTES as u64, 1 << 30)? as usize,
            stop,
            ..Options::plain_from_args(parsed)?
        };
        if writes.timeout.is_zero() || writes.stop == Stop::After(Duration::ZERO) {
            return Err("--timeout and --duration must be longer than 0".into());
        }
        let warmup = match kind {
            WatchLoad::FanOut if parsed.has("warmup") => {
                return Err("--warmup belongs to 'watch-latency'".into());
            }
            WatchLoad::FanOut => Duration::ZERO,
            _ => parsed.duration("warmup", Duration::from_secs(1))?,
        };
        let wrong = match kind {
            WatchLoad::FanOut => "duration",
            _ => "total",
        };
        if parsed.has(wrong) {
            return Err(format!(
                "--{wrong}: this command has no such flag; 'watch' has --total, 'watch-latency' has --duration"
            ));
        }
        let mut plan = WatchPlan::new(
            kind,
            writes,
            (connections, watches),
            (writers, keys, keys_per_watch),
        );
        plan.writes.warmup = warmup;
        plan.writes.leases.ttl = parsed.number("ttl", 600, 1, 9_000_000_000)? as i64;
        Ok(plan)
    }

    /// Creates a plan: `connections` with `watches` watches each, and `writers` connections that
    /// write `keys` keys. Each watch covers `keys_per_watch` keys.
    pub fn new(
        kind: WatchLoad,
        writes: Options,
        (connections, watches): (usize, u64),
        (writers, keys, keys_per_watch): (usize, u64, u64),
    ) -> WatchPlan {
        let workload = match kind {
            WatchLoad::Registry => Workload::Registry,
            _ => Workload::Put,
        };
        let leases = Leases::new(if workload.leases() { keys } else { 0 }, 600);
        let prefix = format!("w{:x}/", leases.first);
        let key_size = (prefix.len() + min_key_size(keys)).max(24);
        let writes = Options {
            workload,
            connections: writers,
            keys,
            range_keys: keys_per_watch,
            key_size,
            prefix,
            timestamped: true,
            leases,
            preload: workload.leases(),
            ..writes
        };
        WatchPlan {
            writes,
            connections,
            watches,
            single_key: kind == WatchLoad::FanOut,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::parse_line;

    fn plan(kind: WatchLoad, text: &str) -> Result<WatchPlan, String> {
        let flags = match kind {
            WatchLoad::Registry => REGISTRY_FLAGS,
            _ => WATCH_FLAGS,
        };
        WatchPlan::from_args(kind, &parse_line(flags, text)?)
    }

    #[test]
    fn the_defaults_are_the_documented_ones() {
        let fan = plan(WatchLoad::FanOut, "").unwrap();
        assert_eq!((fan.total(), fan.writes.keys), (10_000, 1));
        assert_eq!((fan.writes.connections, fan.writes.in_flight), (1, 1));
        assert_eq!(
            (fan.writes.stop, fan.writes.rate),
            (Stop::Total(1000), None)
        );
        let latency = plan(WatchLoad::Latency, "").unwrap();
        assert_eq!((latency.total(), latency.writes.keys), (1000, 1000));
        assert_eq!(latency.writes.rate, Some(10_000.0));
        let registry = plan(WatchLoad::Registry, "--services 5 --instances 3").unwrap();
        assert_eq!(
            (registry.writes.keys, registry.layout().keys_per_watch),
            (15, 3)
        );
        assert_eq!(registry.writes.leases.count, 15);
        assert!(registry.writes.preload && !fan.writes.preload);
    }

    #[test]
    fn no_two_runs_share_keys_or_leases() {
        let one = plan(WatchLoad::Registry, "").unwrap();
        std::thread::sleep(Duration::from_millis(2));
        let two = plan(WatchLoad::Registry, "").unwrap();
        assert_ne!(one.writes.prefix, two.writes.prefix);
        let apart = two.writes.leases.first - one.writes.leases.first;
        assert!(apart >= one.writes.leases.count as i64, "{apart}");
    }

    #[test]
    fn contradictions_are_refused() {
        let refused = |kind, text: &str| plan(kind, text).unwrap_err();
        assert!(refused(WatchLoad::FanOut, "--duration 3s").contains("no such flag"));
        assert!(refused(WatchLoad::Latency, "--total 3").contains("no such flag"));
        assert!(refused(WatchLoad::FanOut, "--value-size 7").contains("between 8"));
        assert!(refused(WatchLoad::Latency, "--duration 0").contains("longer than 0"));
        assert!(refused(WatchLoad::FanOut, "--target redis").contains("quoin, etcd"));
    }
}
