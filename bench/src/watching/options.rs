//! The options of a watch run: what to watch and what to write, parsed from the command line and
//! checked.

use std::time::Duration;

use super::event_checker::Layout;
use crate::keys::min_key_size;
use crate::options::{Leases, Options, ServerArgs, Stop, Workload};
use crate::values::{duration, fraction, number, positive_duration};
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
            previous_values: self.writes.workload == Workload::Renew,
        }
    }

    /// Returns the number of watches on all connections.
    pub fn total(&self) -> u64 {
        self.connections as u64 * self.watches
    }
}

/// The flags of `watch` and `watch-latency`.
#[derive(Debug, clap::Args)]
pub struct WatchArgs {
    /// Connections that watch [default: 100; watch-latency 10]
    #[arg(long, value_name = "N", value_parser = number::<usize>(1, 60_000))]
    connections: Option<usize>,
    /// Watches on each of them
    #[arg(long, value_name = "N", default_value = "100", value_parser = number::<u64>(1, 1 << 20))]
    watches: u64,
    /// Keys to watch, one for each watch, in turn [default: 1; watch-latency as many as watches]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 1 << 24))]
    keys: Option<u64>,
    /// Connections that write [default: 1; watch-latency 10]
    #[arg(long, value_name = "N", value_parser = number::<usize>(1, 60_000))]
    writers: Option<usize>,
    /// Writes in flight on each of them [default: 1; watch-latency 32]
    #[arg(long, value_name = "N", value_parser = number::<usize>(1, 65_536))]
    in_flight: Option<usize>,
    /// Writes per second, in an open loop [default: a closed loop; watch-latency 10k]
    #[arg(long, value_name = "N", value_parser = fraction(0.001, 1e9))]
    rate: Option<f64>,
    /// watch: stops after N writes, once all of their events have arrived [default: 1000]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 1 << 40))]
    total: Option<u64>,
    /// watch-latency: duration of the measurement [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    duration: Option<Duration>,
    /// watch-latency: duration of the warm-up [default: 1s]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    warmup: Option<Duration>,
    /// Length of a value, at least 8
    #[arg(long, value_name = "BYTES", default_value = "256")]
    #[arg(value_parser = number::<usize>(TIMESTAMP_BYTES as u64, 1 << 30))]
    value_size: usize,
    #[command(flatten)]
    server: ServerArgs,
}

/// The flags of `registry`.
#[derive(Debug, clap::Args)]
pub struct RegistryArgs {
    /// Services; each is watched
    #[arg(long, value_name = "N", default_value = "100", value_parser = number::<u64>(1, 1 << 20))]
    services: u64,
    /// Instances of each service, every one with an entry and a lease
    #[arg(long, value_name = "N", default_value = "20", value_parser = number::<u64>(1, 1 << 12))]
    instances: u64,
    /// Connections that watch
    #[arg(long, value_name = "N", default_value = "10", value_parser = number::<usize>(1, 60_000))]
    connections: usize,
    /// Watches of a service on each of them
    #[arg(long, value_name = "N", default_value = "100", value_parser = number::<u64>(1, 1 << 20))]
    watches: u64,
    /// Connections of the instances and of the clients that list services
    #[arg(long, value_name = "N", default_value = "50", value_parser = number::<usize>(1, 60_000))]
    writers: usize,
    /// Requests in flight on each of them
    #[arg(long, value_name = "N", default_value = "8", value_parser = number::<usize>(1, 65_536))]
    in_flight: usize,
    /// Requests per second, in an open loop [default: a closed loop]
    #[arg(long, value_name = "N", value_parser = fraction(0.001, 1e9))]
    rate: Option<f64>,
    /// Time to live of the leases
    #[arg(long, value_name = "SECONDS", default_value = "600")]
    #[arg(value_parser = number::<i64>(1, 9_000_000_000))]
    ttl: i64,
    /// Duration of the measurement
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = positive_duration)]
    duration: Duration,
    /// Duration of the warm-up
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration)]
    warmup: Duration,
    /// Length of a value, at least 8
    #[arg(long, value_name = "BYTES", default_value = "256")]
    #[arg(value_parser = number::<usize>(TIMESTAMP_BYTES as u64, 1 << 30))]
    value_size: usize,
    #[command(flatten)]
    server: ServerArgs,
}

