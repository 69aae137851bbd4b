//! A store that holds its keys and is ready to be measured.

use std::path::Path;
use std::time::Instant;

use tempfile::TempDir;

use super::engine::Engine;
use super::options::Options;
use super::store::{BoxError, Store, VALUE_LEN};
use crate::keys::Rng;

/// A store with its keys, in a directory of its own.
pub struct LoadedStore {
    store: Box<dyn Store>,
    options: Options,
    rounds: u64,
    /// Removed after the store is closed.
    _dir: TempDir,
}

/// The operations per second in one round.
pub struct Throughput {
    /// Puts per second.
    pub puts: f64,
    /// Gets per second.
    pub gets: f64,
}

impl LoadedStore {
    /// Opens the store "quoin" or "lmdb" and writes every key once, in scattered order.
    pub fn open(name: &str, options: &Options) -> Result<LoadedStore, BoxError> {
        let dir = options.dir()?;
        let mut store: Box<dyn Store> = match name {
            "quoin" => Box::new(Engine::open(dir.path(), options.checkpoint_bytes)?),
            _ => lmdb(dir.path(), options)?,
        };
        let started = Instant::now();
        for batch in options.batches() {
            store.put(&batch, 0)?;
        }
        println!(
            "{name:>6}: {} keys of 24 bytes, values of {VALUE_LEN}, {} puts a commit, no sync at \
             commit; loaded at {:.0} puts/s",
            options.keys,
            options.batch,
            options.keys as f64 / started.elapsed().as_secs_f64()
        );
        Ok(LoadedStore {
            store,
            options: options.clone(),
            rounds: 0,
            _dir: dir,
        })
    }

    /// Measures puts, then gets, of random keys.
    pub fn measure(&mut self) -> Result<Throughput, BoxError> {
        self.rounds += 1;
        let store = self.store.as_mut();
        let options = &self.options;
        let before = cpu_ns();
        let (puts, note) = put_window(store, options, self.rounds)?;
        let between = cpu_ns();
        let gets = get_window(store, options, self.rounds)?;
        let put_us = per_op_us(before, between, options.puts);
        let get_us = per_op_us(between, cpu_ns(), options.gets);
        println!(
            "round {} {:>6}: {puts:>9.0} puts/s {gets:>9.0} gets/s, \
             cpu {put_us} us a put, {get_us} us a get  {note}",
            self.rounds,
            store.name()
        );
        Ok(Throughput { puts, gets })
    }
}

#[cfg(feature = "lmdb")]
fn lmdb(dir: &Path, options: &Options) -> Result<Box<dyn Store>, BoxError> {
    let map_bytes = usize::try_from(options.keys * 4096 + (4 << 30))?;
    Ok(Box::new(super::lmdb::Lmdb::open(dir, map_bytes)?))
}

#[cfg(not(feature = "lmdb"))]
fn lmdb(_: &Path, _: &Options) -> Result<Box<dyn Store>, BoxError> {
    Err("built without LMDB (--features lmdb); --only quoin measures quoin alone".into())
}

fn put_window(store: &mut dyn Store, o: &Options, seed: u64) -> Result<(f64, String), BoxError> {
    store.begin();
    let rate = run_batches(o, o.puts, seed, |keys| store.put(keys, seed))?;
    Ok((rate, store.end()?))
}

fn get_window(store: &mut dyn Store, o: &Options, seed: u64) -> Result<f64, BoxError> {
    let (mut sum, mut expected) = (0, 0);
    let rate = run_batches(o, o.gets, !seed, |keys| {
        sum += store.get(keys)?;
        expected += keys.iter().map(|&n| u64::from(n as u8)).sum::<u64>();
        Ok(())
    })?;
    if sum != expected {
        return Err(format!(
            "{} returned values that differ from those written",
            store.name()
        )
        .into());
    }
    Ok(rate)
}

/// Passes `total` random keys to `operation`, a batch at a time; returns the keys per second.
fn run_batches(
    o: &Options,
    total: u64,
    seed: u64,
    mut operation: impl FnMut(&[u64]) -> Result<(), BoxError>,
) -> Result<f64, BoxError> {
    let mut random = Rng::new(seed);
    let mut batch = Vec::new();
    let started = Instant::now();
    let mut left = total;
    while left > 0 {
        batch.clear();
        batch.extend((0..left.min(o.batch as u64)).map(|_| random.below(o.keys)));
        operation(&batch)?;
        left -= batch.len() as u64;
    }
    Ok(total as f64 / started.elapsed().as_secs_f64())
}

/// Returns the CPU time of this thread, if the kernel provides it. Unlike the clock, it does
/// not include the time of other threads on a busy machine.
fn cpu_ns() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ').next()?.parse().ok()
}

fn per_op_us(from: Option<u64>, to: Option<u64>, operations: u64) -> String {
    match (from, to) {
        (Some(from), Some(to)) => {
            let ns = to.saturating_sub(from) as f64;
            format!("{:.2}", ns / 1000.0 / operations as f64)
        }
        _ => "?".to_string(),
    }
}
