//! Latency against load: raises the rate of an open loop in steps, until the server falls behind.

mod curve;
mod options;
mod output;
mod steal;
pub mod step;

use std::time::SystemTime;

use crate::options::Options;
use crate::report::{self, format_count};
use crate::{foreign_keys, run, server_version};
use curve::Curve;
use steal::CpuTicks;
use step::{Step, table_line};

pub use options::{SweepArgs, SweepPlan};

/// Runs a sweep and reports it; returns false if it ended early.
pub fn main(args: &SweepArgs) -> Result<bool, String> {
    let plan = SweepPlan::from_args(args)?;
    args.load.foreign_keys.refuse_overwrites(&plan.load)?;
    foreign_keys::refuse_implicit_store(&plan.load)?;
    let server_version = server_version::read(&plan.load);
    let started = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let curve = Curve {
        server_version,
        ..measure(&plan)?
    };
    println!("{}", output::table(&plan, &curve));
    report::write_files(&plan.load, &output::json(&plan, &curve), |command| {
        output::page(&plan, &curve, command, started.as_secs())
    })?;
    Ok(curve.failure.is_none())
}

/// Runs a sweep. An error means that no step could start; a failed request ends the curve.
pub fn measure(plan: &SweepPlan) -> Result<Curve, String> {
    crate::os::raise_open_file_limit();
    run::preload(&plan.load, &mut run::connect(&plan.load)?)?;
    let progress = |line: String| {
        if !plan.load.quiet {
            eprintln!("{line}");
        }
    };
    progress(table_line(step::COLUMNS));
    let mut load = Options {
        preload: false,
        quiet: true,
        ..plan.load.clone()
    };
    Ok(Curve::trace(plan, |rate| {
        load.rate = Some(rate);
        // With the same seed, a step would begin with the keys that the last one left in the caches.
        load.seed = load.seed.wrapping_add(1);
        let before = CpuTicks::read();
        let outcome = run::run(&load)?;
        if let Some((failure, _)) = outcome.errors.first() {
            let (count, rate) = (outcome.failed(), format_count(rate));
            return Err(format!("{count} requests failed at {rate}/s: {failure}"));
        }
        let step = Step::new(&outcome, CpuTicks::read().steal_since(before));
        progress(table_line(step.cells()));
        Ok(step)
    }))
}

#[cfg(test)]
mod tests;
