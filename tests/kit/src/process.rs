//! Child processes that end with their test, and their logs.

use crate::wait::{PATIENCE, give_up, repeat_until, wait_for};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, thread};

/// How many of its last log lines a process prints when its test fails.
const PRINTED_LINES: usize = 100;

/// Runs a command that must succeed; returns its output.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Runs a shell script that must succeed.
#[track_caller]
pub fn run(script: &str) {
    succeed(Command::new("sh").args(["-ec", script]));
}

/// A child process, whose standard error is its log. When dropped, it is killed by its id; if the
/// test is failing, the end of its log is printed.
pub struct Process {
    child: Child,
    /// The command line.
    name: String,
    log: Arc<Log>,
    /// Set once the process was waited for. From then on, its id may belong to another process.
    status: Option<ExitStatus>,
}

#[derive(Default)]
struct Log {
    state: Mutex<LogState>,
    changed: Condvar,
}

#[derive(Default)]
struct LogState {
    lines: Vec<String>,
    /// The number of lines that earlier waits have passed.
    read: usize,
    is_closed: bool,
}

impl Log {
    fn collect(&self, pipe: ChildStderr) {
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line).into_owned();
            self.lock().lines.push(line);
            self.changed.notify_all();
        }
        self.lock().is_closed = true;
        self.changed.notify_all();
    }

    /// Ignores poisoning, because the log is printed after a panic.
    fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `is_done` returns true; returns false if `limit` passes first.
    fn wait(&self, limit: Duration, mut is_done: impl FnMut(&mut LogState) -> bool) -> bool {
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), limit, |log| !is_done(log));
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }
}

impl Process {
    /// Starts a command. Its standard input and output stay as the command has them.
    #[track_caller]
    pub fn start(command: &mut Command) -> Process {
        let name = format!("{command:?}");
        let mut child = command.stderr(Stdio::piped()).spawn().expect(&name);
        let (pipe, log) = (child.stderr.take().expect("a pipe"), Arc::<Log>::default());
        let collecting = Arc::clone(&log);
        thread::spawn(move || collecting.collect(pipe));
        Process {
            child,
            name,
            log,
            status: None,
        }
    }

    /// Returns the id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Takes the standard input, which the command must have piped.
    pub fn take_stdin(&mut self) -> ChildStdin {
        self.child.stdin.take().expect("the input is a pipe")
    }

    /// Takes the standard output, which the command must have piped.
    pub fn take_stdout(&mut self) -> ChildStdout {
        self.child.stdout.take().expect("the output is a pipe")
    }

    /// Returns all that the process has logged so far.
    pub fn log(&self) -> String {
        let log = self.log.lock();
        log.lines.iter().flat_map(|line| [line, "\n"]).collect()
    }

    /// Returns the lines up to the one that the last wait has found, and the lines after it.
    pub(crate) fn read_and_unread_lines(&self) -> (Vec<String>, Vec<String>) {
        let log = self.log.lock();
        let (read, unread) = log.lines.split_at(log.read);
        (read.to_vec(), unread.to_vec())
    }

    /// Waits for a log line that contains `what`, and returns it. The search begins after the line
    /// that the previous call has returned.
    #[track_caller]
    pub fn wait_for_log(&self, what: &str) -> String {
        let Some(line) = self.wait_for_log_or_end(what) else {
            panic!("the process has ended without logging '{what}'");
        };
        line
    }

    /// Like `wait_for_log`, but returns `None` if the process ends first.
    #[track_caller]
    pub fn wait_for_log_or_end(&self, what: &str) -> Option<String> {
        let mut found = None;
        let is_done = self.log.wait(PATIENCE, |log| {
            while found.is_none() && log.read < log.lines.len() {
                found = log
                    .lines
                    .get(log.read)
                    .filter(|line| line.contains(what))
                    .cloned();
                log.read += 1;
            }
            found.is_some() || log.is_closed
        });
        if !is_done {
            give_up(&format!("the process logs '{what}'"), "");
        }
        found
    }

    /// Waits until the whole log contains `what` at least `times` times, whatever was awaited before.
    #[track_caller]
    pub fn wait_until_logged(&self, what: &str, times: usize) {
        let (mut searched, mut count) = (0, 0);
        self.log.wait(PATIENCE, |log| {
            let lines = log.lines[searched..].iter();
            count += lines.flat_map(|line| line.matches(what)).count();
            searched = log.lines.len();
            count >= times || log.is_closed
        });
        assert!(
            count >= times,
            "'{what}' was logged {count} times, not {times}"
        );
    }

