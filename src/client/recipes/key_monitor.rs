//! Notices that a key is deleted while its lease lives on.
//!
//! A task reads the key, and then watches it from that revision on. Whenever the watch ends without an event,
//! as after a compaction or without a connection, the task reads the key again. A key of the same name with
//! another create revision counts as deleted.

use std::time::{Duration, Instant};

use tokio::select;
use tokio::task::JoinHandle;
use tokio::time::{sleep, sleep_until};

use super::error::RecipeError;
use super::key_watcher::deleted;
use super::loss_view::LossView;
use super::retry::{backoff, is_temporary};
use super::session::Session;
use crate::asynchronous::{LeaseView, WatchOutcome};
use crate::{Client, LeaseLost};

/// The time until a new key is first read. A key that is released sooner costs no request; one that is
/// deleted sooner is noticed then.
pub(super) const FIRST_READ_DELAY: Duration = Duration::from_millis(50);

/// Reports the loss of a key, whether its lease has ended or somebody has deleted it. A loss is final.
#[derive(Debug)]
pub(super) struct KeyMonitor {
    view: LossView,
    task: JoinHandle<()>,
}

impl KeyMonitor {
    /// Monitors a key of the session's lease, until this value is dropped.
    pub fn start(session: &Session, key: &[u8], create_revision: i64) -> KeyMonitor {
        let (first_read_at, lease) = (Instant::now() + FIRST_READ_DELAY, session.lease_view());
        KeyMonitor::start_at(
            first_read_at,
            session.client(),
            &lease,
            key,
            create_revision,
        )
    }

    /// Like [`KeyMonitor::start`], with the time of the key's first read.
    pub fn start_at(
        first_read_at: Instant,
        client: &Client,
        lease: &LeaseView,
        key: &[u8],
        create_revision: i64,
    ) -> KeyMonitor {
        let view = LossView::new(lease.clone());
        let task = tokio::spawn({
            let (client, key) = (client.clone(), key.to_vec());
            let (lease, view) = (lease.clone(), view.clone());
            async move {
                let key_lost = async {
                    sleep_until(first_read_at.into()).await;
                    wait_for_loss(&client, &key, create_revision, &lease).await
                };
                let reason = select! {
                    reason = lease.lost() => reason,
                    reason = key_lost => reason,
                };
                view.record(reason);
            }
        });
        KeyMonitor { view, task }
    }

    pub fn view(&self) -> LossView {
        self.view.clone()
    }

    /// See [`LossView::valid_until`].
    pub fn valid_until(&self) -> Instant {
        self.view.valid_until()
    }

    /// See [`LossView::loss_reason`].
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        self.view.loss_reason()
    }

    /// See [`LossView::lost`].
    pub async fn lost(&self) -> LeaseLost {
        self.view.lost().await
    }

    /// Runs an operation that needs the key; fails if the key is lost before it completes.
    pub async fn while_held<T>(
        &self,
        work: impl Future<Output = Result<T, RecipeError>>,
    ) -> Result<T, RecipeError> {
        let result = select! {
            biased;
            lost = self.lost() => return Err(lost.into()),
            result = work => result,
        };
        // The operation may find the key missing before the task does.
        if matches!(result, Err(RecipeError::Removed)) {
            self.view.record(LeaseLost::KeyDeleted);
        }
        result
    }
}

impl Drop for KeyMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Waits until the key is deleted, or its holder has not been permitted to read it for too long.
async fn wait_for_loss(
    client: &Client,
    key: &[u8],
    create_revision: i64,
    lease: &LeaseView,
) -> LeaseLost {
    let mut give_up_at = None;
    loop {
        match client.get(key).await {
            Ok(found) => {
                if found.body.map(|kv| kv.create_revision) != Some(create_revision) {
                    return LeaseLost::KeyDeleted;
                }
                give_up_at = None;
                let deletion = deleted(key, &[], found.header.revision + 1);
                if matches!(client.first_event(&deletion).await, WatchOutcome::Event) {
                    return LeaseLost::KeyDeleted;
                }
            }
            // The renewals decide whether an outage lasts too long.
            Err(error) if is_temporary(&error) => {}
            // Renewals may succeed while reads are refused, but the holder would miss a deletion. So it
            // relies on no renewal after the first refusal.
            Err(error) => {
                if Instant::now() >= *give_up_at.get_or_insert_with(|| lease.valid_until()) {
                    let cause = Box::new(error);
                    return LeaseLost::Unconfirmed { cause };
                }
            }
        }
        sleep(backoff(8)).await;
    }
}
