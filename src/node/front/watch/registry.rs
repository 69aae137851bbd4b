//! Creates, finds and ends watch streams and their watches.

use super::ahead::WatchesAhead;
use super::decompression::DecompressionCache;
use super::groups::Groups;
use super::head::Head;
use super::ids::{ClientId, GroupId, StreamId, TypedSlab, WatchIndex};
use super::index::ShardedIndex;
use super::interest::Interest;
use super::lag::Turns;
use super::laggard_queue::{Backlog, LaggardQueue};
use super::large_revision_queue::LargeRevisionQueue;
use super::limits::{Usage, WatchLimits, WatchTurnLimits};
use super::lists::{Link, Links};
use super::passes::{PassId, Passes};
use super::progress_schedule::ProgressSchedule;
use super::stream::Stream;
use quoin_protocol::api::{WatchCreate, WatchRefusal};
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

/// More steps than the removal of one watch usually takes.
const REMOVAL_STEPS: usize = 160;

/// The steps that it takes to remove a stream without watches.
const STREAM_REMOVAL_STEPS: usize = 1;

/// The id by which a request leaves the choice of the id to the server.
const ANY_ID: i64 = 0;

/// The start revision by which a request asks for the events after the current revision.
const FROM_NOW: i64 = 0;

/// The settings for a front's watches.
#[derive(Debug, Clone, Copy)]
pub struct WatchConfig {
    /// Interval of the progress notifications of idle watches that requested them. Each stream adds
    /// a random time of up to a tenth of it.
    pub progress_interval_ns: u64,
    /// Limits on streams, watches and keys.
    pub limits: WatchLimits,
    /// Limits on the work of one turn.
    pub turn: WatchTurnLimits,
    /// Seed for the random times of progress notifications. Clients can compute the seed from these
    /// times, so it must not be used for anything else.
    pub seed: u64,
    /// Secret seed for hashes and search trees, so that clients cannot make them slow on purpose.
    pub hash_seed: u64,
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

/// How far a watch has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    /// Up to date: the watch shares the head, and is in the list of its group.
    Live,
    /// Behind: the watch has a cursor of its own, and is in its stream's list of laggards.
    Lagging,
    /// Behind: the watch waits for a pass to reach its next revision.
    AheadOfPass(PassId),
    /// Behind: the watch shares the cursor of a pass, and is in its index.
    InPass(PassId),
    /// The watch begins after the head, and is in the list of the revision at which it begins.
    Ahead,
}

/// One watch. It is small because there may be millions.
#[derive(Debug)]
pub(super) struct Watch {
    /// The id by which the client refers to the watch, unique within its stream.
    pub id: i64,
    /// The next revision to deliver; earlier events were delivered, or precede the start. It is not
    /// updated while the watch shares the head or the cursor of a pass.
    pub next: i64,
    pub stream: StreamId,
    pub group: GroupId,
    /// The links in the list of watches at the same position.
    pub position_link: Link,
    /// The links in the list of watches of the same stream.
    pub stream_link: Link,
    pub position: Position,
    /// Whether the client requested progress notifications.
    pub progress: bool,
    /// Whether nothing was sent since the last progress report.
    pub idle: bool,
    /// Whether the watch began at a future revision and has received nothing yet.
    pub future: bool,
    /// Whether the watch has been up to date at any time since it was created.
    pub was_live: bool,
}

impl Watch {
    /// Returns whether the watch has received everything up to the head, and does not start after it.
    pub fn is_current(&self, head: i64) -> bool {
        self.position == Position::Live && (!self.future || self.next <= head)
    }
}

pub(super) type WatchSlab = TypedSlab<WatchIndex, Watch>;

impl Links for WatchSlab {
    fn link(&mut self, watch: WatchIndex) -> &mut Link {
        &mut self[watch].position_link
    }
}

/// The watches, linked in the lists of their streams.
pub(super) struct StreamLinks<'w>(pub &'w mut WatchSlab);

impl Links for StreamLinks<'_> {
    fn link(&mut self, watch: WatchIndex) -> &mut Link {
        &mut self.0[watch].stream_link
    }
}

/// A live watch that is about to receive events.
#[derive(Debug, Clone, Copy)]
pub(super) struct Recipient {
    pub stream: StreamId,
    pub watch: WatchIndex,
}

/// Memory that deliveries reuse.
#[derive(Debug, Default)]
pub(super) struct Scratch {
    pub recipients: Vec<Recipient>,
    /// The ids of the watches for which a message is being sent.
    pub message_ids: Vec<i64>,
    pub decompression_cache: DecompressionCache,
}

