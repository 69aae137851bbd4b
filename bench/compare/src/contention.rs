//! What keeps a server from the CPU: busy processes, or a quota.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU32, Ordering};

/// The hierarchy of cgroup v1 that limits CPU time.
const CGROUP_V1: &str = "/sys/fs/cgroup/cpu";
/// The only hierarchy of cgroup v2.
const CGROUP_V2: &str = "/sys/fs/cgroup";

/// What keeps the servers from the CPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contention {
    /// This many processes that never sleep.
    Processes(usize),
    /// A quota of half a core for each server.
    Quota,
}

/// Processes that never sleep. They end when this is dropped, or with this process.
pub struct BusyProcesses(Vec<Child>);

impl BusyProcesses {
    pub fn start(count: usize) -> Result<BusyProcesses, String> {
        let mut started = BusyProcesses(Vec::new());
        for _ in 0..count {
            let mut command = Command::new("sh");
            let child = command
                .args(["-c", "while kill -0 $PPID; do :; done"])
                .spawn();
            started
                .0
                .push(child.map_err(|error| format!("sh: {error}"))?);
        }
        Ok(started)
    }
}

impl Drop for BusyProcesses {
    fn drop(&mut self) {
        for child in &mut self.0 {
            // The process may already have ended.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// A cgroup with a quota of half a core, as a container with a CPU limit of 500m has; removed when this is dropped.
#[derive(Debug)]
pub struct CpuQuota {
    cgroup: PathBuf,
}

impl CpuQuota {
    pub fn create() -> Result<CpuQuota, String> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let (root, file) = if Path::new(CGROUP_V1).join("cpu.cfs_quota_us").exists() {
            (CGROUP_V1, "cpu.cfs_quota_us")
        } else {
            (CGROUP_V2, "cpu.max")
        };
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let cgroup = Path::new(root).join(format!("quoin-quota-{}-{number}", std::process::id()));
        let failed = |error| {
            format!("this row needs root, and the cgroup controller 'cpu' in {root}: {error}")
        };
        fs::create_dir(&cgroup).map_err(failed)?;
        let quota = CpuQuota { cgroup };
        // These are microseconds of each period, which lasts 100 ms.
        // The file is not created, because the directory may be no cgroup.
        let limit = File::options().write(true).open(quota.cgroup.join(file));
        limit
            .and_then(|mut limit| limit.write_all(b"50000"))
            .map_err(failed)?;
        Ok(quota)
    }

    /// Returns a command that runs a program in the cgroup from its start, when servers choose their threads.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0/cgroup.procs" && exec "$@""#]);
        command.arg(&self.cgroup).arg(program);
        command
    }
}

impl Drop for CpuQuota {
    fn drop(&mut self) {
        // An empty cgroup that is left does no harm.
        let _ = fs::remove_dir(&self.cgroup);
    }
}
