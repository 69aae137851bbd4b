//! A response that takes more than one turn, and the list of such responses of a connection.

use super::collected::CollectedResponse;
use super::hash::HashStream;
use super::native::BufferedRange;
use super::range::StreamedRange;
use super::snapshot::SnapshotStream;
use super::txn::StreamedTxn;
use crate::connections::read_call::SavedRead;
use crate::flow_control::turn::SliceResult;
use quoin_node_base::loading::{PageWait, probes};
use quoin_protocol::api;
use quoin_state::apply::Failure;
use quoin_state::limits;
use quoin_storage::mvcc::{Meta, View};
use quoin_storage::tree::{Probe, Snapshot};
use std::collections::{BTreeMap, VecDeque};

/// A response that is not complete.
#[derive(Debug)]
pub struct ResponseStream {
    /// The gRPC stream of the call, or the number of the native request.
    pub stream: u64,
    pub work: StreamTask,
    /// When it began, or wrote its last piece.
    pub since_ns: u64,
    /// The request of a read, as long as it could be evicted and start over.
    pub read: Option<Box<SavedRead>>,
    /// The bytes that count for it in the budgets.
    pub charged: usize,
}

impl ResponseStream {
    /// Returns the memory that was reserved for a read that has started over.
    pub fn reserved(&self) -> usize {
        self.read.as_ref().map_or(0, |read| read.call.reserved)
    }

    /// Returns whether the response is being built in memory. If memory is short, such a response does not pause as
    /// others do, because responses that hold memory could then wait for each other. It is evicted: it drops what it
    /// has, and starts over when enough is reserved for it.
    pub fn is_being_built(&self) -> bool {
        self.read.is_some() && (self.charged > 0 || self.work.is_urgent())
    }
}

/// The kind of response, with its state.
#[derive(Debug)]
pub enum StreamTask {
    Range(Box<StreamedRange>),
    Buffered(Box<BufferedRange>),
    Txn(Box<StreamedTxn>),
    Collected(Box<CollectedResponse>),
    Hash(Box<HashStream>),
    Snapshot(Box<SnapshotStream>),
    Lent(LentRange),
}

/// Stands for a range in the front's budgets while a job has its state.
#[derive(Debug)]
pub struct LentRange {
    /// The number of that job.
    pub job: u64,
    pub revision: i64,
    pub call_bytes: usize,
    pub buffered: usize,
}

impl StreamTask {
    /// Processes one slice.
    pub fn step(
        &mut self,
        view: &View<'_, Snapshot<'_>>,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        // If the revision has been compacted since the response began, it can still be read until
        // the purge reaches it.
        let unpurged = &view.unpurged();
        match self {
            StreamTask::Range(range) => range.step(unpurged, out),
            StreamTask::Buffered(range) => range.step(unpurged, out),
            StreamTask::Txn(txn) => txn.step(unpurged, out),
            StreamTask::Collected(response) => response.step(unpurged, out),
            StreamTask::Hash(hash) => {
                let store_bytes = Meta::decode(view.tree().user_data())?.live_bytes;
                hash.step(view, store_bytes, out)
            }
            StreamTask::Snapshot(snapshot) => snapshot.step(view, out),
            StreamTask::Lent(_) => unreachable!("only its job continues it"),
        }
    }

    /// Looks up what the next slice reads.
    pub fn probe(&self, view: &View<'_, Probe<'_>>) {
        let view = &view.unpurged();
        match self {
            StreamTask::Range(range) => match range.sizing_walk() {
                Some(walk) => probes::next_pairs(view, walk, 0),
                None => probes::next_slice(view, &range.parts, limits::CHUNK_BYTES),
            },
            StreamTask::Buffered(range) => {
                probes::next_slice(view, &range.parts, limits::SLICE_BYTES)
            }
            StreamTask::Hash(hash) => {
                let slices = hash.slices_in_next_step();
                let events = slices * limits::SLICE_ENTRIES;
                let bytes = slices * limits::CHUNK_BYTES;
                probes::history(view, hash.position(), events, bytes);
            }
            StreamTask::Snapshot(snapshot) => snapshot.probe(view),
            StreamTask::Txn(_) | StreamTask::Collected(_) | StreamTask::Lent(_) => {}
        }
    }

    /// Returns the error for the client if the response becomes too long.
    pub fn too_long(&self) -> api::Error {
        match self {
            StreamTask::Buffered(range) => range.too_long,
            StreamTask::Txn(txn) => txn.too_long,
            StreamTask::Collected(response) => response.too_long,
            StreamTask::Range(_)
            | StreamTask::Hash(_)
            | StreamTask::Snapshot(_)
            | StreamTask::Lent(_) => api::Error::ResponseTooLarge,
        }
    }

    /// Returns the bytes that the call holds until it ends, besides those of its response.
    pub fn call_bytes(&self) -> usize {
        match self {
            StreamTask::Range(range) => range.parts.bound_bytes(),
            StreamTask::Buffered(range) => range.parts.bound_bytes(),
            StreamTask::Txn(_) | StreamTask::Collected(_) => 0,
            StreamTask::Hash(_) => size_of::<HashStream>(),
            StreamTask::Snapshot(_) => size_of::<SnapshotStream>(),
            StreamTask::Lent(range) => range.call_bytes,
        }
    }

