//! The options of the Kubernetes load.

#![forbid(unsafe_code)]

use std::net::SocketAddr;
use std::time::Duration;

use crate::args::{Flag, Flags, Parsed, flag};
use crate::dialer::TLS_FLAGS;
use crate::options::{ENDPOINTS, Options, RUN_FLAGS, Target};
use crate::run::nanos;

/// The flags of `kubernetes`.
pub const FLAGS: &Flags = &[OWN_FLAGS, TLS_FLAGS, RUN_FLAGS];

const OWN_FLAGS: &[Flag] = &[
    ENDPOINTS,
    flag("objects", "N", "objects that exist at the beginning [30k]"),
    flag("nodes", "N", "nodes; each renews its lease every 10 s [1k]"),
    flag(
        "watches",
        "N",
        "kinds of resources, each with a watch [100]",
    ),
    flag("rate", "N", "changes of objects per second [500]"),
    flag("duration", "TIME", "measured time [60s]"),
    flag("warmup", "TIME", "time before the measurement [5s]"),
    flag("compact", "TIME", "interval between compactions [5s]"),
    flag("connections", "N", "connections to the server [8]"),
];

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
    pub fn from_args(parsed: &Parsed) -> Result<KubernetesPlan, String> {
        let options = Options::plain_from_args(parsed)?;
        let plain = KubernetesPlan::new(options.endpoints[0]);
        let compact_interval = parsed.duration("compact", plain.compact_interval)?;
        if compact_interval < Duration::from_millis(100) {
            return Err("--compact: the interval must be at least 100ms".into());
        }
        Ok(KubernetesPlan {
            options,
            objects: parsed.number("objects", plain.objects, 1, 1 << 24)?,
            nodes: parsed.number("nodes", plain.nodes, 1, 1 << 20)?,
            watches: parsed.number("watches", plain.watches, 1, 1000)?,
            rate: parsed.fraction("rate", 1.0, 1e6)?.unwrap_or(plain.rate),
            duration: parsed.duration("duration", plain.duration)?,
            warmup: parsed.duration("warmup", plain.warmup)?,
            compact_interval,
            connections: parsed.number("connections", 8, 1, 1000)? as usize,
        })
    }

    /// Returns the start and the end of the measured time, in nanoseconds of the run.
    pub fn measured(&self) -> (u64, u64) {
        (nanos(self.warmup), nanos(self.warmup + self.duration))
    }

    /// Returns the settings that the reports show.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let options = &self.options;
        let endpoints: Vec<String> = options
            .endpoints
            .iter()
            .map(|at| options.dialer.describe(*at))
            .collect();
        vec![
            ("workload", "kubernetes".into()),
            ("target", endpoints.join(",")),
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
    use crate::args::parse_line;

    #[test]
    fn flags_are_read_and_checked() {
        let plan = |text| KubernetesPlan::from_args(&parse_line(FLAGS, text)?);
        let plain = plan("--objects 50 --rate 70").unwrap();
        assert_eq!((plain.objects, plain.rate), (50, 70.0));
        assert!(plan("--watches 0").is_err());
        assert!(plan("--compact 0").is_err());
    }
}
