//! Light work on a machine that does other work: beside busy processes, or with a CPU quota for each server.
//!
//! The busy processes run only during the measurements, so that the preparations take no longer than usual.

use std::thread;
use std::time::{Duration, Instant};

use super::api_servers::ApiServers;
use super::deployed::SPAN_MIN;
use super::neighbour::percentile;
use super::{new_member, tls, users};
use crate::contention::{BusyProcesses, Contention};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::gateway::integer;
use quoin_bench::options::{Options, Stop, Target, Workload};
use quoin_bench_kit::{grpc, misbehaving};

/// The name that selects all of these rows.
pub const GROUP: &str = "busy";

/// The calls of a lone client, and whether each uses the native protocol. For etcd, all use gRPC.
pub const LONE_CALLS: [(&str, Workload, bool); 4] = [
    ("get", Workload::Get, true),
    ("grpc-get", Workload::Get, false),
    ("put", Workload::Put, true),
    ("grpc-put", Workload::Put, false),
];

const DATA: DataSet = DataSet::new(20_000, 256);
const TIMEOUT: Duration = Duration::from_secs(120);

/// One round of one side.
pub struct BusyRound<'a> {
    setup: &'a Setup,
    side: Side,
    target: Target,
    processes: usize,
}

impl BusyRound<'_> {
    pub fn new(setup: &Setup, side: Side) -> Result<BusyRound<'_>, String> {
        Ok(BusyRound {
            setup,
            side,
            target: side.target().ok_or("this side has no server")?,
            processes: match setup.contention {
                Some(Contention::Processes(count)) => count,
                Some(Contention::Quota) | None => 0,
            },
        })
    }

    fn start(&self, members: usize) -> Result<Server, String> {
        let leader =
            self.setup
                .start_with(self.target, Mode::Usual, DataSet { members, ..DATA })?;
        leader.settle()?;
        Ok(leader)
    }

    fn contend(&self) -> Result<BusyProcesses, String> {
        BusyProcesses::start(self.processes)
    }

    /// Measures the [`LONE_CALLS`] on the leader.
    pub fn lone_client(&self, members: usize) -> Result<Sample, String> {
        let leader = self.start(members)?;
        let _busy = self.contend()?;
        let mut sample = Sample::of("one client that waits for each response");
        for (name, workload, is_native) in LONE_CALLS {
            let protocol = if is_native { self.target } else { Target::Etcd };
            let found = ours::run(&Options {
                workload,
                stop: Stop::After(self.setup.span),
                ..ours::puts(protocol, leader.address(), DATA, 1, 1)
            })?;
            sample = sample
                .with(Figure::RateOf(name), found.rate())
                .with(Figure::P50Of(name), found.figures[&Figure::P50])
                .with(Figure::P99Of(name), found.figures[&Figure::P99]);
        }
        Ok(sample)
    }

    /// Measures only a fixed number of native puts of that client, on one member.
    pub fn lone_writer(&self) -> Result<Sample, String> {
        let server = self.start(1)?;
        let _busy = self.contend()?;
        let found = ours::run(&Options {
            stop: Stop::Total(2_000),
            ..server.puts(DATA, 1, 1)
        })?;
        Ok(Sample::of("puts 1x1 beside busy processes").with_all(found.figures))
    }

    /// Measures the load of [`deployed::LIGHT`](super::deployed::LIGHT).
    pub fn deployed(&self) -> Result<Sample, String> {
        let servers = ApiServers::start(self.setup, self.side, 3, None)?.with_quiet_connections();
        servers.warm_up()?;
        let _busy = self.contend()?;
        Ok(servers
            .update(Some(200.0), self.setup.span.max(SPAN_MIN))?
            .sample)
    }

    /// Measures TLS handshakes and logins, each on a new connection.
    pub fn connect(&self) -> Result<Sample, String> {
        let server = self.setup.start(self.target, Mode::Tls)?;
        let (dialer, secure) = server.dialer()?;
        let enabled = users::enable(server.address(), Vec::new());
        enabled.map_err(|error| error.to_string())?;
        server.settle()?;
        let _busy = self.contend()?;
        let shake_hands = || grpc::run(tls::connect(dialer.clone(), secure));
        let handshakes = repeat("handshake", 200, Duration::from_millis(10), shake_hands)?;
        let log_in = || users::log_in(server.address());
        let logins = repeat("login", 10, Duration::from_millis(500), log_in)?;
        let load = "one client; mutual TLS, and the default cost of bcrypt";
        Ok(Sample::of(load).with_all(handshakes).with_all(logins))
    }

    /// Measures the time until a killed server accepts a write.
    pub fn restart(&self) -> Result<Sample, String> {
        let mut server = self.start(1)?;
        write_history(&server)?;
        let _busy = self.contend()?;
        let took = server.kill_and_resume()?;
        Ok(Sample::of("a kill after 100 000 puts").with(Figure::Seconds, took.as_secs_f64()))
    }

    /// Measures the time until a follower that has missed writes answers a linearizable read.
    pub fn catch_up(&self) -> Result<Sample, String> {
        let mut leader = self.start(3)?;
        leader.followers[0].kill();
        write_history(&leader)?;
        let (follower, _busy) = (&mut leader.followers[0], self.contend()?);
        let began = Instant::now();
        follower.resume()?;
        follower.retry(Duration::from_millis(10), began + TIMEOUT, Server::read)?;
        let load = "a follower returns after 100 000 puts";
        Ok(Sample::of(load).with(Figure::Seconds, began.elapsed().as_secs_f64()))
    }

    /// Measures the time until a new member, which needs a snapshot, votes.
    pub fn new_member(&self) -> Result<Sample, String> {
        new_member::measure(self.setup, self.target, 128, self.processes)
    }

    /// Counts the elections during a minute of saturated writes, by the terms that they use.
    pub fn saturate(&self) -> Result<Sample, String> {
        let leader = self.start(3)?;
        let term =
            || integer(&leader.status()?["raftTerm"]).ok_or("the status has no term".to_owned());
        let (before, busy) = (term()?, self.contend()?);
        // An election may fail puts, which must not hide it.
        let outcome = quoin_bench::run::run(&Options {
            stop: Stop::After(Duration::from_secs(60)),
            ..leader.puts(DATA, 50, 32)
        })?;
        drop(busy);
        Ok(Sample::of("puts 50x32 for a minute")
            .with(Figure::LeaderChanges, (term()? - before) as f64)
            .with(Figure::Failures, outcome.failed() as f64)
            .with(Figure::Rate, outcome.throughput))
    }
}

fn write_history(leader: &Server) -> Result<(), String> {
    let puts = Options {
        stop: Stop::Total(100_000),
        ..leader.puts(DATA, 16, 32)
    };
    ours::run(&puts).map(drop)
}

/// Makes `count` calls, each after a pause; returns the percentiles of their latency.
fn repeat<T>(
    name: &'static str,
    count: usize,
    pause: Duration,
    call: impl Fn() -> misbehaving::Result<T>,
) -> Result<[(Figure, f64); 2], String> {
    let mut times = Vec::new();
    for _ in 0..count {
        thread::sleep(pause);
        let began = Instant::now();
        call().map_err(|error| format!("{name}: {error}"))?;
        times.push(began.elapsed());
    }
    Ok([
        (Figure::P50Of(name), percentile(&times, 50)),
        (Figure::P99Of(name), percentile(&times, 99)),
    ])
}