    /// Returns the bytes of memory that the response holds, besides the current piece.
    pub fn buffered(&self) -> usize {
        match self {
            StreamTask::Range(range) => range.bytes(),
            StreamTask::Buffered(range) => range.bytes(),
            StreamTask::Txn(txn) => txn.bytes(),
            StreamTask::Collected(response) => response.bytes(),
            StreamTask::Hash(hash) => hash.memory(),
            StreamTask::Snapshot(snapshot) => snapshot.memory(),
            StreamTask::Lent(range) => range.buffered,
        }
    }

    /// Returns whether the next slice only moves memory that the response holds to the output.
    pub fn has_next_piece(&self) -> bool {
        match self {
            StreamTask::Snapshot(snapshot) => snapshot.memory() > 0,
            StreamTask::Txn(txn) => txn.is_read(),
            _ => false,
        }
    }

    /// Returns whether the response goes before the others of its connection, as those to lease requests do. Behind a
    /// long response, a list of leases would hold up the other clients that wait for the front's only list, and the
    /// remaining time of a lease would be out of date when it is sent.
    pub fn is_urgent(&self) -> bool {
        matches!(self, StreamTask::Collected(_))
    }

    /// Returns about the length of a list of leases, which is written in one piece; 0 for other responses.
    pub fn lease_list_bytes(&self) -> usize {
        match self {
            StreamTask::Collected(response) => response.lease_list_bytes(),
            _ => 0,
        }
    }

    /// Returns the oldest revision that the response still reads, if the purge has to wait for it.
    pub fn reading_revision(&self) -> Option<i64> {
        match self {
            StreamTask::Range(range) => Some(range.parts.revision()),
            StreamTask::Buffered(range) => Some(range.parts.revision()),
            StreamTask::Txn(txn) => Some(txn.reader.revision()),
            StreamTask::Collected(response) => response.revision(),
            StreamTask::Lent(range) => Some(range.revision),
            StreamTask::Hash(_) | StreamTask::Snapshot(_) => None,
        }
    }

    /// For a hash, returns the compaction that the purge must not pass.
    pub fn hashed_after(&self) -> Option<i64> {
        match self {
            StreamTask::Hash(hash) => Some(hash.needs_history_after()),
            _ => None,
        }
    }
}

/// The incomplete responses of a connection.
#[derive(Debug, Default)]
pub struct ConnectionStreams {
    /// Responses that can continue without waiting for the client, in the order in which they
    /// continue.
    pub working: VecDeque<ResponseStream>,
    /// Responses that continue when the client has read the last piece, or that cannot begin yet,
    /// by call.
    pub waiting: BTreeMap<u64, ResponseStream>,
    /// Responses that continue when their jobs have ended.
    pub lent: Vec<ResponseStream>,
    /// The sum of [`ResponseStream::charged`].
    pub buffered_bytes: usize,
    /// Whether the connection is queued for a slice.
    pub queued: bool,
    /// The pages that the next slice waits for.
    pub wait: PageWait,
    /// Since when the responses wait for these pages.
    pub cold_since_ns: Option<u64>,
}

impl ConnectionStreams {
    /// Returns the number of incomplete responses.
    pub fn len(&self) -> usize {
        self.working.len() + self.waiting.len() + self.lent.len()
    }

    /// Returns the calls whose responses are incomplete.
    pub fn calls(&self) -> impl Iterator<Item = u64> {
        let all = self
            .working
            .iter()
            .chain(self.waiting.values())
            .chain(&self.lent);
        all.map(|response_stream| response_stream.stream)
    }

    /// Adds a response that can continue, behind the others that are as urgent.
    pub fn push_working(&mut self, response_stream: ResponseStream) {
        let at = if response_stream.work.is_urgent() {
            self.working.partition_point(|other| other.work.is_urgent())
        } else {
            self.working.len()
        };
        self.working.insert(at, response_stream);
    }

    /// Removes the response that waits for a job, unless it was cancelled.
    pub fn remove_lent(&mut self, job: u64) -> Option<ResponseStream> {
        let has_job = |lent: &ResponseStream| matches!(&lent.work, StreamTask::Lent(range) if range.job == job);
        let at = self.lent.iter().position(has_job)?;
        Some(self.lent.swap_remove(at))
    }

    /// Removes the response to a call.
    pub fn remove(&mut self, stream: u64) -> Option<ResponseStream> {
        if let Some(response_stream) = self.waiting.remove(&stream) {
            return Some(response_stream);
        }
        if let Some(at) = self.lent.iter().position(|lent| lent.stream == stream) {
            return Some(self.lent.swap_remove(at));
        }
        let mut working = self.working.iter();
        let at = working.position(|response_stream| response_stream.stream == stream)?;
        self.working.remove(at)
    }
}
