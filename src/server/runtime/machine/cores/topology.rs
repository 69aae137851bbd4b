//! The CPUs of the machine, as sysfs describes them.

use crate::runtime::machine::os;
use std::fs;
use std::path::Path;

/// The capacity that Linux gives the fastest CPU of a machine.
const FULL_CAPACITY: u32 = 1024;

/// A logical CPU: with SMT, one hardware thread of a core.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cpu {
    pub id: usize,
    /// The lowest id among its SMT siblings and itself.
    pub core: usize,
    /// The lowest id on its socket.
    pub socket: usize,
    /// Its NUMA node.
    pub node: usize,
    /// Whether `isolcpus` keeps the scheduler from moving threads to it or away from it.
    pub is_isolated: bool,
    /// Its speed relative to the other CPUs, which tells big cores from little ones.
    pub capacity: u32,
}

impl Cpu {
    /// Returns a CPU without siblings, on the first node.
    pub fn plain(id: usize) -> Cpu {
        Cpu {
            id,
            core: id,
            socket: 0,
            node: 0,
            is_isolated: false,
            capacity: FULL_CAPACITY,
        }
    }

    /// Describes the CPUs with these ids. Whatever a container hides is as in [`Cpu::plain`].
    pub fn read_all(ids: &[usize]) -> Vec<Cpu> {
        Cpu::read_below(Path::new("/sys/devices/system"), ids)
    }

    pub(super) fn read_below(system: &Path, ids: &[usize]) -> Vec<Cpu> {
        let read = |name: &str| fs::read_to_string(system.join(name)).unwrap_or_default();
        let list = |name: &str| parse_list(&read(name)).unwrap_or_default();
        let isolated = list("cpu/isolated");
        let with_cpus = |node| (node, list(&format!("node/node{node}/cpulist")));
        let nodes: Vec<_> = list("node/online").into_iter().map(with_cpus).collect();
        let describe = |&id: &usize| {
            let first = |name| {
                list(&format!("cpu/cpu{id}/topology/{name}"))
                    .first()
                    .copied()
            };
            let node = nodes.iter().find(|(_, cpus)| cpus.contains(&id));
            let capacity = read(&format!("cpu/cpu{id}/cpu_capacity"));
            Cpu {
                id,
                core: first("thread_siblings_list").unwrap_or(id),
                socket: first("core_siblings_list").unwrap_or(0),
                node: node.map_or(0, |(node, _)| *node),
                is_isolated: isolated.contains(&id),
                capacity: capacity.trim().parse().unwrap_or(FULL_CAPACITY),
            }
        };
        ids.iter().map(describe).collect()
    }

    /// Returns whether both CPUs are on the same socket and NUMA node.
    pub fn is_near(&self, other: &Cpu) -> bool {
        self.socket == other.socket && self.node == other.node
    }
}

/// Parses a list such as `0-3,8`.
fn parse_list(text: &str) -> Option<Vec<usize>> {
    let mut ids = Vec::new();
    for range in text.trim().split(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let last: usize = last.parse().ok()?;
        ids.extend(first.parse().ok()?..=last.min(os::CORES_MAX));
    }
    Some(ids)
}

/// Formats a set of CPUs as a list such as `0-3,8`.
pub fn format_list(ids: &[usize]) -> String {
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    ids.dedup();
    let ranges = ids
        .chunk_by(|id, next| id + 1 == *next)
        .map(|range| match range {
            [first, .., last] => format!("{first}-{last}"),
            _ => range[0].to_string(),
        });
    Vec::from_iter(ranges).join(",")
}
