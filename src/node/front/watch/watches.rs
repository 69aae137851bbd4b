//! The interface of the watches for their front, and the order of the work in a turn.

use super::collections::ids::StreamId;
use super::feed::{Feed, Scratch};
use super::history::decompression::DecompressionCache;
use super::laggards::alone::OwnReads;
use super::laggards::in_pass::PassReads;
use super::laggards::large_revisions::LargeRevisions;
use super::laggards::prepared::PreparedRevision;
use super::limits::{WatchConfig, WatchLimits};
use super::live::{LiveDelivery, sleep};
use super::pace::Pace;
use super::progress::{self, Progress};
use super::registry::watch::Position;
use super::registry::{Registry, WatchCounts, WatchedKeys};
use super::sink::WatchSink;
use quoin_node_base::watch_filter::WatchFilter;
use quoin_protocol::api::{WatchCreate, WatchRefusal};
use quoin_storage::mvcc::{Error, View};
use quoin_storage::tree::TreeRead;
use std::sync::Arc;

/// All watches of a front; see [the module](super).
#[derive(Debug)]
pub struct Watches<O> {
    registry: Registry<O>,
    prepared: PreparedRevision,
    progress: Progress,
    pace: Pace,
    scratch: Scratch,
}

impl<O: Copy> Watches<O> {
    /// Creates the state for the watches of a front; there are none yet.
    pub fn new(config: WatchConfig) -> Watches<O> {
        Watches {
            registry: Registry::new(config),
            prepared: PreparedRevision::default(),
            progress: Progress::new(config.progress_interval_ns, config.seed),
            pace: Pace::default(),
            scratch: Scratch::default(),
        }
    }

    // ---- requests of clients

    /// Replaces the limits for further watches and streams.
    pub fn set_limits(&mut self, limits: WatchLimits) {
        self.registry.set_limits(limits);
    }

    /// Returns whether the limits allow a client another stream; see [`Watches::open`].
    pub fn has_capacity_for_stream(&self, same_client: Option<StreamId>) -> bool {
        self.registry.has_capacity_for_stream(same_client)
    }

    /// Opens a stream. All streams of a client share its limits: `same_client` is another stream of
    /// the same client, if there is one.
    pub fn open(&mut self, owner: O, same_client: Option<StreamId>) -> StreamId {
        self.registry
            .streams_mut()
            .open(owner, same_client, self.progress.draw_period_ns())
    }

    /// Ends a stream and all its watches. The client's usage is reduced at once; the memory may be
    /// freed over the next turns.
    pub fn close(&mut self, stream: StreamId) {
        self.progress.stop_timer(&mut self.registry, stream);
        self.registry.close(stream);
    }

    /// Starts a watch and returns its id. `revision` is the current revision of the store, read
    /// from a root at least as new as any that a turn has used. The caller must put this revision
    /// into the header of the response, and send the response before the next turn.
    pub fn create(
        &mut self,
        stream: StreamId,
        create: &WatchCreate<'_>,
        revision: i64,
        now_ns: u64,
    ) -> Result<i64, WatchRefusal> {
        let id = self.registry.create(stream, create, revision)?;
        if create.progress_notify {
            self.progress
                .ensure_timer(&mut self.registry, stream, now_ns);
        }
        Ok(id)
    }

    /// Returns the id for a new watch. The server chooses no id of a stream twice.
    pub fn choose_id(&mut self, stream: StreamId, requested: i64) -> Result<i64, WatchRefusal> {
        self.registry.choose_id(stream, requested)
    }

    /// Ends a watch; returns whether it existed.
    pub fn cancel(&mut self, stream: StreamId, id: i64) -> bool {
        let found = self.registry.find(stream, id);
        if let Some(watch) = found {
            self.registry.remove(watch);
        }
        found.is_some()
    }

    /// Requests the progress of a stream. The next turn reports it if all watches of the stream are
    /// up to date by then. Otherwise nothing is sent, as in etcd, and the client has to ask again.
    pub fn request_progress(&mut self, stream: StreamId) {
        self.registry.streams_mut().request_progress(stream);
    }

    // ---- turns

