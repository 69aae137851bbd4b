//! The options of a sweep, parsed from the command line and checked.

use std::time::Duration;

use crate::options::{LoadArgs, Options, Stop, Workload};
use crate::values::{fraction, number, positive_duration};

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Requests {
    Get,
    Put,
    Mixed,
}

/// The flags of `sweep`.
#[derive(Debug, clap::Args)]
#[command(
    mut_arg("rate", |arg| arg.default_value("1000").help("Requests per second of the first step")),
    mut_arg("duration", |arg| arg.default_value("3s").help("Measured time of each step")),
    mut_arg("warmup", |arg| arg.help("Warm-up of each step")),
    mut_arg("total", |arg| arg.hide(true)),
    mut_arg("range_keys", |arg| arg.hide(true)),
    mut_arg("leases", |arg| arg.hide(true)),
    mut_arg("ttl", |arg| arg.hide(true))
)]
pub struct SweepArgs {
    /// The requests
    #[arg(default_value = "put")]
    requests: Requests,
    /// Reports the highest throughput whose p99 is within this time
    #[arg(long, value_name = "TIME", default_value = "10ms", value_parser = positive_duration)]
    p99: Duration,
    /// Multiplies the rate by N from step to step
    #[arg(long, value_name = "N", default_value = "2", value_parser = fraction(1.01, 100.0))]
    factor: f64,
    /// Ends at N requests per second, even if the server keeps up
    #[arg(long, value_name = "N", value_parser = fraction(0.001, 1e9))]
    max_rate: Option<f64>,
    /// Extra steps that bisect the gap above the highest rate within --p99
    #[arg(long, value_name = "N", default_value = "2", value_parser = number::<usize>(0, 10))]
    refine: usize,
    #[command(flatten)]
    pub(super) load: LoadArgs,
}

/// A sweep.
#[derive(Debug, Clone)]
pub struct SweepPlan {
    /// The load of each step, apart from its rate.
    pub load: Options,
    /// The requests per second of the first step.
    pub first_rate: f64,
    /// The rate that no step exceeds.
    pub max_rate: f64,
    /// The ratio between the rates of successive steps.
    pub factor: f64,
    /// The number of bisections after the last step.
    pub refine: usize,
    /// The highest acceptable p99.
    pub p99: Duration,
}

impl SweepPlan {
    /// Returns the plan of `sweep`.
    pub fn from_args(args: &SweepArgs) -> Result<SweepPlan, String> {
        let workload = match args.requests {
            Requests::Get => Workload::Get,
            Requests::Put => Workload::Put,
            Requests::Mixed => Workload::Mixed { reads: 0.5 },
        };
        let load = Options::from_args(workload, &args.load)?;
        let Stop::After(duration) = load.stop else {
            return Err(
                "--total does not apply to 'sweep'; set the length of a step with --duration"
                    .into(),
            );
        };
        let first_rate = load.rate.expect("--rate has a default");
        let max_rate = args.max_rate.unwrap_or(f64::INFINITY);
        if max_rate < first_rate {
            return Err(format!(
                "--max-rate {max_rate}: below the first step, which has --rate {first_rate}"
            ));
        }
        if first_rate * duration.as_secs_f64() < 100.0 {
            return Err("a step needs 100 requests for its p99; raise --rate or --duration".into());
        }
        Ok(SweepPlan {
            load,
            first_rate,
            max_rate,
            factor: args.factor,
            refine: args.refine,
            p99: args.p99,
        })
    }
}