/// All watches of a front; see the module.
#[derive(Debug)]
pub struct Watches<O> {
    pub(super) watches: WatchSlab,
    /// The watches by stream and id.
    ids: ShardedIndex<WatchIndex>,
    pub(super) streams: TypedSlab<StreamId, Stream<O>>,
    /// The usage of each client that has streams.
    clients: TypedSlab<ClientId, Usage>,
    pub(super) groups: Groups,
    pub(super) head: Head,
    pub(super) ahead: WatchesAhead,
    pub(super) backlog: Backlog,
    pub(super) passes: Passes,
    pub(super) queue: LaggardQueue,
    pub(super) large_revisions: LargeRevisionQueue,
    pub(super) progress: ProgressSchedule,
    pub(super) turns: Turns,
    /// Streams that have ended and are not removed yet.
    closing: VecDeque<StreamId>,
    /// The steps left for removing ended streams until the next turn; see [`Watches::steps`].
    removal_steps: usize,
    pub(super) config: WatchConfig,
    pub(super) scratch: Scratch,
}

impl<O: Copy> Watches<O> {
    /// Creates the state for the watches of a front; there are none yet.
    pub fn new(config: WatchConfig) -> Watches<O> {
        Watches {
            watches: TypedSlab::new(),
            ids: ShardedIndex::new(),
            streams: TypedSlab::new(),
            clients: TypedSlab::new(),
            groups: Groups::new(config.hash_seed),
            head: Head::default(),
            ahead: WatchesAhead::default(),
            backlog: Backlog::default(),
            passes: Passes::new(config.hash_seed),
            queue: LaggardQueue::default(),
            large_revisions: LargeRevisionQueue::default(),
            progress: ProgressSchedule::new(config.progress_interval_ns, config.seed),
            turns: Turns::default(),
            closing: VecDeque::new(),
            removal_steps: config.turn.steps,
            config,
            scratch: Scratch::default(),
        }
    }

    /// Returns the numbers of streams, of watches, and of lagging watches.
    pub fn counts(&self) -> WatchCounts {
        WatchCounts {
            streams: self.streams.len(),
            watches: self.watches.len(),
            lagging: self.backlog.watches(),
        }
    }

    /// Returns the number of watches.
    pub fn len(&self) -> usize {
        self.watches.len()
    }

