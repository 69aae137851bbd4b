//! A follower returns to a leader that takes all the writes that it can.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::background::while_running;
use quoin_bench::options::{Options, Stop, Target};

/// The time from the follower's start until it answers a linearizable read, and the slowest second of the
/// writers meanwhile.
pub const RETURNING_FOLLOWER: Experiment = Experiment::once("returning-follower", measure);

const ABSENCE: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(180);

fn measure(setup: &Setup) -> Result<Sample, String> {
    let data = DataSet {
        members: 3,
        ..DataSet::new(1_000_000, 256)
    };
    let mut leader = setup.start_with(Target::Quoin, Mode::Usual, data)?;
    leader.settle()?;
    let puts = Options {
        stop: Stop::After(Duration::from_secs(1)),
        ..leader.puts(data, 50, 32)
    };
    let follower = &mut leader.followers[0];
    let (took, rates) = while_running(
        |ended| {
            let mut rates = Vec::new();
            while !ended.load(Ordering::Relaxed) {
                rates.push(ours::run(&puts)?.rate());
            }
            Ok(rates)
        },
        || {
            follower.kill();
            thread::sleep(ABSENCE);
            let began = Instant::now();
            follower.resume()?;
            follower.retry(Duration::from_millis(100), began + TIMEOUT, Server::read)?;
            Ok(began.elapsed())
        },
    )?;
    let slowest = rates.into_iter().fold(f64::INFINITY, f64::min);
    Ok(
        Sample::of("puts 50x32 on a million keys, with ten seconds of absence")
            .with(Figure::Seconds, took.as_secs_f64())
            .with(Figure::SlowestRate, slowest),
    )
}
