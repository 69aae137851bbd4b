//! What a cache and its background task share, and the linearizable reads that confirm the copy.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::clock::uptime;
use super::snapshot::State;
use crate::recipes::retry::{backoff, is_temporary, retry_for};
use crate::{Client, ClientError};
use quoin_protocol::api::{Header, RangeRequest};

/// The first and the longest pause between two requests for progress. They are repeated because the
/// watch's member may lack the revision for a moment, and ignores them while the watch lags.
const PROGRESS_PAUSE_MIN: Duration = Duration::from_millis(1);
const PROGRESS_PAUSE_MAX: Duration = Duration::from_millis(100);

/// The longest sleep between two confirmations, because tokio's timers stop during a suspend.
const SLEEP_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Shared<T> {
    pub client: Client,
    /// The first key of the range, which the user is permitted to read.
    key: Vec<u8>,
    pub state: ArcSwap<State<T>>,
    /// Why the last confirmation in the background has failed.
    pub refresh_error: ArcSwapOption<ClientError>,
    confirmations: mpsc::UnboundedSender<Confirmation>,
    /// The highest revision for which a caller has requested progress since the task last looked.
    pub wanted_revision: AtomicI64,
    /// Notified after each change of `confirmations` and `wanted_revision`.
    pub wake: Notify,
}

/// A linearizable read that waits until the copy has its revision.
#[derive(Debug)]
pub(super) struct Confirmation {
    /// The uptime and the copy's revision before the read was sent.
    pub sent_at: Duration,
    pub revision_before: i64,
    pub header: Header,
    pub reply: oneshot::Sender<Result<(), ClientError>>,
}

impl<T> Shared<T> {
    pub fn new(
        client: Client,
        key: Vec<u8>,
        confirmations: mpsc::UnboundedSender<Confirmation>,
    ) -> Shared<T> {
        Shared {
            client,
            key,
            state: ArcSwap::from_pointee(State::new()),
            refresh_error: ArcSwapOption::empty(),
            confirmations,
            wanted_revision: AtomicI64::new(0),
            wake: Notify::new(),
        }
    }

    /// Waits until the published state contains every write that was acknowledged before this call.
    pub async fn confirm(&self) -> Result<(), ClientError> {
        let mut read = RangeRequest::new(&self.key, b"");
        // A plain get costs the server least, but a value may be long.
        read.count_only = self.state.load().get(&self.key).is_some();
        let revision_before = self.state.load().range.revision;
        let sent_at = uptime();
        let attempt = || self.client.range(read.clone());
        let header = retry_for(self.client.deadline(), attempt).await?.header;
        let (reply, result) = oneshot::channel();
        let confirmation = Confirmation {
            sent_at,
            revision_before,
            header,
            reply,
        };
        let sent = self.confirmations.send(confirmation);
        sent.map_err(|_| task_ended())?;
        let result = self.request_progress_until(header.revision, result).await;
        result.map_err(|_| task_ended())?
    }

    /// Waits for `done`. Meanwhile the watch asks for its progress if it is behind `revision`.
    pub async fn request_progress_until<F: Future>(&self, revision: i64, done: F) -> F::Output {
        let mut done = pin!(done);
        let mut pause = PROGRESS_PAUSE_MIN;
        loop {
            self.wanted_revision.fetch_max(revision, Ordering::Relaxed);
            self.wake.notify_one();
            if let Ok(output) = timeout(pause, done.as_mut()).await {
                return output;
            }
            pause = (pause * 2).min(PROGRESS_PAUSE_MAX);
        }
    }

    /// Confirms the copy for ever, each time before it is older than `max_staleness`.
    pub async fn refresh(&self, max_staleness: Duration) {
        loop {
            let began_at = uptime();
            let result = self.confirm().await;
            let now = uptime();
            let due_at = match &result {
                Ok(()) => began_at.saturating_add(interval(max_staleness, now - began_at)),
                Err(error) => now + pause_after(error, 1),
            };
            self.refresh_error.store(result.err().map(Arc::new));
            while let Some(left) = due_at.checked_sub(uptime()) {
                sleep(left.min(SLEEP_MAX)).await;
            }
        }
    }
}

/// Returns the time from the start of a confirmation that took `took` to the start of the next one.
/// That one may take two fifths of the bound, and at least a fifth of it more than this one did.
fn interval(max_staleness: Duration, took: Duration) -> Duration {
    let fifth = max_staleness / 5;
    (fifth * 4).saturating_sub(took).min(fifth * 3)
}

/// Returns the pause before the next attempt. It is the longest one after a permanent error, which an
/// operator may still fix.
pub(super) fn pause_after(error: &ClientError, failures: u32) -> Duration {
    if is_temporary(error) {
        backoff(failures)
    } else {
        backoff(u32::MAX)
    }
}

/// Returns the error of a cache whose background task has ended.
pub(super) fn task_ended() -> ClientError {
    let reason =
        "the cache is no longer updated: its runtime was shut down, or its decoder has panicked";
    io::Error::other(reason).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_confirmations_begin_earlier() {
        let after = |took| interval(Duration::from_millis(50), Duration::from_millis(took));
        let intervals = [0, 10, 15, 900].map(|took| after(took).as_millis());
        assert_eq!(intervals, [30, 30, 25, 0]);
        assert!(interval(Duration::MAX, Duration::ZERO) > Duration::MAX / 2);
    }
}
