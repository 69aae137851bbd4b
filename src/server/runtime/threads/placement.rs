//! Assigns threads to cores.

use crate::runtime::async_io::executor::ExecutorSettings;
use crate::runtime::machine::os;
use quoin_node::messages::FrontId;
use quoin_state::limits;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

/// How many servers can claim the same core.
const CLAIMS_PER_CORE: usize = 16;
/// One for the purge, one for the flush and two for look-ups keep up with the replica.
const JOB_CORES_MAX: usize = 4;
/// The files on which servers lock a byte for each claim, each with the inode number that Linux gives it
/// outside of containers. All processes of a namespace share its file, and need no privilege to lock it.
/// A container usually has a namespace of its own for at most one of the two: Docker creates the first,
/// and Kubernetes the second for `hostUsers: false`.
const CLAIM_FILES: [(&str, u64); 2] = [
    ("/proc/self/ns/time", 0xEFFF_FFFA),
    ("/proc/self/ns/user", 0xEFFF_FFFD),
];

/// A server's claim to its first core. It ends when it is dropped, at the latest when the process ends
/// or runs another program.
#[derive(Debug)]
pub struct CoreClaim {
    files: Vec<File>,
}

/// Moves a core that no other server has claimed to the front of `cores`, so that servers on one machine
/// begin with different cores, also in separate containers. If all are claimed, chooses one with few claims.
///
/// A server that is alone on its machine keeps the order. One that cannot see the claims of the whole
/// machine chooses at random. Returns `None` if it could claim no core.
pub fn claim_first_core(cores: &mut [usize]) -> Option<CoreClaim> {
    let (mut files, mut sees_machine) = (Vec::new(), false);
    for (path, inode) in CLAIM_FILES {
        if let Ok(file) = File::open(path) {
            sees_machine |= file.metadata().is_ok_and(|it| it.ino() == inode);
            files.push(file);
        }
    }
    CoreClaim { files }.choose(cores, sees_machine)
}

impl CoreClaim {
    /// See [`claim_first_core`].
    fn choose(self, cores: &mut [usize], sees_machine: bool) -> Option<CoreClaim> {
        let random = RandomState::new().hash_one(0) as usize % cores.len();
        let claimed = self.take_any(cores, if sees_machine { 0 } else { random });
        let at = claimed.ok().flatten();
        cores[..=at.unwrap_or(random)].rotate_right(1);
        at.map(|_| self)
    }

    /// Claims the first core from position `start` on that has few claims; returns its position.
    fn take_any(&self, cores: &[usize], start: usize) -> io::Result<Option<usize>> {
        for number in 0..CLAIMS_PER_CORE {
            for at in (start..cores.len()).chain(0..start) {
                if self.take(cores[at] * CLAIMS_PER_CORE + number)? {
                    return Ok(Some(at));
                }
            }
        }
        Ok(None)
    }

    /// Locks a byte in all files, unless another server has locked it in one of them.
    fn take(&self, byte: usize) -> io::Result<bool> {
        if self.is_taken(byte)? {
            return Ok(false);
        }
        // The files are read-only, so they allow only shared locks. Of two servers that lock a byte at
        // the same time, at least one sees the other's lock afterwards.
        let mut files = self.files.iter();
        files.try_for_each(|file| os::lock_byte(file, byte))?;
        if self.is_taken(byte)? {
            let mut files = self.files.iter();
            files.try_for_each(|file| os::unlock_byte(file, byte))?;
            return Ok(false);
        }
        Ok(!self.files.is_empty())
    }

    fn is_taken(&self, byte: usize) -> io::Result<bool> {
        let mut files = self.files.iter();
        files.try_fold(false, |is_taken, file| {
            Ok(is_taken || os::is_byte_locked_by_others(file, byte)?)
        })
    }
}

/// One worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerPlacement {
    /// The core of the worker. If workers are not pinned, it only tells their metrics apart.
    pub core: usize,
    /// The front that runs on it, if any.
    pub front: Option<FrontId>,
}

