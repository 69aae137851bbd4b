//! Keeps the streams and watches of a front, and moves each watch between its positions.
//!
//! Every transition in the picture of docs/internals/requests/watch.md happens here, so a watch is always in exactly the
//! list of its [`Position`]. The registry reads no events and sends nothing: `live` and `laggards` do that, and then
//! tell it which revision a watch needs next.

mod ahead;
pub mod head;
pub mod laggard_queue;
mod move_cost;
pub mod passes;
pub mod stream;
pub mod stream_lag;
pub mod streams;
pub mod watch;

use super::collections::ids::{StreamId, TypedSlab, WatchIndex};
use super::collections::index::ShardedIndex;
use super::collections::lists::Link;
use super::groups::Groups;
use super::groups::interest::{Interest, NO_END};
use super::limits::{Usage, WatchConfig, WatchLimits, WatchTurnLimits};
use ahead::WatchesAhead;
use head::Head;
use laggard_queue::Backlog;
use passes::{Pass, PassId, Passes};
use quoin_protocol::api::{WatchCreate, WatchRefusal};
use std::collections::VecDeque;
use std::hash::DefaultHasher;
use std::hash::{Hash as _, Hasher as _};
use std::ops::{Index, IndexMut};
use stream::Stream;
use stream_lag::Turn;
use streams::Streams;
use watch::{Position, StreamLinks, Watch, WatchSlab};

/// More steps than the removal of one watch usually takes.
const REMOVAL_STEPS: usize = 160;

/// The steps that it takes to remove a stream without watches.
const STREAM_REMOVAL_STEPS: usize = 1;

/// The id by which a request leaves the choice of the id to the server.
const ANY_ID: i64 = 0;

/// The start revision by which a request asks for the events after the current revision.
const FROM_NOW: i64 = 0;

/// The keys of a watch, as in the request that has created it.
#[derive(Debug, Clone, Copy)]
pub struct WatchedKeys<'w> {
    /// The id of the watch within its stream.
    pub watch_id: i64,
    /// The first key.
    pub key: &'w [u8],
    /// The exclusive end; empty for a single key, and a zero byte if there is no end.
    pub range_end: &'w [u8],
}

/// The size of a front's watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchCounts {
    /// The number of streams.
    pub streams: usize,
    /// The number of watches.
    pub watches: usize,
    /// The number of watches that lag.
    pub lagging: usize,
}

#[derive(Debug)]
pub struct Registry<O> {
    watches: WatchSlab,
    /// The watches by stream and id.
    ids: ShardedIndex<WatchIndex>,
    streams: Streams<O>,
    /// All watches by their interest, and the lists of the live ones.
    groups: Groups,
    head: Head,
    ahead: WatchesAhead,
    backlog: Backlog,
    passes: Passes,
    /// Streams that have ended and are not removed yet.
    closing: VecDeque<StreamId>,
    /// The steps left for removing ended streams until the next turn; see [`Registry::steps`].
    removal_steps: usize,
    turn: Turn,
    config: WatchConfig,
}

impl<O: Copy> Registry<O> {
    /// Creates the state for the watches of a front; there are none yet.
    pub fn new(config: WatchConfig) -> Registry<O> {
        Registry {
            watches: TypedSlab::new(),
            ids: ShardedIndex::new(),
            streams: Streams::new(),
            groups: Groups::new(config.hash_seed),
            head: Head::default(),
            ahead: WatchesAhead::default(),
            backlog: Backlog::default(),
            passes: Passes::new(config.hash_seed),
            turn: Turn::default(),
            closing: VecDeque::new(),
            removal_steps: config.turn.steps,
            config,
        }
    }

    // ---- questions

    /// Returns the numbers of streams, of watches, and of lagging watches.
    pub fn counts(&self) -> WatchCounts {
        WatchCounts {
            streams: self.streams.len(),
            watches: self.watches.len(),
            lagging: self.backlog.watches(),
        }
    }

    /// Returns the bytes of memory used, without the allocator's overhead.
    pub fn memory(&self) -> usize {
        self.watches.memory() + self.streams.memory() + self.ids.memory() + self.groups.memory()
    }

    /// Returns the revision up to which events have been delivered to all watches that keep up. It
    /// can lie before the head: the events of a large revision are delivered after the head has
    /// passed it.
    pub fn delivered(&self) -> i64 {
        match self.backlog.undelivered() {
            Some(revision) => self.head.revision().min(revision - 1),
            None => self.head.revision(),
        }
    }

