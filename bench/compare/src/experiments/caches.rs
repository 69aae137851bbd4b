//! The Rust client's cache with a bound on its staleness: the time of a read, and the server's cost.

use std::hint::black_box;
use std::thread;
use std::time::{Duration, Instant};

use super::Experiment;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::servers::Server;
use crate::setup::Setup;
use quoin_bench::options::Target;
use quoin_bench::os::raise_open_file_limit;
use quoin_bench::spread::spread;
use quoin_bench::threads;
use quoin_client::recipes::{BlockingRecipes, Cache};
use quoin_client::{Client, ClientOptions};

/// Threads that all read the same key of one cache.
pub const READ: Experiment = Experiment::alone("cache-read", read)
    .in_group("cache")
    .in_process();

/// The server's CPU time per second for caches whose keys do not change.
pub const IDLE: Experiment = Experiment::alone("cache-idle", idle).in_group("cache");

const BOUND: Duration = Duration::from_millis(50);
const READERS: usize = 2;
const IDLE_CACHES: usize = 1000;

/// The number of reads that are timed together, because the clock takes a large part of a read's time.
const BATCH: u32 = 10_000;

/// Returns the thread on which the caches run.
fn background(server: &Server) -> Result<BlockingRecipes, String> {
    let recipes = BlockingRecipes::new([server.address().to_string()], ClientOptions::default());
    recipes.map_err(|error| format!("no thread for the caches: {error}"))
}

/// Opens a cache with a client of its own.
fn open(recipes: &BlockingRecipes, server: &Server, prefix: &str) -> Result<Cache, String> {
    let client = Client::new([server.address().to_string()], ClientOptions::default());
    let opened = recipes.wait(Cache::builder(&client).max_staleness(BOUND).prefix(prefix));
    opened.map_err(|error| format!("the cache of {prefix}: {error}"))
}

fn read(setup: &Setup) -> Result<Sample, String> {
    let server = setup.start_with(Target::Quoin, Mode::Usual, DataSet::SMALL)?;
    server.settle()?;
    let recipes = background(&server)?;
    // The keys are numbers with leading zeros.
    let cache = open(&recipes, &server, "0")?;
    let pair = cache.pairs().pop().ok_or("the cache has no keys")?;
    let span = setup.span;
    let times: Vec<f64> = thread::scope(|scope| {
        let readers = [(); READERS].map(|()| scope.spawn(|| time_reads(&cache, &pair.key, span)));
        let times = readers.map(|reader| reader.join().expect("a reader does not panic"));
        times.concat()
    });
    let times = spread(times.into_iter()).ok_or("the cache was stale in every batch of reads")?;
    let load = format!(
        "fresh_snapshot and get of one of {} keys, on {READERS} threads",
        cache.len()
    );
    Ok(Sample::of(load).with(Figure::P50, times.median))
}

/// Returns the microseconds per read of each batch in which all reads have succeeded.
fn time_reads(cache: &Cache, key: &[u8], span: Duration) -> Vec<f64> {
    let (mut times, began_at) = (Vec::new(), Instant::now());
    while began_at.elapsed() < span {
        let batch_at = Instant::now();
        let has_succeeded = (0..BATCH).all(|_| {
            let snapshot = black_box(cache).fresh_snapshot();
            snapshot.is_ok_and(|snapshot| black_box(snapshot.get(black_box(key))).is_some())
        });
        if has_succeeded {
            times.push(batch_at.elapsed().as_secs_f64() * 1e6 / f64::from(BATCH));
        }
    }
    times
}

fn idle(setup: &Setup) -> Result<Sample, String> {
    raise_open_file_limit();
    let server = setup.start_with(Target::Quoin, Mode::Usual, DataSet::SMALL)?;
    server.settle()?;
    let recipes = background(&server)?;
    // Each prefix selects ten keys.
    let caches = (0..IDLE_CACHES).map(|number| open(&recipes, &server, &format!("{number:023}")));
    let caches = caches.collect::<Result<Vec<_>, _>>()?;
    let (before, began_at) = (server.threads()?, Instant::now());
    let (mut reads, mut stale) = (0, 0);
    while began_at.elapsed() < setup.span.max(Duration::from_secs(5)) {
        // The pause does not divide the caches' interval, so the reads meet all its phases.
        thread::sleep(Duration::from_millis(7));
        reads += caches.len();
        stale += caches
            .iter()
            .filter(|it| it.fresh_snapshot().is_err())
            .count();
    }
    let seconds = began_at.elapsed().as_secs_f64();
    let times = threads::of_members(&before, &server.threads()?, 1);
    let load = format!(
        "a second of {IDLE_CACHES} idle caches with a client each; {stale} of {reads} reads were stale"
    );
    // Caches that do not keep up would cost the server less.
    if stale * 100 > reads {
        return Err(load);
    }
    Ok(Sample::of(load).with(Figure::CpuTime, times.values().sum::<f64>() / seconds))
}
