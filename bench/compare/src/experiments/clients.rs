//! Programs in Go, Python and C: quoin's client on quoin, compared with the usual gRPC client on etcd, and with
//! another client on the same quoin. That is the gRPC client for Go and Python, and the Rust client for C, whose
//! library wraps it. For each language, one program in `bench/clients` drives both of its clients.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::load_tool::{output, unreadable_output};
use crate::tools::ours;
use quoin_bench::floor::repeat;
use quoin_bench::options::Workload::{Get, Put};
use quoin_bench::options::{Options, Stop, Workload};
use quoin_bench::report::micros;
use quoin_bench::workload::{Generator, Op, Phase};
use quoin_client::{BlockingClient, ClientError, ClientOptions};

/// Puts of 1000 goroutines.
pub const GO_PUT_1000: Experiment =
    Experiment::prepared("go-put-1000", |setup, side| go(setup, side, Put, 1000)).in_group("go");

/// Gets of 1000 goroutines.
pub const GO_GET_1000: Experiment =
    Experiment::prepared("go-get-1000", |setup, side| go(setup, side, Get, 1000)).in_group("go");

/// Puts of 64 goroutines.
pub const GO_PUT_64: Experiment =
    Experiment::prepared("go-put-64", |setup, side| go(setup, side, Put, 64)).in_group("go");

/// Gets of 64 goroutines.
pub const GO_GET_64: Experiment =
    Experiment::prepared("go-get-64", |setup, side| go(setup, side, Get, 64)).in_group("go");

/// Gets of one goroutine.
pub const GO_GET_1: Experiment =
    Experiment::prepared("go-get-1", |setup, side| go(setup, side, Get, 1)).in_group("go");

/// Gets of one blocking caller.
pub const PYTHON_GET_1: Experiment =
    Experiment::prepared("python-get-1", |setup, side| python(setup, side, Get, 1))
        .in_group("python");

/// Puts of 64 asyncio tasks.
pub const PYTHON_PUT_64: Experiment =
    Experiment::prepared("python-put-64", |setup, side| python(setup, side, Put, 64))
        .in_group("python");

/// Gets through `quoin_call`.
pub const C_GET_1: Experiment =
    Experiment::prepared("c-get-1", |setup, side| c(setup, side, Get, 1)).in_group("c");

/// Puts through `quoin_call`.
pub const C_PUT_1: Experiment =
    Experiment::prepared("c-put-1", |setup, side| c(setup, side, Put, 1)).in_group("c");

/// 1000 gets in flight through `quoin_submit`, from one thread.
pub const C_GET_1000: Experiment =
    Experiment::prepared("c-get-1000", |setup, side| c(setup, side, Get, 1000)).in_group("c");

/// 1000 puts in flight through `quoin_submit`, from one thread.
pub const C_PUT_1000: Experiment =
    Experiment::prepared("c-put-1000", |setup, side| c(setup, side, Put, 1000)).in_group("c");

const DATA: DataSet = DataSet::SMALL;

/// The same time as in the programs.
const WARM_UP: Duration = Duration::from_millis(500);

/// The figures that a program prints, in this order. Only the one in C prints the second.
const PRINTED: [Figure; 2] = [Figure::Rate, Figure::P50];

/// Calls of random keys through one client, which has one connection.
#[derive(Clone, Copy)]
struct Calls<'a> {
    program: &'a Path,
    workload: Workload,
    callers: usize,
    span: Duration,
    figure: Figure,
}

/// Makes the calls through the client with which quoin's is compared on the same server; returns their figure.
type OtherClient = fn(Calls<'_>, &Server) -> Result<f64, String>;

fn go(setup: &Setup, side: Side, workload: Workload, callers: usize) -> Result<Round<'_>, String> {
    let program = setup.programs.go_load.as_deref();
    let program = program.ok_or("quoin-go-load is missing; tools/compare builds it")?;
    let calls = Calls::new(setup, program, workload, callers);
    prepare(setup, side, calls, over_grpc)
}

fn python(
    setup: &Setup,
    side: Side,
    workload: Workload,
    callers: usize,
) -> Result<Round<'_>, String> {
    let program = setup.programs.python_load.as_deref();
    let program = program.ok_or("quoin-python-load is missing; tools/compare installs it")?;
    let calls = Calls::new(setup, program, workload, callers);
    prepare(setup, side, calls, over_grpc)
}

