//! The kinds of calls, each with a schedule, a limit on concurrent calls, and records of its own.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use super::KubernetesPlan;
use crate::driver::tasks::next_start;
use crate::driver::timer::Timer;
use crate::pacer::Pacer;
use crate::record::{Failure, Recorder, StatsCollector};
use crate::run::nanos;

/// The length of an interval in the reports.
pub const INTERVAL_NS: u64 = 1_000_000_000;

/// A kind of call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Create,
    Update,
    Delete,
    Event,
    NodeLease,
    ListPage,
    ListStream,
    Compact,
    /// The delivery of a change to the watch of its resource; not a call.
    WatchEvent,
}

impl Kind {
    pub const ALL: [Kind; 9] = [
        Kind::Create,
        Kind::Update,
        Kind::Delete,
        Kind::Event,
        Kind::NodeLease,
        Kind::ListPage,
        Kind::ListStream,
        Kind::Compact,
        Kind::WatchEvent,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Kind::Create => "create",
            Kind::Update => "update",
            Kind::Delete => "delete",
            Kind::Event => "event",
            Kind::NodeLease => "node lease",
            Kind::ListPage => "list page",
            Kind::ListStream => "list stream",
            Kind::Compact => "compact",
            Kind::WatchEvent => "watch event",
        }
    }

    /// Returns the calls per second; 0 for kinds without a schedule.
    pub fn rate(self, plan: &KubernetesPlan) -> f64 {
        match self {
            // As many objects are created as deleted.
            Kind::Create | Kind::Delete => plan.rate * 0.08,
            Kind::Update => plan.rate * 0.64,
            Kind::Event => plan.rate * 0.2,
            // A kubelet renews its lease every ten seconds.
            Kind::NodeLease => plan.nodes as f64 / 10.0,
            Kind::ListPage => plan.rate / 500.0,
            Kind::ListStream => plan.rate / 1000.0,
            Kind::Compact => 1.0 / plan.compact_interval.as_secs_f64(),
            Kind::WatchEvent => 0.0,
        }
    }

    /// Returns the maximum number of concurrent calls.
    pub fn concurrency(self) -> usize {
        match self {
            Kind::Create | Kind::Update | Kind::Delete | Kind::Event | Kind::NodeLease => 64,
            Kind::ListPage | Kind::ListStream => 4,
            Kind::Compact => 1,
            Kind::WatchEvent => 0,
        }
    }
}

/// The schedule and the records of one kind of call.
pub struct Lane {
    pub kind: Kind,
    pub collector: Arc<StatsCollector>,
    origin: Instant,
    /// The time after which a call has failed.
    timeout: Duration,
    pacer: RefCell<Pacer>,
    recorder: RefCell<Recorder>,
    /// The records of all calls together, and the failures of watches.
    calls: Rc<RefCell<Recorder>>,
    send_lock: Mutex<Timer>,
}

impl Lane {
    /// Creates the lane of a kind for a run that begins at `origin`.
    pub fn new(
        kind: Kind,
        plan: &KubernetesPlan,
        origin: Instant,
        calls: &Rc<RefCell<Recorder>>,
    ) -> Lane {
        let (warmup_end, end) = plan.measured();
        let rate = kind.rate(plan);
        let collector = StatsCollector::new(INTERVAL_NS);
        let last_start = if rate > 0.0 { end } else { 0 };
        let pacer = Pacer::new(Some(rate.max(1e-9)), warmup_end, Some(last_start), None);
        Lane {
            kind,
            origin,
            timeout: plan.options.timeout,
            pacer: RefCell::new(pacer),
            recorder: RefCell::new(Recorder::new(collector.clone(), warmup_end, end)),
            collector,
            calls: calls.clone(),
            send_lock: Mutex::default(),
        }
    }

    /// Returns the nanoseconds since the run began.
    pub fn now(&self) -> u64 {
        nanos(self.origin.elapsed())
    }

    /// Waits for the intended start of the next call, and returns it; `None` if there are no more.
    pub async fn next_start(&self) -> Option<u64> {
        next_start(&self.send_lock, || self.now(), || self.pacer.borrow_mut()).await
    }

    /// Completes a call that was due at `start`, and records it; returns its result unless it has
    /// failed.
    pub async fn complete<T>(
        &self,
        start: u64,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Option<T> {
        let ended = tokio::time::timeout(self.timeout, call).await;
        let (result, outcome) = match ended.unwrap_or_else(|_| Err("timed out".into())) {
            Ok(result) => (Some(result), Ok(())),
            Err(failure) => (None, Err(failure)),
        };
        self.record(start, outcome);
        result
    }

    /// Records the end of a call, or of a delivery.
    pub fn record(&self, start: u64, outcome: Result<(), Failure>) {
        let now = self.now();
        if self.kind != Kind::WatchEvent || outcome.is_err() {
            self.calls.borrow_mut().record(start, now, outcome.clone());
        }
        self.recorder.borrow_mut().record(start, now, outcome);
    }

    /// Completes the interval that has ended; must be called at least once per interval.
    pub fn advance(&self) {
        self.recorder.borrow_mut().advance(self.now());
    }

    /// Completes the records. Calls that were due but not sent count as waiting.
    pub fn finish(&self) {
        let now = self.now();
        let mut recorder = self.recorder.borrow_mut();
        for start in self.pacer.borrow_mut().unsent(now) {
            recorder.unsent(start, now);
            self.calls.borrow_mut().unsent(start, now);
        }
        recorder.flush(now);
    }
}
