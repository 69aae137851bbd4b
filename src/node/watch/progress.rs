//! Reports the progress of watches, periodically and on request.

use super::registry::{Position, StreamId, StreamLinks, Watch, Watches};
use super::sink::WatchSink;
use quoin_state::limits;

impl<O: Copy> Watches<O> {
    /// Requests the progress of a stream. The next turn reports it if all watches of the stream are
    /// up to date by then. Otherwise nothing is sent, as in etcd, and the client has to ask again.
    pub fn request_progress(&mut self, stream: StreamId) {
        let entry = &mut self.streams[stream.0 as usize];
        if !entry.progress_requested {
            entry.progress_requested = true;
            self.progress_requested.push_back(stream.0);
        }
    }

    pub(super) fn report_requested_progress<S: WatchSink<O>>(&mut self, sink: &mut S) {
        if self.live > 0 && self.head < self.newest_revision {
            // Other responses may already have shown the client revisions that the head has not
            // reached. The report waits until the head gets there.
            return;
        }
        for _ in 0..self.config.turn.events {
            let Some(stream) = self.progress_requested.pop_front() else {
                return;
            };
            // The stream may have ended, and its number may have been reused.
            let entry = self.streams.get_mut(stream as usize);
            let Some(entry) = entry.filter(|entry| entry.progress_requested && !entry.closed)
            else {
                continue;
            };
            entry.progress_requested = false;
            let begins = entry.future_start.0 > self.head && entry.future_start.1 > 0;
            let none = entry.watches.is_empty();
            if none || begins || entry.lagging > 0 || entry.ahead > 0 {
                continue;
            }
            match sink.budget(entry.owner) {
                // [`Watches::wake`] repeats the request.
                0 => entry.progress_due = true,
                _ => sink.send_progress(entry.owner, &[], self.head),
            }
        }
    }

    /// Returns whether a watch has received everything up to the head, and does not start after it.
    fn is_current(&self, watch: &Watch) -> bool {
        watch.position == Position::Live && (!watch.future || watch.next <= self.head)
    }

    /// Returns the revision up to which a watch has received all events; `None` if it lags, or begins
    /// in the future.
    pub fn progress_of(&self, stream: StreamId, id: i64) -> Option<i64> {
        let watch = self.watch(self.find(stream.0, id)?);
        match watch.position {
            Position::Live => self.is_current(watch).then_some(self.head),
            Position::Ahead => (!watch.future).then_some(watch.next - 1),
            Position::Lagging => None,
        }
    }

    /// Reports progress to the watches that are due and have received nothing since the last time.
    /// If there are many, this takes several ticks.
    pub fn tick<S: WatchSink<O>>(&mut self, now_ns: u64, sink: &mut S) {
        let mut left = self.config.turn.steps;
        while left > 0
            && let Some(&(due_ns, stream)) = self.due.first()
            && due_ns <= now_ns
        {
            left = left.saturating_sub(limits::WATCH_SCAN_COST);
            self.due.remove(&(due_ns, stream));
            let entry = &mut self.streams[stream as usize];
            if entry.progress == 0 {
                entry.due_ns = 0;
                continue;
            }
            entry.due_ns = now_ns + entry.period_ns.max(1);
            self.due.insert((entry.due_ns, stream));
            if entry.unreported == 0 {
                self.reporting.push_back(stream);
            }
            entry.unreported = entry.watch_count();
        }
        while left > 0
            && let Some(&stream) = self.reporting.front()
        {
            let entry = self.streams.get(stream as usize);
            if entry.is_some_and(|entry| entry.unreported > 0 && !entry.closed) {
                left = left.saturating_sub(self.report_idle(stream, sink));
            } else {
                self.reporting.pop_front();
            }
        }
    }

    /// Checks the next watches of a stream; returns how many.
    fn report_idle<S: WatchSink<O>>(&mut self, stream: u32, sink: &mut S) -> usize {
        let mut ids = std::mem::take(&mut self.message_ids);
        ids.clear();
        let entry = self.stream(stream);
        let (owner, mut watches) = (entry.owner, entry.watches);
        let some = entry.unreported.min(self.config.turn.events);
        for _ in 0..some {
            // Some watches may have ended since they were counted.
            let Some(at) = watches.first() else { break };
            let watch = self.watch(at);
            if watch.progress && watch.idle && self.is_current(watch) {
                ids.push(watch.id);
            }
            self.watches[at as usize].idle = true;
            // Move the watch to the end of the list, so that the next report begins with the
            // others.
            let stream_links = &mut StreamLinks(&mut self.watches);
            watches.remove(at, stream_links);
            watches.push(at, stream_links);
        }
        let entry = &mut self.streams[stream as usize];
        entry.watches = watches;
        entry.unreported -= some;
        ids.sort_unstable();
        if !ids.is_empty() && sink.budget(owner) > 0 {
            sink.send_progress(owner, &ids, self.head);
        }
        self.message_ids = ids;
        some
    }
}
