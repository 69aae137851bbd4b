//! The process group of the command of `lock`.

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process_group, test_kill_process_group, waitpgid,
};
use std::time::Duration;

/// How often a process looks whether a group has ended. No call waits for that.
pub const POLL: Duration = Duration::from_millis(10);

/// A process group, by the id of its leader.
#[derive(Debug, Clone, Copy)]
pub struct Group(pub Pid);

impl Group {
    /// Sends a signal to all its processes.
    pub fn signal(self, signal: Signal) {
        // This fails only if no process is left that this user may signal.
        let _ = kill_process_group(self.0, signal);
    }

    /// Returns whether it has a process, which may be a zombie.
    pub fn exists(self) -> bool {
        test_kill_process_group(self.0) != Err(Errno::SRCH)
    }

    /// Removes the zombies in it that are children of this process.
    pub fn reap(self) {
        while let Ok(Some(_)) = waitpgid(self.0, WaitOptions::NOHANG) {}
    }
}
