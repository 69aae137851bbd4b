//! Divides the CPUs among the threads. docs/operating/server.md shows the results.
//!
//! - With four to seven CPUs, jobs and background work share the CPUs of the log thread and the fronts; with
//!   `--poll`, only that of the log thread. TLS handshakes and password hashing get one thread each there, so
//!   a flood of either uses at most one CPU.
//! - On four vCPUs with SMT, the log thread runs on the replica's sibling, and the fronts on the other core.
//!   With more CPUs, that sibling is left idle. The log thread and the jobs share the replica's NUMA node.
//! - Among big and little cores, the replica gets a big one. With `--cores`, it gets the lowest such core in
//!   the list.
//! - The core of another server's replica is the last choice for a front or a job.

use super::topology::{Cpu, format_list};
use std::fmt;

/// The replica's SMT siblings stay free if that leaves this many CPUs for the other threads: the log and two fronts.
const OTHER_CPUS_MIN: usize = 3;
/// A big core has at least this share of the highest capacity. Cores of one kind differ a little in their top speed.
const BIG_CORE_PERCENT: u64 = 80;
/// From this many CPUs on, the log thread leaves the replica's core, if the fronts leave one. With fewer, it is better
/// that neither has to wake an idle core for the other (docs/internals/decisions/log.md).
const SEPARATE_LOG_FROM: usize = 4;
/// From this many on, the log thread and the replica's jobs have cores of their own.
const OWN_CORES_FROM: usize = 8;
/// Background work gets at least one of this many CPUs by default.
const CPUS_PER_BACKGROUND_CORE: usize = 8;
/// The most fronts by default. A write over gRPC costs a front about six times as much as the replica, so the replica
/// cannot keep more of them busy with writes.
const DEFAULT_FRONTS_MAX: usize = 8;
/// The most threads of a pool.
const POOL_THREADS_MAX: usize = 8;

/// What a thread does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ThreadRole {
    /// The worker with this number. The first one runs the replica.
    Worker(usize),
    Log,
    /// The thread with this number for the replica's jobs: the purge, the flush, and then the look-ups.
    Jobs(usize),
    /// Computes for a worker, so it must not delay Raft.
    Helper,
    /// Writes checkpoints, for example.
    Background,
    /// Sleeps nearly all the time.
    Other,
}

/// What a CPU is chosen for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CoreUse {
    Replica,
    Log,
    /// A front, or a thread that serves the replica.
    Other,
}

/// What decides a placement besides the machine.
#[derive(Debug, Clone, Copy)]
pub struct PlacementOptions {
    /// The number of fronts, if it is given; 0 means one worker with both a front and the replica.
    pub fronts: Option<usize>,
    /// The most fronts that the memory allows otherwise.
    pub fronts_max: usize,
    /// Whether the workers poll instead of sleeping.
    pub polls: bool,
}

/// How many threads of each kind a server starts. Unlike their placement, this never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ThreadCounts {
    /// The fronts that have workers of their own.
    pub fronts: usize,
    pub jobs: usize,
    /// The size of a pool of threads that compute.
    pub helpers: usize,
    /// Whether those pools have cores that no worker uses, so that it pays to hand them long ranges.
    pub has_idle_cores: bool,
    /// The threads that write to the other members for the replica.
    pub senders: usize,
}

impl ThreadCounts {
    /// Returns the size of the pool that loads pages for the fronts. Its threads wait for the disk, and need no cores.
    pub fn loaders(&self) -> usize {
        self.fronts.clamp(1, POOL_THREADS_MAX)
    }
}

/// Which thread runs on which CPUs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The CPUs that the server may use.
    pub cpus: Vec<Cpu>,
    /// The CPU of each worker. If workers are not pinned, it only tells their metrics apart.
    pub workers: Vec<usize>,
    is_pinned: bool,
    log: usize,
    jobs: Vec<usize>,
    background: Vec<usize>,
    other: Vec<usize>,
}

/// How many CPUs each kind of thread gets for itself. The rest is for background work.
struct Shares {
    fronts: usize,
    front_cores: usize,
    has_log_core: bool,
    job_cores: usize,
}