    /// Returns the name of each thread.
    pub fn thread_names(&self) -> Vec<String> {
        let tasks = fs::read_dir(format!("/proc/{}/task", self.id())).expect("it runs");
        let names =
            tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("comm")).ok());
        names.map(|name| name.trim().to_owned()).collect()
    }

    /// Sends the process a signal.
    #[track_caller]
    pub fn signal(&self, signal: i32) {
        assert_eq!(self.status, None, "the process has ended");
        let pid = i32::try_from(self.id()).expect("a process id");
        // SAFETY: the child has not been waited for, so no other process can have its id.
        assert_eq!(unsafe { libc::kill(pid, signal) }, 0);
    }

    /// Sends SIGSTOP, and returns when all threads stand still.
    pub fn freeze(&self) {
        self.signal(libc::SIGSTOP);
        repeat_until("all threads stand still", || {
            thread::yield_now();
            self.is_frozen()
        });
    }

    /// Lets a frozen process continue.
    pub fn resume(&self) {
        self.signal(libc::SIGCONT);
    }

    /// Returns whether all threads stand still.
    pub(crate) fn is_frozen(&self) -> bool {
        let runs = |thread: std::io::Result<fs::DirEntry>| {
            let stat = fs::read_to_string(thread.expect("a thread").path().join("stat"));
            // A thread that has ended meanwhile does not run either.
            stat.is_ok_and(|stat| {
                !stat
                    .rsplit_once(") ")
                    .expect("a state")
                    .1
                    .starts_with(['T', 'Z'])
            })
        };
        let threads = fs::read_dir(format!("/proc/{}/task", self.id()));
        !threads.is_ok_and(|mut threads| threads.any(runs))
    }

    /// Returns whether the process has not ended.
    pub fn is_running(&mut self) -> bool {
        self.status = self.child.try_wait().expect("the process is ours");
        self.status.is_none()
    }

    /// Sends SIGKILL, so that the process cannot finish anything, and waits for its end.
    pub fn kill(&mut self) {
        self.child.kill().expect("the process is ours");
        self.status = Some(self.child.wait().expect("the process is ours"));
    }

    /// Sends SIGTERM, and waits as [`Process::wait`] does.
    #[track_caller]
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal(libc::SIGTERM);
        self.wait()
    }

    /// Waits until the process has ended and its log is complete. Its own children must end, too, if
    /// they share the log.
    #[track_caller]
    pub fn wait(&mut self) -> ExitStatus {
        if !self.log.wait(PATIENCE, |log| log.is_closed) {
            give_up("the process ends", "");
        }
        let status = wait_for("the process ends", || {
            self.child.try_wait().expect("the process is ours")
        });
        *self.status.insert(status)
    }

    /// Returns the size of the process's memory in KiB.
    pub fn resident_kib(&self) -> u64 {
        self.memory().resident_kib()
    }

    /// Returns a handle that reads the size of the process's memory, also from another thread.
    pub fn memory(&self) -> Memory {
        Memory(self.id())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let status = self.child.wait();
        if thread::panicking() {
            // The last lines may still be in the pipe.
            self.log.wait(Duration::from_secs(1), |log| log.is_closed);
            let lines = &self.log.lock().lines;
            let last = lines[lines.len().saturating_sub(PRINTED_LINES)..].join("\n");
            let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
            eprintln!("--- {} ({status}) has logged:\n{last}", self.name);
        }
    }
}

/// Reads the memory size of a running process.
#[derive(Clone, Copy)]
pub struct Memory(u32);

impl Memory {
    /// Returns the size in KiB.
    pub fn resident_kib(self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0));
        status
            .expect("the process runs")
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:"))
            .and_then(|rest| rest.split_whitespace().next()?.parse().ok())
            .expect("the kernel reports RssAnon")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Process {
        Process::start(Command::new("sh").args(["-c", script]))
    }

    #[test]
    fn each_wait_continues_after_the_line_that_the_last_one_has_found() {
        let mut process = shell(r"printf 'a 1\n\377\na 2\n' >&2; exit 3");
        assert_eq!(process.wait_for_log("a"), "a 1");
        assert_eq!(process.wait_for_log("a"), "a 2");
        assert_eq!(process.wait_for_log_or_end("a"), None);
        process.wait_until_logged("a", 2);
        assert_eq!(process.wait().code(), Some(3));
        assert_eq!(process.log(), "a 1\n\u{fffd}\na 2\n");
    }

    #[test]
    fn a_frozen_process_ends_when_it_is_dropped() {
        let mut process = shell("exec sleep 600");
        process.freeze();
        process.resume();
        assert!(process.is_running() && !process.is_frozen());
        process.freeze();
        let id = process.id();
        drop(process);
        assert!(fs::metadata(format!("/proc/{id}")).is_err());
    }
}
