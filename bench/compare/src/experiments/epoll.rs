//! Puts on a quoin that uses epoll, compared with one that uses io_uring, and with etcd.

use super::Experiment;
use super::pair::Pair;
use crate::figure::Sample;
use crate::launch::Mode;
use crate::load::{Call, DataSet, Load, Tool};
use crate::setup::Setup;
use crate::tools::benchmark;
use quoin_bench::options::Target;

/// Compares epoll with io_uring, over the native protocol.
pub const EPOLL_PUT: Experiment =
    Experiment::alone("epoll-put", compare_backends).in_group("epoll");

/// Compares quoin on epoll with etcd, over gRPC and with etcd's own tool.
pub const EPOLL_GRPC: Experiment =
    Experiment::on_servers("epoll-grpc", put_over_grpc).in_group("epoll");

/// The number of puts on each server.
const WRITES: u64 = 2_000_000;

fn compare_backends(setup: &Setup) -> Result<Sample, String> {
    let load = "puts 50x32 on a server with epoll, and as many on one with io_uring, in turns";
    Pair::start_in(setup, Mode::Epoll)?.put_in_turns(WRITES, load)
}

fn put_over_grpc(setup: &Setup, target: Target) -> Result<Sample, String> {
    let program = setup.programs.benchmark.as_ref();
    let program = program.ok_or("etcd's benchmark tool is missing")?;
    let load = Load::new(Call::Put, Tool::Benchmark, 100, 10);
    let tool = benchmark::tool(program, load).ok_or("etcd's benchmark tool cannot put")?;
    let server = setup.start_with(target, Mode::Epoll, DataSet::SMALL)?;
    server.settle()?;
    let length = tool.warm_up(server.address(), setup.span)?;
    let found = (tool.run)(server.address(), length)?;
    Ok(Sample::of(tool.name).with_all(found.figures))
}
