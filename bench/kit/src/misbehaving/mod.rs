//! Clients that misbehave, and a neighbour that uses the same server meanwhile.
//!
//! The tests in `tests/conformance/abuse` run them, and check that the neighbour is
//! served and memory stays bounded. The rows `neighbour-…` of the comparison measure how long the
//! neighbour waits. Both run these clients only against servers that they have started.

pub mod calls;
pub mod crowds;
pub mod floods;
pub mod frames;
pub mod neighbour;
pub mod progress;
pub mod requests;
pub mod sockets;
pub mod unread;
pub mod watches;

use std::any::Any;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::PATIENCE;
pub use crate::Result;

/// Connections and calls that stay open until this is dropped.
pub type Held = Box<dyn Any>;

/// How long connections are held, and also how long the server is observed after they are closed.
const HOLD: Duration = Duration::from_secs(2);

/// The shortest time for which a request is repeated.
const REPEAT: Duration = Duration::from_secs(3);

/// The fewest puts that the neighbour makes while a request is repeated. With fewer, the 99th
/// percentile would be the single put that waits until a delete of everything is applied.
const PUTS_MIN: usize = 300;

/// The time that a put stands for; see [`Pace`].
const TIME_PER_PUT: Duration = Duration::from_millis(20);

/// A client that misbehaves, with the server that it needs.
#[derive(Clone, Copy)]
pub struct Misbehaviour {
    /// What the client does.
    pub name: &'static str,
    /// Additional flags of the server.
    pub flags: &'static [&'static str],
    /// Fills the store.
    pub prepare: fn(SocketAddr) -> Result<()>,
    /// What it does to the prepared server.
    pub action: Action,
}

/// What a misbehaving client does, and for how long.
#[derive(Clone, Copy)]
pub enum Action {
    /// Ends by itself.
    Once(fn(SocketAddr, Pace<'_>) -> Result<()>),
    /// Is repeated for some seconds.
    Repeat(fn(SocketAddr) -> Result<()>),
    /// Opens connections, which stay open for a while and then close all at once.
    Hold(fn(SocketAddr) -> Result<Held>),
}

impl Misbehaviour {
    /// Returns a client of an empty server with the usual flags.
    pub const fn new(name: &'static str, action: Action) -> Misbehaviour {
        Misbehaviour {
            name,
            flags: &[],
            prepare: |_| Ok(()),
            action,
        }
    }

    /// Returns the same client for a store that `prepare` fills.
    pub const fn after(self, prepare: fn(SocketAddr) -> Result<()>) -> Misbehaviour {
        Misbehaviour { prepare, ..self }
    }

    /// Returns the same client for a server with additional flags.
    pub const fn with_flags(self, flags: &'static [&'static str]) -> Misbehaviour {
        Misbehaviour { flags, ..self }
    }

    /// Runs the client against a prepared server. `puts` counts the puts of the neighbour.
    pub fn run(&self, server: SocketAddr, puts: &AtomicUsize) -> Result<()> {
        let pace = Pace {
            puts,
            is_timed: true,
        };
        self.run_at(pace, server)
    }

    /// Like `run`, at any pace.
    pub fn run_at(&self, pace: Pace<'_>, server: SocketAddr) -> Result<()> {
        match self.action {
            Action::Once(act) => act(server, pace),
            Action::Repeat(act) => {
                pace.repeat(REPEAT, || act(server))?;
                while pace.is_timed && pace.puts.load(Ordering::Relaxed) < PUTS_MIN {
                    act(server)?;
                }
                Ok(())
            }
            Action::Hold(act) => {
                let held = act(server)?;
                pace.pause(HOLD)?;
                drop(held);
                pace.pause(HOLD)
            }
        }
    }
}

/// Decides when a phase of a client ends. A measurement gives each phase a time. A test counts the
/// neighbour's puts instead: the server takes turns between its clients, so the puts show its progress
/// on a machine of any speed.
#[derive(Clone, Copy)]
pub struct Pace<'a> {
    /// Counts the puts of the neighbour.
    pub puts: &'a AtomicUsize,
    /// Without this, a phase lasts for one put per `TIME_PER_PUT` of its length.
    pub is_timed: bool,
}

impl Pace<'_> {
    /// Begins a phase; the returned function tells whether it continues.
    pub fn begin(self, length: Duration) -> impl Fn() -> bool {
        let began = Instant::now();
        let puts = move || self.puts.load(Ordering::Relaxed);
        let enough = puts().saturating_add(length.div_duration_f32(TIME_PER_PUT) as usize);
        move || {
            if self.is_timed {
                began.elapsed() < length
            } else {
                puts() < enough
            }
        }
    }

    /// Repeats a costly action for a phase, at least once. Each put is slow meanwhile, so a test waits
    /// for fewer of them.
    fn repeat(self, length: Duration, act: impl FnMut() -> Result<()>) -> Result<()> {
        self.fill(if self.is_timed { length } else { length / 4 }, act)
    }

    fn fill(self, length: Duration, mut act: impl FnMut() -> Result<()>) -> Result<()> {
        let began = Instant::now();
        let goes_on = self.begin(length);
        act()?;
        while goes_on() {
            ensure(began.elapsed() < PATIENCE, "the neighbour is not served")?;
            act()?;
        }
        Ok(())
    }

    /// Lets the server work for a phase.
    pub fn pause(self, length: Duration) -> Result<()> {
        self.fill(length, || {
            thread::sleep(Duration::from_millis(5));
            Ok(())
        })
    }
}

/// Returns an error with this text unless the condition holds.
pub fn ensure(holds: bool, otherwise: &str) -> Result<()> {
    holds.then_some(()).ok_or_else(|| otherwise.into())
}
