//! Responses that take more than one turn. They are read in slices, and sent in pieces as the
//! client reads them.
//!
//! Each slice uses the newest root, but reads the keys as they were at the revision of the first
//! slice. So only the position is kept between slices, and no root stays pinned. However long the
//! response is, at most one piece waits for the client. If a compaction removes the revision, its
//! purge waits for the response, but only for a bounded time, so a client that reads nothing does
//! not keep space from being freed. After that time the purge ends the response.
//!
//! Clients take turns, however many requests each has: a client with thousands of long responses
//! gets as many slices as a client with one. A client that stops reading gets no more slices.

mod memory;

use super::read_revisions::ReadRevisions;
use crate::connections::budget::Budgets;
use crate::connections::clients::{Client, Clients};
use crate::connections::connection::Connection;
use crate::connections::protocol::Encoding;
use crate::connections::read_call::{ReadCall, SavedRead};
use crate::connections::respond;
use crate::connections::response_streams::collected::{CollectedResponse, ResponseParts};
use crate::connections::response_streams::hash::HashStream;
use crate::connections::response_streams::slice_job::{ReadSlice, SliceJobs};
use crate::connections::response_streams::snapshot::{
    SnapshotHolds, SnapshotStream, snapshot_too_slow,
};
use crate::connections::response_streams::task::{ConnectionStreams, ResponseStream, StreamTask};
use crate::flow_control::scheduler::Scheduler;
use crate::flow_control::turn::{SliceResult, TurnContext};
use crate::metrics::timings::Part;
use crate::requests::ids::ConnectionId;
use crate::requests::parked::SnapshotFormat;
use crate::requests::parked::Work;
use quoin_node_base::messages::{FrontId, FrontMessage};
use quoin_protocol::api::{self, Header};
use quoin_state::apply::Failure;
use quoin_state::limits;
use quoin_storage::mvcc::{Horizon, View};
use quoin_storage::tree::{Probe, Reader};

/// A read whose partial response was dropped for lack of memory. It has to be parked in the same turn.
#[derive(Debug)]
pub struct EvictedRead {
    pub connection: ConnectionId,
    pub read: Box<SavedRead>,
    /// The memory that was too little for its response.
    pub bytes: usize,
}

/// The state that the incomplete responses of a front share.
#[derive(Debug, Default)]
pub struct ResponseStreams {
    /// Clients whose next response waits for pages. They are marked as queued although they are not in the scheduler's
    /// backlog, so that only [`ResponseStreams::pages_loaded`] puts them there again.
    cold: Vec<ConnectionId>,
    /// The number of incomplete responses.
    open: usize,
    evicted: Vec<EvictedRead>,
    jobs: SliceJobs,
    /// How many slices the front has processed itself.
    #[cfg(test)]
    pub slices: u64,
    /// Additional state for snapshots.
    snapshot_holds: SnapshotHolds,
    /// The revisions that incomplete ranges read.
    revisions: ReadRevisions,
    /// For each incomplete hash, the compaction that the purge must not pass, because the hash needs the history after
    /// it.
    hashes: ReadRevisions,
}

impl ResponseStreams {
    pub fn has_work(&self) -> bool {
        self.jobs.has_new()
    }

    pub fn is_empty(&self) -> bool {
        self.open == 0
    }

    /// Returns the slices that other threads read.
    pub fn jobs(&mut self) -> &mut SliceJobs {
        &mut self.jobs
    }

    /// Returns the revisions for which the purge waits. Other long reads register theirs here, too.
    pub fn revisions(&mut self) -> &mut ReadRevisions {
        &mut self.revisions
    }

    /// Forgets the revisions that the purge has passed, because it no longer waits for their readers.
    pub fn tick(&mut self, reader: &Reader) {
        // Reads report the damage, if there is any.
        if let Ok(horizon) = Horizon::decode(reader.pin().user_data()) {
            self.revisions.ignore_before(horizon.kept);
        }
    }

