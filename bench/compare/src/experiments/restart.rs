//! Restart and memory with many keys: a server is killed under load, and the time is measured until
//! it serves again.

use std::time::Duration;

use super::{Experiment, Round};
use crate::figure::{Figure, Figures, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::options::{Stop, Target};
use quoin_bench::report::format_count;

/// The experiment. Only quoin is restarted; the other side is compared by its memory.
pub const RESTART: Experiment = Experiment::prepared("restart", prepare);

fn prepare(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let data = DataSet {
        keys: setup.sizes.restart_keys,
        ..DataSet::SMALL
    };
    let target = side.target().ok_or("only a server can restart")?;
    let server = setup.start_with(target, Mode::Usual, data)?;
    // Measured only once, because later rounds begin with a restarted server.
    let mut memory = Some((Figure::Memory, server.anonymous_bytes()? as f64));
    let mut server = (target == Target::Quoin).then_some(server);
    Ok(Box::new(move || {
        let mut figures: Figures = memory.take().into_iter().collect();
        if let Some(server) = &mut server {
            let took = kill_under_load(server, data)?;
            figures.insert(Figure::Seconds, took.as_secs_f64());
        }
        let keys = format_count(data.keys as f64);
        let load = format!("RssAnon with {keys} keys; then killed under load");
        Ok(Sample::of(load).with_all(figures))
    }))
}

/// Returns the time from the restart of the server until it accepted a write.
fn kill_under_load(server: &mut Server, data: DataSet) -> Result<Duration, String> {
    let mut load = server.puts(data, 50, 32);
    load.stop = Stop::After(Duration::from_secs(60));
    let under_load = std::thread::spawn(move || quoin_bench::run::run(&load));
    std::thread::sleep(Duration::from_secs(2));
    let took = server.kill_and_resume()?;
    // The kill has closed the connections of the load, so some of its requests must have failed.
    let outcome = under_load.join().map_err(|_| "the load panicked")?;
    if outcome.is_ok_and(|outcome| outcome.failed() == 0) {
        Err("no request failed although the server was killed".into())
    } else {
        Ok(took)
    }
}