    /// Returns whether the limits allow a client another stream; see [`Streams::open`].
    pub fn has_capacity_for_stream(&self, same_client: Option<StreamId>) -> bool {
        let own_streams = same_client.map_or(0, |it| self.streams.usage_of_client(it).streams);
        let limit = self.config.limits.streams;
        limit.allows(self.streams.len(), own_streams, 1)
    }

    /// Returns the watch of a stream that has this id.
    pub fn find(&self, stream: StreamId, id: i64) -> Option<WatchIndex> {
        self.ids
            .find(hash_id(self.config.hash_seed, stream, id), |watch| {
                let entry = &self.watches[*watch];
                entry.stream == stream && entry.id == id
            })
    }

    /// Returns the keys of each watch of a stream.
    pub fn keys_of(&self, stream: StreamId) -> impl Iterator<Item = WatchedKeys<'_>> {
        let first = self.streams[stream].watches.first();
        let next = |watch: &WatchIndex| self.watches[*watch].stream_link.next();
        std::iter::successors(first, next).map(|watch| {
            let entry = &self.watches[watch];
            let interest = self.groups.interest(entry.group);
            WatchedKeys {
                watch_id: entry.id,
                key: interest.start(),
                range_end: interest.end().unwrap_or(NO_END),
            }
        })
    }

    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    pub fn head(&self) -> &Head {
        &self.head
    }

    pub fn head_mut(&mut self) -> &mut Head {
        &mut self.head
    }

    /// Returns the first revision at which a watch that is ahead of the head begins.
    pub fn first_start_ahead(&self) -> Option<i64> {
        self.ahead.first_start()
    }

    pub fn get_watch(&self, watch: WatchIndex) -> Option<&Watch> {
        self.watches.get(watch)
    }

    /// Returns the number of slots for watches, whether they are in use or not.
    pub fn watch_slots(&self) -> usize {
        self.watches.capacity()
    }

    pub fn streams(&self) -> &Streams<O> {
        &self.streams
    }

    pub fn streams_mut(&mut self) -> &mut Streams<O> {
        &mut self.streams
    }

    /// Returns the front's current turn.
    pub fn turn(&self) -> Turn {
        self.turn
    }

    pub fn turn_limits(&self) -> WatchTurnLimits {
        self.config.turn
    }

    /// Returns whether there is work that earlier turns could not finish.
    pub fn has_work(&self) -> bool {
        let is_head_behind = self.is_head_needed() && self.head.is_behind();
        let has_work_at_head = is_head_behind || self.streams.has_progress_requests();
        self.can_laggards_continue()
            || !self.closing.is_empty()
            || (has_work_at_head && !self.head.is_cold())
            || self.first_reached().is_some()
    }

    /// Returns whether laggards wait only for the front's time.
    pub fn can_laggards_continue(&self) -> bool {
        self.passes.has_ready()
            || self.streams.has_ready()
            || self.streams.first_blocked().is_some()
    }

    /// Returns whether a watch shares the head, or waits for it.
    fn is_head_needed(&self) -> bool {
        self.groups.live_watches() > 0 || !self.ahead.is_empty()
    }

    /// Returns whether there are live watches, and revisions that the head has not reached.
    pub fn are_live_watches_behind(&self) -> bool {
        self.groups.live_watches() > 0 && self.head.is_behind()
    }

    // ---- the beginning and the end of streams and watches

    /// Replaces the limits for further watches and streams.
    pub fn set_limits(&mut self, limits: WatchLimits) {
        self.config.limits = limits;
    }

    /// Ends a stream and all its watches. The client's usage is reduced at once; the memory may be
    /// freed over the next turns.
    pub fn close(&mut self, stream: StreamId) {
        self.streams.close(stream);
        self.closing.push_back(stream);
        self.remove_closed();
    }

    /// Removes ended streams and their watches, as far as the steps for that last.
    fn remove_closed(&mut self) {
        while self.removal_steps > 0
            && let Some(stream) = self.closing.front().copied()
        {
            let steps = match self.streams[stream].watches.first() {
                Some(watch) => {
                    let steps = self.steps(watch);
                    self.remove(watch);
                    steps
                }
                None => {
                    self.closing.pop_front();
                    self.streams.remove(stream);
                    STREAM_REMOVAL_STEPS
                }
            };
            self.removal_steps = self.removal_steps.saturating_sub(steps);
        }
    }

    /// Starts a watch and returns its id. `revision` is the current revision of the store, read
    /// from a root at least as new as any that a turn has used. The caller must put this revision
    /// into the header of the response, and send the response before the next turn.
    pub fn create(
        &mut self,
        stream: StreamId,
        create: &WatchCreate<'_>,
        revision: i64,
    ) -> Result<i64, WatchRefusal> {
        // The watch may begin in the past. Such lag is the client's choice, so it must not count as lag that the server
        // has caused, for which writers would be slowed.
        self.streams[stream].lag.excuse();
        if create.start_revision < 0 {
            return Err(WatchRefusal::Compacted);
        }
        if !self.closing.is_empty() {
            // The creation of a watch also removes at least one watch of an ended stream, so that
            // such watches cannot pile up.
            self.removal_steps += REMOVAL_STEPS;
            self.remove_closed();
        }
        let interest = Interest::new(create)?;
        self.check_limits(stream, Usage::one_watch(interest.bytes()))?;
        let id = self.choose_id(stream, create.watch_id)?;
        // The filter may lack the keys of the new watch, and the front would then sleep through its events. So the
        // filter is dropped, after the head has skipped the revisions that it has ruled out so far.
        self.head.skip_quiet_revisions(revision);
        self.head.set_filter(None);
        if !self.is_head_needed() {
            self.head.advance_to(revision);
        }
        let next = match create.start_revision {
            FROM_NOW => revision + 1,
            start => start,
        };
        let group = self.groups.join(interest);
        let watch = self.insert(Watch {
            id,
            next,
            stream,
            group,
            position_link: Link::default(),
            stream_link: Link::default(),
            position: Position::Lagging,
            progress: create.progress_notify,
            idle: true,
            future: create.start_revision > revision,
            was_live: next > revision,
        });
        if create.progress_notify {
            self.streams[stream].progress_watches += 1;
        }
        self.place_in_pass(watch, next);
        Ok(id)
    }

    /// Refuses a watch if the limits do not allow its stream this additional usage.
    fn check_limits(&self, stream: StreamId, more: Usage) -> Result<(), WatchRefusal> {
        let own = self.streams.usage_of_client(stream);
        let WatchLimits {
            watches, key_bytes, ..
        } = self.config.limits;
        if watches.allows(self.watches.len(), own.watches, more.watches)
            && key_bytes.allows(self.groups.key_bytes(), own.key_bytes, more.key_bytes)
        {
            Ok(())
        } else {
            Err(WatchRefusal::TooMany)
        }
    }

    /// Returns the id for a new watch. The server chooses no id of a stream twice.
    pub fn choose_id(&mut self, stream: StreamId, requested: i64) -> Result<i64, WatchRefusal> {
        if requested != ANY_ID {
            return match self.find(stream, requested) {
                Some(_) => Err(WatchRefusal::DuplicateId),
                None => Ok(requested),
            };
        }
        let mut id = self.streams[stream].next_id;
        while self.find(stream, id).is_some() {
            id += 1;
        }
        self.streams[stream].next_id = id + 1;
        Ok(id)
    }

    /// Stores a watch, adds it to its stream, and charges its client. It has no position yet.
    fn insert(&mut self, entry: Watch) -> WatchIndex {
        let seed = self.config.hash_seed;
        let usage = self.usage_of(&entry);
        let id_hash = hash_id(seed, entry.stream, entry.id);
        self.streams.charge(entry.stream, usage);
        let stream = &mut self.streams[entry.stream];
        let watch = self.watches.insert(entry);
        stream
            .watches
            .push(watch, &mut StreamLinks(&mut self.watches));
        self.ids.insert(id_hash, watch, |other| {
            let other = &self.watches[*other];
            hash_id(seed, other.stream, other.id)
        });
        watch
    }

    /// Removes a watch from its position, its stream and its group.
    pub fn remove(&mut self, watch: WatchIndex) {
        self.unlink(watch);
        self.leave_stream(watch);
        let entry = self.watches.remove(watch);
        let id_hash = hash_id(self.config.hash_seed, entry.stream, entry.id);
        self.ids.remove(id_hash, watch);
        self.groups.leave(entry.group);
    }

    fn leave_stream(&mut self, watch: WatchIndex) {
        let entry = &self.watches[watch];
        self.streams.release(entry.stream, self.usage_of(entry));
        let stream = &mut self.streams[entry.stream];
        if entry.progress {
            stream.progress_watches -= 1;
        }
        stream
            .watches
            .remove(watch, &mut StreamLinks(&mut self.watches));
    }

    fn usage_of(&self, watch: &Watch) -> Usage {
        Usage::one_watch(self.groups.interest(watch.group).bytes())
    }

    // ---- the positions of watches

    /// Returns the cost of moving or removing a watch, in steps of some 100 ns.
    pub fn steps(&self, watch: WatchIndex) -> usize {
        move_cost::steps(self.groups.interest(self.watches[watch].group))
    }

    /// Returns a watch that the head has reached, and that is still listed as ahead.
    fn first_reached(&self) -> Option<WatchIndex> {
        self.ahead.first_reached(self.head.revision() + 1)
    }

    /// Moves watches that the head has reached to their new position; returns the steps left.
    pub fn place_reached(&mut self, mut steps_left: usize) -> usize {
        while steps_left > 0
            && let Some(watch) = self.first_reached()
        {
            self.move_and_charge(watch, self.watches[watch].next, &mut steps_left);
        }
        steps_left
    }

    /// Like [`Registry::move_to`], and subtracts the cost from `steps_left`.
    pub fn move_and_charge(&mut self, watch: WatchIndex, next: i64, steps_left: &mut usize) {
        *steps_left = steps_left.saturating_sub(self.steps(watch));
        self.move_to(watch, next);
    }

    /// Moves a watch to the position that matches its next revision.
    pub fn move_to(&mut self, watch: WatchIndex, next: i64) {
        self.unlink(watch);
        self.place(watch, next);
    }

    /// Like [`Registry::move_to`], but a watch that is behind the head joins a pass.
    pub fn move_to_pass(&mut self, watch: WatchIndex, next: i64) {
        self.unlink(watch);
        self.place_in_pass(watch, next);
    }

    /// Adds a watch, which must not be in any list, to the position that matches its next revision.
    fn place(&mut self, watch: WatchIndex, next: i64) {
        self.watches[watch].next = next;
        if next > self.head.revision() + 1 {
            self.link_ahead(watch);
        } else if next == self.head.revision() + 1 && self.head.demotion().is_none() {
            self.link_live(watch);
        } else {
            self.link_lagging(watch);
        }
    }

    /// Like [`Registry::place`], but a watch that is behind the head joins a pass.
    fn place_in_pass(&mut self, watch: WatchIndex, next: i64) {
        if next > self.head.revision() {
            return self.place(watch, next);
        }
        let pass = self.passes.choose(next, self.head.revision());
        let entry = &mut self.watches[watch];
        entry.next = next;
        entry.position = Position::AheadOfPass(pass);
        entry.future = false;
        self.backlog.add(next, entry.was_live);
        self.streams[entry.stream].in_passes += 1;
        self.passes[pass]
            .ahead
            .insert(next, watch, &mut self.watches);
    }

    /// Moves a watch that its pass has reached into the index of that pass.
    pub fn index_in_pass(&mut self, watch: WatchIndex, id: PassId) {
        let entry = &mut self.watches[watch];
        debug_assert_eq!(entry.position, Position::AheadOfPass(id));
        entry.position = Position::InPass(id);
        let group = entry.group;
        let pass = &mut self.passes[id];
        pass.ahead.remove(entry.next, watch, &mut self.watches);
        pass.insert(watch, group, &self.groups, &mut self.watches);
    }

    /// Removes a watch from the list of its position.
    fn unlink(&mut self, watch: WatchIndex) {
        match self.watches[watch].position {
            Position::Ahead => self.unlink_ahead(watch),
            Position::Live => self.unlink_live(watch),
            Position::Lagging => self.unlink_lagging(watch),
            Position::AheadOfPass(pass) | Position::InPass(pass) => {
                self.unlink_from_pass(watch, pass)
            }
        }
    }

    fn unlink_from_pass(&mut self, watch: WatchIndex, id: PassId) {
        let entry = &self.watches[watch];
        self.streams[entry.stream].in_passes -= 1;
        self.backlog.remove();
        let pass = &mut self.passes[id];
        if entry.position == Position::InPass(id) {
            pass.remove(watch, entry.group, &self.groups, &mut self.watches);
        } else {
            pass.ahead.remove(entry.next, watch, &mut self.watches);
        }
    }

    fn link_ahead(&mut self, watch: WatchIndex) {
        let entry = &mut self.watches[watch];
        entry.position = Position::Ahead;
        self.streams[entry.stream].ahead += 1;
        self.ahead.insert(entry.next, watch, &mut self.watches);
    }

    fn unlink_ahead(&mut self, watch: WatchIndex) {
        let entry = &self.watches[watch];
        self.streams[entry.stream].ahead -= 1;
        self.ahead.remove(entry.next, watch, &mut self.watches);
    }

    fn link_live(&mut self, watch: WatchIndex) {
        let entry = &mut self.watches[watch];
        entry.position = Position::Live;
        entry.was_live = true;
        self.streams[entry.stream].lag.record_catch_up();
        if entry.future {
            self.streams[entry.stream].future_start.add(entry.next);
        }
        self.groups.add_live(entry.group, watch, &mut self.watches);
    }

    fn unlink_live(&mut self, watch: WatchIndex) {
        let entry = &self.watches[watch];
        if entry.future {
            self.streams[entry.stream].future_start.remove(entry.next);
        }
        self.groups
            .remove_live(entry.group, watch, &mut self.watches);
    }

    /// Queues a watch after the other laggards of its stream.
    fn link_lagging(&mut self, watch: WatchIndex) {
        let entry = &mut self.watches[watch];
        entry.position = Position::Lagging;
        entry.future = false;
        self.backlog.add(entry.next, entry.was_live);
        let stream = entry.stream;
        if self.streams[stream].laggards.is_empty() {
            self.streams[stream].lag.record_first_laggard();
        }
        self.streams[stream].laggards.push(watch, &mut self.watches);
        self.wake(stream);
    }

    fn unlink_lagging(&mut self, watch: WatchIndex) {
        let stream = self.watches[watch].stream;
        self.streams[stream]
            .laggards
            .remove(watch, &mut self.watches);
        self.backlog.remove();
    }

    // ---- waits

    /// Continues a stream whose client keeps up again.
    pub fn wake(&mut self, stream: StreamId) {
        self.streams
            .wake(stream, self.turn, self.head.newest_revision());
    }

    /// Calls [`Registry::wake`] for every stream.
    pub fn wake_all(&mut self) {
        for stream in self.streams.ids().collect::<Vec<_>>() {
            self.wake(stream);
        }
    }

    /// Lets the watches that wait for pages look for them again.
    pub fn pages_loaded(&mut self) {
        self.streams.pages_loaded();
        self.passes.pages_loaded();
        self.head.pages_loaded();
    }

    /// Returns the pass whose turn it is.
    pub fn next_ready_pass(&mut self) -> Option<PassId> {
        self.passes.next_ready()
    }

    /// Removes the passes without watches.
    pub fn remove_ended_passes(&mut self) {
        self.passes.remove_ended();
    }

    /// Returns the first watch of a stream, and makes it the last, so that repeated calls visit all of them.
    pub fn rotate_watches(&mut self, stream: StreamId) -> Option<WatchIndex> {
        let list = &mut self.streams[stream].watches;
        let watch = list.first()?;
        let links = &mut StreamLinks(&mut self.watches);
        list.remove(watch, links);
        list.push(watch, links);
        Some(watch)
    }

    // ---- turns

    /// Continues to remove streams that have ended.
    pub fn begin_turn(&mut self) {
        self.removal_steps = self.config.turn.steps;
        self.remove_closed();
    }

    /// Records that a turn's deliveries are done. If the laggards that are left all wait for their clients, they no
    /// longer count for [`Registry::delivered`], so a slow client does not delay the purge.
    pub fn end_deliveries(&mut self) {
        if !self.streams.has_queued() && self.passes.is_empty() {
            self.backlog.mark_delivered();
        }
    }

    /// Records the end of a turn of the front.
    pub fn count_turn(&mut self, now_ns: u64) {
        self.turn.number += 1;
        self.turn.now_ns = now_ns;
    }
}

