//! Creates, finds and ends watch streams and their watches.

use super::groups::Groups;
use super::index::ShardedIndex;
use super::interest::Interest;
use super::limits::{Usage, WatchLimits, WatchTurnLimits};
use super::lists::{Link, Links, List};
use super::runs::{RevisionEncoding, SortedRuns, WaitingStream};
use quoin_protocol::api::{WatchCreate, WatchRefusal};
use quoin_state::rng::Rng;
use quoin_storage::mvcc::Revision;
use slab::Slab;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher};

/// More steps than the removal of one watch usually takes.
const REMOVAL_STEPS: usize = 160;

/// The id of a watch stream within its front. It may be reused after [`Watches::close`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StreamId(pub(super) u32);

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

/// How far a watch has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    /// Up to date: the watch shares the head, and is in the list of its group.
    Live,
    /// Behind: the watch has a cursor of its own, and is in its stream's list of laggards.
    Lagging,
    /// The watch begins after the head, and is in the list of the revision at which it begins.
    Ahead,
}

/// One watch. It is small because there may be millions.
#[derive(Debug)]
pub(super) struct Watch {
    pub id: i64,
    /// The next revision to deliver; earlier events were delivered, or precede the start. It is not
    /// updated while the watch is live, because the head then replaces it.
    pub next: i64,
    pub stream: u32,
    pub group: u32,
    /// The links in the list of watches at the same position.
    link: Link,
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

impl Links for Slab<Watch> {
    fn link(&mut self, watch: u32) -> &mut Link {
        &mut self[watch as usize].link
    }
}

/// The watches, linked in the lists of their streams.
pub(super) struct StreamLinks<'w>(pub &'w mut Slab<Watch>);

impl Links for StreamLinks<'_> {
    fn link(&mut self, watch: u32) -> &mut Link {
        &mut self.0[watch as usize].stream_link
    }
}

/// A watch stream.
#[derive(Debug)]
pub(super) struct Stream<O> {
    pub owner: O,
    /// The client to which the usage of the stream is charged, as an index in [`Watches::clients`].
    client: u32,
    usage: Usage,
    /// Whether the stream has ended, and its watches are being removed.
    pub closed: bool,
    /// All watches of the stream.
    pub watches: List,
    next_id: i64,
    /// The lagging watches, and their number.
    pub laggards: List,
    pub lagging: usize,
    /// The number of watches that begin after the head.
    pub ahead: usize,
    /// Whether the stream is in the queue of streams whose laggards can continue.
    pub queued: bool,
    /// How often the laggards have waited for pages since their last events.
    pub waits: u8,
    /// Whether the stream's laggards cannot continue, because some of them wait for a large
    /// revision.
    pub blocked: bool,
    /// Whether the client requested the stream's progress.
    pub progress_requested: bool,
    /// Whether a requested progress report waits until the client keeps up.
    pub progress_due: bool,
    /// The number of watches with progress notifications.
    pub progress: usize,
    /// Of the watches that were created to begin at a future revision: the newest such revision,
    /// and the number of live watches that begin there.
    pub future_start: (i64, usize),
    /// The number of watches still to be checked in the current progress report.
    pub unreported: usize,
    /// When idle watches get their next progress notification; 0 means never.
    pub due_ns: u64,
    pub period_ns: u64,
}

impl<O> Stream<O> {
    /// Returns whether the stream should be added to the queue of streams whose laggards can
    /// continue.
    fn can_continue(&self) -> bool {
        self.lagging > 0 && !self.queued && !self.blocked && !self.closed
    }

    /// Returns the number of watches of the stream.
    pub fn watch_count(&self) -> usize {
        self.usage.watches
    }
}

/// The gradual demotion of live watches to laggards, some in each turn. Meanwhile the head does not
/// advance.
#[derive(Debug, Clone, Copy)]
pub(super) enum Demotion {
    /// Demote the watches that match an event of the revision after the head, because they are too
    /// many for one turn. Contains the next event to check.
    Interested(Revision),
    /// Demote all watches, because the events after the head cannot be delivered to them together.
    /// Contains the index of the next watch to check, and the new head.
    All(usize, i64),
}