    /// Returns whether snapshots need the purge to be held, if that has changed.
    pub fn take_purge_hold(&mut self) -> Option<bool> {
        self.snapshot_holds.take_purge_hold()
    }

    /// Returns the next message that tells the replica what its purge has to wait for. `of_watches` are the revisions
    /// that watches read, oldest first.
    pub fn take_message(
        &mut self,
        front: FrontId,
        of_watches: impl Iterator<Item = i64>,
    ) -> Option<FrontMessage> {
        if let Some(on) = self.take_purge_hold() {
            return Some(FrontMessage::HoldPurge { front, on });
        }
        if let Some(oldest) = self.revisions.take_oldest_with(of_watches) {
            return Some(FrontMessage::Reading { front, oldest });
        }
        let oldest = self.hashes.take_oldest()?;
        Some(FrontMessage::Hashing { front, oldest })
    }

    /// Starts the response to a read, which is registered and has no output yet.
    pub fn start_read(&mut self, client: &mut Client<'_>, read: SavedRead) {
        let number = read.call.number;
        let response = client.connection.response_streams.waiting.get_mut(&number);
        let response = response.expect("it was just registered");
        client.shared.budgets.resize_buffered(0, read.body.len());
        response.read = Some(Box::new(read));
        self.start_waiting(client, number);
    }

    pub fn take_evicted(&mut self) -> Vec<EvictedRead> {
        std::mem::take(&mut self.evicted)
    }

    /// Begins a response about leases, which is read in the following turns.
    pub fn begin_collected(
        &mut self,
        client: &mut Client<'_>,
        header: Header,
        parts: ResponseParts,
        read: SavedRead,
    ) -> Result<(), api::Error> {
        let number = read.call.number;
        let native = (client.connection.protocol.encoding() == Encoding::Native).then_some(number);
        let response = CollectedResponse::new(header, parts, native, read.call.budget);
        self.add_waiting(client, number, StreamTask::Collected(Box::new(response)))?;
        self.start_read(client, read);
        Ok(())
    }

    /// Begins the response to a call for a hash; see [`HashStream::new`].
    pub fn begin_hash(
        &mut self,
        client: &mut Client<'_>,
        call: ReadCall,
        revision: i64,
        all: bool,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let header = client.shared.header;
        let begun = turn.view().map_err(Failure::from);
        let begun = begun.and_then(|view| HashStream::new(&view, header, revision, all));
        let hash = begun.map_err(|failure| client.shared.report_failure(&failure))?;
        self.add_waiting(client, call.number, StreamTask::Hash(Box::new(hash)))?;
        let work = Work::Hash { revision, all };
        self.start_read(
            client,
            SavedRead {
                call,
                work,
                body: Vec::new(),
            },
        );
        Ok(())
    }

    /// Registers a snapshot, which begins when the purge is held.
    pub fn add_snapshot(
        &mut self,
        client: &mut Client<'_>,
        stream: u64,
        format: SnapshotFormat,
    ) -> Result<(), api::Error> {
        let snapshot = SnapshotStream::new(&client.shared.header, format);
        let work = StreamTask::Snapshot(Box::new(snapshot));
        self.add_waiting(client, stream, work)?;
        self.snapshot_holds.add(client.id, stream);
        Ok(())
    }

    /// Starts the snapshots that waited for the purge to be held.
    pub fn start_snapshots(&mut self, clients: &mut Clients) {
        for (id, stream) in self.snapshot_holds.take_waiting() {
            if let Some(mut client) = clients.get(id) {
                self.start_waiting(&mut client, stream);
            }
        }
    }

