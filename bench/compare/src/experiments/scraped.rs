//! Puts while a client reads `/metrics` all the time, and puts without one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::Experiment;
use super::pair::Pair;
use crate::figure::Sample;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::background::while_running;
use quoin_bench::report::time;

pub const SCRAPED: Experiment = Experiment::alone("scraped", round);

/// The number of puts on each server.
const WRITES: u64 = 1_000_000;

/// The pause between two scrapes: a hundred times shorter than with a Prometheus that scrapes every
/// five seconds.
const PAUSE: Duration = Duration::from_millis(50);

fn round(setup: &Setup) -> Result<Sample, String> {
    let pair = Pair::start(setup)?;
    let load = format!(
        "puts 50x32 while /metrics is read every {} ms, and as many on a server whose \
         metrics are not read, in turns",
        PAUSE.as_millis()
    );
    let (sample, scrapes) = while_running(
        |ended| scrape(&pair.disturbed, ended),
        || pair.put_in_turns(WRITES, &load),
    )?;
    let median = scrapes.get(scrapes.len() / 2).copied().unwrap_or_default();
    let slowest = scrapes.last().copied().unwrap_or_default();
    eprintln!(
        "{} scrapes took {}, at most {}",
        scrapes.len(),
        time(median),
        time(slowest)
    );
    Ok(sample)
}

/// Reads the metrics until the end; returns the duration of each read in nanoseconds, sorted.
fn scrape(server: &Server, ended: &AtomicBool) -> Result<Vec<u64>, String> {
    let mut took = Vec::new();
    while !ended.load(Ordering::Relaxed) {
        let began = Instant::now();
        let text = server.http_request("GET /metrics", "")?;
        took.push(began.elapsed().as_nanos() as u64);
        if !text.contains("\netcd_server_has_leader 1\n") {
            return Err("/metrics does not report etcd_server_has_leader 1".into());
        }
        std::thread::sleep(PAUSE);
    }
    took.sort_unstable();
    Ok(took)
}
