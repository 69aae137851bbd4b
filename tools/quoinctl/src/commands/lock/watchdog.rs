//! A second process that ends the command of `lock`, even if quoinctl is killed or stopped.
//!
//! quoinctl sends it a [`Permission`] after each renewal. The watchdog ends the command's process group when the last
//! one expires, or when its input ends. quoinctl closes the input when the lock is lost, and the kernel does so when
//! quoinctl dies.

use super::group::{Group, POLL};
use crate::credentials::child;
use crate::signals::catch_signals;
use rustix::process::{Pid, Signal, getpid, set_child_subreaper};
use rustix::time::{ClockId, clock_gettime};
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ExitCode, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// The name under which quoinctl runs as the watchdog. A subcommand would appear in the shells' completions.
pub const NAME: &str = "quoinctl-lock-watchdog";

/// Lets a process group run for some time. It travels as a line of three numbers, with the times in nanoseconds.
struct Permission {
    group: Group,
    /// A [`monotonic_time`].
    until: Duration,
    /// The time between SIGTERM and SIGKILL.
    kill_after: Duration,
}

impl Permission {
    fn encode(&self) -> String {
        let [until, kill_after] = [self.until, self.kill_after].map(|it| it.as_nanos());
        format!("{} {until} {kill_after}\n", self.group.0.as_raw_pid())
    }

    fn decode(line: &str) -> Option<Permission> {
        let mut words = line.split(' ');
        // For `kill`, the group 1 means all processes.
        let id = words.next()?.parse().ok().filter(|id| *id > 1)?;
        let mut time = || words.next()?.parse().ok().map(Duration::from_nanos);
        Some(Permission {
            group: Group(Pid::from_raw(id)?),
            until: time()?,
            kill_after: time()?,
        })
    }
}

/// quoinctl's handle of the watchdog. Dropping it ends the watchdog, and leaves the group alone.
pub struct Watchdog {
    process: Child,
    kill_after: Duration,
    /// The last deadline that it has received.
    deadline: Option<Instant>,
}

impl Watchdog {
    /// Starts the process, which has no group to guard yet.
    pub fn start(kill_after: Duration) -> io::Result<Watchdog> {
        // This path leads to the running program even after an upgrade has replaced its file.
        let process = child("/proc/self/exe")
            .arg0(NAME)
            // A signal for quoinctl's whole group must not reach it.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Watchdog {
            process,
            kill_after,
            deadline: None,
        })
    }

    /// Lets a group run until `deadline`.
    pub fn allow(&mut self, group: Group, deadline: Instant) {
        if self.deadline.replace(deadline) != Some(deadline)
            && let Some(input) = &mut self.process.stdin
        {
            // In this order, the watchdog never acts before quoinctl counts the lock as lost.
            let left = deadline.saturating_duration_since(Instant::now());
            let permission = Permission {
                group,
                until: monotonic_time() + left,
                kill_after: self.kill_after,
            };
            // If somebody has killed the watchdog, `end_group` still ends the group.
            let _ = input.write_all(permission.encode().as_bytes());
        }
    }

    /// Makes the watchdog end the group, and waits until it has.
    pub fn end_group(&mut self, group: Group) {
        // A zombie keeps its group in existence, and process 1 of a container may never reap an orphan. If this call
        // fails, the wait at worst lasts until SIGKILL.
        let _ = set_child_subreaper(Some(getpid()));
        drop(self.process.stdin.take());
        while let Ok(None) = self.process.try_wait() {
            group.reap();
            thread::sleep(POLL);
        }
        if !self.process.wait().is_ok_and(|status| status.success()) {
            group.signal(Signal::KILL);
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // These fail only if it has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the time of [`Instant`]'s clock, in a form that another process can read.
fn monotonic_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// The main function of the watchdog.
pub fn run() -> ExitCode {
    // A service manager sends SIGTERM to all processes at once, and the command may outlive that. If this fails, the
    // watchdog is still of use in all other cases.
    let _ = catch_signals();
    let (sender, permissions) = mpsc::channel();
    thread::spawn(move || {
        let lines = io::stdin().lines();
        let mut input = lines.map_while(|line| Permission::decode(&line.ok()?));
        input.try_for_each(|permission| sender.send(permission))
    });
    let Ok(mut last) = permissions.recv() else {
        return ExitCode::SUCCESS;
    };
    while let Ok(next) = permissions.recv_timeout(last.until.saturating_sub(monotonic_time())) {
        last = next;
    }
    let group = last.group;
    group.signal(Signal::TERM);
    // A stopped process could not handle SIGTERM.
    group.signal(Signal::CONT);
    let began = Instant::now();
    while group.exists() {
        if began.elapsed() >= last.kill_after {
            group.signal(Signal::KILL);
            break;
        }
        thread::sleep(POLL);
    }
    ExitCode::SUCCESS
}