    /// Registers a response that continues when its client has read the last piece, or that has to
    /// wait before it can begin.
    pub fn add_waiting(
        &mut self,
        client: &mut Client<'_>,
        stream: u64,
        work: StreamTask,
    ) -> Result<(), api::Error> {
        client.charge_long_call(work.call_bytes())?;
        // The response counts as a request, but its bytes are charged as a long call.
        client.connection.in_flight.add(1, 0, 0);
        self.revisions.replace(None, work.reading_revision());
        self.hashes.replace(None, work.hashed_after());
        self.open += 1;
        client
            .shared
            .metrics
            .timings
            .open((client.id, stream), client.shared.now_ns());
        let mut response = ResponseStream {
            stream,
            work,
            since_ns: client.shared.now_ns(),
            read: None,
            charged: 0,
        };
        memory::charge(client, &mut response);
        client
            .connection
            .response_streams
            .waiting
            .insert(stream, response);
        Ok(())
    }

    /// Continues a response that has waited to begin, or for its client to read the last piece.
    pub fn start_waiting(&mut self, client: &mut Client<'_>, stream: u64) {
        let streams = &mut client.connection.response_streams;
        if let Some(mut response_stream) = streams.waiting.remove(&stream) {
            memory::charge(client, &mut response_stream);
            client
                .connection
                .response_streams
                .push_working(response_stream);
            self.queue(client);
        }
    }

    /// Adds a client to the scheduler's backlog if it has responses that can continue.
    pub fn queue(&mut self, client: &mut Client<'_>) {
        if !client.connection.response_streams.queued && memory::next_to_continue(client).is_some()
        {
            client.connection.response_streams.queued = true;
            client
                .shared
                .scheduler
                .queue_responses(client.id, client.shared.now_ns());
        }
    }

    /// Lets the responses that wait for pages look for them again.
    pub fn pages_loaded(&mut self, scheduler: &mut Scheduler, now_ns: u64) {
        for id in self.cold.drain(..) {
            scheduler.queue_responses(id, now_ns);
        }
    }

    /// Processes a slice for a client that has left the backlog; returns its cost.
    pub fn run_slice(&mut self, client: &mut Client<'_>, reader: &Reader) -> usize {
        let next = memory::next_to_continue(client);
        let streams = &mut client.connection.response_streams;
        streams.queued = false;
        let cold_since_ns = streams.cold_since_ns.take();
        let Some(response_stream) = next.and_then(|at| streams.working.remove(at)) else {
            return 0;
        };
        if let Some(since_ns) = cold_since_ns {
            client.waited(response_stream.stream, Part::ColdPages, since_ns);
        }
        let cost = self.work(client, response_stream, reader);
        self.queue(client);
        cost
    }

    /// Processes one slice of a response unless it has to wait; returns its cost within a turn.
    fn work(
        &mut self,
        client: &mut Client<'_>,
        response_stream: ResponseStream,
        reader: &Reader,
    ) -> usize {
        if let Some(bytes) = memory::shortage(client, &response_stream) {
            self.evict(client, response_stream, bytes);
            return 1;
        }
        let streams = &mut client.connection.response_streams;
        let shared = &mut *client.shared;
        let probe = |view: &View<'_, Probe<'_>>| response_stream.work.probe(view);
        let (now_ns, loading) = (shared.now_ns(), &mut shared.loading);
        let outcome = loading.request_missing_pages(&mut streams.wait, reader, now_ns, probe);
        if outcome.must_wait {
            streams.push_working(response_stream);
            streams.cold_since_ns.get_or_insert(shared.now_ns());
            if !std::mem::replace(&mut streams.queued, true) {
                self.cold.push(client.id);
            }
            return limits::QUANTUM;
        }
        self.slice(client, response_stream, reader)
    }

    /// Reads and writes one slice, or leaves that to a job; returns its cost within a turn.
    fn slice(
        &mut self,
        client: &mut Client<'_>,
        mut response_stream: ResponseStream,
        reader: &Reader,
    ) -> usize {
        let work = &mut response_stream.work;
        if self.jobs.try_begin(work, client.id) {
            client
                .connection
                .response_streams
                .lent
                .push(response_stream);
            return limits::LIGHT_COST;
        }
        let before = client.begin_output();
        #[cfg(test)]
        {
            self.slices += 1;
        }
        let hashed_after = work.hashed_after();
        let sliced = step(client, work, reader);
        self.hashes.replace(hashed_after, work.hashed_after());
        self.end_slice(client, response_stream, sliced, before);
        limits::QUANTUM
    }