    /// Returns whether there are no watches.
    pub fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// Returns the revision up to which every live watch has received all events.
    pub fn head(&self) -> i64 {
        self.head.revision()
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

    /// Returns the bytes of memory used, without the allocator's overhead.
    pub fn memory(&self) -> usize {
        self.watches.memory() + self.streams.memory() + self.ids.memory() + self.groups.memory()
    }

    /// Replaces the limits for further watches and streams.
    pub fn set_limits(&mut self, limits: WatchLimits) {
        self.config.limits = limits;
    }

    /// Returns whether the limits allow a client another stream; see [`Watches::open`].
    pub fn has_capacity_for_stream(&self, same_client: Option<StreamId>) -> bool {
        let client = same_client.map(|stream| self.streams[stream].client);
        let own_streams = client.map_or(0, |client| self.clients[client].streams);
        let limit = self.config.limits.streams;
        limit.allows(self.streams.len(), own_streams, 1)
    }

    /// Opens a stream. All streams of a client share its limits: `same_client` is another stream of
    /// the same client, if there is one.
    pub fn open(&mut self, owner: O, same_client: Option<StreamId>) -> StreamId {
        let client = same_client.map(|stream| self.streams[stream].client);
        let client = client.unwrap_or_else(|| self.clients.insert(Usage::default()));
        self.clients[client].add(Usage::ONE_STREAM);
        let period_ns = self.progress.draw_period_ns();
        self.streams.insert(Stream::new(owner, client, period_ns))
    }

    /// Returns whether an open stream has nothing more to deliver.
    pub fn is_idle(&self, stream: StreamId) -> bool {
        let stream = &self.streams[stream];
        stream.watches.is_empty() && stream.chunked_delivery.is_none()
    }

    /// Returns the number of clients that have streams.
    pub(super) fn client_count(&self) -> usize {
        self.clients.len()
    }

    /// Returns the number of watches of the client of an open stream.
    pub(super) fn watches_of_client(&self, stream: StreamId) -> usize {
        self.clients[self.streams[stream].client].watches
    }

    /// Ends a stream and all its watches. The client's usage is reduced at once; the memory may be
    /// freed over the next turns.
    pub fn close(&mut self, stream: StreamId) {
        self.stop_progress_timer(stream);
        self.end_chunked_delivery(stream);
        let entry = &mut self.streams[stream];
        debug_assert!(!entry.closed, "a stream is closed once");
        entry.closed = true;
        let client_usage = &mut self.clients[entry.client];
        client_usage.subtract(entry.usage);
        if client_usage.streams == 0 {
            self.clients.remove(entry.client);
        }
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

    /// Continues to remove streams that have ended.
    pub(super) fn begin_turn(&mut self) {
        self.removal_steps = self.config.turn.steps;
        self.remove_closed();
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
        // The watch may begin in the past.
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
        // The filter may lack the keys of the new watch.
        self.skip_quiet_revisions(revision);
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
            self.add_progress_watch(stream, now_ns);
        }
        self.place_in_pass(watch, next);
        Ok(id)
    }

    /// Refuses a watch if the limits do not allow its stream this additional usage.
    fn check_limits(&self, stream: StreamId, more: Usage) -> Result<(), WatchRefusal> {
        let own = self.clients[self.streams[stream].client];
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
        let stream = &mut self.streams[entry.stream];
        let watch = self.watches.insert(entry);
        stream
            .watches
            .push(watch, &mut StreamLinks(&mut self.watches));
        stream.usage.add(usage);
        self.clients[stream.client].add(usage);
        self.ids.insert(id_hash, watch, |other| {
            let other = &self.watches[*other];
            hash_id(seed, other.stream, other.id)
        });
        watch
    }

    /// Removes a watch from its position, its stream and its group.
    pub(super) fn remove(&mut self, watch: WatchIndex) {
        self.unlink(watch);
        self.leave_stream(watch);
        let entry = self.watches.remove(watch);
        let id_hash = hash_id(self.config.hash_seed, entry.stream, entry.id);
        self.ids.remove(id_hash, watch);
        self.groups.leave(entry.group);
        if !self.groups.contains(entry.group) {
            self.large_revisions.forget_group(entry.group);
        }
    }

    fn leave_stream(&mut self, watch: WatchIndex) {
        let entry = &self.watches[watch];
        let usage = self.usage_of(entry);
        let stream = &mut self.streams[entry.stream];
        if entry.progress {
            stream.progress_watches -= 1;
        }
        stream
            .watches
            .remove(watch, &mut StreamLinks(&mut self.watches));
        stream.usage.subtract(usage);
        // The whole usage of a closed stream has been subtracted from its client's already.
        if !stream.closed {
            self.clients[stream.client].subtract(usage);
        }
    }

    fn usage_of(&self, watch: &Watch) -> Usage {
        Usage::one_watch(self.groups.interest(watch.group).bytes())
    }

    /// Returns the watch of a stream that has this id.
    pub(super) fn find(&self, stream: StreamId, id: i64) -> Option<WatchIndex> {
        self.ids
            .find(hash_id(self.config.hash_seed, stream, id), |watch| {
                let entry = &self.watches[*watch];
                entry.stream == stream && entry.id == id
            })
    }

    /// Ends a watch; returns whether it existed.
    pub fn cancel(&mut self, stream: StreamId, id: i64) -> bool {
        let found = self.find(stream, id);
        if let Some(watch) = found {
            self.remove(watch);
        }
        found.is_some()
    }

    /// Continues a stream whose client keeps up again.
    pub fn wake(&mut self, stream: StreamId) {
        let entry = &mut self.streams[stream];
        if entry.can_continue() {
            entry
                .lag
                .record_wake(self.turns.current, self.head.newest_revision());
            entry.queued = true;
            self.queue.push(stream);
        }
        if entry.progress_due {
            entry.progress_due = false;
            self.request_progress(stream);
        }
    }

    /// Calls [`Watches::wake`] for every stream.
    pub fn wake_all(&mut self) {
        for stream in self.streams.ids().collect::<Vec<_>>() {
            self.wake(stream);
        }
    }

    /// Lets the watches that wait for pages look for them again.
    pub fn pages_loaded(&mut self) {
        self.queue.pages_loaded();
        self.passes.pages_loaded();
        self.head.pages_loaded();
    }

    /// Returns whether there is work that earlier turns could not finish.
    pub fn has_work(&self) -> bool {
        let is_head_behind = self.is_head_needed() && self.head.is_behind();
        let has_work_at_head = is_head_behind || self.progress.has_requests();
        self.can_laggards_continue()
            || !self.closing.is_empty()
            || (has_work_at_head && !self.head.is_cold())
            || self.first_reached().is_some()
    }

    /// Returns whether laggards wait only for the front's time.
    pub fn can_laggards_continue(&self) -> bool {
        self.passes.has_ready() || self.queue.has_ready() || !self.large_revisions.is_empty()
    }

    /// Returns whether a watch shares the head, or waits for it.
    fn is_head_needed(&self) -> bool {
        self.groups.live_watches() > 0 || !self.ahead.is_empty()
    }

    /// Returns whether there are live watches, and revisions that the head has not reached.
    pub(super) fn are_live_watches_behind(&self) -> bool {
        self.groups.live_watches() > 0 && self.head.is_behind()
    }
}

fn hash_id(seed: u64, stream: StreamId, id: i64) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(seed);
    stream.hash(&mut hasher);
    hasher.write_i64(id);
    hasher.finish()
}
