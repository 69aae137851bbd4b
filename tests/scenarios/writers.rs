//! Callers that write one key again and again, through one client. Each version must be written once.

use crate::driver::Driver;
use quoin_testkit::programs::number;
use quoin_testkit::{PATIENCE, wait_until};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::{self, JoinHandle};

const WRITERS: usize = 6;

/// What each writer repeats.
#[derive(Clone)]
pub enum Workload {
    Puts,
    /// It adds 1, so the sum is the key's version. Then it appends an item, and claims one. Only a claim that is
    /// executed twice can leave the queue empty for another, and only such an append leaves an item at the end.
    AtomicOps {
        queue: String,
    },
}

impl Workload {
    /// Makes the calls once, and returns the version that they have written.
    fn run(&self, driver: &Driver, name: &str, key: &str) -> u64 {
        let call = |call: String| {
            driver.begin(name, PATIENCE, &call);
            format!("{}: {}", driver.client, driver.result(name))
        };
        let Workload::AtomicOps { queue } = self else {
            return number(&call(format!("put {key} 1")), "version");
        };
        let sum = number(&call(format!("add {key} 1")), "sum");
        let client = &driver.client;
        assert_eq!(call(format!("append {queue}")), format!("{client}: done"));
        assert_eq!(
            call(format!("claim {queue} 1")),
            format!("{client}: claimed=1")
        );
        sum
    }
}

#[derive(Default)]
struct Progress {
    calls: [AtomicU64; WRITERS],
    must_end: AtomicBool,
}

pub struct Writers {
    progress: Arc<Progress>,
    /// Each returns the versions that it has written.
    threads: Vec<JoinHandle<Vec<u64>>>,
}

impl Writers {
    pub fn start(driver: &Arc<Driver>, key: &str, workload: &Workload) -> Writers {
        let progress = Arc::<Progress>::default();
        let spawn = |writer| {
            let driver = Arc::clone(driver);
            let progress = Arc::clone(&progress);
            let (key, workload) = (key.to_owned(), workload.clone());
            thread::spawn(move || write(&driver, &key, &workload, writer, &progress))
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

fn write(
    driver: &Driver,
    key: &str,
    workload: &Workload,
    writer: usize,
    progress: &Progress,
) -> Vec<u64> {
    let name = format!("writer-{writer}");
    let mut versions = Vec::new();
    while !progress.must_end.load(SeqCst) {
        versions.push(workload.run(driver, &name, key));
        progress.calls[writer].fetch_add(1, SeqCst);
    }
    versions
}
