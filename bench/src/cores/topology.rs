//! The CPUs that this process can use, grouped by physical core.

use std::collections::BTreeMap;
use std::fs;

/// The usable CPUs of a physical core: one, or several SMT siblings.
pub type Core = Vec<usize>;

/// The usable part of a machine.
#[derive(Debug)]
pub struct Topology {
    /// The physical cores, socket by socket.
    pub cores: Vec<Core>,
}

impl Topology {
    /// Reads the CPUs that the affinity and the cgroup's CPU quota allow. Without sysfs, each CPU counts
    /// as a physical core.
    pub fn read() -> Topology {
        let mut cores: BTreeMap<_, Core> = BTreeMap::new();
        for cpu in crate::os::cores() {
            let socket = first_number(cpu, "physical_package_id");
            let first_sibling = first_number(cpu, "thread_siblings_list").unwrap_or(cpu);
            cores.entry((socket, first_sibling)).or_default().push(cpu);
        }
        let quota = std::thread::available_parallelism().map_or(usize::MAX, usize::from);
        Topology::new(cores.into_values().collect(), quota)
    }

    /// Keeps at most `quota` CPUs, on as many physical cores as possible.
    pub fn new(mut cores: Vec<Core>, quota: usize) -> Topology {
        let mut kept = cpus(&cores);
        kept.truncate(quota);
        for core in &mut cores {
            core.retain(|cpu| kept.contains(cpu));
        }
        cores.retain(|core| !core.is_empty());
        Topology { cores }
    }
}

/// Returns the CPUs of some cores: first one of each core, then their siblings.
pub fn cpus(cores: &[Core]) -> Vec<usize> {
    let siblings = cores.iter().map(Vec::len).max().unwrap_or(0);
    let nth_of_each = |nth: usize| cores.iter().filter_map(move |core| core.get(nth).copied());
    (0..siblings).flat_map(nth_of_each).collect()
}

/// Reads the first number in one of a CPU's topology files.
fn first_number(cpu: usize, file: &str) -> Option<usize> {
    let path = format!("/sys/devices/system/cpu/cpu{cpu}/topology/{file}");
    let text = fs::read_to_string(path).ok()?;
    text.trim().split([',', '-']).next()?.parse().ok()
}
