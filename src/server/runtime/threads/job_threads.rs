//! The threads that run the replica's jobs.

use super::helper_pools::PageLoader;
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::{self, QueueBounds, Sender};
use crate::runtime::machine::clock::Clock;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::observability::metrics::Metrics;
use quoin_data::start_error::StartError;
use quoin_replica::jobs::{Job, JobRunner};
use quoin_replica::messages::ReplicaInput;
use quoin_state::limits;
use quoin_storage::tree::TreeHandle;
use std::sync::Arc;

/// The queues of the threads: that of the purge, that of the flush, and those of the look-ups. A single
/// thread runs all kinds.
pub struct JobThreads(Vec<Sender<Job>>);

impl JobThreads {
    /// Starts the threads, which send their results to `replica`.
    pub fn start(
        count: usize,
        tree: &TreeHandle,
        replica: &Sender<WorkerInput>,
        metrics: &Arc<Metrics>,
        clock: Clock,
    ) -> Result<JobThreads, StartError> {
        let start = |number| {
            let (sender, jobs) = queue::bounded(QueueBounds::items(0, limits::JOBS));
            let replica = replica.clone();
            let loader = PageLoader::new(tree, metrics);
            let reader = tree.reader().expect("the first readers have slots");
            let mut runner = JobRunner::new(reader, move |pages| loader.load(pages));
            let mut taken = Vec::new();
            let run = move || loop {
                jobs.wait_take(&mut taken, None);
                for job in taken.drain(..) {
                    let result = Box::new(runner.run(job, clock.now_ns()));
                    replica.send(WorkerInput::Replica(ReplicaInput::JobEnded(result)));
                }
            };
            start_thread("quoin-jobs", ThreadRole::Jobs(number), run).map(|()| sender)
        };
        let queues: Result<_, _> = (0..count).map(start).collect();
        queues.map(JobThreads)
    }

    /// Passes a job to its thread. The replica bounds their number.
    pub fn send(&self, job: Job) {
        let queue = match (&job, &self.0[..]) {
            (Job::Flush { .. } | Job::Trim, [_, flush, ..]) => flush,
            (Job::LookUp { index, .. }, [_, _, rest @ ..]) => &rest[*index as usize % rest.len()],
            _ => &self.0[0],
        };
        queue.send(job);
    }
}
