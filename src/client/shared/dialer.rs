//! Chooses which server to try next and when, and collects the errors of failed attempts.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::time_after::time_after;
use crate::{ClientError, ClientOptions, Unreachable};

/// Applications filter their logs by this name, so it does not follow the path of the module.
const LOG_TARGET: &str = "quoin::client::shared::dialer";

/// A deadline does not shorten a pause below this.
const HURRIED_PAUSE: Duration = Duration::from_millis(200);

/// The servers of a client, tried in turn, with pauses that grow while none of them works.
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
    /// Whether a call's deadline left the last attempt so little time that a timeout says nothing
    /// about the server.
    is_cut_short: bool,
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
            is_cut_short: false,
            attempts: 0,
            failing_since: None,
            errors: Vec::new(),
            pause: None,
            paused_at: None,
        }
    }

    /// The time before which no server should be tried.
    pub fn pause(&self) -> Option<Instant> {
        self.pause
    }

    /// Like [`Dialer::pause`], but short enough to try each server a few times before a deadline.
    pub fn pause_before(&self, deadline: Instant, options: &ClientOptions) -> Option<Instant> {
        let began = self.paused_at?;
        let attempts = 4 * self.addresses.len().max(1) as u32;
        let share = deadline.saturating_duration_since(began) / attempts;
        Some(self.pause?.min(time_after(
            began,
            share.max(HURRIED_PAUSE).max(options.backoff_min),
        )))
    }

    /// Returns the address and the time limit of the next attempt, for a call with this deadline.
    ///
    /// In the first round, all servers share the time for one attempt. Otherwise a few unreachable
    /// servers could use up the time of a call or of a lease, although the others work.
    pub fn begin_attempt(
        &mut self,
        deadline: Instant,
        now: Instant,
        options: &ClientOptions,
    ) -> Result<(Arc<str>, Instant), ClientError> {
        let address = self.next_address()?;
        let servers = u32::try_from(self.addresses.len()).unwrap_or(u32::MAX);
        let timeout = if self.attempts < servers {
            options.connect_timeout / servers
        } else {
            options.connect_timeout
        };
        let time_left = deadline.saturating_duration_since(now);
        self.is_cut_short = time_left < timeout.min(options.deadline) / 2;
        Ok((address, deadline.min(time_after(now, timeout))))
    }

    /// Returns the address to try next, or an error if there is none. The following attempt goes to
    /// another server, even if the result of this one is never recorded because its future was
    /// dropped.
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

    /// Records the result of trying the server of [`Dialer::begin_attempt`].
    pub fn record_attempt<T>(
        &mut self,
        opened: &Result<T, ClientError>,
        now: Instant,
        options: &ClientOptions,
    ) {
        match opened {
            Err(error) => self.record_failure(&self.clearest_error(error), now, options),
            Ok(_) => {
                if self.attempts > 0 {
                    log::info!(target: LOG_TARGET, "connected after {} failed attempts", self.attempts);
                }
                // The pause before the next attempt, in case the new connection breaks at once.
                let pause = options.backoff(self.attempts.saturating_add(1));
                self.paused_at = Some(now);
                self.pause = Some(time_after(now, pause));
            }
        }
    }

    /// Returns the error to keep for a failed attempt. If the attempt only lacked time, the server's
    /// previous error, such as "connection refused", tells the user more.
    fn clearest_error(&self, error: &ClientError) -> ClientError {
        let is_timeout = matches!(error.root(), ClientError::Io(cause) if cause.kind() == io::ErrorKind::TimedOut);
        let previous = self
            .errors
            .iter()
            .find(|it| it.address() == error.address());
        match previous {
            Some(previous) if is_timeout && self.is_cut_short => previous.clone(),
            _ => error.clone(),
        }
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
        match (self.failing_since, &self.errors[..]) {
            (Some(since), [_, ..]) => ClientError::Unreachable(Arc::new(Unreachable {
                errors: self.errors.clone(),
                attempts: self.attempts,
                elapsed: now.saturating_duration_since(since),
            })),
            // The first attempt is still in progress.
            _ => match &self.last {
                Some(address) => ClientError::Deadline.at(address),
                None => ClientError::Deadline,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_unreachable_servers_leave_a_call_enough_time_for_the_third() {
        let addresses = ["a:1", "b:1", "c:1"].into_iter().map(Arc::<str>::from);
        let addresses: Arc<[Arc<str>]> = addresses.collect();
        let (mut dialer, options) = (Dialer::new(&addresses), ClientOptions::default());
        let begun = Instant::now();
        let deadline = begun + options.deadline;
        let mut now = begun;
        for _ in 0..2 {
            let attempt = dialer.begin_attempt(deadline, now, &options);
            let (address, limit) = attempt.expect("there are three");
            now = limit;
            let error = ClientError::io(io::ErrorKind::TimedOut).at(&address);
            dialer.record_attempt::<()>(&Err(error), now, &options);
            now = dialer.pause().expect("an attempt has failed");
        }
        let attempt = dialer.begin_attempt(deadline, now, &options);
        let (last, limit) = attempt.expect("there are three");
        assert_eq!(&*last, "c:1");
        assert!(limit < deadline, "{:?}", limit - begun);
    }

    #[test]
    fn a_timeout_replaces_a_refusal_only_if_the_attempt_had_time() {
        let addresses: Arc<[Arc<str>]> = Arc::new(["a:1".into()]);
        let (mut dialer, options) = (Dialer::new(&addresses), ClientOptions::default());
        let now = Instant::now();
        let mut fail = |kind: io::ErrorKind, time_left: Duration| {
            let attempt = dialer.begin_attempt(now + time_left, now, &options);
            let (address, limit) = attempt.expect("there is one");
            let error = ClientError::io(kind).at(&address);
            dialer.record_attempt::<()>(&Err(error), limit, &options);
            dialer.error(limit).to_string()
        };
        fail(io::ErrorKind::ConnectionRefused, options.deadline);
        let text = fail(io::ErrorKind::TimedOut, Duration::from_millis(1));
        assert!(text.ends_with("a:1: connection refused"), "{text}");
        let text = fail(io::ErrorKind::TimedOut, options.deadline);
        assert!(text.ends_with("a:1: timed out"), "{text}");
    }
}
