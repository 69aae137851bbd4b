//! Checks on which CPUs the members of a cluster run, and chooses their leader by that.

use std::collections::BTreeSet;

use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity};

use quoin_bench::cores::topology::Topology;
use quoin_bench::threads::Threads;

/// Returns the position of the process that should lead: the first of those that share their CPU least. On a small
/// machine, the figures depend on whether the leader shares it with a follower.
pub fn choose_leader(processes: &[u32]) -> Result<usize, String> {
    let threads = Threads::read_all(processes)?;
    match threads.iter().map(replica_cpu).collect::<Option<Vec<_>>>() {
        Some(cpus) => least_shared(&cpus, Topology::read().cores.len()),
        None => Ok(0),
    }
}

/// Returns the CPU to which the replica of a quoin server is pinned.
fn replica_cpu(threads: &Threads) -> Option<usize> {
    let runs_replica = |name| matches!(name, "quoin-worker" | "quoin-replica");
    let (thread, _) = threads.names().find(|(_, name)| runs_replica(*name))?;
    let allowed = sched_getaffinity(Pid::from_raw(thread.cast_signed())).ok()?;
    let first = (0..CpuSet::MAX_CPU).find(|cpu| allowed.is_set(*cpu));
    first.filter(|_| allowed.count() == 1)
}

fn least_shared(cpus: &[usize], cores: usize) -> Result<usize, String> {
    if cpus.len().min(cores) > 1 && BTreeSet::from_iter(cpus).len() == 1 {
        return Err(format!(
            "all members run on CPU {}; stop the other quoin servers on this machine",
            cpus[0]
        ));
    }
    let sharers = |at: &usize| cpus.iter().filter(|cpu| **cpu == cpus[*at]).count();
    Ok((0..cpus.len()).min_by_key(sharers).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::least_shared;

    #[test]
    fn the_leader_has_a_cpu_of_its_own_and_a_cluster_on_one_of_two_is_refused() {
        assert_eq!(least_shared(&[0, 1, 0], 2), Ok(1));
        assert_eq!(least_shared(&[4, 0, 2], 8), Ok(0));
        assert_eq!(least_shared(&[0, 0, 0], 1), Ok(0));
        assert_eq!(least_shared(&[0], 2), Ok(0));
        assert!(least_shared(&[0, 0, 0], 2).is_err());
    }
}
