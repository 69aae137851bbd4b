//! Chooses which server to try next and when, and collects the errors of failed attempts.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot::{self, error::TryRecvError};

use super::time_after::time_after;
use crate::{ClientError, ClientOptions, Unreachable, raw::Receiver};

/// Applications filter their logs by this name, so it does not follow the path of the module.
const LOG_TARGET: &str = "quoin::client::shared::dialer";

/// A deadline does not shorten a pause below this.
const HURRIED_PAUSE: Duration = Duration::from_millis(200);

/// After this part of [`ClientOptions::connect_timeout`], another server is tried as well.
const HEAD_START_DIVISOR: u32 = 20;

/// An attempt reports its own timeout. If it has not done so this long after its limit, its runtime does not run.
const REPORT_TIME_MAX: Duration = Duration::from_secs(1);

/// The result of an attempt: a socket, and a receiver that has read the server's preamble.
pub type Opened<S> = Result<(S, Receiver), ClientError>;

/// An attempt to connect, for the task or thread that makes it in the background.
#[derive(Debug)]
pub struct Dial {
    pub address: Arc<str>,
    pub limit: Instant,
    /// Closed when another attempt has succeeded, or the dialer is dropped. Nothing is sent on it.
    pub wanted: oneshot::Sender<()>,
}

/// The dialer's side of a [`Dial`].
#[derive(Debug)]
struct Running {
    address: Arc<str>,
    /// When the dialer stops waiting for the result.
    lost_at: Instant,
    wanted: oneshot::Receiver<()>,
}

/// The servers of a client, tried in turn, with pauses that grow while none of them works.
///
/// A server that is slow to answer may be frozen, or only far away. So its attempt goes on while the other
/// servers are tried, and the first connection wins.
///
/// The first failure after a success is logged at once, because the calls that wait for a
/// connection may wait for a long time.
#[derive(Debug)]
pub struct Dialer {
    /// The servers, each as `host:port` or as a URL.
    addresses: Arc<[Arc<str>]>,
    /// The index of the next address to try.
    next: usize,
    /// The address that was tried last, or is being tried.
    last: Option<Arc<str>>,
    /// The server of the last connection. It is tried only in its turn, because it may accept connections
    /// faster than the others, and still have no leader.
    left: Option<Arc<str>>,
    running: Vec<Running>,
    /// The servers to try while attempts are running, the first one last, and when that one is due.
    alternatives: Vec<Arc<str>>,
    alternative_at: Option<Instant>,
    /// Whether the next attempt gets no alternatives.
    insists: bool,
    /// The number of failed attempts in a row, and the time of the first of them.
    attempts: u32,
    failing_since: Option<Instant>,
    /// The last error of each address, from the failed attempts in a row. Temporary errors come
    /// last, because [`ClientError::root`] returns the last one.
    errors: Vec<ClientError>,
    pause: Option<Instant>,
    /// When the pause began.
    paused_at: Option<Instant>,
}

impl Dialer {
    pub fn new(addresses: &Arc<[Arc<str>]>) -> Dialer {
        Dialer {
            addresses: Arc::clone(addresses),
            next: 0,
            last: None,
            left: None,
            running: Vec::new(),
            alternatives: Vec::new(),
            alternative_at: None,
            insists: false,
            attempts: 0,
            failing_since: None,
            errors: Vec::new(),
            pause: None,
            paused_at: None,
        }
    }

    /// Whether an attempt is running.
    pub fn is_dialling(&self) -> bool {
        !self.running.is_empty()
    }

    /// Returns when to call [`Dialer::begin_attempt`] if no attempt ends before. With the `deadline` of a call,
    /// a pause is short enough to try each server a few times.
    pub fn due_at(
        &mut self,
        deadline: Option<Instant>,
        now: Instant,
        options: &ClientOptions,
    ) -> Instant {
        self.end_lost_attempts(now, options);
        if let Some(lost_at) = self.running.iter().map(|it| it.lost_at).min() {
            return self.alternative_at.map_or(lost_at, |at| at.min(lost_at));
        }
        let pause = match deadline {
            Some(deadline) => self.pause_before(deadline, options),
            None => self.pause,
        };
        pause.unwrap_or(now)
    }

    fn pause_before(&self, deadline: Instant, options: &ClientOptions) -> Option<Instant> {
        let began = self.paused_at?;
        let attempts = 4 * self.addresses.len().max(1) as u32;
        let share = deadline.saturating_duration_since(began) / attempts;
        Some(self.pause?.min(time_after(
            began,
            share.max(HURRIED_PAUSE).max(options.backoff_min),
        )))
    }

    /// Counts the attempts as failed whose runtime has stopped or was shut down.
    fn end_lost_attempts(&mut self, now: Instant, options: &ClientOptions) {
        for mut attempt in std::mem::take(&mut self.running) {
            if now < attempt.lost_at && attempt.wanted.try_recv() == Err(TryRecvError::Empty) {
                self.running.push(attempt);
            } else {
                let error = ClientError::io(io::ErrorKind::ConnectionAborted);
                self.record_failure(&error.at(&attempt.address), now, options);
            }
        }
    }

