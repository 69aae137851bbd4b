//! Callers that put one key again and again, through one client. Each version must be written once.

use crate::driver::Driver;
use quoin_testkit::programs::number;
use quoin_testkit::{PATIENCE, wait_until};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, JoinHandle};

const WRITERS: usize = 6;

#[derive(Default)]
struct Progress {
    calls: [AtomicU64; WRITERS],
    must_end: AtomicBool,
}

/// See the module.
pub struct Writers {
    progress: Arc<Progress>,
    /// Each returns the versions that it has written.
    threads: Vec<JoinHandle<Vec<u64>>>,
}

impl Writers {
    pub fn start(driver: &Arc<Driver>, key: &str) -> Writers {
        let progress = Arc::<Progress>::default();
        let spawn = |writer| {
            let driver = Arc::clone(driver);
            let progress = Arc::clone(&progress);
            let call = format!("put {key} 1");
            thread::spawn(move || write(&driver, &call, writer, &progress))
        };
        let threads = (0..WRITERS).map(spawn).collect();
        Writers { progress, threads }
    }

    /// Waits until each writer has begun and completed another call.
    pub fn wait_for_progress(&self) {
        for (calls, thread) in self.progress.calls.iter().zip(&self.threads) {
            let goal = calls.load(SeqCst) + 2;
            wait_until("the writes go on", || {
                assert!(!thread.is_finished(), "a write has failed");
                calls.load(SeqCst) >= goal
            });
        }
    }

    /// Ends the writers, checks their results, and returns the last version.
    pub fn end(mut self) -> u64 {
        self.progress.must_end.store(true, SeqCst);
        let threads = self.threads.drain(..);
        let mut versions = Vec::from_iter(threads.flat_map(|it| it.join().unwrap()));
        versions.sort_unstable();
        let count = versions.len() as u64;
        assert!(versions.iter().copied().eq(1..=count), "{versions:?}");
        count
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.progress.must_end.store(true, SeqCst);
    }
}

fn write(driver: &Driver, call: &str, writer: usize, progress: &Progress) -> Vec<u64> {
    let name = format!("writer-{writer}");
    let mut versions = Vec::new();
    while !progress.must_end.load(SeqCst) {
        driver.begin(&name, PATIENCE, call);
        let result = format!("{}: {}", driver.client, driver.result(&name));
        versions.push(number(&result, "version"));
        progress.calls[writer].fetch_add(1, SeqCst);
    }
    versions
}
