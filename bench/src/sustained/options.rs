//! The options of a sustained load, parsed from the command line and checked.

use std::path::PathBuf;
use std::time::Duration;

use crate::keys::Distribution;
use crate::options::{ForeignKeyArgs, Options, ServerArgs, Workload};
use crate::values::{duration, fraction, number, positive_duration};

/// The writes of a sustained load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Writes {
    /// Overwrites random keys
    Put,
    /// Puts a new random key and deletes another one, in turn
    Churn,
    /// Updates each key in turn as kube-apiserver does, while a watch receives the previous values
    Renew,
}

impl Writes {
    /// Returns the usual length of a value in bytes.
    pub fn value_size(self) -> usize {
        if self == Writes::Renew { 400 } else { 256 }
    }

    /// Returns `base` with these writes as its requests.
    pub fn options(self, base: Options) -> Options {
        let (workload, distribution) = match self {
            Writes::Put => (Workload::Put, Distribution::Uniform),
            Writes::Churn => (Workload::Churn, Distribution::Uniform),
            Writes::Renew => (Workload::Renew, Distribution::Sequential),
        };
        Options {
            workload,
            distribution,
            timestamped: self == Writes::Renew,
            ..base
        }
    }
}

/// The flags of `sustained`.
#[derive(Debug, clap::Args)]
pub struct SustainedArgs {
    /// The writes
    #[arg(default_value = "put")]
    writes: Writes,
    /// Number of keys in the store
    #[arg(long, value_name = "N", default_value = "1m", value_parser = number::<u64>(1, 1 << 32))]
    keys: u64,
    /// Length of a value, at least 8 [default: 256; renew 400]
    #[arg(long, value_name = "BYTES", value_parser = number::<usize>(8, 1 << 30))]
    value_size: Option<usize>,
    /// Writes all keys first; without it, the store must have them
    #[arg(long)]
    fill: bool,
    /// Connections
    #[arg(long, value_name = "N", default_value = "50", value_parser = number::<usize>(1, 60_000))]
    connections: usize,
    /// Requests in flight per connection
    #[arg(long, value_name = "N", default_value = "32", value_parser = number::<usize>(1, 65_536))]
    in_flight: usize,
    /// Minimum duration of the run, rounded up to whole periods
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = positive_duration)]
    duration: Duration,
    /// Continues until there were N puts for each key
    #[arg(long, value_name = "N", default_value = "0", value_parser = fraction(0.0, 1e6))]
    overwrites: f64,
    /// Compacts this often, up to the revision at the time of the previous compaction; 0 means
    /// never
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    compact_every: Duration,
    /// Reporting period; each gets one line
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = positive_duration)]
    period: Duration,
    /// renew: leaves the watch out
    #[arg(long)]
    no_watch: bool,
    /// The server's data directory, to report the size of its file and the bytes written to its device
    #[arg(long, value_name = "PATH")]
    data_dir: Option<PathBuf>,
    /// The server's process, to report its memory and the CPU time of its threads
    #[arg(long, value_name = "N")]
    pid: Option<u32>,
    /// What to do about a store that is in use.
    #[command(flatten)]
    pub foreign_keys: ForeignKeyArgs,
    #[command(flatten)]
    server: ServerArgs,
}

/// A sustained load.
#[derive(Debug, Clone)]
pub struct SustainedPlan {
    /// The requests. The run ends by `duration` and `overwrites`, not by their `stop`.
    pub writes: Options,
    /// The least length of the run.
    pub duration: Duration,
    /// The least number of puts for each key.
    pub overwrites: f64,
    /// The time between compactions, if there are any.
    pub compact_every: Option<Duration>,
    /// The length of a period of the report.
    pub period: Duration,
    /// Whether one watch receives all events, with their previous values.
    pub watch: bool,
    /// The data directory of the server, if it runs on this machine.
    pub data_dir: Option<PathBuf>,
    /// The processes of the server and its followers, if they run on this machine.
    pub processes: Vec<u32>,
}

impl SustainedPlan {
    /// Returns what the load does that can harm other users of the store, if anything.
    pub fn harm(&self) -> Option<&'static str> {
        match (self.compact_every, self.writes.workload) {
            (Some(_), _) => Some("compacts away the history of all keys"),
            (None, Workload::Churn) => Some("deletes keys that look like its own"),
            (None, _) => None,
        }
    }

    /// Returns the plan of `sustained`.
    pub fn from_args(args: &SustainedArgs) -> Result<SustainedPlan, String> {
        let renews = args.writes == Writes::Renew;
        if args.no_watch && !renews {
            return Err("--no-watch applies only to 'sustained renew'".into());
        }
        if args.period < Duration::from_millis(200) {
            return Err("--period: must be at least 200ms".into());
        }
        if renews && args.keys < (args.connections * args.in_flight) as u64 {
            return Err("--keys: 'renew' needs a key for each request in flight".into());
        }
        let base = Options::of_server(&args.server)?;
        if !base.prefix.is_empty() && !args.compact_every.is_zero() {
            return Err("--prefix: a compaction affects all keys; add --compact-every 0".into());
        }
        Ok(SustainedPlan {
            writes: args.writes.options(Options {
                keys: args.keys,
                value_size: args.value_size.unwrap_or(args.writes.value_size()),
                connections: args.connections,
                in_flight: args.in_flight,
                preload: args.fill,
                ..base
            }),
            duration: args.duration,
            overwrites: args.overwrites,
            compact_every: Some(args.compact_every).filter(|every| !every.is_zero()),
            period: args.period,
            watch: renews && !args.no_watch,
            data_dir: args.data_dir.clone(),
            processes: args.pid.into_iter().collect(),
        })
    }

    /// Returns the least number of requests.
    pub fn requests(&self) -> u64 {
        let per_put = if self.writes.workload == Workload::Churn {
            2.0
        } else {
            1.0
        };
        (self.writes.keys as f64 * self.overwrites * per_put) as u64
    }
}