impl Shares {
    /// Divides the `free` CPUs that the replica has left of all `cpus`. Fronts that the operator asks for come first.
    fn new(cpus: usize, free: usize, options: PlacementOptions) -> Shares {
        let own_log = usize::from(cpus >= OWN_CORES_FROM && free > 2);
        // One for the purge, one for the flush and two for look-ups keep up with the replica.
        let jobs = match free + 1 {
            _ if own_log == 0 => 0,
            ..8 => 1,
            8..16 => 2,
            16..24 => 3,
            _ => 4,
        };
        let background = (cpus / CPUS_PER_BACKGROUND_CORE).max(1);
        let default_fronts = match free {
            // Waking another core would cost more than a second worker saves.
            0 | 1 => 0,
            _ => free
                .saturating_sub(own_log + jobs + background)
                .clamp(2, DEFAULT_FRONTS_MAX),
        };
        let fronts = options
            .fronts
            .unwrap_or(default_fronts.min(options.fronts_max));
        let front_cores = fronts.min(free - own_log);
        let left = free - front_cores;
        // One of these is for the log, and one for background work.
        let spare = left.saturating_sub(2);
        Shares {
            fronts,
            front_cores,
            has_log_core: (cpus >= SEPARATE_LOG_FROM && left > 0) || (options.polls && left > 1),
            job_cores: if fronts == 0 { 0 } else { jobs.min(spare) },
        }
    }
}

/// The CPUs that no thread has yet.
struct FreeCpus<'c> {
    replica: Cpu,
    free: Vec<Cpu>,
    /// The physical cores on which a CPU is taken.
    busy_cores: Vec<usize>,
    choose: &'c mut dyn FnMut(CoreUse, &[Cpu]) -> Cpu,
}

impl FreeCpus<'_> {
    /// Takes a CPU for the log thread, if it gets one. If either it or a front must run on the replica's SMT sibling,
    /// it does, because it mostly waits for the disk.
    fn take_log(&mut self, shares: &Shares) -> Option<usize> {
        let (siblings, others): (Vec<Cpu>, Vec<Cpu>) = self
            .free
            .iter()
            .partition(|cpu| cpu.core == self.replica.core);
        if !shares.has_log_core {
            None
        } else if others.len() <= shares.front_cores {
            Some(self.take(siblings, CoreUse::Log))
        } else {
            self.take_near(1, CoreUse::Log).pop()
        }
    }

    /// Takes CPUs of the replica's node, as far as it has some.
    fn take_near(&mut self, count: usize, purpose: CoreUse) -> Vec<usize> {
        let take = |_| {
            let mut candidates = self.free.clone();
            if candidates.iter().any(|cpu| cpu.is_near(&self.replica)) {
                candidates.retain(|cpu| cpu.is_near(&self.replica));
            }
            self.take(candidates, purpose)
        };
        (0..count).map(take).collect()
    }

    /// Takes one of the candidates; rather a whole core of another node than half a core of the replica's.
    fn take(&mut self, mut candidates: Vec<Cpu>, purpose: CoreUse) -> usize {
        candidates.sort_by_key(|cpu| {
            (
                cpu.core == self.replica.core,
                self.busy_cores.contains(&cpu.core),
                !cpu.is_near(&self.replica),
            )
        });
        let chosen = (self.choose)(purpose, &candidates);
        self.free.retain(|cpu| *cpu != chosen);
        self.busy_cores.push(chosen.core);
        chosen.id
    }
}

