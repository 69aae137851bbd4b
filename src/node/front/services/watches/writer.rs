//! Delivers events to watches: writes their messages to the outputs of their connections.

use super::buffers::EventBuffers;
use super::chunked_delivery;
use super::large_revision::{Encoding, Fragment, LargeRevision};
use super::messages::{take_part, write_frame, write_message};
use super::queue_events::QueueEvents;
use super::review::ReviewProgress;
use super::{FrontWatches, output_budget};
use crate::connections::clients::Clients;
use crate::connections::connection::{Connection, Phase};
use crate::connections::protocol;
use crate::connections::respond;
use crate::flow_control::turn::PinnedRoot;
use crate::requests::ids::{LockWorkflowId, WatchOwner};
use crate::services::lock_workflows::LockWorkflows;
use crate::services::lock_workflows::workflow::LockEvent;
use crate::watch::{EventBatch, NextRead, Pages, TooLarge, WatchSink, event_bytes};
use quoin_node_base::loading::{PageWait, probes};
use quoin_protocol::api::{self, Event, WatchRefusal};
use quoin_state::auth::AuthState;
use quoin_state::limits;
use quoin_storage::mvcc::{Error, Horizon, Revision, View};
use quoin_storage::tree::{Reader, Snapshot};

/// The memory for a message of etcd's API, besides its bytes, until it has been sent.
const MESSAGE_OVERHEAD: usize = 128;

/// Laggards read this many events for one unit of cost.
const EVENTS_PER_COST: usize = 3;

impl FrontWatches {
    /// Delivers published events to the live watches, and serves laggards for `laggard_cost`. Returns the number of
    /// events sent.
    pub fn deliver(
        &mut self,
        laggard_cost: usize,
        clients: &mut Clients,
        lock_workflows: &mut LockWorkflows,
        reader: &Reader,
    ) -> u64 {
        self.published = false;
        for id in std::mem::take(&mut self.resuming) {
            if let Some(mut client) = clients.get(id) {
                self.wake(&mut client);
            }
        }
        let snapshot = reader.pin_in_place(clients.shared.now_ns());
        let horizon = match self.review_root(&snapshot, clients, lock_workflows) {
            Ok(Some(horizon)) => horizon,
            Ok(None) => {
                // The next turn continues the review.
                self.published = true;
                return 0;
            }
            Err(error) => {
                clients.shared.report_damage(error);
                return 0;
            }
        };
        self.note_root(horizon);
        let view = View::new(&snapshot, horizon);
        let mut writer = WatchWriter::new(
            clients,
            lock_workflows,
            &mut self.queue_events,
            &mut self.buffers,
            &mut self.starved,
        );
        writer.reader = Some(reader);
        let delivered = self
            .matcher
            .turn(&view, laggard_cost * EVENTS_PER_COST, &mut writer);
        let events = writer.events;
        self.buffers.shrink();
        self.count_turn(events > 0 || self.has_queue_events());
        if let Err(error) = delivered {
            clients.shared.report_damage(error);
        }
        events
    }

    /// Continues to check the watches by the users and roles of a root. Returns the root's horizon when
    /// all are checked, and its events may be delivered.
    fn review_root(
        &mut self,
        tree: &Snapshot<'_>,
        clients: &mut Clients,
        lock_workflows: &mut LockWorkflows,
    ) -> Result<Option<Horizon>, Error> {
        let horizon = Horizon::decode(tree.user_data())?;
        self.matcher.skip_quiet_revisions(horizon.revision);
        let auth = AuthState::of_root(tree.user_data())?;
        let root = PinnedRoot { tree, auth };
        match self
            .review
            .run(root, horizon, &mut self.matcher, lock_workflows, clients)
        {
            ReviewProgress::Complete => Ok(Some(horizon)),
            ReviewProgress::Unfinished => Ok(None),
        }
    }