    /// Returns the attempt that is due. Pass its result to [`Dialer::record_attempt`].
    ///
    /// In the first round, all servers share the time for one attempt. Otherwise a silent server would
    /// keep the client for long from one that has refused it during a restart.
    pub fn begin_attempt(
        &mut self,
        now: Instant,
        options: &ClientOptions,
    ) -> Result<Dial, ClientError> {
        let address = match self.alternatives.pop() {
            Some(address) if self.is_dialling() => address,
            _ => {
                let address = self.next_address()?;
                let (before, after) = self.addresses.split_at(self.next);
                let others = after.iter().chain(before).rev();
                let others = others.filter(|it| **it != address && Some(*it) != self.left.as_ref());
                self.alternatives.clear();
                if !std::mem::take(&mut self.insists) {
                    self.alternatives.extend(others.cloned());
                }
                address
            }
        };
        let head_start = options.connect_timeout / HEAD_START_DIVISOR;
        self.alternative_at = self
            .alternatives
            .last()
            .map(|_| time_after(now, head_start));
        let servers = u32::try_from(self.addresses.len()).unwrap_or(u32::MAX);
        let timeout = if self.attempts < servers {
            options.connect_timeout / servers
        } else {
            options.connect_timeout
        };
        let limit = time_after(now, timeout);
        let (sender, receiver) = oneshot::channel();
        self.running.push(Running {
            address: Arc::clone(&address),
            lost_at: limit + REPORT_TIME_MAX,
            wanted: receiver,
        });
        Ok(Dial {
            address,
            limit,
            wanted: sender,
        })
    }