    /// Delivers the new events in the root of `view` to the live watches, and then serves the laggards for the cost of
    /// about `laggard_events` events. Returns what the laggards have cost, in events. If [`Watches::has_work`] returns
    /// true afterwards, another turn has to follow. An error reports damaged data; the watches that would have received
    /// it are ended.
    pub fn turn<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        laggard_events: usize,
        sink: &mut S,
    ) -> Result<usize, Error> {
        let Watches {
            registry,
            prepared,
            pace,
            scratch,
            ..
        } = self;
        let limits = registry.turn_limits();
        let feed = &mut Feed {
            view: *view,
            sink,
            limits,
            cache: DecompressionCache::default(),
            scratch,
        };
        registry.head_mut().observe(view.horizon().revision);
        registry.begin_turn();
        let advanced = LiveDelivery::new(registry, pace, feed).advance_head();
        pace.record_head(registry);
        let events = laggard_events.min(limits.events);
        // The passes and the streams that read alone each get at least half of the laggards' events, if they have work,
        // so that neither starves the other.
        let for_passes = if registry.streams().has_ready() {
            events.div_ceil(2)
        } else {
            events
        };
        let passed = PassReads::new(registry, pace, feed).advance_passes(for_passes);
        let for_streams = events - passed.as_ref().map_or(0, |cost| (events / 2).min(*cost));
        let caught_up = OwnReads::new(registry, pace, prepared, feed).catch_up(for_streams);
        let sent = LargeRevisions::new(registry, prepared, feed).serve_large_revisions(events);
        progress::answer_requests(registry, events > 0, feed.sink);
        registry.end_deliveries();
        advanced?;
        Ok(passed? + caught_up? + sent?)
    }

    /// Records the end of a turn of the front.
    pub fn count_turn(&mut self, now_ns: u64) {
        self.registry.count_turn(now_ns);
    }

    /// Reports progress to the watches that are due and have received nothing since the last time.
    /// If there are many, this takes several ticks.
    pub fn tick<S: WatchSink<O>>(&mut self, now_ns: u64, sink: &mut S) {
        self.skip_quiet_revisions(i64::MAX);
        self.progress.tick(&mut self.registry, now_ns, sink);
    }

    /// Continues a stream whose client keeps up again.
    pub fn wake(&mut self, stream: StreamId) {
        self.registry.wake(stream);
    }

    /// Calls [`Watches::wake`] for every stream.
    pub fn wake_all(&mut self) {
        self.registry.wake_all();
    }

    /// Lets the watches that wait for pages look for them again.
    pub fn pages_loaded(&mut self) {
        self.registry.pages_loaded();
    }

    /// Returns whether there is work that earlier turns could not finish.
    pub fn has_work(&self) -> bool {
        self.registry.has_work()
    }

    /// Returns whether laggards wait only for the front's time.
    pub fn can_laggards_continue(&self) -> bool {
        self.registry.can_laggards_continue()
    }

    /// Returns whether watches are falling behind: their lag grows for lack of the front's time.
    pub fn are_falling_behind(&self) -> bool {
        self.pace.are_falling_behind(self.registry.turn())
    }

    /// Returns whether watches are more than a window behind, for lack of the front's time. The finding expires after a
    /// number of turns, and not with time, so it stays true until the front has taken further turns.
    pub fn are_far_behind(&self) -> bool {
        self.pace.are_far_behind(self.registry.turn())
    }

    /// Returns whether the watches should have this turn without the replica, because they are falling behind.
    pub fn have_claim_to_turn(&self) -> bool {
        self.pace.have_claim_to(self.registry.turn())
    }

    // ---- sleep

    /// Returns the filter, while the front sleeps.
    pub fn filter(&self) -> Option<&Arc<WatchFilter>> {
        self.registry.head().filter()
    }

    /// Lets the front sleep, if building a [`WatchFilter`] pays after this many wake-ups that have delivered nothing.
    /// The replica then does not wake the front for revisions that match none of its watches.
    pub fn sleep_if_idle(&mut self, idle_wake_ups: usize) {
        sleep::sleep_if_idle(&mut self.registry, idle_wake_ups);
    }

    /// Moves the head past the revisions that the filter has ruled out, but not beyond `revision_max`.
    ///
    /// Call this after a root is pinned, and before its events are read. The purge may have removed all quiet revisions
    /// from that root. If the head were still before them, the live watches would seem to have missed events, and would
    /// be ended.
    pub fn skip_quiet_revisions(&mut self, revision_max: i64) {
        self.registry.head_mut().skip_quiet_revisions(revision_max);
    }

    // ---- questions

    /// Returns the numbers of streams, of watches, and of lagging watches.
    pub fn counts(&self) -> WatchCounts {
        self.registry.counts()
    }

    /// Returns the number of watches.
    pub fn len(&self) -> usize {
        self.counts().watches
    }

    /// Returns whether there are no watches.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the bytes of memory used, without the allocator's overhead.
    pub fn memory(&self) -> usize {
        self.registry.memory()
    }

    /// Returns the revision up to which every live watch has received all events.
    pub fn head(&self) -> i64 {
        self.registry.head().revision()
    }

    /// Returns the revision up to which events have been delivered to all watches that keep up. It
    /// can lie before the head: the events of a large revision are delivered after the head has
    /// passed it.
    pub fn delivered(&self) -> i64 {
        self.registry.delivered()
    }

    /// Returns whether an open stream has nothing more to deliver.
    pub fn is_idle(&self, stream: StreamId) -> bool {
        self.registry.streams().is_idle(stream)
    }

    /// Returns the keys of each watch of a stream.
    pub fn keys_of(&self, stream: StreamId) -> impl Iterator<Item = WatchedKeys<'_>> {
        self.registry.keys_of(stream)
    }

    /// Returns the revisions that chunked deliveries read for the previous values of their events, oldest first. The
    /// front reports them to the replica, so that the purge waits for these deliveries as it does for long ranges.
    pub fn chunked_reads(&self) -> impl Iterator<Item = i64> {
        self.registry
            .streams()
            .chunked_revisions()
            .map(|revision| revision - 1)
    }

    /// Returns the revision up to which a watch has received all events; `None` if it lags, or begins
    /// in the future.
    pub fn progress_of(&self, stream: StreamId, id: i64) -> Option<i64> {
        let watch = &self.registry[self.registry.find(stream, id)?];
        match watch.position() {
            Position::Live => watch.is_current(self.head()).then_some(self.head()),
            Position::Ahead => (!watch.future).then_some(watch.next - 1),
            Position::Lagging | Position::AheadOfPass(_) | Position::InPass(_) => None,
        }
    }

    /// Returns the revision from which a watch would have to be created again.
    pub fn next_revision_of(&self, stream: StreamId, id: i64) -> Option<i64> {
        let watch = &self.registry[self.registry.find(stream, id)?];
        Some(match watch.position() {
            Position::Live => self.head() + 1,
            _ => watch.next,
        })
    }

    #[cfg(test)]
    pub(super) fn registry(&mut self) -> &mut Registry<O> {
        &mut self.registry
    }
}
