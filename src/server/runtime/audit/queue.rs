//! The bounded queue from the workers to the writer of the audit log.
//!
//! A worker never waits. If the queue is full, it drops its batch, and a note of the loss takes the
//! batch's place. The writer looks for records at intervals, which saves the workers a wake-up per turn.

use crate::runtime::observability::metrics::AuditMetrics;
use quoin_state::audit::Batch;
use quoin_transport::sync::lock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

/// How long records wait in memory while the writer is idle.
const AUDIT_WRITE_MS: u64 = 50;
/// How long a checkpoint, a search or a stop waits for the writer.
const AUDIT_FLUSH_MS: u64 = 2_000;

/// Records that the queue had no space for.
#[derive(Debug, Default)]
pub struct Loss {
    pub records: u64,
    /// The first and the last entry of the log that they concern.
    pub indexes: Option<(u64, u64)>,
}

#[derive(Debug)]
pub enum Item {
    Records(Batch),
    Lost(Loss),
}

/// What the writer has to do.
#[derive(Debug, Default)]
pub struct Work {
    pub items: Vec<Item>,
    /// All changes up to this entry are among the items, or among earlier ones.
    pub applied_index: u64,
    /// The number of the last flush that somebody has asked for.
    pub flush: u64,
    /// Whether the server stops.
    pub is_last: bool,
}

#[derive(Debug, Default)]
struct State {
    work: Work,
    /// The number of the last flush that is complete.
    flushed: u64,
    /// Whether the writer has failed, or has let a flush time out. Nobody waits for it until it has caught up.
    is_behind: bool,
}

/// The records on their way from the workers to the writer.
#[derive(Debug)]
pub struct AuditQueue {
    state: Mutex<State>,
    has_work: Condvar,
    has_flushed: Condvar,
    bytes_max: u64,
    pub metrics: Arc<AuditMetrics>,
}

impl AuditQueue {
    pub fn new(bytes_max: u64) -> AuditQueue {
        AuditQueue {
            state: Mutex::default(),
            has_work: Condvar::new(),
            has_flushed: Condvar::new(),
            bytes_max,
            metrics: Arc::default(),
        }
    }

    /// Adds the records of a turn, or drops them. The last batch that is accepted may exceed the limit.
    pub fn push(&self, batch: Batch) {
        let queued = &self.metrics.queued_bytes;
        let items = &mut lock(&self.state).work.items;
        if queued.load(Relaxed) < self.bytes_max {
            let bytes = batch.memory() as u64;
            let before = queued.fetch_add(bytes, Relaxed);
            items.push(Item::Records(batch));
            if (before..before + bytes).contains(&self.urgent_bytes()) {
                self.has_work.notify_one();
            }
            return;
        }
        self.metrics.lost.fetch_add(batch.lines(), Relaxed);
        if !matches!(items.last(), Some(Item::Lost(_))) {
            crate::log_error!(
                "audit records are being dropped, because the audit log's disk cannot keep up \
                 (quoin explain 'The audit log has a gap')"
            );
            items.push(Item::Lost(Loss::default()));
        }
        if let Some(Item::Lost(loss)) = items.last_mut() {
            loss.records += batch.lines();
            if let Some((first, last)) = batch.indexes() {
                loss.indexes.get_or_insert((first, last)).1 = last;
            }
        }
    }

    /// Notes that the changes up to this entry have been pushed.
    pub fn set_applied(&self, index: u64) {
        lock(&self.state).work.applied_index = index;
    }

    /// Waits briefly until all that was pushed before is on the disk; returns whether it is. No worker may
    /// call this.
    pub fn flush(&self) -> bool {
        let mut state = lock(&self.state);
        state.work.flush += 1;
        let number = state.work.flush;
        self.has_work.notify_one();
        let limit = Duration::from_millis(AUDIT_FLUSH_MS);
        let waited = self.has_flushed.wait_timeout_while(state, limit, |state| {
            state.flushed < number && !state.is_behind
        });
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let is_flushed = state.flushed >= number;
        if !is_flushed && !std::mem::replace(&mut state.is_behind, true) {
            crate::log_warn!(
                "the audit log is more than {} s behind, and checkpoints do not wait for it \
                 (quoin explain 'The audit log has a gap')",
                limit.as_secs()
            );
        }
        is_flushed
    }

    /// Lets the writer end the audit log, and waits briefly for that.
    pub fn close(&self) {
        {
            let mut state = lock(&self.state);
            (state.work.is_last, state.is_behind) = (true, false);
        }
        if !self.flush() {
            crate::log_error!(
                "the server stops before its audit log is complete (quoin explain 'The audit log has a gap')"
            );
        }
    }

    /// Returns the size of the queue at which the writer is woken.
    fn urgent_bytes(&self) -> u64 {
        self.bytes_max / 4
    }

    /// For the writer: waits until it is time to write, and takes all items.
    pub fn take(&self) -> Work {
        let is_idle = |state: &mut State| {
            state.flushed == state.work.flush
                && self.metrics.queued_bytes.load(Relaxed) <= self.urgent_bytes()
        };
        let pause = Duration::from_millis(AUDIT_WRITE_MS);
        let waited = self
            .has_work
            .wait_timeout_while(lock(&self.state), pause, is_idle);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let items = std::mem::take(&mut state.work.items);
        Work {
            items,
            ..state.work
        }
    }

    /// For the writer: frees a batch.
    pub fn release(&self, batch: Batch) {
        self.metrics
            .queued_bytes
            .fetch_sub(batch.memory() as u64, Relaxed);
    }

    /// For the writer: reports that the work with this number of a flush is done.
    pub fn finish(&self, flush: u64) {
        let mut state = lock(&self.state);
        state.is_behind &= self.metrics.queued_bytes.load(Relaxed) > self.urgent_bytes();
        if std::mem::replace(&mut state.flushed, flush) != flush {
            self.has_flushed.notify_all();
        }
    }

    /// For the writer: reports that a write has failed.
    pub fn fail(&self) {
        lock(&self.state).is_behind = true;
        self.has_flushed.notify_all();
    }
}