/// All watches of a front; see the module.
#[derive(Debug)]
pub struct Watches<O> {
    pub(super) watches: Slab<Watch>,
    /// The watches by stream and id.
    ids: ShardedIndex,
    pub(super) streams: Slab<Stream<O>>,
    /// The usage of each client that has streams.
    clients: Slab<Usage>,
    pub(super) groups: Groups,
    /// The revision up to which live watches have received all events.
    pub(super) head: i64,
    pub(super) demotion: Option<Demotion>,
    /// All watches that have been live, and whose clients keep up, have received the events before
    /// this revision. `i64::MAX` if none of these watches lags.
    pub(super) undelivered: i64,
    /// See [`super::WatchLag::least`].
    pub(super) least_lag: Option<i64>,
    /// Watches whose next revision is after the head, by that revision.
    pub(super) ahead: BTreeMap<i64, List>,
    /// The newest revision seen in a turn.
    pub(super) newest_revision: i64,
    pub(super) live: usize,
    pub(super) lagging: usize,
    /// Streams whose laggards can continue. Streams that have since ended are skipped.
    pub(super) queue: VecDeque<u32>,
    /// Streams that have left `queue` to wait for pages. They still count as queued.
    pub(super) cold: Vec<u32>,
    /// Whether the head waits for pages.
    pub(super) is_head_cold: bool,
    /// How often it has waited since it advanced.
    pub(super) head_waits: u8,
    /// Streams with laggards at a revision that is too large for one turn.
    pub(super) large_revisions: VecDeque<WaitingStream>,
    /// The large revision that was examined last.
    pub(super) runs: Option<SortedRuns>,
    pub(super) encoding: Option<RevisionEncoding>,
    /// Streams whose progress was requested.
    pub(super) progress_requested: VecDeque<u32>,
    /// Streams by the time of their next progress notification.
    pub(super) due: BTreeSet<(u64, u32)>,
    /// Streams with a progress report under way.
    pub(super) reporting: VecDeque<u32>,
    /// Streams that have ended and are not removed yet.
    closing: VecDeque<u32>,
    /// The steps left for removing ended streams until the next turn; see [`Watches::steps`].
    removal_steps: usize,
    pub(super) config: WatchConfig,
    rng: Rng,
    pub(super) members: Vec<(u32, u32)>,
    pub(super) message_ids: Vec<i64>,
}

impl<O: Copy> Watches<O> {
    /// Creates the state for the watches of a front; there are none yet.
    pub fn new(config: WatchConfig) -> Watches<O> {
        Watches {
            watches: Slab::new(),
            ids: ShardedIndex::new(),
            streams: Slab::new(),
            clients: Slab::new(),
            groups: Groups::new(config.hash_seed),
            head: 0,
            demotion: None,
            undelivered: i64::MAX,
            least_lag: None,
            ahead: BTreeMap::new(),
            newest_revision: 0,
            live: 0,
            lagging: 0,
            queue: VecDeque::new(),
            cold: Vec::new(),
            is_head_cold: false,
            head_waits: 0,
            large_revisions: VecDeque::new(),
            runs: None,
            encoding: None,
            progress_requested: VecDeque::new(),
            due: BTreeSet::new(),
            reporting: VecDeque::new(),
            closing: VecDeque::new(),
            removal_steps: config.turn.steps,
            rng: Rng::new(config.seed),
            config,
            members: Vec::new(),
            message_ids: Vec::new(),
        }
    }

    /// Returns the numbers of streams, of watches, and of lagging watches.
    pub fn counts(&self) -> (usize, usize, usize) {
        (self.streams.len(), self.watches.len(), self.lagging)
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
        self.head
    }

    /// Returns the revision up to which events have been delivered to all watches that keep up. It
    /// can lie before the head: the events of a large revision are delivered after the head has
    /// passed it.
    pub fn delivered(&self) -> i64 {
        self.head.min(self.undelivered - 1)
    }

    /// Returns the bytes of memory used, without the allocator's overhead.
    pub fn memory(&self) -> usize {
        self.watches.capacity() * size_of::<Option<Watch>>()
            + self.streams.capacity() * size_of::<Option<Stream<O>>>()
            + self.ids.memory()
            + self.groups.memory()
    }