    /// Sends what a job has read, unless its call has ended meanwhile.
    pub fn end_job(&mut self, clients: &mut Clients, slice: ReadSlice) {
        self.jobs.count_end();
        let Some(mut client) = clients.get(slice.job.connection) else {
            return;
        };
        let streams = &mut client.connection.response_streams;
        let Some(mut response_stream) = streams.remove_lent(slice.job.number) else {
            return;
        };
        response_stream.work = slice.job.into_task();
        let before = client.begin_output();
        if let Some(unused) = client.connection.output.append_owned(slice.output) {
            client.shared.recycle(unused);
        }
        self.end_slice(&mut client, response_stream, slice.result, before);
    }

    /// Continues or ends a response after a slice, which has written the output beyond `before` bytes.
    fn end_slice(
        &mut self,
        client: &mut Client<'_>,
        mut response_stream: ResponseStream,
        sliced: Result<SliceResult, Failure>,
        before: usize,
    ) {
        if sliced.is_err() {
            client.connection.output.roll_back(before);
        }
        let written = client.commit_output(before);
        if matches!(sliced, Ok(SliceResult::Chunk)) || response_stream.work.has_next_piece() {
            take_read(&mut client.shared.budgets, &mut response_stream);
        }
        memory::charge(client, &mut response_stream);
        let connection = &mut *client.connection;
        let stream = response_stream.stream;
        client
            .shared
            .metrics
            .prefix_counter
            .add_response(client.id, stream, written);
        let streams = &mut connection.response_streams;
        match sliced {
            Ok(SliceResult::Working) => {
                streams.push_working(response_stream);
                self.queue(client);
            }
            Ok(SliceResult::Chunk) => {
                response_stream.since_ns = client.shared.now_ns();
                streams.waiting.insert(stream, response_stream);
                respond::finish_chunk(connection, stream);
                client.mark_changed();
            }
            Ok(SliceResult::Complete) => {
                client.close_call(stream, None);
                self.end(client, &mut response_stream);
            }
            Err(failure) => self.fail(client, response_stream, &failure),
        }
        debug_assert!(
            client.connection.output.has_only_responses(),
            "a slice has written output without a response"
        );
    }

    /// Ends a response with an error, or evicts it if it only lacks memory and can start over.
    fn fail(
        &mut self,
        client: &mut Client<'_>,
        mut response_stream: ResponseStream,
        failure: &Failure,
    ) {
        let stream = response_stream.stream;
        let error = client
            .shared
            .report_read_failure(failure, response_stream.work.too_long());
        if error == api::Error::TooManyRequests
            && let Some(read) = &response_stream.read
        {
            let budget = read.call.budget;
            return self.evict(client, response_stream, budget);
        }
        client
            .shared
            .metrics
            .timings
            .fail((client.id, stream), failure.to_api().message());
        self.end(client, &mut response_stream);
        match (&response_stream.work, error) {
            (StreamTask::Snapshot(_), api::Error::Compacted) => {
                client.close_call(stream, Some(snapshot_too_slow()));
            }
            // For damage, a member of a cluster usually reports `NoLeader`, after which clients try another member.
            // Nobody repeats a backup there unless they learn why it has failed, so a backup reports the damage itself.
            (StreamTask::Snapshot(_), _) if failure.is_damage() => {
                client.refuse(stream, api::Error::Corrupt)
            }
            (_, error) => client.refuse(stream, error),
        }
    }

    /// Drops the partial response to a read, for which `bytes` of memory were not available or not enough.
    fn evict(&mut self, client: &mut Client<'_>, mut response: ResponseStream, bytes: usize) {
        let read = take_read(&mut client.shared.budgets, &mut response);
        self.evicted.push(EvictedRead {
            connection: client.id,
            read: read.expect("it can start over"),
            bytes,
        });
        self.release_call(client, &mut response);
    }

