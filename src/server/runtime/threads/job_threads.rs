//! The threads that run the replica's jobs.

use super::helper_pools::PageLoader;
use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::Sender;
use crate::runtime::machine::clock::Clock;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::pool::Pool;
use crate::runtime::observability::metrics::Metrics;
use quoin_data::start_error::StartError;
use quoin_replica::jobs::{Job, JobRunner};
use quoin_replica::messages::ReplicaInput;
use quoin_storage::tree::TreeHandle;
use std::sync::Arc;

/// Pools of one thread each, because each may have a core of its own, and a look-up must not wait for the purge.
pub struct JobThreads {
    pools: Vec<Arc<Pool<JobThread>>>,
}

/// The state of one thread.
struct JobThread {
    runner: JobRunner,
    replica: Sender<WorkerInput>,
    clock: Clock,
}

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
            let (loader, tree, replica) = (
                PageLoader::new(tree, metrics),
                tree.clone(),
                replica.clone(),
            );
            Pool::start("quoin-jobs", ThreadRole::Jobs(number), 1, move || {
                let reader = tree.reader().expect("the first readers have slots");
                let loader = loader.clone();
                JobThread {
                    runner: JobRunner::new(reader, move |pages| loader.load(pages)),
                    replica: replica.clone(),
                    clock,
                }
            })
        };
        let pools = (0..count).map(start).collect::<Result<_, _>>()?;
        Ok(JobThreads { pools })
    }

    /// Passes a job to its thread. The replica bounds their number.
    pub fn send(&self, job: Job) {
        self.pools[thread_of(&job, self.pools.len())].run(|thread| {
            let result = Box::new(thread.runner.run(job, thread.clock.now_ns()));
            thread
                .replica
                .send(WorkerInput::Replica(ReplicaInput::JobEnded(result)));
        });
    }
}

/// Returns which of `count` threads runs a job. The first is for the purge, the second for the flush, and all further
/// ones are for look-ups. The last thread also runs the kinds that have none.
fn thread_of(job: &Job, count: usize) -> usize {
    let wanted = match job {
        Job::Purge { .. } => 0,
        Job::Flush { .. } | Job::Trim => 1,
        Job::LookUp { index, .. } => 2 + *index as usize % count.saturating_sub(2).max(1),
    };
    wanted.min(count - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_threads_runs_every_kind_of_job() {
        let look_up = |index| Job::LookUp {
            index,
            batch: Default::default(),
        };
        let threads = |count| [Job::Trim, look_up(6), look_up(7)].map(|job| thread_of(&job, count));
        assert_eq!(threads(1), [0, 0, 0]);
        assert_eq!(threads(2), [1, 1, 1]);
        assert_eq!(threads(3), [1, 2, 2]);
        assert_eq!(threads(4), [1, 2, 3]);
    }
}
