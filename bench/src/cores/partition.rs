//! Chooses the CPUs of servers and of their load, as a pure function of the topology.

use super::topology::{Core, Topology, cpus};

/// On fewer CPUs, a server loses more by giving one up than the load disturbs it.
const CPUS_MIN: usize = 4;

/// The load gets one core in this many, because a request costs it far less than the server.
const CORES_PER_LOAD_CORE: usize = 4;

/// Leaves each thread several of the usual 50 connections.
const LOAD_THREADS_MAX: usize = 16;

/// The CPUs of some servers and of their load.
#[derive(Debug, PartialEq, Eq)]
pub struct Partition {
    /// The CPUs of each server.
    pub servers: Vec<Vec<usize>>,
    /// The CPUs of the load tool.
    pub load: Vec<usize>,
    /// The number of the load tool's threads.
    pub load_threads: usize,
}

impl Partition {
    /// Whether the load runs on a server's CPUs.
    pub fn is_shared(&self) -> bool {
        self.servers
            .iter()
            .flatten()
            .any(|cpu| self.load.contains(cpu))
    }
}

/// Gives the load physical cores of its own, and divides the others among `count` servers. Servers share
/// a core only if there are fewer cores than servers. Returns `None` on a small machine.
pub fn for_servers(topology: &Topology, count: usize) -> Option<Partition> {
    let (cores, load) = split(topology);
    if cpus(&topology.cores).len() < CPUS_MIN || load.is_empty() {
        return None;
    }
    let start = |server: usize| server * cores.len() / count;
    let share = |server| cpus(&cores[start(server)..start(server + 1).max(start(server) + 1)]);
    Some(Partition {
        servers: (0..count).map(share).collect(),
        load: cpus(load),
        load_threads: load_threads(load),
    })
}

/// Returns partitions for one server with 1, 2, 4, ... CPUs, and with all that the load leaves. These
/// have the same load, so that only the server varies. In a last one, both share the whole machine.
pub fn scaling_steps(topology: &Topology) -> Vec<Partition> {
    let (cores, load) = split(topology);
    let step = |server: &[usize], load_cores: &[Core]| Partition {
        servers: vec![server.to_vec()],
        load: cpus(load_cores),
        load_threads: load_threads(load),
    };
    let mut steps = Vec::new();
    if !load.is_empty() {
        let server = cpus(cores);
        let powers = (0..usize::BITS).map(|exponent| 1 << exponent);
        let counts = powers.take_while(|count| *count < server.len());
        steps.extend(counts.map(|count| step(&server[..count], load)));
        steps.push(step(&server, load));
    }
    steps.push(step(&cpus(&topology.cores), &topology.cores));
    steps
}

/// Returns the cores for servers, and those for the load. A single core goes to the servers.
fn split(topology: &Topology) -> (&[Core], &[Core]) {
    let count = topology.cores.len();
    let for_load = match count {
        0 | 1 => 0,
        _ => (count / CORES_PER_LOAD_CORE).clamp(1, LOAD_THREADS_MAX),
    };
    topology.cores.split_at(count - for_load)
}

fn load_threads(load: &[Core]) -> usize {
    cpus(load).len().clamp(1, LOAD_THREADS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a machine whose siblings are numbered as on most x86 servers.
    fn machine(cores: usize, siblings: usize) -> Topology {
        let core = |core| (0..siblings).map(|nth| core + nth * cores).collect();
        Topology::new((0..cores).map(core).collect(), usize::MAX)
    }

    #[test]
    fn a_small_machine_is_not_partitioned() {
        for (cores, siblings) in [(0, 1), (1, 1), (2, 1), (3, 1), (1, 4)] {
            assert_eq!(for_servers(&machine(cores, siblings), 1), None);
        }
    }

    #[test]
    fn the_steps_double_and_only_the_last_shares_cpus() {
        for (cores, siblings, expected) in [
            (1, 1, &[1][..]),
            (2, 1, &[1, 2]),
            (4, 1, &[1, 2, 3, 4]),
            (16, 1, &[1, 2, 4, 8, 12, 16]),
            (32, 2, &[1, 2, 4, 8, 16, 32, 48, 64]),
        ] {
            let mut steps = scaling_steps(&machine(cores, siblings));
            let counts: Vec<usize> = steps.iter().map(|step| step.servers[0].len()).collect();
            assert_eq!(counts, expected);
            assert!(steps.pop().unwrap().is_shared());
            assert!(!steps.iter().any(Partition::is_shared));
        }
    }

    #[test]
    fn the_steps_use_siblings_last() {
        let cores = (0..4).map(|core| vec![2 * core, 2 * core + 1]).collect();
        let steps = scaling_steps(&Topology::new(cores, usize::MAX));
        assert_eq!(steps[2].servers, [[0, 2, 4, 1]]);
        assert_eq!(steps[2].load, [6, 7]);
    }

    #[test]
    fn siblings_stay_together() {
        let partition = for_servers(&machine(8, 2), 3).unwrap();
        assert_eq!(
            partition.servers,
            [[0, 1, 8, 9], [2, 3, 10, 11], [4, 5, 12, 13]]
        );
        assert_eq!(
            (partition.load, partition.load_threads),
            (vec![6, 7, 14, 15], 4)
        );
    }

    #[test]
    fn a_quota_is_spent_on_physical_cores() {
        let within = |quota| for_servers(&Topology::new(machine(32, 2).cores, quota), 1);
        assert_eq!(within(3), None);
        let partition = within(4).unwrap();
        assert_eq!(
            (partition.servers, partition.load),
            (vec![vec![0, 1, 2]], vec![3])
        );
    }

    #[test]
    fn every_server_has_cpus_that_the_load_does_not_use() {
        for cores in [2, 3, 4, 7, 22, 192] {
            for count in 1..=7 {
                let partition = for_servers(&machine(cores, 2), count).unwrap();
                assert_eq!(partition.servers.len(), count);
                for server in &partition.servers {
                    assert!(!server.is_empty());
                    assert!(server.iter().all(|cpu| !partition.load.contains(cpu)));
                }
            }
        }
    }
}
