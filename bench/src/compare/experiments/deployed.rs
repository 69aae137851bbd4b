//! The store as most users run it: three members with mutual TLS, and kube-apiserver's updates and
//! watches through etcd's Go client. `bench/clients/go/deployed` is the load.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{Experiment, Round};
use crate::compare::figure::{Figure, Sample};
use crate::compare::launch::Mode;
use crate::compare::load::Side;
use crate::compare::servers::Server;
use crate::compare::setup::Setup;
use crate::compare::threads;
use crate::compare::tools::load_tool::{output, unreadable_output};

/// 200 updates a second.
pub const LIGHT: Experiment = Experiment::prepared("deployed-200", |setup, side| {
    prepare(setup, side, Some(200))
})
.in_group("deployed");

/// 1000 updates a second.
pub const BUSY: Experiment = Experiment::prepared("deployed-1000", |setup, side| {
    prepare(setup, side, Some(1000))
})
.in_group("deployed");

/// As many updates as the cluster takes.
pub const SATURATED: Experiment =
    Experiment::prepared("deployed-max", |setup, side| prepare(setup, side, None))
        .in_group("deployed");

/// The least time of a round, in which the load compacts once.
const SPAN_MIN: Duration = Duration::from_secs(10);

fn prepare(setup: &Setup, side: Side, rate: Option<u32>) -> Result<Round<'_>, String> {
    let program = setup.programs.deployed_load.as_ref();
    let program = program.ok_or("quoin-deployed-load is missing; tools/compare builds it")?;
    let target = side.target().ok_or("this side has no server")?;
    let cluster = setup.start_cluster(target, Mode::Tls, 3)?;
    output(command(program, &cluster)?.arg("--fill"))?;
    Ok(Box::new(move || {
        cluster.settle()?;
        // Some kernels evict the pages of a store while the other sides have their turns.
        for member in cluster.members() {
            member.mapped_files()?.read()?;
        }
        let mut load = command(program, &cluster)?;
        load.arg(format!("--rate={}", rate.unwrap_or(0)));
        load.arg(format!("--seconds={}", setup.span.max(SPAN_MIN).as_secs()));
        let running = load.stdout(Stdio::piped()).spawn();
        let mut running = running.map_err(|error| format!("{}: {error}", program.display()))?;
        let lines = BufReader::new(running.stdout.take().expect("the output is a pipe")).lines();
        let sample = measure(program, &cluster, lines.map_while(Result::ok));
        match running.wait() {
            Ok(status) if status.success() => sample,
            _ => Err("the load has failed; its output says why".into()),
        }
    }))
}

/// Returns the command line of the load on a cluster.
fn command(program: &Path, cluster: &Server) -> Result<Command, String> {
    let mut endpoints = Vec::new();
    for member in cluster.members() {
        let (_, address) = member.dialer()?;
        endpoints.push(format!("https://{address}"));
    }
    let mut command = Command::new(program);
    command.arg(format!("--endpoints={}", endpoints.join(",")));
    command.arg("--certificates");
    command.arg(cluster.certificates().ok_or("the cluster has no TLS")?);
    Ok(command)
}

/// Reads the counters of the cluster when the load prints that it begins, and when it prints its result.
fn measure(
    program: &Path,
    cluster: &Server,
    mut lines: impl Iterator<Item = String>,
) -> Result<Sample, String> {
    lines.next();
    let before = cluster.threads()?;
    let result = lines.next().unwrap_or_default();
    let after = cluster.threads()?;
    let numbers = result.split(' ').map_while(|number| number.parse().ok());
    let [updates, rate, p50, p99] = numbers.collect::<Vec<f64>>()[..] else {
        return Err(unreadable_output(program, &result));
    };
    let times = threads::of_members(&before, &after, updates as u64);
    let members = after.iter().zip(&before);
    let switches: u64 = members.map(|(now, then)| now.switches_since(then)).sum();
    let sample = Sample::of("kube-apiserver's updates and watches, with clientv3 and mutual TLS")
        .with(Figure::Rate, rate)
        .with(Figure::P50, p50)
        .with(Figure::P99, p99)
        .with(Figure::ProcessorTime, times.values().sum())
        .with(Figure::Switches, switches as f64 / updates);
    Ok(Sample {
        threads: times,
        ..sample
    })
}
