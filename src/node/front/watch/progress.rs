//! Reports the progress of watches, periodically and on request.

use super::collections::ids::StreamId;
use super::registry::Registry;
use super::sink::WatchSink;
use quoin_state::limits;
use quoin_state::rng::Rng;
use std::collections::{BTreeSet, VecDeque};

/// A stream adds a random time to the interval of progress notifications, of up to this part of it.
const JITTER_DIVISOR: u64 = 10;

/// The next progress notification of a stream. Timers are ordered by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    due_ns: u64,
    stream: StreamId,
}

/// The periodic notifications of progress.
#[derive(Debug)]
pub struct Progress {
    interval_ns: u64,
    rng: Rng,
    timers: BTreeSet<Timer>,
    /// The streams with a report under way. Some of them may have ended.
    reporting: VecDeque<StreamId>,
    /// The ids of the watches for which a notification is being sent.
    message_ids: Vec<i64>,
}

impl Progress {
    pub fn new(interval_ns: u64, seed: u64) -> Progress {
        Progress {
            interval_ns,
            rng: Rng::new(seed),
            timers: BTreeSet::new(),
            reporting: VecDeque::new(),
            message_ids: Vec::new(),
        }
    }

    /// Returns the time between the notifications of a new stream.
    pub fn draw_period_ns(&mut self) -> u64 {
        self.interval_ns + self.rng.below((self.interval_ns / JITTER_DIVISOR).max(1))
    }

    /// Starts the timer of a stream that has a new watch with progress notifications, unless it runs.
    pub fn ensure_timer<O: Copy>(
        &mut self,
        registry: &mut Registry<O>,
        stream: StreamId,
        now_ns: u64,
    ) {
        let entry = &registry[stream];
        if entry.due_ns.is_none() {
            let due_ns = now_ns + entry.period_ns;
            self.start_timer(registry, stream, due_ns);
        }
    }

    /// Reports progress to the watches that are due and have received nothing since the last time.
    /// If there are many, this takes several ticks.
    pub fn tick<O: Copy>(
        &mut self,
        registry: &mut Registry<O>,
        now_ns: u64,
        sink: &mut impl WatchSink<O>,
    ) {
        let mut steps_left = registry.turn_limits().steps;
        while steps_left > 0
            && let Some(stream) = self.first_due(now_ns)
        {
            steps_left = steps_left.saturating_sub(limits::WATCH_SCAN_COST);
            self.begin_report(registry, stream, now_ns);
        }
        while steps_left > 0
            && let Some(stream) = self.reporting.front().copied()
        {
            let entry = registry.streams().get(stream);
            if entry.is_some_and(|entry| entry.unreported > 0 && !entry.is_closed()) {
                steps_left =
                    steps_left.saturating_sub(self.continue_report(registry, stream, sink));
            } else {
                self.reporting.pop_front();
            }
        }
    }

    /// Begins the report for a stream whose timer is due, if a watch still asks for it.
    fn begin_report<O: Copy>(&mut self, registry: &mut Registry<O>, stream: StreamId, now_ns: u64) {
        self.stop_timer(registry, stream);
        let entry = &mut registry[stream];
        if entry.progress_watches == 0 {
            return;
        }
        if entry.unreported == 0 {
            self.reporting.push_back(stream);
        }
        entry.unreported = entry.watch_count();
        let due_ns = now_ns + entry.period_ns.max(1);
        self.start_timer(registry, stream, due_ns);
    }

    /// Checks the next watches of a stream, and reports to those that are idle; returns how many it
    /// has checked.
    fn continue_report<O: Copy>(
        &mut self,
        registry: &mut Registry<O>,
        stream: StreamId,
        sink: &mut impl WatchSink<O>,
    ) -> usize {
        let count = registry[stream]
            .unreported
            .min(registry.turn_limits().events);
        let entry = &mut registry[stream];
        let owner = entry.owner;
        entry.unreported -= count;
        self.collect_idle(registry, stream, count);
        if !self.message_ids.is_empty() && registry[stream].budget(sink) > 0 {
            sink.send_progress(owner, &self.message_ids, registry.head().revision());
        }
        count
    }

    /// Begins a new period for the first `count` watches of a stream. Fills `message_ids` with those
    /// that get a notification for the last period.
    fn collect_idle<O: Copy>(
        &mut self,
        registry: &mut Registry<O>,
        stream: StreamId,
        count: usize,
    ) {
        self.message_ids.clear();
        let head = registry.head().revision();
        for _ in 0..count {
            // Some watches may have ended since they were counted.
            let Some(watch) = registry.rotate_watches(stream) else {
                break;
            };
            let entry = &mut registry[watch];
            if entry.progress && entry.idle && entry.is_current(head) {
                self.message_ids.push(entry.id);
            }
            entry.idle = true;
        }
        self.message_ids.sort_unstable();
    }

    fn start_timer<O: Copy>(&mut self, registry: &mut Registry<O>, stream: StreamId, due_ns: u64) {
        let running = registry[stream].due_ns.replace(due_ns);
        debug_assert_eq!(running, None, "a stream has one timer");
        self.timers.insert(Timer { due_ns, stream });
    }

    pub fn stop_timer<O: Copy>(&mut self, registry: &mut Registry<O>, stream: StreamId) {
        if let Some(due_ns) = registry[stream].due_ns.take() {
            self.timers.remove(&Timer { due_ns, stream });
        }
    }

    /// Returns a stream whose timer is due.
    fn first_due(&self, now_ns: u64) -> Option<StreamId> {
        let timer = self.timers.first()?;
        (timer.due_ns <= now_ns).then_some(timer.stream)
    }
}

/// Answers the requests for progress. `has_served_laggards` says whether this turn had time for laggards. If it had, a
/// request of a stream that is still behind is dropped, as in etcd; if not, the stream first gets its chance to catch
/// up.
pub fn answer_requests<O: Copy>(
    registry: &mut Registry<O>,
    has_served_laggards: bool,
    sink: &mut impl WatchSink<O>,
) {
    if registry.are_live_watches_behind() {
        // Other responses may already have shown the client revisions that the head has not
        // reached. The report waits until the head gets there.
        return;
    }
    let head = registry.head().revision();
    for _ in 0..registry.turn_limits().events {
        let entry = match registry.streams_mut().pop_progress_request() {
            None => return,
            Some(None) => continue,
            Some(Some(stream)) => &mut registry[stream],
        };
        if !entry.is_current(head) {
            // If this turn had no time for laggards, the stream's next read may bring it up to date. So the request is
            // kept, and `Registry::wake` repeats it after that read.
            entry.progress_due = entry.may_advance() && !has_served_laggards;
        } else if entry.budget(sink) == 0 {
            // The stream cannot take a message now. `Registry::wake` repeats the request when it can.
            entry.progress_due = true;
        } else {
            sink.send_progress(entry.owner, &[], head);
        }
    }
}
