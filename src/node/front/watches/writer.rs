//! Delivers events to watches: writes their messages to the outputs of their connections.

use super::{FrontWatches, output_budget};
use crate::front::connections::clients::Clients;
use crate::front::connections::connection::{Connection, Phase};
use crate::front::connections::respond;
use crate::front::ids::{LockWorkflowId, WatchOwner};
use crate::front::locks::registry::LockWorkflows;
use crate::front::locks::workflow::LockEvent;
use crate::front::turn::PinnedRoot;
use crate::loading::{PageWait, probes};
use crate::watch::{EventBatch, NextRead, TooLarge, WatchSink, event_bytes};
use quoin_protocol::api::{self, Event, WatchRefusal};
use quoin_protocol::wire::{self, EventBlock};
use quoin_state::auth::AuthState;
use quoin_state::limits;
use quoin_storage::mvcc::{Horizon, Revision, View};
use quoin_storage::tree::Reader;

/// The memory for a message of etcd's API, besides its bytes, until it has been sent.
const MESSAGE_OVERHEAD: usize = 128;

/// Encoded events. They are kept between turns to reuse the memory, or because a large revision is
/// not complete.
#[derive(Debug, Default)]
pub struct EventBuffers {
    native_block: EventBlock,
    /// The events encoded for etcd's API.
    etcd_block: Vec<u8>,
    large_revision: Option<LargeRevision>,
}

/// The form in which a large revision is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Native,
    Etcd,
    /// For a lock workflow, which receives the events as they are read.
    LockWorkflow(WatchOwner, LockWorkflowId),
}

