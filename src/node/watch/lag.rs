//! Reports the lag of the watches for which writers may be paced.

use super::ids::WatchIndex;
use super::registry::Watches;
use super::sink::WatchSink;
use quoin_state::limits;

impl<O: Copy> Watches<O> {
    /// Records the time of a turn, by which slow readers are recognized.
    pub fn advance_clock(&mut self, now_ns: u64) {
        self.clock.advance(now_ns);
    }

    /// Reports the lag of the live watches, unless their clients have very many each.
    pub(super) fn note_head_lag(&self, sink: &mut impl WatchSink<O>) {
        if self.are_live_watches_behind()
            && self.groups.live_watches() <= self.client_count() * limits::PACED_WATCHES_PER_CLIENT
        {
            sink.note_lag(
                self.head.newest_revision().abs_diff(self.head.revision()),
                None,
            );
        }
    }

    /// Reports the lag of a laggard that is being served, unless it replays old history, or its client has very many.
    pub(super) fn note_lag(&self, watch: WatchIndex, sink: &mut impl WatchSink<O>) {
        let watch = &self.watches[watch];
        let stream = &self.streams[watch.stream];
        let follows_writes = watch.was_live || watch.began_recently;
        if follows_writes
            && self.watches_of_client(watch.stream) <= limits::PACED_WATCHES_PER_CLIENT
        {
            let slow_reader = stream.pace.is_slow().then_some(stream.owner);
            sink.note_lag(
                self.head.newest_revision().abs_diff(watch.next - 1),
                slow_reader,
            );
        }
    }
}
