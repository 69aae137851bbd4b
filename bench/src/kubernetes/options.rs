//! The options of the Kubernetes load.

use std::net::SocketAddr;
use std::time::Duration;

use crate::options::{ForeignKeyArgs, Options, RunArgs, Target};
use crate::run::nanos;
use crate::values::{duration, fraction, number, positive_duration};

/// The flags of `kubernetes`; [`KubernetesPlan::new`] has their defaults.
#[derive(Debug, clap::Args)]
pub struct KubernetesArgs {
    /// Objects that exist at the beginning [default: 30k]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 1 << 24))]
    objects: Option<u64>,
    /// Nodes; each renews its lease every 10 s [default: 1k]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 1 << 20))]
    nodes: Option<u64>,
    /// Kinds of resources, each with a watch [default: 100]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 1000))]
    watches: Option<u64>,
    /// Changes of objects per second [default: 500]
    #[arg(long, value_name = "N", value_parser = fraction(1.0, 1e6))]
    rate: Option<f64>,
    /// Duration of the measurement [default: 60s]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    duration: Option<Duration>,
    /// Duration of the warm-up [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    warmup: Option<Duration>,
    /// Interval between compactions [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    compact: Option<Duration>,
    /// Connections to the server [default: 8]
    #[arg(long, value_name = "N", value_parser = number::<usize>(1, 1000))]
    connections: Option<usize>,
    /// What to do about a store that is in use.
    #[command(flatten)]
    pub foreign_keys: ForeignKeyArgs,
    #[command(flatten)]
    run: RunArgs,
}

/// A load like that of a kube-apiserver and its controllers.
#[derive(Debug, Clone)]
pub struct KubernetesPlan {
    /// Server, seed and reports.
    pub options: Options,
    /// The number of objects at the beginning. It stays about the same.
    pub objects: u64,
    /// The number of nodes.
    pub nodes: u64,
    /// The number of resources, each with one watch.
    pub watches: u64,
    /// Changes of objects per second.
    pub rate: f64,
    /// The length of the measured part.
    pub duration: Duration,
    /// The time before the measured part.
    pub warmup: Duration,
    /// The interval between compactions. Kubernetes compacts every five minutes.
    pub compact_interval: Duration,
    /// The number of connections.
    pub connections: usize,
}

impl KubernetesPlan {
    /// Returns the default plan for a server, which is always driven over gRPC.
    pub fn new(server: SocketAddr) -> KubernetesPlan {
        KubernetesPlan {
            options: Options::plain(Target::Etcd, server),
            objects: 30_000,
            nodes: 1000,
            watches: 100,
            rate: 500.0,
            duration: Duration::from_secs(60),
            warmup: Duration::from_secs(5),
            compact_interval: Duration::from_secs(5),
            connections: 8,
        }
    }

    /// Returns the plan for the command line.
    pub fn from_args(args: &KubernetesArgs) -> Result<KubernetesPlan, String> {
        let options = Options::of_run(Target::Etcd, &args.run)?;
        let plain = KubernetesPlan::new(options.endpoints[0]);
        let compact_interval = args.compact.unwrap_or(plain.compact_interval);
        if compact_interval < Duration::from_millis(100) {
            return Err("--compact: the interval must be at least 100ms".into());
        }
        Ok(KubernetesPlan {
            options,
            objects: args.objects.unwrap_or(plain.objects),
            nodes: args.nodes.unwrap_or(plain.nodes),
            watches: args.watches.unwrap_or(plain.watches),
            rate: args.rate.unwrap_or(plain.rate),
            duration: args.duration.unwrap_or(plain.duration),
            warmup: args.warmup.unwrap_or(plain.warmup),
            compact_interval,
            connections: args.connections.unwrap_or(plain.connections),
        })
    }

    /// Returns the start and the end of the measured time, in nanoseconds of the run.
    pub fn measured(&self) -> (u64, u64) {
        (nanos(self.warmup), nanos(self.warmup + self.duration))
    }

    /// Returns the settings that the reports show.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        vec![
            ("workload", "kubernetes".into()),
            ("target", self.options.describe_endpoints()),
            ("connections", self.connections.to_string()),
            ("loop", format!("open, {} changes/s", self.rate)),
            ("objects", self.objects.to_string()),
            ("nodes", self.nodes.to_string()),
            ("watches", self.watches.to_string()),
            ("measured", format!("{} s", self.duration.as_secs_f64())),
            (
                "compaction every",
                format!("{} s", self.compact_interval.as_secs_f64()),
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::parse_line;

    #[test]
    fn flags_are_read_and_checked() {
        let plan = |text| KubernetesPlan::from_args(&parse_line(text)?);
        let plain = plan("--objects 50 --rate 70").unwrap();
        assert_eq!((plain.objects, plain.rate), (50, 70.0));
        assert!(plan("--watches 0").is_err());
        assert!(plan("--compact 0").is_err());
    }
}
