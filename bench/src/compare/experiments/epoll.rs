//! Puts on a quoin that uses epoll, compared with one that uses io_uring, and with etcd.

use std::time::Duration;

use super::pair::Pair;
use super::{Experiment, Round};
use crate::compare::figure::{Figure, Figures, Sample};
use crate::compare::launch::Mode;
use crate::compare::load::{Call, DataSet, Load, Side, Tool};
use crate::compare::setup::Setup;
use crate::compare::tools::benchmark;
use crate::compare::tools::load_tool::RunLength;

/// Compares epoll with io_uring, over the native protocol.
pub const EPOLL_PUT: Experiment = Experiment {
    group: "epoll",
    ..Experiment::alone("epoll-put", compare_backends)
};

/// Compares quoin on epoll with etcd, over gRPC and with etcd's own tool.
pub const EPOLL_GRPC: Experiment = Experiment {
    group: "epoll",
    ..Experiment::prepared("epoll-grpc", prepare)
};

/// The number of puts on each server.
const WRITES: u64 = 2_000_000;

fn compare_backends(setup: &Setup) -> Result<Sample, String> {
    let rates = Pair::start_in(setup, Mode::Epoll)?.put_in_turns(WRITES)?;
    Ok(Sample {
        figures: Figures::from([(Figure::Rate, rates.0)]),
        undisturbed: Figures::from([(Figure::Rate, rates.1)]),
        load: "puts 50x32 on a server with epoll, and as many on one with io_uring, in turns"
            .into(),
        ..Sample::default()
    })
}

fn prepare(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let program = setup.programs.benchmark.as_ref();
    let program = program.ok_or("etcd's benchmark tool is missing")?;
    let target = side.target().ok_or("no server to write to")?;
    let load = Load::new(Call::Put, Tool::Benchmark, 100, 10);
    let tool = benchmark::tool(program, load).ok_or("etcd's benchmark tool cannot put")?;
    Ok(Box::new(move || {
        let server = setup.start_with(target, Mode::Epoll, DataSet::SMALL)?;
        server.settle()?;
        let run = |time, rate| (tool.run)(server.address(), RunLength { time, rate });
        let warm_up = run(Duration::from_millis(500), None)?;
        Ok(Sample {
            figures: run(setup.span, Some(warm_up.rate()))?.figures,
            load: tool.name.clone(),
            ..Sample::default()
        })
    }))
}
