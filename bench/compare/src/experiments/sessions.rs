//! What it costs that each write happens once, and what a Go program sees of a fail-over.

use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use crate::tools::load_tool::{output, unreadable_output};
use crate::tools::ours;
use quoin_bench::background::while_running;
use quoin_bench::options::{Stop, Target};

/// Puts 50x32 with sessions, and without.
pub const MANY: Experiment =
    Experiment::alone("once-put-50x32", |setup| puts(setup, 50, 32)).in_group("once");

/// The same for one put at a time.
pub const ONE: Experiment =
    Experiment::alone("once-put-1x1", |setup| puts(setup, 1, 1)).in_group("once");

/// 32 writers, whose leader is killed.
pub const KILL: Experiment = Experiment::on_servers("failover-errors", |setup, target| {
    fault(setup, target, Signal::KILL)
})
.in_group("go");

/// 32 writers, whose leader is frozen.
pub const FREEZE: Experiment = Experiment::on_servers("failover-freeze", |setup, target| {
    fault(setup, target, Signal::STOP)
})
.in_group("go");

/// The speed of the machine varies by more than the difference, so the loads alternate this often.
const TURNS: u32 = 20;
/// The time until a fault, in which the client finds the leader, and that of the fault.
const BEFORE: Duration = Duration::from_secs(3);
const FAULT: Duration = Duration::from_secs(6);

fn puts(setup: &Setup, connections: usize, in_flight: usize) -> Result<Sample, String> {
    let server = setup.start_with(Target::Quoin, Mode::Usual, DataSet::SMALL)?;
    let mut load = server.puts(DataSet::SMALL, connections, in_flight);
    (load.stop, load.warmup) = (Stop::After(setup.span / 5), setup.span / 20);
    let mut rates = [0.0; 2];
    for turn in 0..TURNS {
        load.dialer.has_sessions = matches!(turn % 4, 1 | 2);
        rates[usize::from(load.dialer.has_sessions)] +=
            ours::run(&load)?.rate() / f64::from(TURNS / 2);
    }
    let name = format!("puts {connections}x{in_flight} with and without sessions, in turns");
    Ok(Sample::of(name).compared(Figure::Rate, rates[1], rates[0]))
}

fn fault(setup: &Setup, target: Target, signal: Signal) -> Result<Sample, String> {
    let program = setup
        .programs
        .go_load
        .as_ref()
        .ok_or("quoin-go-load is missing; tools/compare builds it")?;
    let leader = setup.start_cluster(target, Mode::Usual, 3)?;
    let endpoints = Vec::from_iter(leader.members().map(|it| it.address().to_string())).join(",");
    let mut command = Command::new(program);
    command.args([
        "--call=put",
        "--callers=32",
        "--faults",
        "--endpoint",
        &endpoints,
    ]);
    command.args([
        "--client",
        if target == Target::Quoin {
            "native"
        } else {
            "grpc"
        },
    ]);
    command.arg(format!("--seconds={}", (BEFORE + FAULT).as_secs()));
    let process =
        Pid::from_raw(leader.process().cast_signed()).ok_or("the leader has no process")?;
    let cause = || {
        [(BEFORE, signal), (FAULT, Signal::CONT)]
            .into_iter()
            .try_for_each(|(pause, signal)| {
                std::thread::sleep(pause);
                kill_process(process, signal)
                    .map_err(|error| format!("a signal to the leader: {error}"))
            })
    };
    let ((), text) = while_running(|_| output(&mut command), cause)?;
    let [Ok(failures), Ok(longest)] = Vec::from_iter(text.split_whitespace().map(str::parse))[..]
    else {
        return Err(unreadable_output(program, &text));
    };
    let sample = Sample::of("32 goroutines put through one client, with a deadline of 10 s");
    Ok(sample
        .with(Figure::Failures, failures)
        .with(Figure::Max, longest))
}