impl Placement {
    /// Assigns the threads to these CPUs; there must be at least one. `choose` returns one of the candidates for a
    /// thread, of which the best comes first.
    pub fn new(
        cpus: &[Cpu],
        options: PlacementOptions,
        choose: &mut dyn FnMut(CoreUse, &[Cpu]) -> Cpu,
    ) -> Placement {
        let replica = choose(CoreUse::Replica, &big_cpus(cpus));
        let beside = beside_replica(cpus, replica);
        let shares = Shares::new(cpus.len(), beside.len(), options);
        let usable = [&[replica.id], &ids(&beside)[..]].concat();
        let mut free = FreeCpus {
            replica,
            free: beside,
            busy_cores: vec![replica.core],
            choose,
        };
        let log = free.take_log(&shares);
        let jobs = free.take_near(shares.job_cores, CoreUse::Other);
        let take_front = |_| free.take(free.free.clone(), CoreUse::Other);
        let front_cores: Vec<usize> = (0..shares.front_cores).map(take_front).collect();

        let mut workers = vec![replica.id];
        workers.extend(front_cores.iter().cycle().take(shares.fronts));
        // On a single CPU, the fronts join the replica.
        workers.resize(1 + shares.fronts, replica.id);
        let is_large = cpus.len() >= OWN_CORES_FROM;
        let background = if !free.free.is_empty() {
            ids(&free.free)
        } else if is_large {
            front_cores
        } else if let Some(log) = log.filter(|_| options.polls) {
            // A front that polls leaves no time on its CPU.
            vec![log]
        } else if cpus.len() >= SEPARATE_LOG_FROM {
            usable[1..].to_vec()
        } else {
            usable.clone()
        };
        assert!(!background.is_empty(), "every thread runs on some CPU");
        Placement {
            cpus: cpus.to_vec(),
            workers,
            is_pinned: true,
            log: log.unwrap_or(replica.id),
            jobs,
            other: if is_large { background.clone() } else { usable },
            background,
        }
    }

    /// Returns the placement of a server that is alone on its machine.
    pub fn alone(cpus: &[Cpu], options: PlacementOptions) -> Placement {
        Placement::new(cpus, options, &mut |_, candidates| candidates[0])
    }

    /// Like [`Placement::alone`], but pins no thread. This is for a process that shares its CPUs with others, where
    /// only the kernel can find an idle one.
    pub fn unpinned(cpus: &[Cpu], options: PlacementOptions) -> Placement {
        Placement {
            is_pinned: false,
            ..Placement::alone(cpus, options)
        }
    }

    /// Returns the threads that suit this placement.
    pub fn thread_counts(&self) -> ThreadCounts {
        let fronts = self.workers.len() - 1;
        let helpers = self.helper_threads();
        let has_idle_cores =
            fronts > 0 && self.has_background_cores() && !self.background.contains(&self.log);
        ThreadCounts {
            fronts,
            // Beside a single worker, all jobs share one thread.
            jobs: if fronts == 0 {
                1
            } else {
                self.jobs.len().max(3)
            },
            helpers,
            has_idle_cores,
            // On a single background core, replication would wait for checkpoints.
            senders: if has_idle_cores && helpers > 1 {
                helpers
            } else {
                0
            },
        }
    }

    /// Returns the size of a pool that computes, which bounds the CPU time of a flood of logins or handshakes. The
    /// fronts' CPUs count only if background work has no others.
    fn helper_threads(&self) -> usize {
        let mut cpus = self.without_replica(self.background.clone());
        if cpus.iter().any(|cpu| !self.workers.contains(cpu)) {
            cpus.retain(|cpu| !self.workers.contains(cpu));
        }
        cpus.len().min(POOL_THREADS_MAX)
    }

    /// Returns the CPUs for the threads of a role.
    pub fn cpus_of(&self, role: ThreadRole) -> Vec<usize> {
        match role {
            _ if !self.is_pinned => ids(&self.cpus),
            ThreadRole::Worker(number) => vec![self.workers[number]],
            ThreadRole::Log => vec![self.log],
            ThreadRole::Jobs(number) => match self.jobs[..] {
                [] => self.cpus_of(ThreadRole::Helper),
                [purge_and_flush, _] if number < 2 => vec![purge_and_flush],
                _ => vec![self.jobs[number.min(self.jobs.len() - 1)]],
            },
            ThreadRole::Helper => self.without_replica(self.background.clone()),
            ThreadRole::Background => self.background.clone(),
            ThreadRole::Other => self.other.clone(),
        }
    }