/// A revision that is encoded over several turns.
#[derive(Debug)]
struct LargeRevision {
    encoding: Encoding,
    /// Whether the revision may be split into several messages.
    fragment: bool,
    /// The complete parts, followed by the one that is being written.
    parts: Vec<RevisionPart>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct RevisionPart {
    native_block: EventBlock,
    etcd_block: Vec<u8>,
    bytes: usize,
}

/// Delivers published events to watches, within the limits of a turn; returns their number.
pub fn deliver(
    watches: &mut FrontWatches,
    buffers: &mut EventBuffers,
    clients: &mut Clients,
    lock_workflows: &mut LockWorkflows,
    reader: &Reader,
) -> u64 {
    watches.published = false;
    let snapshot = reader.pin_in_place(clients.shared.now_ns);
    let horizon = match Horizon::decode(snapshot.user_data()) {
        Ok(horizon) => horizon,
        Err(error) => {
            clients.shared.report_damage(error);
            return 0;
        }
    };
    let reviewed = AuthState::of_root(snapshot.user_data()).map(|auth| {
        let (tree, registry) = (&snapshot, &mut watches.registry);
        let (root, is_compacted) = (PinnedRoot { tree, auth }, horizon.compacted > 0);
        (watches.review).run(root, is_compacted, registry, lock_workflows, clients)
    });
    match reviewed {
        Ok(true) => {}
        Ok(false) => {
            watches.published = true;
            return 0;
        }
        Err(error) => {
            clients.shared.report_damage(error);
            return 0;
        }
    }
    watches.compacted = watches.compacted.max(horizon.compacted);
    if let Some((_, revision @ None)) = &mut watches.timed {
        *revision = Some(horizon.revision);
    }
    let view = View::new(&snapshot, horizon);
    let mut writer = WatchWriter::new(clients, lock_workflows, buffers, &mut watches.starved);
    writer.reader = Some(reader);
    let reported = watches.registry.turn(&view, &mut writer);
    let events = writer.events;
    buffers.shrink();
    if let Err(error) = reported {
        clients.shared.report_damage(error);
    }
    events
}

/// Runs the timers of the watches.
pub fn tick(
    watches: &mut FrontWatches,
    buffers: &mut EventBuffers,
    clients: &mut Clients,
    lock_workflows: &mut LockWorkflows,
) {
    let now_ns = clients.shared.now_ns;
    if watches.starved && !clients.shared.budgets.is_full_for_watches() {
        watches.starved = false;
        watches.registry.wake_all();
    }
    let mut writer = WatchWriter::new(clients, lock_workflows, buffers, &mut watches.starved);
    watches.registry.tick(now_ns, &mut writer);
}

impl EventBuffers {
    /// Frees memory that is seldom needed.
    fn shrink(&mut self) {
        self.native_block.shrink(4 * limits::WATCH_BYTES_PER_TURN);
        if self.etcd_block.capacity() > 4 * limits::WATCH_BYTES_PER_TURN {
            self.etcd_block = Vec::new();
        }
    }
}

/// Writes for the watches of a front during one turn.
struct WatchWriter<'f> {
    clients: &'f mut Clients,
    lock_workflows: &'f mut LockWorkflows,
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
        buffers: &'f mut EventBuffers,
        starved: &'f mut bool,
    ) -> WatchWriter<'f> {
        WatchWriter {
            clients,
            lock_workflows,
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
        let client = self.clients.get(owner.connection);
        if client.is_some_and(|client| client.connection.calls.is_some()) {
            Encoding::Etcd
        } else {
            Encoding::Native
        }
    }

    /// Sends events to watches of etcd's API. Each watch gets a message of its own, so only as many
    /// watches are served as the budget allows; returns their number.
    fn send_etcd_events(
        &mut self,
        owner: WatchOwner,
        watches: &[i64],
        batch: &EventBatch<'_>,
    ) -> Result<usize, TooLarge> {
        let limit = self.clients.shared.message_bytes_max;
        let header = self.header(batch.revision);
        if !self.etcd_encoded {
            let events = batch.events.iter().copied();
            quoin_etcd::watch::encode_event_block(events, &mut self.buffers.etcd_block);
            self.etcd_encoded = true;
        }
        let bytes = self.buffers.etcd_block.len();
        let is_split = batch.fragment && bytes > limit;
        if bytes > limits::RESPONSE_BYTES_MAX && !is_split {
            return Err(TooLarge);
        }
        let mut budget = self.budget(owner);
        let mut notified = 0;
        for watch in watches {
            let mut rest = batch.events;
            while !rest.is_empty() {
                let part = next_part(&mut rest, is_split.then_some(limit));
                if is_split {
                    self.etcd_encoded = false;
                    let events = part.iter().copied();
                    quoin_etcd::watch::encode_event_block(events, &mut self.buffers.etcd_block);
                }
                self.write(owner, |buffers, connection| {
                    let (more, out) = (!rest.is_empty(), &mut connection.output);
                    quoin_etcd::watch::encode_events(
                        &header,
                        *watch,
                        more,
                        &buffers.etcd_block,
                        out,
                    );
                    respond::finish_unsolicited(connection, owner.stream);
                });
            }
            notified += 1;
            budget = budget.saturating_sub(bytes + MESSAGE_OVERHEAD);
            if budget < bytes {
                break;
            }
        }
        Ok(notified)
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
        (self.lock_workflows).deliver(lock_workflow, events, &header, &mut send_leader);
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
            return 0;
        };
        if let Some(lock_workflow) = owner.lock_workflow
            && !self.lock_workflows.is_observe(lock_workflow)
        {
            // The lock workflow receives these events, and its client none, so no budget applies.
            return usize::MAX;
        }
        let budget = output_budget(&client);
        let budgets = &client.shared.budgets;
        let (watch_bytes, starved) = (budgets.watch_bytes(), budgets.is_full_for_watches());
        let half = budgets.limits.scale(limits::WATCH_OUTPUT_PER_FRONT) / 2;
        let connection = client.connection;
        // A client with unread output leaves half of the budget to those that have read theirs.
        let waits = connection.unsent_bytes() > 0 && watch_bytes >= half;
        *self.starved |= starved;
        connection.watch_blocked |= budget == 0 || waits;
        let stream = connection.streams.get(&owner.stream);
        let stalled = stream.is_some_and(|stream| stream.stalled);
        if connection.phase == Phase::Closing || starved || waits || stalled {
            0
        } else {
            budget
        }
    }

    fn must_wait(&mut self, read: NextRead<'_>) -> bool {
        let (Some(reader), shared) = (self.reader, &mut self.clients.shared) else {
            return false;
        };
        // The watches look again after every load, and count their waits themselves.
        let wait = &mut PageWait::default();
        (shared.loading).must_wait(wait, reader, shared.now_ns, |view| match read {
            NextRead::History(from, (events, bytes)) => {
                probes::history(view, Revision::first(from), events, bytes)
            }
            NextRead::Events(list) => list().into_iter().for_each(|at| drop(view.event(at))),
        })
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
                self.send_lock_events(owner, lock_workflow, batch.events, batch.revision);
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
        self.buffers.large_revision = Some(LargeRevision {
            encoding,
            fragment,
            parts: vec![RevisionPart::default()],
            bytes: 0,
        });
    }

    fn encode_more(&mut self, events: &[Event<'_>]) -> Result<(), TooLarge> {
        let limit = self.clients.shared.message_bytes_max;
        let Some(large_revision) = &mut self.buffers.large_revision else {
            return Ok(());
        };
        if let (Encoding::LockWorkflow(owner, lock_workflow), Some(last)) =
            (large_revision.encoding, events.last())
        {
            self.send_lock_events(owner, lock_workflow, events, last.kv.mod_revision);
            return Ok(());
        }
        for event in events {
            large_revision.add(event, limit);
        }
        if large_revision.bytes > limits::RESPONSE_BYTES_MAX {
            Err(TooLarge)
        } else {
            Ok(())
        }
    }

    fn can_share_encoded(&mut self, owner: WatchOwner) -> bool {
        let encoding = self.encoding(owner);
        (self.buffers.large_revision.as_ref())
            .is_some_and(|large_revision| large_revision.encoding == encoding)
    }

    fn send_encoded(
        &mut self,
        owner: WatchOwner,
        watches: &[i64],
        revision: i64,
    ) -> Result<usize, TooLarge> {
        let header = self.header(revision);
        let Some(mut large_revision) = self.buffers.large_revision.take() else {
            return Ok(0);
        };
        if let Some(part) = large_revision.parts.last_mut() {
            part.native_block.seal();
        }
        let last = large_revision.parts.len() - 1;
        let notified = match large_revision.encoding {
            Encoding::LockWorkflow(..) => Ok(watches.len()),
            Encoding::Etcd => {
                let budget = self.budget(owner);
                let many = budget / (large_revision.bytes + MESSAGE_OVERHEAD);
                let watches = &watches[..many.clamp(1, watches.len())];
                for watch in watches {
                    for (at, part) in large_revision.parts.iter().enumerate() {
                        self.write(owner, |_, connection| {
                            let (more, out) = (at < last, &mut connection.output);
                            let events = &part.etcd_block;
                            quoin_etcd::watch::encode_events(&header, *watch, more, events, out);
                            respond::finish_unsolicited(connection, owner.stream);
                        });
                    }
                }
                Ok(watches.len())
            }
            Encoding::Native => {
                let mut notified = Ok(watches.len());
                for (at, part) in large_revision.parts.iter().enumerate() {
                    self.write(owner, |_, connection| {
                        let (events, more) = (&part.native_block, at < last);
                        let written =
                            write_frame(connection, &header, owner.stream, watches, events, more);
                        if written.is_err() {
                            notified = Err(TooLarge);
                        }
                    });
                }
                notified
            }
        };
        self.buffers.large_revision = Some(large_revision);
        notified
    }

    fn discard_encoded(&mut self) {
        self.buffers.large_revision = None;
    }

    fn send_compacted(&mut self, owner: WatchOwner, watch: i64, compact_revision: i64) {
        if let Some(lock_workflow) = owner.lock_workflow {
            // The workflow reads again what it may have missed.
            return self
                .lock_workflows
                .push_event(lock_workflow, LockEvent::Changed);
        }
        // As in etcd, the revision is 0.
        let header = self.header(0);
        self.write(owner, |_, to| {
            respond::watch_cancelled(to, &header, owner.stream, watch, compact_revision, "");
        });
    }

    fn send_canceled(&mut self, owner: WatchOwner, watch: i64, why: WatchRefusal) {
        if let Some(lock_workflow) = owner.lock_workflow {
            return self
                .lock_workflows
                .push_event(lock_workflow, LockEvent::Failed(api::Error::Corrupt));
        }
        // Clients end a cancelled watch for good, but resume it elsewhere if its connection ends.
        if why == WatchRefusal::Corrupt
            && self.clients.shared.has_others
            && let Some(mut client) = self.clients.get(owner.connection)
        {
            return client.abandon("one of its watches needs damaged data");
        }
        let header = self.clients.shared.header;
        self.write(owner, |_, to| {
            respond::watch_cancelled(to, &header, owner.stream, watch, 0, why.reason());
        });
    }

    fn send_progress(&mut self, owner: WatchOwner, watches: &[i64], revision: i64) {
        let header = self.header(revision);
        self.write(owner, |_, connection| {
            respond::watch_progress(connection, &header, owner.stream, watches);
        });
    }
}

