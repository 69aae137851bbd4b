//! The pause of `quoinctl migrate` with a large store, compared with that with a small one.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::servers::{Server, remove};
use crate::setup::Setup;
use quoin_bench::background::while_running;
use quoin_bench::options::{Stop, Target};

pub const LIVE_MOVE: Experiment = Experiment::alone("live-move", round);

/// The puts per second during the move.
const RATE: f64 = 1000.0;

fn round(setup: &Setup) -> Result<Sample, String> {
    let pause = |keys| measure(setup, DataSet::new(keys, 4 << 10));
    let load = "from stopping etcd's writes to 'stop etcd now', with 1 GiB and 1000 puts/s";
    Ok(Sample::of(load).compared(Figure::Seconds, pause(1 << 18)?, pause(2500)?))
}

/// Returns the seconds of the pause in the move of an etcd with this data.
fn measure(setup: &Setup, data: DataSet) -> Result<f64, String> {
    let etcd = setup.start_with(Target::Etcd, Mode::Usual, data)?;
    etcd.settle()?;
    let mut puts = etcd.puts(data, 8, 8);
    puts.rate = Some(RATE);
    puts.stop = Stop::After(Duration::from_secs(1));
    let (pause, ()) = while_running(
        |ended| {
            // A load cannot connect while etcd stalls for its hash, so the next one tries again.
            let mut result = Err("the migration ended before the first puts".to_owned());
            while !ended.load(Ordering::Relaxed) {
                result = result.or(quoin_bench::run::run(&puts).map(drop));
            }
            result
        },
        || migrate(setup, &etcd),
    )?;
    Ok(pause)
}

fn migrate(setup: &Setup, etcd: &Server) -> Result<f64, String> {
    let quoinctl = setup.programs.quoinctl.as_ref();
    let directory = setup.data.join("second");
    remove(&directory)?;
    let mut command = Command::new(quoinctl.ok_or("quoinctl is missing")?);
    command.args(["migrate", "--endpoints", &etcd.address().to_string()]);
    command
        .arg("--data-dir")
        .arg(&directory)
        .stdout(Stdio::piped());
    let mut child = command
        .spawn()
        .map_err(|error| format!("quoinctl: {error}"))?;
    let pause = time_the_pause(&mut child);
    // The process may already have ended.
    let _ = child.kill();
    let _ = child.wait();
    remove(&directory)?;
    pause.ok_or_else(|| "'quoinctl migrate' has failed".to_owned())
}

fn time_the_pause(child: &mut Child) -> Option<f64> {
    let mut lines = BufReader::new(child.stdout.as_mut()?)
        .lines()
        .map_while(Result::ok);
    lines.find(|line| line.contains("stopping etcd's writes"))?;
    let began = Instant::now();
    lines.find(|line| line.contains("stop etcd now"))?;
    Some(began.elapsed().as_secs_f64())
}