/// Which thread runs on which core.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The workers. The first one runs the replica, and the fronts are in the order of their numbers.
    pub workers: Vec<WorkerPlacement>,
    /// Whether the workers and the log thread stay on their cores.
    pub is_pinned: bool,
    /// Whether the workers poll instead of sleeping.
    pub polls: bool,
    /// The core of the log thread.
    pub log_core: usize,
    /// The cores for the threads that write checkpoints, prepare the log's segments, and check the
    /// tree file.
    pub background_cores: Vec<usize>,
    /// The cores that only run the replica's jobs.
    pub job_cores: Vec<usize>,
}

impl Placement {
    /// Returns the cores for work that must not delay Raft. With three cores, none is left for the
    /// background; then the fronts share theirs.
    pub fn cores_without_raft(&self) -> Vec<usize> {
        let mut cores = self.background_cores.clone();
        if self.is_pinned && cores.len() > 1 {
            cores.retain(|core| *core != self.workers[0].core);
        }
        cores
    }

    /// Assigns the threads to the given cores; there must be at least one.
    ///
    /// With one or two cores, a single worker has both the front and the replica, because waking
    /// another core would cost more than a second worker saves. The second core is for the
    /// checkpoints and the kernel. With three cores, one has the replica and two have fronts. With
    /// four or more, the last core is left to the other threads. Of eight or more, a quarter run the
    /// replica's jobs, but at most [`JOB_CORES_MAX`].
    ///
    /// The log thread joins those other threads if there are four or more cores. Otherwise it shares
    /// the replica's core, where neither has to wake an idle core for the other
    /// (docs/internals/decisions/log.md).
    ///
    /// `fronts` overrides the number of fronts: 0 means one worker with both a front and the
    /// replica. If there are more fronts than cores, several fronts share a core.
    pub fn new(cores: &[usize], fronts: Option<u16>) -> Placement {
        assert!(!cores.is_empty(), "a process runs on some core");
        let jobs = match cores.len() {
            ..8 => 0,
            count => (count / 4).min(JOB_CORES_MAX),
        };
        let fronts = fronts.unwrap_or(match cores.len() {
            1 | 2 => 0,
            3 => 2,
            count => u16::try_from(count - 2 - jobs).unwrap_or(limits::FRONTS_MAX),
        });
        let fronts = fronts.min(limits::FRONTS_MAX);
        let replica = WorkerPlacement {
            core: cores[0],
            front: (fronts == 0).then_some(FrontId(0)),
        };
        let rest = if cores.len() > 1 { &cores[1..] } else { cores };
        let fronts = rest.iter().cycle().zip((0..fronts).map(FrontId));
        let fronts = fronts.map(|(core, id)| WorkerPlacement {
            core: *core,
            front: Some(id),
        });
        let workers: Vec<WorkerPlacement> = std::iter::once(replica).chain(fronts).collect();
        let idle = |core: &&usize| workers.iter().all(|worker| worker.core != **core);
        let mut background_cores: Vec<usize> = cores.iter().filter(idle).copied().collect();
        let log_core = match background_cores.last() {
            Some(last) if cores.len() >= 4 => *last,
            _ => cores[0],
        };
        let spare = background_cores.len().saturating_sub(1);
        let job_cores = background_cores.drain(..jobs.min(spare)).collect();
        if background_cores.is_empty() {
            background_cores = cores.to_vec();
        }
        Placement {
            workers,
            is_pinned: true,
            polls: false,
            log_core,
            background_cores,
            job_cores,
        }
    }

    /// Like [`Placement::new`], for a process that may use the time of only `quota` of the cores.
    ///
    /// It gets the workers of a machine with that many cores. No thread is pinned: the process shares
    /// the cores with others, and only the kernel can find one that is idle.
    pub fn sharing(cores: &[usize], quota: usize, fronts: Option<u16>) -> Placement {
        let mut placement = Placement::new(&cores[..quota], fronts);
        for (worker, core) in placement.workers.iter_mut().zip(cores.iter().cycle()) {
            worker.core = *core;
        }
        Placement {
            is_pinned: false,
            background_cores: cores.to_vec(),
            job_cores: Vec::new(),
            ..placement
        }
    }