/// Returns the name of a plan's load.
pub fn name(writes: &Options) -> &'static str {
    match (writes.workload, writes.stop) {
        (Workload::Registry, _) => "registry",
        (_, Stop::Total(_)) => "watch",
        (_, Stop::After(_)) => "watch-latency",
    }
}

impl WatchPlan {
    /// Returns the plan of `watch`.
    pub fn fan_out(args: &WatchArgs) -> Result<WatchPlan, String> {
        if args.duration.is_some() || args.warmup.is_some() {
            return Err(
                "--duration and --warmup apply only to 'watch-latency'; 'watch' has --total".into(),
            );
        }
        let writes = Options {
            connections: args.writers.unwrap_or(1),
            in_flight: args.in_flight.unwrap_or(1),
            rate: args.rate,
            keys: args.keys.unwrap_or(1),
            value_size: args.value_size,
            stop: Stop::Total(args.total.unwrap_or(1000)),
            ..Options::of_server(&args.server)?
        };
        let connections = args.connections.unwrap_or(100);
        Ok(WatchLoad::FanOut.plan(writes, connections, args.watches))
    }

    /// Returns the plan of `watch-latency`.
    pub fn latency(args: &WatchArgs) -> Result<WatchPlan, String> {
        if args.total.is_some() {
            return Err("--total applies only to 'watch'; 'watch-latency' has --duration".into());
        }
        let connections = args.connections.unwrap_or(10);
        let writes = Options {
            connections: args.writers.unwrap_or(10),
            in_flight: args.in_flight.unwrap_or(32),
            keys: args.keys.unwrap_or(connections as u64 * args.watches),
            rate: args.rate.or(Some(10_000.0)),
            value_size: args.value_size,
            stop: Stop::After(args.duration.unwrap_or(Duration::from_secs(10))),
            warmup: args.warmup.unwrap_or(Duration::from_secs(1)),
            ..Options::of_server(&args.server)?
        };
        Ok(WatchLoad::Latency.plan(writes, connections, args.watches))
    }

    /// Returns the plan of `registry`.
    pub fn registry(args: &RegistryArgs) -> Result<WatchPlan, String> {
        let writes = Options {
            connections: args.writers,
            in_flight: args.in_flight,
            keys: args.services * args.instances,
            range_keys: args.instances,
            rate: args.rate,
            value_size: args.value_size,
            stop: Stop::After(args.duration),
            warmup: args.warmup,
            ..Options::of_server(&args.server)?
        };
        let mut plan = WatchLoad::Registry.plan(writes, args.connections, args.watches);
        plan.writes.leases.ttl = args.ttl;
        Ok(plan)
    }
}

impl WatchLoad {
    /// Returns a plan with `watches` watches on each of `connections` connections. A watch of a
    /// registry covers `writes.range_keys` keys; any other watch covers one.
    pub fn plan(self, writes: Options, connections: usize, watches: u64) -> WatchPlan {
        let (workload, range_keys) = match self {
            WatchLoad::Registry => (Workload::Registry, writes.range_keys),
            WatchLoad::FanOut | WatchLoad::Latency => (Workload::Put, 1),
        };
        let keys = writes.keys;
        let leases = Leases::new(if workload.leases() { keys } else { 0 }, 600);
        let prefix = writes.new_run_prefix();
        let key_size = (prefix.len() + min_key_size(keys)).max(writes.prefix.len() + 24);
        let writes = Options {
            workload,
            range_keys,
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
            single_key: self == WatchLoad::FanOut,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::parse_line;

    fn plan(kind: WatchLoad, text: &str) -> Result<WatchPlan, String> {
        match kind {
            WatchLoad::FanOut => WatchPlan::fan_out(&parse_line(text)?),
            WatchLoad::Latency => WatchPlan::latency(&parse_line(text)?),
            WatchLoad::Registry => WatchPlan::registry(&parse_line(text)?),
        }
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
        assert!(refused(WatchLoad::FanOut, "--duration 3s").contains("has --total"));
        assert!(refused(WatchLoad::Latency, "--total 3").contains("has --duration"));
        assert!(refused(WatchLoad::FanOut, "--value-size 7").contains("between 8"));
        assert!(refused(WatchLoad::Latency, "--duration 0").contains("longer than 0"));
        assert!(refused(WatchLoad::FanOut, "--target redis").contains("quoin, etcd"));
    }
}