impl<O> Index<WatchIndex> for Registry<O> {
    type Output = Watch;

    #[inline]
    fn index(&self, id: WatchIndex) -> &Watch {
        &self.watches[id]
    }
}

impl<O> IndexMut<WatchIndex> for Registry<O> {
    #[inline]
    fn index_mut(&mut self, id: WatchIndex) -> &mut Watch {
        &mut self.watches[id]
    }
}

impl<O> Index<StreamId> for Registry<O> {
    type Output = Stream<O>;

    #[inline]
    fn index(&self, id: StreamId) -> &Stream<O> {
        &self.streams[id]
    }
}

impl<O> IndexMut<StreamId> for Registry<O> {
    #[inline]
    fn index_mut(&mut self, id: StreamId) -> &mut Stream<O> {
        &mut self.streams[id]
    }
}

impl<O> Index<PassId> for Registry<O> {
    type Output = Pass;

    #[inline]
    fn index(&self, id: PassId) -> &Pass {
        &self.passes[id]
    }
}

impl<O> IndexMut<PassId> for Registry<O> {
    #[inline]
    fn index_mut(&mut self, id: PassId) -> &mut Pass {
        &mut self.passes[id]
    }
}

fn hash_id(seed: u64, stream: StreamId, id: i64) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(seed);
    stream.hash(&mut hasher);
    hasher.write_i64(id);
    hasher.finish()
}
