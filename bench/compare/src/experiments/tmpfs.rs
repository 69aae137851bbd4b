//! Puts with the data on tmpfs, which stands for a fast disk. There, any wait for a group of writes
//! outweighs the sync that it saves.

use std::time::Duration;

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::options::{Options, Stop, Target};
use quoin_bench::{cores, os};

/// Independent puts in an open loop, against one writer that waits for each response.
pub const PUT: Experiment = Experiment::alone("tmpfs-put", measure);

const TMPFS: &str = "/dev/shm";

fn measure(setup: &Setup) -> Result<Sample, String> {
    let directory = tempfile::tempdir_in(TMPFS).map_err(|error| format!("{TMPFS}: {error}"))?;
    let setup = Setup {
        data: directory.path().into(),
        ..setup.clone()
    };
    let server = setup.start(Target::Quoin, Mode::Usual)?;
    // The server uses the cores from the first one on.
    let load_cpu = os::cores().pop().ok_or("cannot read the CPU affinity")?;
    let median = |connections, rate| {
        let puts = Options {
            rate,
            warmup: Duration::from_secs(1),
            stop: Stop::After(setup.span),
            ..server.puts(DataSet::SMALL, connections, 1)
        };
        cores::run_on(&[load_cpu], || ours::run(&puts)).map(|found| found.figures[&Figure::P50])
    };
    let lone = median(1, None)?;
    let independent = median(50, Some(5000.0))?;
    Ok(
        Sample::of("5000 puts a second from 50 connections, on tmpfs").compared(
            Figure::P50,
            independent,
            lone,
        ),
    )
}
