//! Chooses the threads of a server and their cores, and places them again when the cpuset changes.

use crate::config::Config;
use crate::runtime::async_io::executor::ExecutorSettings;
use crate::runtime::machine::cgroup::CgroupLimits;
use crate::runtime::machine::cores::{
    CoreLocks, CoreUse, Cpu, Placement, PlacementOptions, ThreadCounts, ThreadRole, format_list,
    pinning,
};
use crate::runtime::machine::{chores, memory, os};
use quoin_data::start_error::StartError;
use std::ops::ControlFlow;
use std::time::Duration;

/// The longest that an executor runs ready tasks without polling its sockets and timers. A worker with more work
/// also polls after each turn.
const PREEMPT_US: u64 = 2_000;

/// Makes the server start the threads of a machine with this many cores, to test and measure them on a small one.
const TEST_CORES_VARIABLE: &str = "QUOIN_TEST_CORES";
/// The kernel does not report a change of the cpuset, so the server looks for one this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The threads of a server, and their cores.
pub struct CpuLayout {
    pub counts: ThreadCounts,
    pub placement: Placement,
    pub polls: bool,
    /// `None` if the cores cannot be listed.
    placer: Option<Placer>,
}

/// Which cores of its cpuset a server uses.
enum Selection {
    /// Those of `--cores`; the first big one is for the replica.
    Only(Vec<usize>),
    /// All but those that the process was started without, as under `taskset` or `isolcpus`.
    Except(Vec<usize>),
}

/// Places the threads within the cpuset.
struct Placer {
    cpuset: Vec<usize>,
    selection: Selection,
    pins_threads: bool,
    core_locks: CoreLocks,
}

impl CpuLayout {
    /// Chooses the layout, and pins the threads that run already.
    pub fn choose(config: &Config) -> Result<CpuLayout, StartError> {
        let mut options = PlacementOptions {
            fronts: config.fronts.map(usize::from),
            fronts_max: memory::fronts_max().into(),
            polls: config.polls,
        };
        let mut placer = Placer::open(config)?;
        let assumed_cores = test_cores()?.or(placer.as_ref().map_or(Some(1), Placer::quota));
        let assumed = assumed_cores.map(|cores| {
            let cpus = Vec::from_iter((0..cores).map(Cpu::plain));
            Placement::alone(&cpus, options).thread_counts()
        });
        options.fronts = assumed.map(|counts| counts.fronts).or(options.fronts);
        let placement = match &mut placer {
            Some(placer) => placer.place(options),
            None => Placement::unpinned(&[Cpu::plain(0)], options),
        };
        Ok(CpuLayout {
            counts: assumed.unwrap_or(placement.thread_counts()),
            placement,
            polls: config.polls,
            placer,
        })
    }

    /// Returns whether the log thread polls, too: only on a core of its own.
    pub fn log_polls(&self) -> bool {
        self.polls && self.placement.has_own_log_core()
    }

    /// Returns the settings of the workers' executors.
    pub fn executor_settings(&self) -> Vec<ExecutorSettings> {
        let settings = |number| ExecutorSettings {
            name: match (number, self.counts.fronts) {
                (0, 0) => "quoin-worker",
                (0, _) => "quoin-replica",
                _ => "quoin-front",
            },
            role: ThreadRole::Worker(number),
            preempt: Duration::from_micros(PREEMPT_US),
            polls: self.polls,
        };
        (0..=self.counts.fronts).map(settings).collect()
    }

    /// Follows the cpuset from now on, and keeps the core locks.
    pub fn follow_cpuset(self) -> Result<(), StartError> {
        let Some(mut placer) = self.placer else {
            return Ok(());
        };
        // The threads that the executors have started have inherited the cores of the workers.
        pinning::apply(&self.placement);
        let options = PlacementOptions {
            fronts: Some(self.counts.fronts),
            fronts_max: self.counts.fronts,
            polls: self.polls,
        };
        let mut pinned_to = self.placement.cpus_of(chores::ROLE);
        chores::repeat(CHECK_INTERVAL, move || {
            placer.follow(options, &mut pinned_to);
            ControlFlow::Continue(())
        })
    }
}

