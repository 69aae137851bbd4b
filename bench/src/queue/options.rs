//! The options of a queue run, parsed from the command line and checked.

use std::time::Duration;

use super::items::HEADER_BYTES;
use crate::options::{Options, SharedArgs, Stop, Target};
use crate::values::{duration, fraction, number, positive_duration};

/// The most items that one transaction can complete beside a claim, with the default of `--max-txn-ops`.
pub const BATCH_MAX: usize = 63;

const PRODUCERS: usize = 50;

/// The flags of `queue`.
#[derive(Debug, clap::Args)]
pub struct QueueArgs {
    /// Connections that claim and complete items
    #[arg(long, value_name = "N", default_value = "50", value_parser = number::<usize>(1, 10_000))]
    consumers: usize,
    /// Connections that put items [default: 50]
    #[arg(long, value_name = "N", value_parser = number::<usize>(1, 10_000))]
    producers: Option<usize>,
    /// Items that a consumer claims and completes at once
    #[arg(long, value_name = "N", default_value = "1")]
    #[arg(value_parser = number::<usize>(1, BATCH_MAX as u64))]
    batch: usize,
    /// Items that are put first; the run ends early once they are completed [default: 1m; etcd 1000]
    #[arg(long, value_name = "N", value_parser = number::<u64>(1, 1 << 30))]
    #[arg(conflicts_with = "rate")]
    items: Option<u64>,
    /// Further items, which wait behind those and stay in the store
    #[arg(long, value_name = "N", default_value = "0", value_parser = number::<u64>(0, 1 << 30))]
    #[arg(conflicts_with = "rate")]
    backlog: u64,
    /// Further items, which stay claimed in front of all others during the measurement
    #[arg(long, value_name = "N", default_value = "0", value_parser = number::<u64>(0, 1 << 20))]
    open_claims: u64,
    /// Puts N items per second while the consumers wait, and measures from each put to its claim
    #[arg(long, value_name = "N", value_parser = fraction(0.001, 1e9))]
    rate: Option<f64>,
    /// Length of an item, at least 16
    #[arg(long, value_name = "BYTES", default_value = "256")]
    #[arg(value_parser = number::<usize>(HEADER_BYTES as u64, 1 << 30))]
    value_size: usize,
    /// Duration of the measurement
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = positive_duration)]
    duration: Duration,
    /// With --rate: duration of the warm-up [default: 1s]
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "rate")]
    warmup: Option<Duration>,
    #[command(flatten)]
    shared: SharedArgs,
}

/// The settings of a run.
#[derive(Debug, Clone)]
pub struct QueuePlan {
    /// Its connections are the consumers, its rate is that of the puts, and its prefix names the queue. It must
    /// stop after a time.
    pub options: Options,
    /// The number of connections that put items.
    pub producers: usize,
    /// The most items of one claim.
    pub batch: usize,
    /// The items that are put before the measurement, to be completed in it; 0 with a rate.
    pub items: u64,
    /// The items that are put behind those, and are not claimed; 0 with a rate.
    pub backlog: u64,
    /// The items that stay claimed during the measurement.
    pub open_claims: u64,
}

impl QueuePlan {
    /// Returns the plan for a new, empty queue whose consumers claim single items.
    pub fn new(options: Options) -> QueuePlan {
        QueuePlan {
            options: Options {
                prefix: options.new_run_prefix(),
                ..options
            },
            producers: PRODUCERS,
            batch: 1,
            items: 0,
            backlog: 0,
            open_claims: 0,
        }
    }

    /// Returns the plan for the command line.
    pub fn from_args(args: &QueueArgs) -> Result<QueuePlan, String> {
        let base = Options::of_shared(&args.shared)?;
        let is_etcd = base.target == Target::Etcd;
        if is_etcd && (args.batch > 1 || args.open_claims > 0) {
            return Err(
                "--batch and --open-claims do not apply to etcd, whose recipe deletes one \
                        item at a time"
                    .into(),
            );
        }
        // Each attempt of etcd's recipe makes the server sort the whole queue.
        let items = args.items.unwrap_or(if is_etcd { 1000 } else { 1_000_000 });
        let (items, warmup) = match args.rate {
            Some(_) => (0, args.warmup.unwrap_or(Duration::from_secs(1))),
            None => (items, Duration::ZERO),
        };
        // On quoin, only the library logs in and renews its token.
        let logs_in = base.target == Target::Quoin && base.dialer.user.is_some();
        let options = Options {
            connections: args.consumers,
            rate: args.rate,
            value_size: args.value_size,
            stop: Stop::After(args.duration),
            warmup,
            uses_library: base.uses_library || logs_in,
            ..base
        };
        Ok(QueuePlan {
            producers: args.producers.unwrap_or(PRODUCERS),
            batch: args.batch,
            items,
            backlog: args.backlog,
            open_claims: args.open_claims,
            ..QueuePlan::new(options)
        })
    }

    /// Returns the names and values of the settings, for reports.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let shared = [
            "target",
            "endpoints",
            "value size",
            "warm-up",
            "stop",
            "client",
            "prefix",
        ];
        let mut list = vec![("workload", "queue".to_owned())];
        let all = crate::report::settings(&self.options).into_iter();
        list.extend(all.filter(|(name, _)| shared.contains(name)));
        list.extend([
            ("consumers", self.options.connections.to_string()),
            ("producers", self.producers.to_string()),
            ("batch", self.batch.to_string()),
            ("open claims", self.open_claims.to_string()),
        ]);
        match self.options.rate {
            Some(rate) => list.push(("puts per second", rate.to_string())),
            None => list.extend([
                ("items", self.items.to_string()),
                ("backlog", self.backlog.to_string()),
            ]),
        }
        list
    }
}
