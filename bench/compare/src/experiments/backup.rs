//! The time that `snapshot save` takes with quoinctl, and with etcdctl from the same server.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use super::{Experiment, Round};
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::load_tool::output;
use quoin_bench::options::Target;

pub const BACKUP: Experiment = Experiment::prepared("snapshot-save", prepare);

/// A gibibyte of values.
const DATA: DataSet = DataSet::new(1 << 20, 1 << 10);

fn prepare(setup: &Setup, _: Side) -> Result<Round<'_>, String> {
    let programs = &setup.programs;
    let quoinctl = programs.quoinctl.as_ref().ok_or("quoinctl is missing")?;
    let etcdctl = programs.etcdctl.as_ref().ok_or("etcdctl is missing")?;
    // Otherwise etcdctl would get another format, and the server would do different work.
    let mode = Mode::Flags(&["--snapshot-format=quoin"]);
    let server = setup.start_with(Target::Quoin, mode, DATA)?;
    server.wait_for_checkpoints()?;
    Ok(Box::new(move || {
        let ours = save(quoinctl, &server)?;
        let theirs = save(etcdctl, &server)?;
        let load = "'snapshot save' of 1 GiB with each program, from the same server";
        Ok(Sample::of(load).compared(Figure::Seconds, ours, theirs))
    }))
}

/// Returns the seconds that one backup takes.
pub fn save(program: &Path, server: &Server) -> Result<f64, String> {
    server.settle()?;
    let file = server.directory().join("backup");
    let mut command = Command::new(program);
    command.arg(format!("--endpoints={}", server.address()));
    let began = Instant::now();
    output(command.args(["snapshot", "save"]).arg(&file))?;
    let took = began.elapsed();
    fs::remove_file(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(took.as_secs_f64())
}
