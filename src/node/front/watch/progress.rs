//! Reports the progress of watches, periodically and on request.

use super::ids::StreamId;
use super::registry::{Position, StreamLinks, Watches};
use super::sink::WatchSink;
use quoin_state::limits;

impl<O: Copy> Watches<O> {
    /// Requests the progress of a stream. The next turn reports it if all watches of the stream are
    /// up to date by then. Otherwise nothing is sent, as in etcd, and the client has to ask again.
    pub fn request_progress(&mut self, stream: StreamId) {
        let entry = &mut self.streams[stream];
        if !entry.progress_requested {
            entry.progress_requested = true;
            self.progress.push_request(stream);
        }
    }

    /// Answers the requests for progress. `has_served_laggards` says whether this turn had time for these.
    pub(super) fn report_requested_progress<S: WatchSink<O>>(
        &mut self,
        has_served_laggards: bool,
        sink: &mut S,
    ) {
        if self.are_live_watches_behind() {
            // Other responses may already have shown the client revisions that the head has not
            // reached. The report waits until the head gets there.
            return;
        }
        for _ in 0..self.config.turn.events {
            let Some(stream) = self.progress.pop_request() else {
                return;
            };
            self.answer_progress_request(stream, has_served_laggards, sink);
        }
    }

    fn answer_progress_request<S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        has_served_laggards: bool,
        sink: &mut S,
    ) {
        // The stream may have ended, and its id may have been reused.
        let entry = self.streams.get_mut(stream);
        let Some(entry) = entry.filter(|entry| entry.progress_requested && !entry.closed) else {
            return;
        };
        entry.progress_requested = false;
        if !entry.is_current(self.head.revision()) {
            // The stream's next read may bring it up to date, and then repeats the request.
            entry.progress_due = (entry.queued || entry.in_passes > 0) && !has_served_laggards;
            return;
        }
        match entry.budget(sink) {
            // [`Watches::wake`] repeats the request.
            0 => entry.progress_due = true,
            _ => sink.send_progress(entry.owner, &[], self.head.revision()),
        }
    }

    /// Returns the revision up to which a watch has received all events; `None` if it lags, or begins
    /// in the future.
    pub fn progress_of(&self, stream: StreamId, id: i64) -> Option<i64> {
        let watch = &self.watches[self.find(stream, id)?];
        match watch.position {
            Position::Live => watch
                .is_current(self.head.revision())
                .then_some(self.head.revision()),
            Position::Ahead => (!watch.future).then_some(watch.next - 1),
            Position::Lagging | Position::AheadOfPass(_) | Position::InPass(_) => None,
        }
    }

    /// Returns the revision from which a watch would have to be created again.
    pub fn next_revision_of(&self, stream: StreamId, id: i64) -> Option<i64> {
        let watch = &self.watches[self.find(stream, id)?];
        Some(match watch.position {
            Position::Live => self.head.revision() + 1,
            _ => watch.next,
        })
    }

    /// Counts a new watch that asks for progress notifications, and starts the timer of its stream.
    pub(super) fn add_progress_watch(&mut self, stream: StreamId, now_ns: u64) {
        let entry = &mut self.streams[stream];
        entry.progress_watches += 1;
        if entry.due_ns.is_none() {
            let due_ns = now_ns + entry.period_ns;
            self.start_progress_timer(stream, due_ns);
        }
    }

    fn start_progress_timer(&mut self, stream: StreamId, due_ns: u64) {
        let running = self.streams[stream].due_ns.replace(due_ns);
        debug_assert_eq!(running, None, "a stream has one timer");
        self.progress.start_timer(stream, due_ns);
    }

    pub(super) fn stop_progress_timer(&mut self, stream: StreamId) {
        if let Some(due_ns) = self.streams[stream].due_ns.take() {
            self.progress.stop_timer(stream, due_ns);
        }
    }

    /// Reports progress to the watches that are due and have received nothing since the last time.
    /// If there are many, this takes several ticks.
    pub fn tick<S: WatchSink<O>>(&mut self, now_ns: u64, sink: &mut S) {
        self.skip_quiet_revisions(i64::MAX);
        let mut steps_left = self.config.turn.steps;
        while steps_left > 0
            && let Some(stream) = self.progress.first_due(now_ns)
        {
            steps_left = steps_left.saturating_sub(limits::WATCH_SCAN_COST);
            self.begin_report(stream, now_ns);
        }
        while steps_left > 0
            && let Some(stream) = self.progress.first_report()
        {
            let entry = self.streams.get(stream);
            if entry.is_some_and(|entry| entry.unreported > 0 && !entry.closed) {
                steps_left = steps_left.saturating_sub(self.continue_report(stream, sink));
            } else {
                self.progress.end_first_report();
            }
        }
    }

    /// Begins the report for a stream whose timer is due, if a watch still asks for it.
    fn begin_report(&mut self, stream: StreamId, now_ns: u64) {
        self.stop_progress_timer(stream);
        let entry = &mut self.streams[stream];
        if entry.progress_watches == 0 {
            return;
        }
        if entry.unreported == 0 {
            self.progress.begin_report(stream);
        }
        entry.unreported = entry.watch_count();
        let due_ns = now_ns + entry.period_ns.max(1);
        self.start_progress_timer(stream, due_ns);
    }

    /// Checks the next watches of a stream, and reports to those that are idle; returns how many it
    /// has checked.
    fn continue_report<S: WatchSink<O>>(&mut self, stream: StreamId, sink: &mut S) -> usize {
        let entry = &mut self.streams[stream];
        let owner = entry.owner;
        let count = entry.unreported.min(self.config.turn.events);
        entry.unreported -= count;
        self.collect_idle(stream, count);
        if !self.scratch.message_ids.is_empty() && self.streams[stream].budget(sink) > 0 {
            sink.send_progress(owner, &self.scratch.message_ids, self.head.revision());
        }
        count
    }

    /// Begins a new period for the first `count` watches of a stream. Fills `message_ids` with those
    /// that get a notification for the last period.
    fn collect_idle(&mut self, stream: StreamId, count: usize) {
        self.scratch.message_ids.clear();
        let list = &mut self.streams[stream].watches;
        for _ in 0..count {
            // Some watches may have ended since they were counted.
            let Some(watch) = list.first() else { break };
            let entry = &mut self.watches[watch];
            if entry.progress && entry.idle && entry.is_current(self.head.revision()) {
                self.scratch.message_ids.push(entry.id);
            }
            entry.idle = true;
            // Move the watch to the end of the list, so that the next report begins with the
            // others.
            let stream_links = &mut StreamLinks(&mut self.watches);
            list.remove(watch, stream_links);
            list.push(watch, stream_links);
        }
        self.scratch.message_ids.sort_unstable();
    }
}