    /// Lets the workers poll. If they leave two cores, the log thread gets one for itself.
    pub fn start_polling(&mut self) {
        self.polls = true;
        if let [_, .., last] = self.background_cores[..]
            && self.is_pinned
            && !self.has_worker(last)
        {
            self.log_core = last;
            self.background_cores.pop();
        }
    }

    fn has_worker(&self, core: usize) -> bool {
        self.workers.iter().any(|worker| worker.core == core)
    }

    /// Returns whether the log thread polls, too: only on a core of its own.
    pub fn log_polls(&self) -> bool {
        let core = self.log_core;
        self.polls && !self.has_worker(core) && !self.background_cores.contains(&core)
    }

    /// Returns why polling may do harm, if it may. `cpu_millis` is the limit of the control group, in
    /// thousandths of a core.
    pub fn polling_harm(&self, cpu_millis: Option<u64>) -> Option<&'static str> {
        let polling = (self.workers.len() + usize::from(self.log_polls())) as u64;
        if cpu_millis.is_some_and(|millis| millis < (polling + 1) * 1_000) {
            Some(
                "the control group limits the processor time, and stops all threads when it is used up",
            )
        } else if !self.is_pinned {
            Some("the workers are not pinned, and share their cores with other programs")
        } else if self
            .background_cores
            .iter()
            .any(|core| self.has_worker(*core))
        {
            Some("no core is left for checkpoints and other threads")
        } else {
            None
        }
    }

    /// Returns the settings of the workers' executors, in the order of the workers.
    pub fn executors(&self) -> Vec<ExecutorSettings> {
        let settings = |(at, worker): (usize, &WorkerPlacement)| ExecutorSettings {
            name: match (at, worker.front) {
                (0, Some(_)) => "quoin-worker",
                (0, None) => "quoin-replica",
                _ => "quoin-front",
            },
            core: self.is_pinned.then_some(worker.core),
            preempt: Duration::from_micros(limits::PREEMPT_US),
            polls: self.polls,
        };
        self.workers.iter().enumerate().map(settings).collect()
    }

    /// Returns the cores of each thread for the replica's jobs: the purge, the flush, and then the look-ups.
    /// Beside a single worker, they share one thread.
    pub fn job_threads(&self) -> Vec<Vec<usize>> {
        match self.job_cores[..] {
            _ if self.workers.len() == 1 => vec![self.cores_without_raft()],
            [] => vec![self.cores_without_raft(); 3],
            [only] => vec![vec![only]; 3],
            [first, second] => vec![vec![first], vec![first], vec![second]],
            _ => self.job_cores.iter().map(|core| vec![*core]).collect(),
        }
    }

    /// The number of fronts.
    pub fn fronts(&self) -> usize {
        let workers = self.workers.iter();
        workers.filter(|worker| worker.front.is_some()).count()
    }
}

#[cfg(test)]
mod tests {
    use super::{CLAIMS_PER_CORE, CoreClaim, Placement};
    use std::collections::BTreeSet;
    use std::fs::File;
    use tempfile::NamedTempFile;

    /// Returns the order of three cores for a server that locks these files, and its claim.
    fn start(files: &[&NamedTempFile], sees_machine: bool) -> ([usize; 3], Option<CoreClaim>) {
        let files = files.iter().map(|file| File::open(file).unwrap()).collect();
        let mut cores = [0, 1, 2];
        let claim = CoreClaim { files }.choose(&mut cores, sees_machine);
        (cores, claim)
    }

    #[test]
    fn servers_on_one_machine_begin_with_different_cores() {
        let [time, user] = [(); 2].map(|()| NamedTempFile::new().unwrap());
        let servers = [&[&time, &user][..], &[&time], &[&time, &user], &[&time]];
        let [first, second, third, fourth] = servers.map(|files| start(files, true));
        // A server that runs alone keeps the order.
        assert_eq!(first.0, [0, 1, 2]);
        assert_eq!(second.0, [1, 0, 2]);
        assert_eq!(third.0, [2, 0, 1]);
        assert_eq!(fourth.0, [0, 1, 2]);
        // When a server ends, the next one takes its place.
        drop(third);
        assert_eq!(start(&[&time, &user], true).0, [2, 0, 1]);
    }

