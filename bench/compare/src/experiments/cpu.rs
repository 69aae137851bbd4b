//! CPU time per request. Unlike a rate, it does not depend on the cores that the load tool
//! leaves to the server.

use std::time::Duration;

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::{Call, DataSet, Load, Side, Tool};
use crate::servers::Server;
use crate::setup::Setup;
use crate::{echo, thread_figures, tools};
use quoin_bench::options::Target;
use quoin_bench::threads;

/// Native puts on a server whose front and replica have a thread each, as on a large machine.
pub const PUT: Experiment =
    Experiment::alone("put-cpu", |setup| puts(setup, Tool::Any)).in_group("cpu");

/// The time per second of a server without clients.
pub const IDLE: Experiment = Experiment::prepared("idle-cpu", prepare_idle);

/// The same of three members with some keys.
pub const IDLE_CLUSTER: Experiment = Experiment::prepared("idle-cluster-cpu", prepare_idle_cluster);

/// The puts of [`PUT`] over gRPC.
pub const GRPC_PUT: Experiment =
    Experiment::alone("h2load-cpu", |setup| puts(setup, Tool::H2load)).in_group("cpu");

/// Gets without pipelining, whose cost is mostly that of the sockets.
pub const GET: Experiment = Experiment::prepared("get-cpu", prepare_gets).in_group("cpu");

fn puts(setup: &Setup, tool: Tool) -> Result<Sample, String> {
    let load = Load::new(Call::Put, tool, 50, 32);
    measure(setup, &["--fronts", "1"], load)
}

fn prepare_idle(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let server = setup.start(side.target().ok_or("this side has no server")?, Mode::Usual)?;
    Ok(idle_rounds(server, setup.span))
}

fn prepare_idle_cluster(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let data = DataSet {
        members: 3,
        ..DataSet::SMALL
    };
    let target = side.target().ok_or("this side has no server")?;
    let cluster = setup.start_with(target, Mode::Usual, data)?;
    // Long enough for a step of each member's scrub.
    let span = setup.span.max(Duration::from_secs(13));
    Ok(idle_rounds(cluster, span))
}

/// Returns rounds that measure a server and its followers for `span` each.
fn idle_rounds(server: Server, span: Duration) -> Round<'static> {
    // A new quoin first prepares the segments of its log.
    std::thread::sleep(Duration::from_secs(20));
    Box::new(move || {
        let before = server.threads()?;
        std::thread::sleep(span);
        let times = threads::of_members(&before, &server.threads()?, span.as_secs());
        let sample =
            Sample::of("a second without clients").with_all(thread_figures::figures(&times));
        Ok(Sample {
            threads: times,
            ..sample
        })
    })
}

fn prepare_gets(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let load = Load::new(Call::Get, Tool::Any, 64, 1);
    Ok(Box::new(move || match side {
        Side::Echo => {
            let each = echo::cpu_time(load.connections, setup.span)?;
            Ok(Sample::of("a bare echo server on epoll").with(Figure::CpuTime, each))
        }
        // One worker serves all connections on every machine, as the echo server's thread does.
        Side::Epoll => measure(setup, &["--fronts", "0", "--io-backend", "epoll"], load),
        _ => measure(setup, &["--fronts", "0", "--io-backend", "io_uring"], load),
    }))
}

/// Starts quoin with `flags`, lets it settle, and measures the load.
fn measure(setup: &Setup, flags: &'static [&'static str], load: Load) -> Result<Sample, String> {
    let server = setup.start_with(Target::Quoin, Mode::Flags(flags), load.data)?;
    server.settle()?;
    let mut sample = measure_on(setup, &server, load)?;
    sample.load += &format!(", with {}", flags.join(" "));
    Ok(sample)
}

/// Saturates a new quoin with native calls, 50 x 32, and measures each kind of thread. The disk need not
/// settle first, because a thread uses no CPU time while it waits for a sync.
pub fn by_kind_of_thread(setup: &Setup, call: Call) -> Result<Sample, String> {
    let load = Load::new(call, Tool::Any, 50, 32);
    let server = setup.start_with(Target::Quoin, Mode::Usual, load.data)?;
    let mut sample = measure_on(setup, &server, load)?;
    sample.threads = thread_figures::by_kind(&sample.threads);
    Ok(sample)
}

/// Warms a server up, and measures the load.
fn measure_on(setup: &Setup, server: &Server, load: Load) -> Result<Sample, String> {
    let tool = tools::for_load(setup, Side::Quoin, load)?.pop();
    let tool = tool.ok_or("no load tool can send this load")?;
    let length = tool.warm_up(server.address(), setup.span)?;
    let (found, times) = server.time_threads(|| (tool.run)(server.address(), length))?;
    let mut figures = found.figures;
    figures.extend(thread_figures::figures(&times));
    Ok(Sample {
        figures,
        threads: times,
        ..Sample::of(load.name())
    })
}
