//! quoin-compare. It compares quoin with etcd, Valkey and others: the same loads on the same disk, in
//! turn, over several rounds.
//!
//! `rows` lists the measurements and their bars, which are the ratios that quoin must reach;
//! `engine` runs them, and `result` compares the results with the bars. In each round, each server
//! starts on a copy of its keys and gets its loads; then it is killed. The order changes from round
//! to round. Other servers are measured with their own load tool and with ours, and the best result
//! counts. The rows about gRPC drive both sides with the same tool instead. With
//! `--release`, another quoin is the peer of every row (`release`).

#![forbid(unsafe_code)]

mod bucket;
mod chart;
mod contention;
mod disk;
mod echo;
mod engine;
mod experiments;
mod figure;
mod launch;
mod load;
mod loop_volume;
mod noise;
mod page;
mod page_cache;
mod placement;
mod programs;
mod quoinctl;
mod release;
mod result;
mod rows;
mod run;
mod samples;
mod scaling_chart;
mod scaling_curve;
mod servers;
mod setup;
mod side_summary;
mod sustained;
mod svg;
mod sweep_chart;
mod thread_figures;
mod tools;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use quoin_bench::program;

/// Compares quoin with other servers
#[derive(Debug, Parser)]
#[command(name = "quoin-compare", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measures rows; tools/compare builds the servers and runs this command
    Run(Box<run::CompareArgs>),
    /// Prints the results of tools/compare as a chart in SVG
    Chart(chart::ChartArgs),
}

fn main() -> ExitCode {
    program::run(|cli: Cli| match cli.command {
        Command::Run(args) => run::main(&args),
        Command::Chart(args) => chart::main(&args).map(|()| true),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn the_forms_that_releases_accept_stay_accepted() {
        Cli::command().debug_assert();
        for line in [
            "run",
            "chart",
            "run --clients 400,1000 --rows a,b --bars --json -a",
        ] {
            let args = Vec::from_iter(line.split(' ').map(str::to_owned));
            assert!(program::parse::<Cli>(&args).is_ok(), "{line}");
        }
    }
}
