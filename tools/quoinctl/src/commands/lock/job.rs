//! Runs the command of `lock` in a process group of its own, and ends that group if the lock is lost.
//!
//! Signals for quoinctl's group, such as those of Ctrl-C and Ctrl-Z, do not reach the command, so quoinctl forwards
//! them. If a calling script or the rest of a pipeline may need the terminal, too, the command gets it only when the
//! kernel has stopped it for using the terminal.

use super::group::{Group, POLL};
use super::terminal::Terminal;
use super::watchdog::Watchdog;
use crate::error::{CommandError, refusal};
use futures_util::stream::{self, BoxStream, SelectAll, StreamExt as _};
use quoin_client::LeaseLost;
use quoin_client::recipes::LockGuard;
use rustix::process::{
    Pid, Signal, WaitOptions, getpgrp, getpid, kill_current_process_group, waitpid,
};
use std::fs;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::pin::pin;
use std::process::{Command, ExitStatus};
use std::thread;
use std::time::Duration;
use tokio::select;
use tokio::signal::unix::{SignalKind, signal};

/// The longest time until the watchdog learns of a renewal.
const WATCHDOG_INTERVAL: Duration = Duration::from_millis(100);

type Signals = SelectAll<BoxStream<'static, Signal>>;

/// A command that runs under a lock.
pub struct Job<'g> {
    guard: &'g LockGuard,
    group: Group,
    watchdog: Watchdog,
    terminal: Terminal,
    signals: Signals,
    /// Whether quoinctl has forwarded a signal that asks the command to end.
    is_interrupted: bool,
}

/// Returns the mask of the signals that this process ignores, in which bit 0 stands for signal 1.
fn ignored_signals() -> io::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    u64::from_str_radix(mask.unwrap_or_default().trim(), 16).map_err(io::Error::other)
}

fn listen() -> io::Result<Signals> {
    // Under nohup these are ignored. Without a handler they stay so, also for the command.
    let ignored = ignored_signals()?;
    let optional = [Signal::HUP, Signal::QUIT].into_iter();
    let optional = optional.filter(|it| ignored & (1 << (it.as_raw() - 1)) == 0);
    let always = [
        Signal::CHILD,
        Signal::INT,
        Signal::TERM,
        Signal::TSTP,
        Signal::TTIN,
    ];
    let mut signals = Signals::new();
    for number in optional.chain(always) {
        let mut listener = signal(SignalKind::from_raw(number.as_raw()))?;
        let arrivals = stream::poll_fn(move |context| listener.poll_recv(context));
        signals.push(arrivals.map(move |()| number).boxed());
    }
    Ok(signals)
}

/// Returns whether an interactive shell has started quoinctl as a job of its own, outside of any pipeline.
fn is_alone_at_terminal() -> bool {
    getpgrp() == getpid() && io::stdin().is_terminal() && io::stdout().is_terminal()
}

impl<'g> Job<'g> {
    /// Starts the command. This must run within a runtime.
    pub fn start(
        command: &mut Command,
        kill_after: Duration,
        guard: &'g LockGuard,
    ) -> Result<Job<'g>, CommandError> {
        let mut watchdog = Watchdog::start(kill_after).map_err(|error| {
            refusal(format_args!(
                "/proc/self/exe: {error}; the command was not started, because quoinctl needs a \
                 second process to end it if quoinctl is killed"
            ))
        })?;
        let signals = listen().map_err(refusal)?;
        let program = command.get_program().display().to_string();
        // `Job::poll_command` waits for it, because `Child` does not report that it has stopped.
        let spawned = command
            .process_group(0)
            .spawn()
            .map(|it| Pid::from_child(&it));
        let group = Group(spawned.map_err(|error| refusal(format_args!("{program}: {error}")))?);
        watchdog.allow(group, guard.valid_until());
        let terminal = Terminal::open();
        // Some commands behave differently in the background.
        if is_alone_at_terminal() && terminal.give_to(group) {
            group.signal(Signal::CONT);
        }
        Ok(Job {
            guard,
            group,
            watchdog,
            terminal,
            signals,
            is_interrupted: false,
        })
    }

    /// Waits until the command ends. If the lock is lost first, ends the command and fails.
    pub async fn wait(mut self) -> Result<ExitStatus, CommandError> {
        let ended = self.supervise().await;
        // After a regular end, the processes that remain are meant to, such as a daemon that the command has started.
        let is_regular = ended.as_ref().is_ok_and(|status| status.code().is_some());
        if !is_regular || self.is_interrupted {
            self.watchdog.end_group(self.group);
        }
        self.terminal.take_from(self.group);
        ended.map_err(|loss| {
            refusal(format_args!(
                "the lock was lost while the command was running: {loss}"
            ))
        })
    }

    async fn supervise(&mut self) -> Result<ExitStatus, LeaseLost> {
        let mut lock_lost = pin!(self.guard.lost());
        loop {
            select! {
                biased;
                loss = &mut lock_lost => return Err(loss),
                Some(signal) = self.signals.next() => self.handle(signal),
                () = tokio::time::sleep(WATCHDOG_INTERVAL) => {}
            }
            let status = self.poll_command();
            // The watchdog may have ended the command before the timer of `lock_lost` has fired.
            if let Some(lost) = self.guard.loss_reason() {
                return Err(lost);
            }
            if let Some(status) = status {
                return Ok(status);
            }
            self.watchdog.allow(self.group, self.guard.valid_until());
        }
    }

    fn handle(&mut self, signal: Signal) {
        match signal {
            Signal::CHILD => {}
            // Another process of the pipeline has been stopped, because it reads the terminal.
            Signal::TTIN if self.terminal.take_from(self.group) => signal_own_group(Signal::CONT),
            Signal::TSTP | Signal::TTIN => self.suspend(),
            _ => {
                self.is_interrupted = true;
                self.group.signal(signal);
                // A stopped command could not handle the signal.
                self.group.signal(Signal::CONT);
            }
        }
    }

    /// Returns the command's status if it has ended. If it has stopped, does the job control that this calls for.
    fn poll_command(&self) -> Option<ExitStatus> {
        let changed = waitpid(
            Some(self.group.0),
            WaitOptions::NOHANG | WaitOptions::UNTRACED,
        );
        let (_, status) = changed.expect("the command is a child that nothing else waits for")?;
        let Some(signal) = status.stopping_signal() else {
            return Some(ExitStatus::from_raw(status.as_raw()));
        };
        let needs_terminal = [Signal::TTIN, Signal::TTOU]
            .map(Signal::as_raw)
            .contains(&signal);
        if needs_terminal && self.terminal.give_to(self.group) {
            self.group.signal(Signal::CONT);
        } else if needs_terminal || self.terminal.take_from(self.group) {
            // The shell notices a stop only in the group that it has started.
            signal_own_group(Signal::TSTP);
        }
        None
    }

    /// Stops the command and this process, until a shell continues this process.
    fn suspend(&self) {
        self.group.signal(Signal::TSTP);
        self.terminal.take_from(self.group);
        // SIGTSTP has a handler here. Unlike SIGSTOP, this signal has no effect if no shell could continue the process.
        nix::sys::signal::raise(nix::sys::signal::SIGTTOU).expect("the signal exists");
        // If it has had none, the command may stop again at once, which must not become a busy loop.
        thread::sleep(POLL);
        if self.guard.loss_reason().is_none() {
            self.group.signal(Signal::CONT);
        }
    }
}

fn signal_own_group(signal: Signal) {
    kill_current_process_group(signal).expect("a process may signal itself");
}