fn c(setup: &Setup, side: Side, workload: Workload, callers: usize) -> Result<Round<'_>, String> {
    let program = setup.programs.c_load.as_deref();
    let program = program.ok_or("quoin-c-load is missing; tools/compare builds it")?;
    let calls = Calls::new(setup, program, workload, callers);
    if callers > 1 {
        return prepare(setup, side, calls, rate_of_async_client);
    }
    let calls = Calls {
        figure: Figure::P50,
        ..calls
    };
    prepare(setup, side, calls, median_of_blocking_client)
}

fn prepare<'a>(
    setup: &'a Setup,
    side: Side,
    calls: Calls<'a>,
    other_client: OtherClient,
) -> Result<Round<'a>, String> {
    let target = side.target().ok_or("this side has no server")?;
    // A restarted server would read its pages from the disk, which hides the clients' cost.
    let server = setup.start_with(target, Mode::Usual, DATA)?;
    server.settle()?;
    let mut is_native_first = false;
    Ok(Box::new(move || {
        let (call, callers) = (calls.workload.name(), calls.callers);
        let sample = Sample::of(format!("{call}s through one client, {callers} at a time"));
        if side != Side::Quoin {
            return Ok(sample.with(calls.figure, over_grpc(calls, &server)?));
        }
        is_native_first = !is_native_first;
        let (native, other);
        if is_native_first {
            native = calls.run(&server, "native")?;
            other = other_client(calls, &server)?;
        } else {
            other = other_client(calls, &server)?;
            native = calls.run(&server, "native")?;
        }
        Ok(sample.compared(calls.figure, native, other))
    }))
}

impl<'a> Calls<'a> {
    /// Returns calls whose figure is their throughput.
    fn new(setup: &Setup, program: &'a Path, workload: Workload, callers: usize) -> Calls<'a> {
        Calls {
            program,
            workload,
            callers,
            span: setup.span,
            figure: Figure::Rate,
        }
    }

    /// Runs the program with one of its clients, and returns the figure.
    fn run(self, server: &Server, client: &str) -> Result<f64, String> {
        let text = output(Command::new(self.program).args([
            format!("--endpoint={}", server.address()),
            format!("--client={client}"),
            format!("--call={}", self.workload.name()),
            format!("--callers={}", self.callers),
            format!("--keys={}", DATA.keys),
            format!("--value-size={}", DATA.value_size),
            format!("--seconds={}", self.span.as_secs_f64()),
        ]))?;
        let mut printed = PRINTED.into_iter().zip(text.split_whitespace());
        let found = printed.find(|(figure, _)| *figure == self.figure);
        found
            .and_then(|(_, number)| number.parse().ok())
            .ok_or_else(|| unreadable_output(self.program, &text))
    }

    /// Returns the same calls as a load of the Rust client.
    fn options(self, server: &Server) -> Options {
        Options {
            uses_library: true,
            workload: self.workload,
            warmup: WARM_UP,
            stop: Stop::After(self.span),
            ..server.puts(DATA, 1, self.callers)
        }
    }
}

fn over_grpc(calls: Calls<'_>, server: &Server) -> Result<f64, String> {
    calls.run(server, "grpc")
}

/// Returns the calls per second of Rust's `Client`, with a task for each caller, all on one thread.
fn rate_of_async_client(calls: Calls<'_>, server: &Server) -> Result<f64, String> {
    ours::run(&calls.options(server)).map(|found| found.rate())
}

/// Returns the median latency of Rust's `BlockingClient`, in microseconds.
fn median_of_blocking_client(calls: Calls<'_>, server: &Server) -> Result<f64, String> {
    let client = BlockingClient::new([server.address().to_string()], ClientOptions::default());
    let mut requests = Generator::new(&calls.options(server), Phase::Load, 0);
    let mut call = || call_blocking(&client, requests.next(0));
    repeat("warm-up", WARM_UP, &mut call)?;
    Ok(micros(repeat("calls", calls.span, call)?.median()))
}

/// Makes one call, and checks its result as the programs do.
fn call_blocking(client: &BlockingClient, op: Op<'_>) -> Result<(), String> {
    let failed = |error: ClientError| format!("a call of the Rust client failed: {error}");
    match op {
        Op::Put { key, value, .. } => client.put(key, value).map(drop).map_err(failed),
        Op::Get { key, .. } => match client.get(key).map_err(failed)?.body {
            Some(pair) if pair.value.len() == DATA.value_size => Ok(()),
            _ => Err(format!("a key has no value of {} bytes", DATA.value_size)),
        },
        _ => unreachable!("these rows only put and get"),
    }
}
