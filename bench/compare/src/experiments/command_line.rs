//! The time that a `put` on the command line takes, including the start of the program.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::Side;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::spread::spread;

pub const COMMAND_LINE: Experiment = Experiment::prepared("command-line", prepare);

/// The number of puts in a round.
const PUTS: usize = 200;

fn prepare(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let target = side.target().ok_or("only a server has a command line")?;
    let program = setup.programs.client(target)?;
    let server = setup.start(target, Mode::Usual)?;
    Ok(Box::new(move || {
        let times = (0..PUTS).map(|_| put(program, &server));
        let times = times.collect::<Result<Vec<f64>, String>>()?;
        let median = spread(times.into_iter())
            .ok_or("no put was measured")?
            .median;
        let load = format!("{PUTS} times 'put' on the command line");
        Ok(Sample::of(load).with(Figure::P50, median))
    }))
}

/// Returns the microseconds that one put takes.
fn put(program: &Path, server: &Server) -> Result<f64, String> {
    let mut command = Command::new(program);
    command.arg(format!("--endpoints={}", server.address()));
    command.args(["put", "key", "value"]).stdout(Stdio::null());
    let began = Instant::now();
    let status = command.status();
    let took = began.elapsed();
    match status {
        Ok(status) if status.success() => Ok(took.as_secs_f64() * 1e6),
        Ok(status) => Err(format!("'{} put' failed: {status}", program.display())),
        Err(error) => Err(format!("{}: {error}", program.display())),
    }
}