impl WatchWriter<'_> {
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
        // The same limit as in etcd.
        let limit = self.clients.shared.message_bytes_max;
        let is_split = batch.fragment && self.buffers.native_block.bytes() > limit;
        let mut rest = batch.events;
        let mut notified = Ok(());
        while !rest.is_empty() {
            let part = next_part(&mut rest, is_split.then_some(limit));
            if is_split {
                self.buffers.native_block.fill(part.iter().copied());
                self.native_encoded = false;
            }
            self.write(owner, |buffers, connection| {
                let (events, more) = (&buffers.native_block, !rest.is_empty());
                let written = write_frame(connection, &header, owner.stream, watches, events, more);
                notified = notified.and(written);
            });
        }
        notified
    }
}

impl LargeRevision {
    fn add(&mut self, event: &Event<'_>, limit: usize) {
        let bytes = event_bytes(event);
        let parts = &mut self.parts;
        if let Some(last) = parts.last_mut()
            && self.fragment
            && last.bytes > 0
            && last.bytes + bytes > limit
        {
            last.native_block.seal();
            parts.push(RevisionPart::default());
        }
        let Some(last) = parts.last_mut() else {
            return;
        };
        match self.encoding {
            Encoding::Etcd => quoin_etcd::watch::append_event(event, &mut last.etcd_block),
            _ => last.native_block.add(event),
        }
        last.bytes += bytes;
        // Allow for the fields besides key and value.
        self.bytes += bytes + 32;
    }
}

/// Writes a frame with events for watches of the native protocol. `more` says that another frame
/// with events of the same revision follows.
fn write_frame(
    connection: &mut Connection,
    header: &api::Header,
    stream: u64,
    watches: &[i64],
    events: &EventBlock,
    more: bool,
) -> Result<(), TooLarge> {
    let (limit, out) = (limits::RESPONSE_BYTES_MAX, &mut connection.output);
    let written = wire::encode_watch_events(header, events, watches, more, stream, limit, out);
    written.map_err(|_| TooLarge)
}

/// Removes the next part from `rest`: all events, or as many as fit in the limit, but at least one.
fn next_part<'e, 'b>(rest: &mut &'e [Event<'b>], limit: Option<usize>) -> &'e [Event<'b>] {
    let over = limit.and_then(|limit| {
        let mut sum = 0;
        rest.iter().position(|event| {
            sum += event_bytes(event);
            sum > limit
        })
    });
    let (part, others) = rest.split_at(over.unwrap_or(rest.len()).max(1));
    *rest = others;
    part
}