    #[test]
    fn servers_spread_where_claims_do_not_help() {
        let [hidden, full] = [(); 2].map(|()| NamedTempFile::new().unwrap());
        let claims = Vec::from_iter((0..3 * CLAIMS_PER_CORE).map(|_| start(&[&full], true).1));
        assert!(claims.iter().all(Option::is_some));
        for (files, sees_machine) in [(&[][..], true), (&[&hidden], false), (&[&full], true)] {
            let firsts = BTreeSet::from_iter((0..200).map(|_| start(files, sees_machine).0[0]));
            assert_eq!(firsts, [0, 1, 2].into(), "{files:?}");
        }
    }

    #[test]
    fn the_log_thread_shares_the_core_of_the_replica_unless_many_cores_leave_one_over() {
        let log_core = |count, fronts| Placement::new(&[4, 5, 6, 7, 8][..count], fronts).log_core;
        assert_eq!(
            [1, 2, 3, 4, 5].map(|count| log_core(count, None)),
            [4, 4, 4, 7, 8]
        );
        assert_eq!(log_core(5, Some(4)), 4);
    }

    #[test]
    fn jobs_share_a_thread_on_a_small_machine_and_have_cores_on_a_large_one() {
        let threads = |count| Placement::new(&Vec::from_iter(0..count), None).job_threads();
        assert_eq!(threads(2), [[1]]);
        assert_eq!(threads(4), [[3]; 3]);
        assert_eq!(threads(8), [[5], [5], [6]]);
        assert_eq!(threads(32), [[27], [28], [29], [30]]);
    }

    #[test]
    fn the_log_thread_polls_only_on_a_core_of_its_own() {
        let polling = |count, fronts| {
            let mut placement = Placement::new(&[0, 1, 2, 3, 4][..count], fronts);
            assert!(!placement.log_polls());
            placement.start_polling();
            placement
        };
        assert!((1..=5).all(|count| !polling(count, None).log_polls()));
        let roomy = polling(5, Some(2));
        assert!(roomy.log_polls());
        assert_eq!((roomy.log_core, &roomy.background_cores[..]), (4, &[3][..]));
        let harms = [1, 2, 3, 4].map(|count| polling(count, None).polling_harm(None).is_some());
        assert_eq!(harms, [true, false, true, false]);
        assert!(roomy.polling_harm(Some(4_500)).is_some());
        assert!(roomy.polling_harm(Some(5_000)).is_none());
    }

    #[test]
    fn a_quota_gives_the_workers_of_a_smaller_machine_and_pins_none() {
        let cores: Vec<usize> = (0..64).collect();
        for (quota, workers) in [(1, 1), (2, 1), (3, 3), (8, 5)] {
            let executors = Placement::sharing(&cores, quota, None).executors();
            assert_eq!(executors.len(), workers, "{quota}");
            assert!(executors.iter().all(|executor| executor.core.is_none()));
        }
        let workers = Placement::sharing(&cores, 1, Some(2)).workers;
        let labels: Vec<usize> = workers.iter().map(|worker| worker.core).collect();
        assert_eq!(labels, [0, 1, 2]);
    }

    #[test]
    fn every_size_of_machine_has_numbered_fronts_and_background_cores() {
        for (count, asked) in (1..=64).flat_map(|n| [(n, None), (n, Some(0)), (n, Some(3))]) {
            let cores: Vec<usize> = (0..count).collect();
            let placement = Placement::new(&cores, asked);
            assert!(placement.fronts() >= 1, "{count}");
            assert!(
                asked.is_some() || placement.workers.len() <= count,
                "{count}"
            );
            assert!(!placement.background_cores.is_empty(), "{count}");
            let workers = placement.workers.iter();
            let numbers: Vec<u16> = workers.filter_map(|p| p.front).map(|f| f.0).collect();
            let expected: Vec<u16> = (0..placement.fronts() as u16).collect();
            assert_eq!(numbers, expected, "{count}");
        }
    }
}