    /// Replaces the limits for further watches and streams.
    pub fn set_limits(&mut self, limits: WatchLimits) {
        self.config.limits = limits;
    }

    /// Opens a stream. All streams of a client share its limits: `same_client` is another stream of
    /// the same client, if there is one.
    pub fn open(
        &mut self,
        owner: O,
        same_client: Option<StreamId>,
    ) -> Result<StreamId, WatchRefusal> {
        let client = same_client.map(|stream| self.stream(stream.0).client);
        let usage = client.map(|client| self.clients[client as usize]);
        let own = usage.unwrap_or_default().streams;
        if !(self.config.limits.streams).allows(self.streams.len(), own, 1) {
            return Err(WatchRefusal::TooMany);
        }
        // The index fits in a `u32`, because there are no more clients than streams, whose number
        // is bounded.
        let client = client.unwrap_or_else(|| self.clients.insert(Usage::default()) as u32);
        self.clients[client as usize].streams += 1;
        let interval_ns = self.config.progress_interval_ns;
        let jitter = self.rng.below((interval_ns / 10).max(1));
        let stream = self.streams.insert(Stream {
            owner,
            client,
            usage: Usage {
                streams: 1,
                ..Usage::default()
            },
            closed: false,
            watches: List::default(),
            next_id: 0,
            laggards: List::default(),
            lagging: 0,
            ahead: 0,
            queued: false,
            waits: 0,
            blocked: false,
            progress_requested: false,
            progress_due: false,
            progress: 0,
            future_start: (0, 0),
            unreported: 0,
            due_ns: 0,
            period_ns: interval_ns + jitter,
        });
        Ok(StreamId(stream as u32))
    }

    /// Ends a stream and all its watches. The client's usage is reduced at once; the memory may be
    /// freed over the next turns.
    pub fn close(&mut self, stream: StreamId) {
        let entry = &mut self.streams[stream.0 as usize];
        entry.closed = true;
        self.due.remove(&(entry.due_ns, stream.0));
        let client = &mut self.clients[entry.client as usize];
        client.subtract(entry.usage);
        if client.streams == 0 {
            self.clients.remove(entry.client as usize);
        }
        self.closing.push_back(stream.0);
        self.remove_closed();
    }