    fn release_call(&mut self, client: &mut Client<'_>, response_stream: &mut ResponseStream) {
        client.connection.response_streams.buffered_bytes -= response_stream.charged;
        self.release(&mut client.shared.budgets, response_stream);
        client.release_long_call(response_stream.work.call_bytes());
        client.finish_requests(1, 0, 0);
    }

    fn end(&mut self, client: &mut Client<'_>, response_stream: &mut ResponseStream) {
        self.release_call(client, response_stream);
        client.end_timing(response_stream.stream);
        client.shared.metrics.prefix_counter.end(
            client.id,
            response_stream.stream,
            client.shared.now_ns(),
        );
    }

    /// Ends the responses that their client has stopped reading, if they hold what others need: a snapshot holds the
    /// purge, and a transaction holds memory. The connection's own deadline is not enough for this, because the client
    /// may keep the connection alive with other calls.
    pub fn end_stalled(&mut self, client: &mut Client<'_>) {
        let shared = &client.shared;
        let is_memory_short =
            shared.budgets.response_bytes(0) < shared.budgets.awaitable_response_bytes();
        let stalled = client
            .connection
            .response_streams
            .waiting
            .values()
            .filter_map(|response| {
                let (limit_ms, error) = match response.work {
                    // A stalled snapshot would otherwise delay one purge after the other.
                    StreamTask::Snapshot(_) => (limits::SNAPSHOT_HOLD_MS, api::Error::Compacted),
                    StreamTask::Txn(_) if is_memory_short => {
                        (limits::STALLED_READER_DEADLINE_MS, api::Error::Timeout)
                    }
                    _ => return None,
                };
                (shared.now_ns() >= response.since_ns + limit_ms * 1_000_000)
                    .then_some((response.stream, error))
            });
        for (stream, error) in Vec::from_iter(stalled) {
            let response = client.connection.response_streams.remove(stream);
            self.fail(client, response.expect("it was just found"), &error.into());
        }
    }

    /// Drops a response that nobody waits for; returns whether there was one.
    pub fn cancel(&mut self, client: &mut Client<'_>, stream: u64) -> bool {
        let mut response_stream = client.connection.response_streams.remove(stream);
        if let Some(response_stream) = &mut response_stream {
            self.end(client, response_stream);
        }
        response_stream.is_some()
    }

    /// Drops all responses of a closed connection.
    pub fn drop_all(&mut self, connection: &mut Connection, budgets: &mut Budgets) {
        let ConnectionStreams {
            working,
            waiting,
            lent,
            ..
        } = std::mem::take(&mut connection.response_streams);
        for mut response_stream in working.into_iter().chain(waiting.into_values()).chain(lent) {
            self.release(budgets, &mut response_stream);
            budgets.release_long_call(response_stream.work.call_bytes());
        }
    }

    fn release(&mut self, budgets: &mut Budgets, response_stream: &mut ResponseStream) {
        take_read(budgets, response_stream);
        let work = &response_stream.work;
        self.open -= 1;
        self.revisions.replace(work.reading_revision(), None);
        self.hashes.replace(work.hashed_after(), None);
        self.snapshot_holds.open -= usize::from(matches!(work, StreamTask::Snapshot(_)));
        budgets.resize_buffered(response_stream.charged, 0);
    }
}

/// Takes the request of a response, which then cannot start over.
fn take_read(budgets: &mut Budgets, response: &mut ResponseStream) -> Option<Box<SavedRead>> {
    let read = response.read.take()?;
    budgets.resize_buffered(read.body.len(), 0);
    Some(read)
}

/// Reads and writes one slice on the newest root.
fn step(
    client: &mut Client<'_>,
    work: &mut StreamTask,
    reader: &Reader,
) -> Result<SliceResult, Failure> {
    let mut turn = TurnContext::new(reader, client.shared.now_ns());
    work.step(&turn.view()?, client.connection.output.buffer())
}