    /// Runs the timers of the watches.
    pub fn tick(&mut self, clients: &mut Clients, lock_workflows: &mut LockWorkflows) {
        let now_ns = clients.shared.now_ns();
        if self.starved && !clients.shared.budgets.is_full_for_watches() {
            self.starved = false;
            self.matcher.wake_all();
        }
        let mut writer = WatchWriter::new(
            clients,
            lock_workflows,
            &mut self.queue_events,
            &mut self.buffers,
            &mut self.starved,
        );
        self.matcher.tick(now_ns, &mut writer);
    }
}

/// Writes for the watches of a front during one turn.
struct WatchWriter<'f> {
    clients: &'f mut Clients,
    lock_workflows: &'f mut LockWorkflows,
    queue_events: &'f mut QueueEvents,
    buffers: &'f mut EventBuffers,
    /// See [`FrontWatches::starved`].
    starved: &'f mut bool,
    /// The store; `None` if the watches read nothing.
    reader: Option<&'f Reader>,
    /// The number of events sent to watches.
    events: u64,
    /// Whether the events of the batch are already encoded in the native form.
    native_encoded: bool,
    /// Whether the events of the batch are already encoded for etcd's API.
    etcd_encoded: bool,
}

impl<'f> WatchWriter<'f> {
    fn new(
        clients: &'f mut Clients,
        lock_workflows: &'f mut LockWorkflows,
        queue_events: &'f mut QueueEvents,
        buffers: &'f mut EventBuffers,
        starved: &'f mut bool,
    ) -> WatchWriter<'f> {
        WatchWriter {
            clients,
            lock_workflows,
            queue_events,
            buffers,
            starved,
            reader: None,
            events: 0,
            native_encoded: false,
            etcd_encoded: false,
        }
    }

    /// Writes to the connection of a stream.
    fn write(&mut self, owner: WatchOwner, write: impl FnOnce(&EventBuffers, &mut Connection)) {
        if let Some(mut client) = self.clients.get(owner.connection) {
            client.write(|connection| write(self.buffers, connection));
        }
    }

    fn encoding(&mut self, owner: WatchOwner) -> Encoding {
        if let Some(lock_workflow) = owner.lock_workflow {
            return Encoding::LockWorkflow(owner, lock_workflow);
        }
        if let Some(queue) = owner.queue() {
            return Encoding::Queue(queue);
        }
        let client = self.clients.get(owner.connection);
        match client.map(|client| client.connection.protocol.encoding()) {
            Some(protocol::Encoding::Etcd) => Encoding::Etcd,
            Some(protocol::Encoding::Native) | None => Encoding::Native,
        }
    }

    /// Sends events to watches of the native protocol: in one frame for all of them, or in several
    /// if the events are too long for one and may be split.
    fn send_native_events(
        &mut self,
        owner: WatchOwner,
        watches: &[i64],
        batch: &EventBatch<'_>,
    ) -> Result<(), TooLarge> {
        if !self.native_encoded {
            self.buffers.native_block.fill(batch.events.iter().copied());
            self.native_encoded = true;
        }
        let header = self.header(batch.revision);
        let split_at = self.native_split_limit(batch, self.buffers.native_block.bytes());
        let mut rest = batch.events;
        let mut result = Ok(());
        while !rest.is_empty() {
            let part = take_part(&mut rest, split_at, event_bytes);
            if split_at.is_some() {
                self.buffers.native_block.fill(part.iter().copied());
                self.native_encoded = false;
            }
            let more = !rest.is_empty();
            self.write(owner, |buffers, to| {
                let events = &buffers.native_block;
                result = result.and(write_frame(
                    to,
                    &header,
                    owner.stream,
                    watches,
                    events,
                    more,
                ));
            });
        }
        result
    }

    /// Sends events to watches of etcd's API. Each watch gets messages of its own, so only as many
    /// watches are served as the budget allows; returns their number.
    fn send_etcd_events(
        &mut self,
        owner: WatchOwner,
        watches: &[i64],
        batch: &EventBatch<'_>,
    ) -> Result<usize, TooLarge> {
        if !self.etcd_encoded {
            self.buffers
                .fill_etcd_block(batch, self.clients.shared.message_bytes_max);
            self.etcd_encoded = true;
        }
        if self.buffers.etcd_block.len() > limits::RESPONSE_BYTES_MAX && !batch.fragment {
            return Err(TooLarge);
        }
        let bytes =
            self.buffers.etcd_block.len() + self.buffers.etcd_messages.len() * MESSAGE_OVERHEAD;
        let notified = (self.budget(owner) / bytes).clamp(1, watches.len());
        let mut header = self.header(batch.revision);
        self.write(owner, |buffers, to| {
            for watch in &watches[..notified] {
                for message in &buffers.etcd_messages {
                    header.revision = message.revision;
                    let events = &buffers.etcd_block[message.events.clone()];
                    write_message(to, &header, owner.stream, *watch, events, message.more);
                }
            }
        });
        Ok(notified)
    }

    /// Returns the size at which to split a batch for the native protocol; `None` if it is sent in one frame.
    fn native_split_limit(&self, batch: &EventBatch<'_>, encoded_bytes: usize) -> Option<usize> {
        // The same limit as in etcd.
        let limit = self.clients.shared.message_bytes_max;
        (batch.fragment && encoded_bytes > limit).then_some(limit)
    }

    /// Sends a large revision to watches of the native protocol.
    fn send_native_revision(
        &mut self,
        owner: WatchOwner,
        watches: &[i64],
        header: &api::Header,
        revision: &LargeRevision,
    ) -> Result<usize, TooLarge> {
        let mut result = Ok(());
        for Fragment { part, more } in revision.fragments() {
            self.write(owner, |_, to| {
                let events = &part.native_block;
                result = result.and(write_frame(to, header, owner.stream, watches, events, more));
            });
        }
        result.map(|()| watches.len())
    }

    /// Sends a large revision to as many watches of etcd's API as the budget allows, but at least to
    /// one; returns their number.
    fn send_etcd_revision(
        &mut self,
        owner: WatchOwner,
        watches: &[i64],
        header: &api::Header,
        revision: &LargeRevision,
    ) -> usize {
        let affordable = self.budget(owner) / (revision.bytes() + MESSAGE_OVERHEAD);
        let notified = affordable.clamp(1, watches.len());
        for watch in &watches[..notified] {
            for Fragment { part, more } in revision.fragments() {
                self.write(owner, |_, to| {
                    write_message(to, header, owner.stream, *watch, &part.etcd_block, more);
                });
            }
        }
        notified
    }

    /// Sends events to a lock workflow.
    fn send_lock_events(
        &mut self,
        owner: WatchOwner,
        lock_workflow: LockWorkflowId,
        events: &[Event<'_>],
        revision: i64,
    ) {
        let header = self.header(revision);
        let clients = &mut *self.clients;
        let mut send_leader = |header: &api::Header, kv: &api::KeyValue<'_>| {
            if let Some(mut client) = clients.get(owner.connection) {
                client.write(|connection| respond::leader(connection, header, owner.stream, kv));
            }
        };
        self.lock_workflows
            .deliver(lock_workflow, events, &header, &mut send_leader);
    }

    fn header(&self, revision: i64) -> api::Header {
        api::Header {
            revision,
            ..self.clients.shared.header
        }
    }
}