    /// Returns the address whose turn it is, or an error if there is none.
    pub fn next_address(&mut self) -> Result<Arc<str>, ClientError> {
        let Some(address) = self.addresses.get(self.next) else {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "no endpoints given").into());
        };
        self.next = (self.next + 1) % self.addresses.len();
        self.last = Some(Arc::clone(address));
        Ok(Arc::clone(address))
    }

    /// Makes the next attempt go to this server.
    pub fn prefer(&mut self, address: &Arc<str>) {
        let position = self.addresses.iter().position(|it| it == address);
        self.next = position.expect("it is one of the client's servers");
    }

    /// Like [`Dialer::prefer`], if a faster connection to another server would be of no use.
    pub fn insist_on(&mut self, address: &Arc<str>) {
        self.prefer(address);
        self.insists = true;
    }

    /// Records the result of an attempt, and returns it with the server's address in its error. Returns `None`
    /// if the dialer no longer waits for that attempt.
    pub fn record_attempt<T>(
        &mut self,
        dial: &Dial,
        opened: Result<T, ClientError>,
        now: Instant,
        options: &ClientOptions,
    ) -> Option<Result<T, ClientError>> {
        if dial.wanted.is_closed() {
            return None;
        }
        let opened = opened.map_err(|error| error.at(&dial.address));
        match &opened {
            Err(error) => {
                self.running.retain(|it| it.address != dial.address);
                self.record_failure(error, now, options);
            }
            Ok(_) => {
                self.running.clear();
                if self.attempts > 0 {
                    log::info!(target: LOG_TARGET, "connected after {} failed attempts", self.attempts);
                }
                // The pause before the next attempt, in case the new connection breaks at once.
                let pause = options.backoff(self.attempts.saturating_add(1));
                self.paused_at = Some(now);
                self.pause = Some(time_after(now, pause));
            }
        }
        Some(opened)
    }

    /// Records that a connection broke. If it has not `served` any request, this counts as a failed
    /// attempt.
    pub fn record_disconnect(
        &mut self,
        served: bool,
        error: &ClientError,
        now: Instant,
        options: &ClientOptions,
    ) {
        // After a search for the leader, the next address may be the one that has just failed.
        if self.addresses.get(self.next).map(|next| &**next) == error.address() {
            self.next = (self.next + 1) % self.addresses.len();
        }
        self.left = error.address().map(Arc::from);
        if served {
            self.attempts = 0;
            self.failing_since = None;
            self.errors.clear();
        } else {
            self.record_failure(error, now, options)
        }
    }

    fn record_failure(&mut self, error: &ClientError, now: Instant, options: &ClientOptions) {
        self.failing_since.get_or_insert(now);
        self.attempts = self.attempts.saturating_add(1);
        self.paused_at = Some(now);
        self.pause = Some(time_after(now, options.backoff(self.attempts)));
        self.errors
            .retain(|before| before.address() != error.address());
        let at = if error.is_lasting() {
            0
        } else {
            self.errors.len()
        };
        self.errors.insert(at, error.clone());
        match self.attempts {
            // Not logged, because the caller receives this error.
            _ if self.is_hopeless() => {}
            1 => log::warn!(target: LOG_TARGET, "no usable connection: {error}; trying again"),
            attempts => log::debug!(
                target: LOG_TARGET,
                "no usable connection after {attempts} attempts: {error}"
            ),
        }
    }

    /// Whether further attempts are pointless, because the last attempt at each server has failed
    /// with a lasting error. One unusable address does not keep a client from the other servers.
    pub fn is_hopeless(&self) -> bool {
        let is_unusable = |address: &Arc<str>| {
            let mut lasting = self.errors.iter().filter(|error| error.is_lasting());
            lasting.any(|error| error.address() == Some(&**address))
        };
        self.addresses.iter().all(is_unusable)
    }

    /// Returns why there is no connection.
    pub fn error(&self, now: Instant) -> ClientError {
        let Some(since) = self.failing_since else {
            // The first attempt is still in progress.
            return match &self.last {
                Some(address) => ClientError::Deadline.at(address),
                None => ClientError::Deadline,
            };
        };
        let mut errors = self.errors.clone();
        let first_temporary = errors.partition_point(ClientError::is_lasting);
        for Running { address, .. } in &self.running {
            // A server's previous error, such as "connection refused", tells the user more.
            if errors.iter().all(|it| it.address() != Some(&**address)) {
                let error = ClientError::io(io::ErrorKind::TimedOut);
                errors.insert(first_temporary, error.at(address));
            }
        }
        ClientError::Unreachable(Arc::new(Unreachable {
            errors,
            attempts: self.attempts,
            elapsed: now.saturating_duration_since(since),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A dialer with the default options, and its clock.
    struct Clocked {
        dialer: Dialer,
        now: Instant,
    }

    impl Clocked {
        fn new(addresses: &[&str]) -> Clocked {
            let addresses: Arc<[Arc<str>]> =
                addresses.iter().copied().map(Arc::<str>::from).collect();
            Clocked {
                dialer: Dialer::new(&addresses),
                now: Instant::now(),
            }
        }

        /// Lets the time pass until an attempt is due, and begins it.
        fn next(&mut self) -> Dial {
            let options = ClientOptions::default();
            loop {
                let due_at = self.dialer.due_at(None, self.now, &options);
                if due_at <= self.now {
                    let dial = self.dialer.begin_attempt(self.now, &options);
                    return dial.expect("there is a server");
                }
                self.now = due_at;
            }
        }

        /// Returns whether the result counts.
        fn record(&mut self, dial: &Dial, opened: Result<(), io::ErrorKind>) -> bool {
            let (opened, options) = (opened.map_err(ClientError::io), ClientOptions::default());
            let recorded = self.dialer.record_attempt(dial, opened, self.now, &options);
            recorded.is_some()
        }
    }

    #[test]
    fn each_silent_server_delays_the_next_by_its_head_start_and_the_first_connection_wins() {
        let mut test = Clocked::new(&["a:1", "b:1", "c:1"]);
        let begun = test.now;
        let dials = [(); 3].map(|()| test.next());
        let addresses = dials.each_ref().map(|it| &*it.address);
        assert_eq!(addresses, ["a:1", "b:1", "c:1"]);
        assert_eq!(test.now - begun, Duration::from_millis(500));
        assert!(test.record(&dials[1], Ok(())));
        assert!(dials.iter().all(|it| it.wanted.is_closed()));
        assert!(!test.record(&dials[0], Ok(())));
    }

    #[test]
    fn the_server_that_was_left_is_tried_only_after_the_others_have_failed() {
        let mut test = Clocked::new(&["a:1", "b:1"]);
        let first = test.next();
        test.record(&first, Ok(()));
        let error = ClientError::io(io::ErrorKind::TimedOut).at(&first.address);
        let options = ClientOptions::default();
        test.dialer
            .record_disconnect(true, &error, test.now, &options);
        let (other, again) = (test.next(), test.next());
        assert_eq!([&*other.address, &*again.address], ["b:1", "a:1"]);
        // The other attempt has never reported, as if its runtime had stopped.
        assert!(test.now > other.limit && other.wanted.is_closed());
    }

    #[test]
    fn an_attempt_whose_task_was_dropped_is_repeated_before_its_limit() {
        let mut test = Clocked::new(&["a:1"]);
        let limit = test.next().limit;
        test.next();
        assert!(test.now < limit);
    }

    #[test]
    fn a_running_attempt_appears_in_the_error_unless_its_server_has_failed_before() {
        let mut test = Clocked::new(&["a:1", "b:1"]);
        let refused = test.next();
        test.record(&refused, Err(io::ErrorKind::ConnectionRefused));
        let _running = [test.next(), test.next()];
        let text = test.dialer.error(test.now).to_string();
        let expected = " s: b:1: timed out; a:1: connection refused";
        assert!(text.ends_with(expected), "{text}");
    }
}
