//! The drivers: they send requests to a server and receive its responses.
//!
//! `stream` drives any byte protocol over plain sockets; `quoin`, `grpc` and `redis` are such
//! protocols. `grpc` only sends short writes; `etcd` makes all gRPC calls, with a task for each.
//! `library` does the same through the Rust client, which has sessions and fails over.

pub mod blocking;
mod etcd;
mod grpc;
mod library;
mod quoin;
pub(crate) mod redis;
mod renewal;
mod stream;
pub(crate) mod tasks;
mod tickets;
pub mod timer;
mod worker;

use std::sync::Arc;

use crate::options::{Options, Target};
use crate::pacer::Pacer;
use crate::record::{Recorder, StatsCollector};
use crate::workload::Phase;

pub use library::client_failure;
pub use worker::{Task, Worker, share};

/// Connects the worker with that number.
pub fn connect(options: &Options, worker: usize) -> Result<Box<dyn Worker>, String> {
    match options.target {
        Target::Quoin if options.uses_library => {
            Ok(Box::new(library::LibraryWorker::connect(options, worker)?))
        }
        Target::Quoin => Ok(Box::new(
            stream::SocketWorker::<quoin::NativeCodec>::connect(options, worker)?,
        )),
        Target::Redis => Ok(Box::new(stream::SocketWorker::<redis::Resp>::connect(
            options, worker,
        )?)),
        Target::Etcd => Ok(Box::new(etcd::Etcd::connect(options, worker)?)),
    }
}

/// Connects the only worker of a load that only writes, with the driver that takes the least time.
pub fn connect_writer(options: &Options) -> Result<Box<dyn Worker>, String> {
    if options.target == Target::Etcd && grpc::GrpcCodec::supports(options) {
        let worker = stream::SocketWorker::<grpc::GrpcCodec>::connect(options, 0)?;
        return Ok(Box::new(worker));
    }
    connect(options, 0)
}

/// Creates the recorder and the schedule of one worker for a phase.
pub fn schedule(
    options: &Options,
    worker: usize,
    phase: Phase,
    collector: &Arc<StatsCollector>,
    limits: Limits,
) -> (Pacer, Recorder) {
    let rate = options.rate.filter(|_| phase == Phase::Load);
    let rate = rate.map(|rate| rate / options.threads as f64);
    let total = limits
        .total
        .map(|total| share(total, worker, options.threads));
    let pacer = Pacer::new(rate, limits.warmup_end, limits.end, total);
    let end = limits.end.unwrap_or(u64::MAX);
    let mut recorder = Recorder::new(collector.clone(), limits.warmup_end, end);
    recorder.trace = options.trace.then(Vec::new);
    (pacer, recorder)
}

/// The limits of a phase, in nanoseconds and in requests of all workers.
#[derive(Debug, Clone, Copy, Default)]
pub struct Limits {
    /// The end of the warm-up.
    pub warmup_end: u64,
    /// The time after which no more requests are sent.
    pub end: Option<u64>,
    /// The maximum number of measured requests.
    pub total: Option<u64>,
}

#[cfg(test)]
mod tests;