impl WatchSink<WatchOwner> for WatchWriter<'_> {
    fn budget(&mut self, owner: WatchOwner) -> usize {
        let Some(client) = self.clients.get(owner.connection) else {
            // The events of a queue have a bound of their own.
            return owner.queue().map_or(0, |_| usize::MAX);
        };
        if let Some(lock_workflow) = owner.lock_workflow
            && !self.lock_workflows.is_observe(lock_workflow)
        {
            // The lock workflow receives these events, and its client none, so no budget applies.
            return usize::MAX;
        }
        let budget = output_budget(&client);
        let is_front_full = client.shared.budgets.is_full_for_watches();
        let connection = client.connection;
        // A paused watch continues only when it is woken, so the cause of the pause is recorded. `starved` makes the
        // tick wake it when the front has memory again, and `take_turn` makes `FrontWatches::wake` do so when its
        // client has read enough.
        *self.starved |= is_front_full;
        let has_turn = connection.watches.take_turn(owner.stream, budget > 0);
        if connection.phase() == Phase::Closing || is_front_full || !has_turn {
            0
        } else {
            budget
        }
    }

    fn has_unread(&mut self, owner: WatchOwner) -> bool {
        self.clients.get(owner.connection).is_some_and(|client| {
            let stream = client.connection.watches.get(owner.stream);
            client.connection.output.backlog() > 0 || stream.is_some_and(|stream| stream.stalled)
        })
    }

    fn load_pages(&mut self, read: NextRead<'_>) -> Pages {
        let Some(reader) = self.reader else {
            return Pages::Readable;
        };
        let shared = &mut self.clients.shared;
        // The watches look for their pages again after every load, and count their waits themselves. So no `PageWait`
        // has to be kept between calls.
        let wait = &mut PageWait::default();
        let (now_ns, loading) = (shared.now_ns(), &mut shared.loading);
        let outcome = loading.request_missing_pages(wait, reader, now_ns, |view| match read {
            NextRead::History {
                from,
                events,
                bytes,
            } => probes::history(view, Revision::first(from), events, bytes),
            NextRead::Events(list) => list().into_iter().for_each(|at| drop(view.event(at))),
        });
        if outcome.must_wait {
            Pages::Loading
        } else {
            Pages::Readable
        }
    }

    fn next_batch(&mut self) {
        self.native_encoded = false;
        self.etcd_encoded = false;
    }

    fn send_events(
        &mut self,
        owner: WatchOwner,
        watches: &[i64],
        batch: &EventBatch<'_>,
    ) -> Result<usize, TooLarge> {
        let notified = match self.encoding(owner) {
            Encoding::LockWorkflow(_, lock_workflow) => {
                for (revision, events) in batch.etcd_responses() {
                    self.send_lock_events(owner, lock_workflow, events, revision);
                }
                return Ok(watches.len());
            }
            Encoding::Queue(queue) => {
                self.queue_events.add(queue, batch.events);
                return Ok(watches.len());
            }
            Encoding::Etcd => self.send_etcd_events(owner, watches, batch)?,
            Encoding::Native => {
                self.send_native_events(owner, watches, batch)?;
                watches.len()
            }
        };
        self.events += (notified * batch.events.len()) as u64;
        Ok(notified)
    }

    fn begin_encoding(&mut self, owner: WatchOwner, fragment: bool) {
        let encoding = self.encoding(owner);
        let bytes_max = self.clients.shared.budgets.limits.response_bytes_max;
        self.buffers.large_revision = Some(LargeRevision::new(encoding, fragment, bytes_max));
    }

    fn encode_more(&mut self, events: &[Event<'_>]) -> Result<(), TooLarge> {
        let limit = self.clients.shared.message_bytes_max;
        let Some(large_revision) = &mut self.buffers.large_revision else {
            return Ok(());
        };
        if let Encoding::LockWorkflow(owner, lock_workflow) = large_revision.encoding()
            && let Some(last) = events.last()
        {
            self.send_lock_events(owner, lock_workflow, events, last.kv.mod_revision);
            return Ok(());
        }
        if let Encoding::Queue(queue) = large_revision.encoding() {
            self.queue_events.add(queue, events);
            return Ok(());
        }
        for event in events {
            large_revision.add(event, limit);
        }
        if large_revision.bytes() > limits::RESPONSE_BYTES_MAX {
            Err(TooLarge)
        } else {
            Ok(())
        }
    }

    fn can_share_encoded(&mut self, owner: WatchOwner) -> bool {
        let encoding = self.encoding(owner);
        self.buffers
            .large_revision
            .as_ref()
            .is_some_and(|large_revision| large_revision.encoding() == encoding)
    }

    fn send_encoded(
        &mut self,
        owner: WatchOwner,
        watches: &[i64],
        revision: i64,
    ) -> Result<usize, TooLarge> {
        let Some(mut large_revision) = self.buffers.large_revision.take() else {
            return Ok(0);
        };
        let header = self.header(large_revision.header_revision(revision));
        large_revision.seal();
        let notified = match large_revision.encoding() {
            Encoding::LockWorkflow(..) | Encoding::Queue(_) => Ok(watches.len()),
            _ if !large_revision.is_kept() => Err(TooLarge),
            Encoding::Etcd => Ok(self.send_etcd_revision(owner, watches, &header, &large_revision)),
            Encoding::Native => self.send_native_revision(owner, watches, &header, &large_revision),
        };
        self.buffers.large_revision = Some(large_revision);
        notified
    }

    fn begin_chunked_delivery(
        &mut self,
        owner: WatchOwner,
        watches: &[i64],
        revision: i64,
    ) -> Result<usize, TooLarge> {
        let measured = self.buffers.large_revision.as_ref().ok_or(TooLarge)?;
        let header = self.header(measured.header_revision(revision));
        let mut client = self.clients.get(owner.connection).ok_or(TooLarge)?;
        chunked_delivery::begin(&mut client, owner.stream, watches, header, measured)
    }

    fn continue_chunked_delivery(
        &mut self,
        owner: WatchOwner,
        events: &[Event<'_>],
        is_last: bool,
    ) {
        if let Some(mut client) = self.clients.get(owner.connection) {
            chunked_delivery::send_part(&mut client, owner.stream, events, is_last);
            self.events += events.len() as u64;
        }
    }

    fn abort_chunked_delivery(&mut self, owner: WatchOwner) {
        if let Some(mut client) = self.clients.get(owner.connection) {
            chunked_delivery::abort(&mut client);
        }
    }

    fn discard_encoded(&mut self) {
        self.buffers.large_revision = None;
    }

    fn send_compacted(&mut self, owner: WatchOwner, watch: i64, compact_revision: i64) {
        if let Some(queue) = owner.queue() {
            return self.queue_events.add_missed(queue);
        }
        if let Some(lock_workflow) = owner.lock_workflow {
            // The workflow reads again what it may have missed.
            return self
                .lock_workflows
                .push_event(lock_workflow, LockEvent::Changed);
        }
        let header = self.clients.shared.header;
        self.write(owner, |_, to| {
            respond::watch_compacted(to, &header, owner.stream, watch, compact_revision, "");
        });
    }

    fn send_canceled(&mut self, owner: WatchOwner, watch: i64, next: i64, why: WatchRefusal) {
        if let Some(queue) = owner.queue() {
            return self.queue_events.add_missed(queue);
        }
        if let Some(lock_workflow) = owner.lock_workflow {
            return self
                .lock_workflows
                .push_event(lock_workflow, LockEvent::Failed(api::Error::Corrupt));
        }
        // Another member may have this data intact. Clients never resume a cancelled watch, but they do resume it
        // elsewhere if its connection ends. So the connection is closed instead.
        if why == WatchRefusal::Corrupt
            && self.clients.shared.has_others
            && let Some(mut client) = self.clients.get(owner.connection)
        {
            return client.abandon("one of its watches needs damaged data");
        }
        let header = self.header(next);
        self.write(owner, |_, to| {
            // etcd ends a watch only for a compaction, so its client libraries would not report any other end to the
            // application. They therefore get a `compact_revision`, too.
            let is_library = to.watches.libraries.contains_key(&owner.stream);
            let compact_revision = if is_library {
                next + 1
            } else {
                respond::NOT_COMPACTED
            };
            respond::watch_cancelled(
                to,
                &header,
                owner.stream,
                watch,
                compact_revision,
                why.reason(),
            );
        });
    }

    fn send_progress(&mut self, owner: WatchOwner, watches: &[i64], revision: i64) {
        let header = self.header(revision);
        self.write(owner, |_, connection| {
            respond::watch_progress(connection, &header, owner.stream, watches);
        });
    }
}
