//! Programs in Go and Python: quoin's client on quoin, compared with the usual gRPC client on quoin and
//! on etcd. For each language, one program in `bench/clients` drives all three.

use std::path::Path;
use std::process::Command;

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::setup::Setup;
use crate::tools::load_tool::{output, unreadable_output};

/// Puts of 1000 goroutines.
pub const GO_PUT_1000: Experiment =
    Experiment::prepared("go-put-1000", |setup, side| go(setup, side, "put", 1000)).in_group("go");

/// Gets of 1000 goroutines.
pub const GO_GET_1000: Experiment =
    Experiment::prepared("go-get-1000", |setup, side| go(setup, side, "get", 1000)).in_group("go");

/// Puts of 64 goroutines.
pub const GO_PUT_64: Experiment =
    Experiment::prepared("go-put-64", |setup, side| go(setup, side, "put", 64)).in_group("go");

/// Gets of 64 goroutines.
pub const GO_GET_64: Experiment =
    Experiment::prepared("go-get-64", |setup, side| go(setup, side, "get", 64)).in_group("go");

/// Gets of one goroutine.
pub const GO_GET_1: Experiment =
    Experiment::prepared("go-get-1", |setup, side| go(setup, side, "get", 1)).in_group("go");

/// Gets of one blocking caller.
pub const PYTHON_GET_1: Experiment =
    Experiment::prepared("python-get-1", |setup, side| python(setup, side, "get", 1))
        .in_group("python");

/// Puts of 64 asyncio tasks.
pub const PYTHON_PUT_64: Experiment = Experiment::prepared("python-put-64", |setup, side| {
    python(setup, side, "put", 64)
})
.in_group("python");

fn go<'a>(
    setup: &'a Setup,
    side: Side,
    call: &'a str,
    callers: usize,
) -> Result<Round<'a>, String> {
    let program = setup.programs.go_load.as_ref();
    let program = program.ok_or("quoin-go-load is missing; tools/compare builds it")?;
    prepare(setup, side, program, call, callers)
}

fn python<'a>(
    setup: &'a Setup,
    side: Side,
    call: &'a str,
    callers: usize,
) -> Result<Round<'a>, String> {
    let program = setup.programs.python_load.as_ref();
    let program = program.ok_or("quoin-python-load is missing; tools/compare installs it")?;
    prepare(setup, side, program, call, callers)
}

fn prepare<'a>(
    setup: &'a Setup,
    side: Side,
    program: &'a Path,
    call: &'a str,
    callers: usize,
) -> Result<Round<'a>, String> {
    let data = DataSet::SMALL;
    let target = side.target().ok_or("this side has no server")?;
    // A restarted server would read its pages from the disk, which hides the clients' cost.
    let server = setup.start_with(target, Mode::Usual, data)?;
    server.settle()?;
    let rate = move |client: &str| -> Result<f64, String> {
        let text = output(Command::new(program).args([
            format!("--endpoint={}", server.address()),
            format!("--client={client}"),
            format!("--call={call}"),
            format!("--callers={callers}"),
            format!("--keys={}", data.keys),
            format!("--value-size={}", data.value_size),
            format!("--seconds={}", setup.span.as_secs_f64()),
        ]))?;
        text.trim()
            .parse()
            .map_err(|_| unreadable_output(program, &text))
    };
    let mut is_native_first = false;
    Ok(Box::new(move || {
        let sample = Sample::of(format!("{call}s through one client, {callers} at a time"));
        if side != Side::Quoin {
            return Ok(sample.with(Figure::Rate, rate("grpc")?));
        }
        is_native_first = !is_native_first;
        let (native, grpc);
        if is_native_first {
            (native, grpc) = (rate("native")?, rate("grpc")?)
        } else {
            (grpc, native) = (rate("grpc")?, rate("native")?)
        }
        Ok(sample.compared(Figure::Rate, native, grpc))
    }))
}
