//! Works on jobs on all cores, and returns their results in the order of the jobs.

use std::collections::VecDeque;
use std::io;
use std::num::NonZero;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

/// The channels of a thread, which ends when they are dropped.
struct Thread<Job, Done> {
    jobs: Sender<Job>,
    results: Receiver<Done>,
}

/// Threads that get the jobs round-robin. The caller bounds the memory, by popping results before it pushes more.
pub struct OrderedPool<Job, Done> {
    work: fn(Job) -> Done,
    threads: Vec<Thread<Job, Done>>,
    /// The results of a pool without threads, which works on the caller's.
    own_results: VecDeque<Done>,
    pushed: usize,
    popped: usize,
}

impl<Job: Send + 'static, Done: Send + 'static> OrderedPool<Job, Done> {
    /// Starts a thread for each core, but at most `threads_max`, and no more than the system allows.
    pub fn start(name: &str, threads_max: usize, work: fn(Job) -> Done) -> Self {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let threads = (0..cores.min(threads_max)).map_while(|_| Self::spawn(name, work).ok());
        OrderedPool {
            work,
            threads: threads.collect(),
            own_results: VecDeque::new(),
            pushed: 0,
            popped: 0,
        }
    }

    fn spawn(name: &str, work: fn(Job) -> Done) -> io::Result<Thread<Job, Done>> {
        let (jobs, received) = mpsc::channel();
        let (done, results) = mpsc::channel();
        let run = move || received.iter().all(|job| done.send(work(job)).is_ok());
        thread::Builder::new().name(name.to_owned()).spawn(run)?;
        Ok(Thread { jobs, results })
    }

    /// Returns the number of jobs whose results have not been popped.
    pub fn pending(&self) -> usize {
        self.pushed - self.popped
    }

    /// Returns whether each thread has a job whose result has not been popped.
    pub fn is_busy(&self) -> bool {
        self.pending() >= self.threads.len()
    }

    /// Adds a job.
    pub fn push(&mut self, job: Job) {
        match self.pushed.checked_rem(self.threads.len()) {
            Some(at) => self.threads[at].jobs.send(job).expect("no job panics"),
            None => self.own_results.push_back((self.work)(job)),
        }
        self.pushed += 1;
    }

    /// Waits for the result of the oldest job; `None` if no job is pending.
    pub fn pop(&mut self) -> Option<Done> {
        if self.pending() == 0 {
            return None;
        }
        let thread = self.popped.checked_rem(self.threads.len());
        self.popped += 1;
        match thread {
            Some(at) => Some(self.threads[at].results.recv().expect("no job panics")),
            None => self.own_results.pop_front(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_their_order_with_any_number_of_threads() {
        for threads_max in [0, 1, 8] {
            let mut pool = OrderedPool::start("test", threads_max, |number: u32| 2 * number);
            let mut results = Vec::new();
            for number in 0..1_000 {
                pool.push(number);
                if number % 3 == 0 {
                    results.extend(pool.pop());
                }
            }
            results.extend(std::iter::from_fn(|| pool.pop()));
            assert_eq!(results, Vec::from_iter((0..2_000).step_by(2)));
        }
    }
}