    /// Returns the CPUs for one thread of a role. The scheduler would leave all threads on the first isolated CPU
    /// of their set, so each gets one by its `number`.
    pub fn cpus_of_thread(&self, role: ThreadRole, number: usize) -> Vec<usize> {
        let is_isolated = |id: &usize| self.cpus.iter().any(|cpu| cpu.id == *id && cpu.is_isolated);
        let (isolated, balanced): (Vec<_>, Vec<_>) =
            self.cpus_of(role).into_iter().partition(is_isolated);
        if !balanced.is_empty() {
            return balanced;
        }
        let isolated = self.without_replica(isolated);
        vec![isolated[number % isolated.len()]]
    }

    fn without_replica(&self, mut cpus: Vec<usize>) -> Vec<usize> {
        if cpus.len() > 1 {
            cpus.retain(|cpu| *cpu != self.workers[0]);
        }
        cpus
    }

    fn has_background_cores(&self) -> bool {
        self.background
            .iter()
            .all(|cpu| !self.workers.contains(cpu))
    }

    /// Returns whether the log thread has a CPU for itself, on which it may poll.
    pub fn has_own_log_core(&self) -> bool {
        self.is_pinned && !self.workers.contains(&self.log) && !self.background.contains(&self.log)
    }

    /// Returns why polling may do harm, if it may. `cpu_millis` is the limit of the cgroup, in thousandths of a
    /// core.
    pub fn polling_harm(&self, cpu_millis: Option<u64>) -> Option<&'static str> {
        let polling = (self.workers.len() + usize::from(self.has_own_log_core())) as u64;
        if cpu_millis.is_some_and(|millis| millis < (polling + 1) * 1_000) {
            Some("the cgroup throttles all threads when its CPU quota is used up")
        } else if !self.is_pinned {
            Some("the workers are not pinned, and share their cores with other processes")
        } else if !self.has_background_cores() {
            Some("no core is left for checkpoints and other threads")
        } else {
            None
        }
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (replica, fronts) = self.workers.split_at(1);
        let first_worker = if fronts.is_empty() {
            "replica and front"
        } else {
            "replica"
        };
        if !self.is_pinned {
            let cpus = format_list(&ids(&self.cpus));
            return write!(
                f,
                "workers ({}) and all other threads on {cpus}",
                self.workers.len()
            );
        }
        let groups = [
            (first_worker, replica),
            ("log", &[self.log]),
            ("jobs", &self.jobs),
            (&format!("fronts ({})", fronts.len()), fronts),
            ("background", &self.background),
        ];
        let placed = groups.iter().filter(|(_, cpus)| !cpus.is_empty());
        let texts = placed.map(|(name, cpus)| format!("{name} on {}", format_list(cpus)));
        f.write_str(&Vec::from_iter(texts).join("; "))
    }
}

/// Returns the CPUs of the big cores; all of them if the cores are alike.
fn big_cpus(cpus: &[Cpu]) -> Vec<Cpu> {
    let capacity = |cpu: &Cpu| u64::from(cpu.capacity);
    let highest = cpus.iter().map(capacity).max().unwrap_or(0);
    let is_big = |cpu: &Cpu| capacity(cpu) * 100 >= highest * BIG_CORE_PERCENT;
    cpus.iter().copied().filter(is_big).collect()
}

/// Returns the CPUs for all other threads, beginning after that of the replica.
fn beside_replica(cpus: &[Cpu], replica: Cpu) -> Vec<Cpu> {
    let at = cpus.iter().position(|cpu| *cpu == replica);
    let at = at.expect("one of the candidates is chosen");
    let mut others = [&cpus[at + 1..], &cpus[..at]].concat();
    let is_other_core = |cpu: &Cpu| cpu.core != replica.core;
    if others.iter().copied().filter(is_other_core).count() >= OTHER_CPUS_MIN {
        others.retain(is_other_core);
    }
    others
}

fn ids(cpus: &[Cpu]) -> Vec<usize> {
    cpus.iter().map(|cpu| cpu.id).collect()
}
