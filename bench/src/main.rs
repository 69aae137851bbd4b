//! quoin-bench, the load tool. It drives quoin, etcd and Redis, and measures the limits of this
//! machine.

#![forbid(unsafe_code)]

mod cli;
#[cfg(test)]
mod reference_tests;

use std::process::ExitCode;

use cli::{Cli, Command};
use quoin_bench::options::{LoadArgs, Options, Workload};
use quoin_bench::report::Outcome;
use quoin_bench::watching::WatchPlan;
use quoin_bench::{
    cores, counter, expiry, floor, foreign_keys, kubernetes, program, queue, report, run,
    server_version, storage, sustained, sweep, watching,
};

fn main() -> ExitCode {
    program::run(|cli: Cli| dispatch(cli.command))
}

/// Runs a command; returns false if a request has failed, an event was lost, or a bar was missed.
fn dispatch(command: Command) -> Result<bool, String> {
    match command {
        Command::Put(args) => load(Workload::Put, &args),
        Command::Get(args) => load(Workload::Get, &args),
        Command::Range(args) => load(Workload::Range, &args),
        Command::Txn(args) => load(Workload::Txn, &args),
        Command::Mixed(args) => load(Workload::Mixed { reads: 0.5 }, &args),
        Command::Keepalive(args) => load(Workload::KeepAlive, &args),
        Command::Add(args) => {
            let options = args.options()?;
            measure(&options, || counter::run(&options))
        }
        Command::Queue(args) => {
            let plan = queue::QueuePlan::from_args(&args)?;
            measure(&plan.options, || queue::run(&plan, || Ok(())))
        }
        Command::Watch(args) => watch(&WatchPlan::fan_out(&args)?),
        Command::WatchLatency(args) => watch(&WatchPlan::latency(&args)?),
        Command::Registry(args) => watch(&WatchPlan::registry(&args)?),
        Command::LeaseChurn(args) => {
            let plan = expiry::ExpiryPlan::from_args(&args)?;
            measure(plan.options(), || Ok(expiry::run(&plan)?.0))
        }
        Command::Kubernetes(args) => {
            let plan = kubernetes::KubernetesPlan::from_args(&args)?;
            let harm = "writes below /registry/, and compacts away the history of all keys";
            args.foreign_keys.refuse(&plan.options, harm)?;
            measure(&plan.options, || kubernetes::run(&plan))
        }
        Command::Sustained(args) => {
            let plan = sustained::SustainedPlan::from_args(&args)?;
            if let Some(harm) = plan.harm() {
                args.foreign_keys.refuse(&plan.writes, harm)?;
            }
            measure(&plan.writes, || Ok(sustained::run(&plan)?.whole))
        }
        Command::Sweep(args) => sweep::main(&args),
        Command::Floor(args) => floor::main(&args).map(|()| true),
        Command::Storage(args) => {
            let run = match args.overwrite {
                Some(_) => storage::overwrite,
                None => storage::compare,
            };
            run(&args).map_err(|error| error.to_string())
        }
        Command::Cores(args) => {
            cores::main(&args);
            Ok(true)
        }
        Command::Manual { dir } => cli::write_manual(&dir).map(|()| true),
    }
}

fn load(workload: Workload, args: &LoadArgs) -> Result<bool, String> {
    let options = Options::from_args(workload, args)?;
    args.foreign_keys.refuse_overwrites(&options)?;
    measure(&options, || run::run(&options))
}

fn watch(plan: &WatchPlan) -> Result<bool, String> {
    measure(&plan.writes, || watching::run(plan))
}

/// Runs a load, and reports it.
fn measure(
    options: &Options,
    load: impl FnOnce() -> Result<Outcome, String>,
) -> Result<bool, String> {
    foreign_keys::refuse_implicit_store(options)?;
    // Afterwards, a test of failover may have killed the server.
    let server_version = server_version::read(options);
    let outcome = Outcome {
        server_version,
        ..load()?
    };
    report(&outcome, options)
}

/// Prints the outcome and writes its files; returns whether something was measured and nothing
/// failed.
fn report(outcome: &Outcome, options: &Options) -> Result<bool, String> {
    print!("{}", report::table::render(outcome));
    report::write_files(options, &report::json::render(outcome), |command| {
        report::html::render(outcome, command)
    })?;
    if outcome.requests == 0 && outcome.failed() == 0 {
        let advice = if options.timestamped {
            "no watched key was written during the measurement; give it more writes, or more --watches"
        } else {
            "no request began and ended during the measurement; give a longer --duration, or a \
             higher --rate"
        };
        eprintln!("quoin-bench: nothing was measured, because {advice}");
    }
    Ok(outcome.requests > 0 && outcome.failed() == 0)
}