    fn remove_closed(&mut self) {
        while self.removal_steps > 0
            && let Some(stream) = self.closing.front().copied()
        {
            let steps = match self.stream(stream).watches.first() {
                Some(watch) => self.remove(watch),
                None => {
                    self.closing.pop_front();
                    self.streams.remove(stream as usize);
                    1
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
        let usage = self.check_limits(stream.0, &interest)?;
        let id = self.choose_id(stream.0, create.watch_id)?;
        let group = self.groups.join(interest);
        if self.live == 0 && self.ahead.is_empty() {
            self.head = self.head.max(revision);
            self.demotion = None;
        }
        let future = create.start_revision > revision;
        let next = match create.start_revision {
            0 => revision + 1,
            start => start,
        };
        // The index fits in a `u32`, because the number of watches is bounded.
        let watch = self.watches.insert(Watch {
            id,
            next,
            stream: stream.0,
            group,
            link: Link::default(),
            stream_link: Link::default(),
            position: Position::Lagging,
            progress: create.progress_notify,
            idle: true,
            future,
            was_live: next > revision,
        }) as u32;
        let (seed, watches) = (self.config.hash_seed, &self.watches);
        let rehash = |watch: &u32| {
            let watch = &watches[*watch as usize];
            hash(seed, watch.stream, watch.id)
        };
        self.ids.insert(hash(seed, stream.0, id), watch, rehash);
        let entry = &mut self.streams[stream.0 as usize];
        entry.usage.add(usage);
        self.clients[entry.client as usize].add(usage);
        entry
            .watches
            .push(watch, &mut StreamLinks(&mut self.watches));
        if create.progress_notify {
            entry.progress += 1;
            if entry.due_ns == 0 {
                entry.due_ns = now_ns + entry.period_ns;
                self.due.insert((entry.due_ns, stream.0));
            }
        }
        self.place(watch, next);
        Ok(id)
    }

    /// Returns the resources that a new watch with this interest would use, if the limits allow
    /// them.
    fn check_limits(&self, stream: u32, interest: &Interest) -> Result<Usage, WatchRefusal> {
        let usage = Usage {
            watches: 1,
            key_bytes: interest.bytes(),
            streams: 0,
        };
        let own = self.clients[self.stream(stream).client as usize];
        let limits = self.config.limits;
        let (count, key_bytes) = (self.watches.len(), self.groups.key_bytes());
        if !limits.watches.allows(count, own.watches, 1)
            || !(limits.key_bytes).allows(key_bytes, own.key_bytes, usage.key_bytes)
        {
            return Err(WatchRefusal::TooMany);
        }
        Ok(usage)
    }

    fn choose_id(&mut self, stream: u32, requested: i64) -> Result<i64, WatchRefusal> {
        if requested != 0 {
            return match self.find(stream, requested) {
                Some(_) => Err(WatchRefusal::DuplicateId),
                None => Ok(requested),
            };
        }
        let mut id = self.stream(stream).next_id;
        while self.find(stream, id).is_some() {
            id += 1;
        }
        self.streams[stream as usize].next_id = id + 1;
        Ok(id)
    }

    pub(super) fn find(&self, stream: u32, id: i64) -> Option<u32> {
        let same = |watch: &u32| {
            let watch = &self.watches[*watch as usize];
            (watch.stream, watch.id) == (stream, id)
        };
        self.ids.find(hash(self.config.hash_seed, stream, id), same)
    }

    /// Ends a watch; returns whether it existed.
    pub fn cancel(&mut self, stream: StreamId, id: i64) -> bool {
        let found = self.find(stream.0, id);
        if let Some(watch) = found {
            self.remove(watch);
        }
        found.is_some()
    }

    /// Continues a stream whose client keeps up again.
    pub fn wake(&mut self, stream: StreamId) {
        let entry = &mut self.streams[stream.0 as usize];
        if entry.can_continue() {
            entry.queued = true;
            self.queue.push_back(stream.0);
        }
        if std::mem::take(&mut entry.progress_due) {
            self.request_progress(stream);
        }
    }

    /// Calls [`Watches::wake`] for every stream.
    pub fn wake_all(&mut self) {
        let streams = self.streams.iter().map(|(stream, _)| stream as u32);
        for stream in streams.collect::<Vec<_>>() {
            self.wake(StreamId(stream));
        }
    }

    /// Lets the watches that wait for pages look for them again.
    pub fn pages_loaded(&mut self) {
        self.queue.extend(self.cold.drain(..));
        self.is_head_cold = false;
    }

    /// Returns whether there is work that earlier turns could not finish.
    pub fn has_work(&self) -> bool {
        let follows = self.live > 0 || !self.ahead.is_empty();
        !self.queue.is_empty()
            || !self.large_revisions.is_empty()
            || !self.progress_requested.is_empty() && !self.is_head_cold
            || !self.closing.is_empty()
            || follows && !self.is_head_cold && self.head < self.newest_revision
            || self.reached().is_some()
    }

    // ---- shared with the other files of this module

    pub(super) fn stream(&self, stream: u32) -> &Stream<O> {
        &self.streams[stream as usize]
    }

    pub(super) fn watch(&self, watch: u32) -> &Watch {
        &self.watches[watch as usize]
    }

    /// Returns the cost of moving or removing a watch, in steps of some 100 ns. A watch of an
    /// interval requires a search in a tree by key.
    pub(super) fn steps(&self, watch: u32) -> usize {
        let interest = self.groups.interest(self.watch(watch).group);
        if interest.is_interval() {
            64 + interest.bytes() / 64
        } else {
            4 + interest.bytes() / 1024
        }
    }

    /// Returns the first revision that the head has reached, and whose watches are still listed as
    /// ahead.
    fn reached(&self) -> Option<i64> {
        let next = *self.ahead.first_key_value()?.0;
        (next <= self.head + 1).then_some(next)
    }

    /// Moves watches that the head has reached to their new position; returns the steps left.
    pub(super) fn place_reached(&mut self, mut steps: usize) -> usize {
        while steps > 0
            && let Some(next) = self.reached()
            && let Some(watch) = self.ahead[&next].first()
        {
            steps = steps.saturating_sub(self.steps(watch));
            self.move_to(watch, next);
        }
        steps
    }

    /// Moves a watch to the position that matches its next revision.
    pub(super) fn move_to(&mut self, watch: u32, next: i64) {
        self.unlink(watch);
        self.place(watch, next);
    }

    /// Adds a watch, which must not be in any list, to the position that matches its next revision.
    fn place(&mut self, watch: u32, next: i64) {
        let entry = &mut self.watches[watch as usize];
        entry.next = next;
        let (group, number) = (entry.group, entry.stream);
        let stream = &mut self.streams[number as usize];
        if next > self.head + 1 {
            entry.position = Position::Ahead;
            stream.ahead += 1;
            let list = self.ahead.entry(next).or_default();
            list.push(watch, &mut self.watches);
        } else if next == self.head + 1 && self.demotion.is_none() {
            entry.position = Position::Live;
            entry.was_live = true;
            if entry.future {
                if stream.future_start.0 != next {
                    stream.future_start = (next, 0);
                }
                stream.future_start.1 += 1;
            }
            self.groups.add_live(group, watch, &mut self.watches);
            self.live += 1;
        } else {
            // Queue it after the other laggards.
            entry.position = Position::Lagging;
            entry.future = false;
            if entry.was_live {
                self.undelivered = self.undelivered.min(next);
            }
            stream.laggards.push(watch, &mut self.watches);
            stream.lagging += 1;
            self.lagging += 1;
            self.wake(StreamId(number));
        }
    }

    /// Removes a watch from the list of its position.
    fn unlink(&mut self, watch: u32) {
        let entry = self.watch(watch);
        let (position, next, group) = (entry.position, entry.next, entry.group);
        let (future, stream) = (entry.future, entry.stream);
        let stream = &mut self.streams[stream as usize];
        match position {
            Position::Live => {
                if future && stream.future_start.0 == next {
                    stream.future_start.1 -= 1;
                }
                self.groups.remove_live(group, watch, &mut self.watches);
                self.live -= 1;
            }
            Position::Lagging => {
                stream.laggards.remove(watch, &mut self.watches);
                stream.lagging -= 1;
                self.lagging -= 1;
            }
            Position::Ahead => {
                stream.ahead -= 1;
                let list = self.ahead.get_mut(&next);
                let list = list.expect("a watch ahead is in the list of its revision");
                list.remove(watch, &mut self.watches);
                if list.is_empty() {
                    self.ahead.remove(&next);
                }
            }
        }
    }

    /// Removes a watch; returns the number of steps it took.
    pub(super) fn remove(&mut self, watch: u32) -> usize {
        let steps = self.steps(watch);
        self.unlink(watch);
        let stream = &mut self.streams[self.watches[watch as usize].stream as usize];
        let stream_links = &mut StreamLinks(&mut self.watches);
        stream.watches.remove(watch, stream_links);
        let entry = self.watches.remove(watch as usize);
        let usage = Usage {
            watches: 1,
            key_bytes: self.groups.interest(entry.group).bytes(),
            streams: 0,
        };
        stream.usage.subtract(usage);
        if !stream.closed {
            self.clients[stream.client as usize].subtract(usage);
        }
        stream.progress -= usize::from(entry.progress);
        let hash = hash(self.config.hash_seed, entry.stream, entry.id);
        self.ids.remove(hash, watch);
        if self.groups.leave(entry.group) {
            self.encoding
                .take_if(|encoding| encoding.group == entry.group);
        }
        steps
    }

    /// Returns the next watch in the list of its position.
    pub(super) fn after(&self, watch: u32) -> Option<u32> {
        let next = self.watch(watch).link.next;
        (next != super::lists::NONE).then_some(next)
    }
}

fn hash(seed: u64, stream: u32, id: i64) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(seed);
    hasher.write_u32(stream);
    hasher.write_i64(id);
    hasher.finish()
}