impl Placer {
    /// Returns `None` if the cores cannot be listed, and the operator has chosen none.
    fn open(config: &Config) -> Result<Option<Placer>, StartError> {
        let inherited = match os::allowed_cores() {
            Ok(cores) => cores,
            Err(error) if config.cores.is_none() => {
                crate::log_warn!(
                    "the cores cannot be listed (sched_getaffinity: {error}), so the server assumes one"
                );
                return Ok(None);
            }
            Err(error) => return Err(StartError::system("the cores cannot be listed")(error)),
        };
        let cpuset = match os::cpuset() {
            Err(_) if config.cores.is_none() => inherited.clone(),
            found => found.map_err(StartError::system("the cores cannot be selected"))?,
        };
        let selection = match config.cores.clone() {
            None => Selection::Except(without(&cpuset, &inherited)),
            Some(asked) if without(&asked, &cpuset).is_empty() => Selection::Only(asked),
            Some(asked) => {
                return Err(StartError::CoresNotAllowed {
                    asked,
                    allowed: cpuset,
                });
            }
        };
        Ok(Some(Placer {
            cpuset,
            selection,
            pins_threads: config.pins_threads,
            core_locks: CoreLocks::open(),
        }))
    }

    /// Returns the selected cores of the cpuset; all if it has none of them any more.
    fn cores(&self) -> Vec<usize> {
        let cores = match &self.selection {
            Selection::Only(asked) => without(asked, &without(asked, &self.cpuset)),
            Selection::Except(excluded) => without(&self.cpuset, excluded),
        };
        if cores.is_empty() {
            self.cpuset.clone()
        } else {
            cores
        }
    }

    /// Returns the number of cores whose time the cgroup allows, if that limits the server.
    fn quota(&self) -> Option<usize> {
        let is_overridden = matches!(self.selection, Selection::Only(_));
        let quota = CgroupLimits::read().cores();
        quota.filter(|quota| !is_overridden && *quota < self.cores().len())
    }

    /// Places all threads, and logs where.
    fn place(&mut self, options: PlacementOptions) -> Placement {
        let cpus = Cpu::read_all(&self.cores());
        self.core_locks = CoreLocks::open();
        let mut acquire = |purpose, candidates: &[Cpu]| match (purpose, &self.selection) {
            (CoreUse::Replica, Selection::Only(_)) => {
                self.core_locks.acquire(purpose, &candidates[..1])
            }
            _ => self.core_locks.acquire(purpose, candidates),
        };
        let placement = match self.quota() {
            None if self.pins_threads => Placement::new(&cpus, options, &mut acquire),
            None => Placement::unpinned(&cpus, options),
            Some(quota) => {
                crate::log_info!(
                    "the cgroup's CPU quota is {quota} of {} cores, so the server pins no thread",
                    cpus.len()
                );
                Placement::unpinned(&cpus, options)
            }
        };
        pinning::apply(&placement);
        crate::log_info!("CPU layout: {placement}");
        placement
    }

    /// Places the threads again if the cpuset has changed. The calling thread is `pinned_to` these cores, by which it
    /// notices that all threads were unpinned.
    fn follow(&mut self, options: PlacementOptions, pinned_to: &mut Vec<usize>) {
        let own_cores = || os::allowed_cores().unwrap_or_default();
        let Ok(cpuset) = os::cpuset() else {
            return;
        };
        // Before Linux 6.2, every change unpins all threads, even if it is undone before this check.
        let is_unpinned = pinned_to.len() < cpuset.len() && own_cores() == cpuset;
        if cpuset == self.cpuset && !is_unpinned {
            return;
        }
        self.cpuset = cpuset;
        self.log_change();
        self.place(options);
        *pinned_to = own_cores();
    }

    fn log_change(&self) {
        let cpuset = format_list(&self.cpuset);
        match &self.selection {
            Selection::Only(asked) if *asked != self.cores() => crate::log_warn!(
                "the cpuset has changed to {cpuset}, which lacks cores of --cores; change one of the two"
            ),
            _ => crate::log_info!(
                "the cpuset has changed to {cpuset}, so the threads are placed again"
            ),
        }
    }
}

fn without(cores: &[usize], others: &[usize]) -> Vec<usize> {
    cores
        .iter()
        .copied()
        .filter(|core| !others.contains(core))
        .collect()
}

fn test_cores() -> Result<Option<usize>, StartError> {
    let Ok(text) = std::env::var(TEST_CORES_VARIABLE) else {
        return Ok(None);
    };
    match text.parse() {
        Ok(cores @ 1..=os::CORES_MAX) => Ok(Some(cores)),
        _ => Err(StartError::Flags(format!(
            "{TEST_CORES_VARIABLE} must be a number of cores, not '{text}'"
        ))),
    }
}
