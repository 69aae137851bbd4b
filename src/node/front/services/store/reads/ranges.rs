//! Range requests and read-only transactions: read from the newest published root, and answered at
//! once if the response is short.

use crate::connections::budget::too_long;
use crate::connections::clients::Client;
use crate::connections::protocol::Encoding;
use crate::connections::read_call::ReadCall;
use crate::connections::respond;
use crate::connections::response_streams::native::{self, BufferedRange};
use crate::connections::response_streams::range::{StreamedRange, put_stored_pair};
use crate::connections::response_streams::task::StreamTask;
use crate::connections::response_streams::txn::StreamedTxn;
use crate::flow_control::turn::{SliceResult, TurnContext, entries_cost, output_cost};
use crate::services::store::streams::ResponseStreams;
use quoin_etcd::range_chunks;
use quoin_protocol::api::{self, RangeResponse};
use quoin_protocol::wire::{RangeEncoder, RangeScratch};
use quoin_state::apply::{self, Failure, PageCounts, RangeReader, StopReason, TxnReader};
use quoin_state::limits;
use quoin_storage::mvcc::View;
use quoin_storage::tree::Snapshot;

/// What the ranges of a front reuse.
#[derive(Default)]
pub struct Ranges {
    scratch: RangeScratch,
    page_counts: PageCounts,
}

/// The result of serving a range.
enum RangeOutcome {
    /// The response is complete.
    Complete,
    /// The response takes several turns.
    Streamed(StreamTask),
    /// Like [`RangeOutcome::Streamed`], but the first piece is already written.
    FirstChunk(StreamTask),
}

impl RangeOutcome {
    fn streamed(range: StreamedRange) -> RangeOutcome {
        RangeOutcome::Streamed(StreamTask::Range(Box::new(range)))
    }
}

/// A range that is being served.
struct RangeRead<'a> {
    /// The client's number for the request.
    request: u64,
    /// Whether the response is a stream of messages.
    streamed: bool,
    range: &'a api::RangeRequest<'a>,
    header: api::Header,
    /// The most bytes that the response may have.
    bytes_max: usize,
    /// The error for a response that has more.
    too_long: api::Error,
    /// The approximate number of tree entries that were read.
    entries_read: usize,
}

impl RangeRead<'_> {
    /// Returns how many entries the first slice may read. A response that takes several slices needs memory for a
    /// chunk. So if little memory is available, the first slice gets the most entries, and more responses are complete
    /// after it.
    fn first_entries(&self, parts: &RangeReader<'_>) -> usize {
        if self.bytes_max < 4 * limits::CHUNK_BYTES {
            limits::SLICE_ENTRIES
        } else {
            parts.slice_entries()
        }
    }
}

impl Ranges {
    /// Forgets the key counts that are kept for the next page of a paginated list, once they are old.
    pub fn tick(&mut self, now_ns: u64) {
        self.page_counts.expire(now_ns);
    }

    /// Reads from the newest published root and writes the response, or registers a long response. If a long response
    /// has written no output yet, the caller must start it with [`ResponseStreams::start_read`].
    pub fn range(
        &mut self,
        client: &mut Client<'_>,
        streams: &mut ResponseStreams,
        call: &ReadCall,
        range: &api::RangeRequest<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let start = client.begin_output();
        let (request, budget) = (call.number, call.budget);
        let response_bytes_max = client.shared.budgets.limits.response_bytes_max;
        let mut read = RangeRead {
            request,
            streamed: call.streamed,
            range,
            header: client.shared.header,
            bytes_max: budget.min(response_bytes_max),
            too_long: too_long(budget, response_bytes_max),
            entries_read: 0,
        };
        let outcome = match turn.view() {
            Ok(view) => {
                read.header = client.shared.header_at(view.horizon().revision);
                self.read_range(client, &view, &mut read)
            }
            Err(error) => Err(Failure::from(error)),
        };
        let is_slice = matches!(
            outcome,
            Ok(RangeOutcome::Streamed(_) | RangeOutcome::FirstChunk(_))
        );
        let served = match outcome {
            Ok(outcome) => end_or_continue(client, streams, request, outcome),
            Err(failure) => Err(client.shared.report_read_failure(&failure, read.too_long)),
        };
        if served.is_err() {
            client.connection.output.roll_back(start);
        }
        let written = client.commit_output(start);
        turn.cost += if is_slice {
            limits::QUANTUM
        } else {
            entries_cost(read.entries_read).max(output_cost(written))
        };
        client.mark_changed();
        served
    }

    /// Chooses how to write a range: by whether it may need slices, and by the client's protocol.
    fn read_range(
        &mut self,
        client: &mut Client<'_>,
        view: &View<'_, Snapshot<'_>>,
        read: &mut RangeRead<'_>,
    ) -> Result<RangeOutcome, Failure> {
        let is_native = client.connection.protocol.encoding() == Encoding::Native;
        let out = client.connection.output.buffer();
        let mut parts = RangeReader::new(view, read.range, range_chunks::pair_bytes)?;
        if let Some(RangeReader::Keys(walk)) = &mut parts {
            walk.share_count(
                &mut self.page_counts,
                read.header.revision,
                client.shared.now_ns(),
            );
        }
        match parts {
            None if read.streamed => stream_at_once(view, &read.header, read.range, out),
            None if is_native => self.write_native(out, view, read),
            None => write_etcd(out, view, read),
            Some(parts) if is_native => self.begin_native(out, view, read, parts),
            Some(parts) => begin_etcd(out, view, read, parts),
        }
    }

    /// Writes the native response to a range that needs no slices.
    #[inline]
    fn write_native(
        &mut self,
        out: &mut Vec<u8>,
        view: &View<'_, Snapshot<'_>>,
        read: &RangeRead<'_>,
    ) -> Result<RangeOutcome, Failure> {
        let mut encoder = RangeEncoder::new(out, &mut self.scratch, read.request, read.bytes_max);
        let summary = apply::range(view, read.range, &mut encoder)?;
        let finished = encoder.finish(&read.header, summary);
        finished.map_err(|_| api::Error::ResponseTooLarge)?;
        Ok(RangeOutcome::Complete)
    }

    /// Writes the native response if it is short; otherwise begins it in a separate buffer.
    fn begin_native(
        &mut self,
        out: &mut Vec<u8>,
        view: &View<'_, Snapshot<'_>>,
        read: &mut RangeRead<'_>,
        mut parts: RangeReader<'_>,
    ) -> Result<RangeOutcome, Failure> {
        let mut encoder = RangeEncoder::new(out, &mut self.scratch, read.request, read.bytes_max);
        let entries_max = read.first_entries(&parts);
        let summary = native::write(&mut parts, view, entries_max, &mut encoder)?;
        read.entries_read = parts.entries_read();
        let Some(summary) = summary else {
            let draft = encoder.into_draft();
            let buffered =
                BufferedRange::new(parts.into_owned(), read.header, draft, read.too_long);
            let work = StreamTask::Buffered(Box::new(buffered));
            return Ok(RangeOutcome::Streamed(work));
        };
        let finished = encoder.finish(&read.header, summary);
        finished.map_err(|_| api::Error::ResponseTooLarge)?;
        Ok(RangeOutcome::Complete)
    }

    /// Serves a read-only transaction like any read: at once if it is short.
    pub fn txn(
        &mut self,
        client: &mut Client<'_>,
        streams: &mut ResponseStreams,
        call: &ReadCall,
        txn: &api::TxnRequest<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let (request, budget) = (call.number, call.budget);
        let bytes_max = client.shared.budgets.limits.response_bytes_max;
        let too_long = too_long(budget, bytes_max);
        let mut report = |failure: Failure| client.shared.report_read_failure(&failure, too_long);
        let view = turn.view().map_err(|error| report(error.into()))?;
        let revision = view.horizon().revision;
        let mut parts = TxnReader::new(view.horizon(), txn, budget.min(bytes_max))?;
        let stepped = parts.first_step(&view, txn, limits::SLICE_ENTRIES);
        turn.charge_entries(parts.entries_read());
        if !matches!(stepped, Ok(true)) {
            // This step writes no output, by whose size it would be charged below. It has still decompressed and copied
            // values, so those are charged here.
            turn.cost += output_cost(parts.response_bytes());
        }
        let is_complete = stepped.map_err(report)?;

        let header = client.shared.header_at(revision);
        if !is_complete {
            let native =
                (client.connection.protocol.encoding() == Encoding::Native).then_some(request);
            let txn = StreamedTxn::new(header, parts, native, too_long);
            return streams.add_waiting(client, request, StreamTask::Txn(Box::new(txn)));
        }
        let response = api::Response::Txn(parts.take_response());
        turn.cost += client.write(|connection| {
            let before = connection.output.position();
            respond::response(connection, &header, &response, request);
            output_cost(connection.output.position() - before)
        });
        Ok(())
    }
}

/// Ends the call of a complete response, or leaves the rest of a long one to later turns.
#[inline]
fn end_or_continue(
    client: &mut Client<'_>,
    streams: &mut ResponseStreams,
    request: u64,
    outcome: RangeOutcome,
) -> Result<(), api::Error> {
    match outcome {
        RangeOutcome::Complete => {
            respond::finish(client.connection, request, None);
            Ok(())
        }
        RangeOutcome::Streamed(work) => streams.add_waiting(client, request, work),
        RangeOutcome::FirstChunk(work) => {
            streams.add_waiting(client, request, work)?;
            respond::finish_chunk(client.connection, request);
            Ok(())
        }
    }
}

/// Writes the response of etcd's API to a range that needs no slices.
#[inline]
fn write_etcd(
    out: &mut Vec<u8>,
    view: &View<'_, Snapshot<'_>>,
    read: &RangeRead<'_>,
) -> Result<RangeOutcome, Failure> {
    let mut encoder = quoin_etcd::RangeEncoder::new(out, &read.header, read.bytes_max);
    let summary = apply::range(view, read.range, &mut encoder)?;
    encoder
        .finish(summary)
        .map_err(|_| api::Error::ResponseTooLarge)?;
    Ok(RangeOutcome::Complete)
}

/// Writes the response of etcd's API if it is short; otherwise begins to send it in chunks.
fn begin_etcd(
    out: &mut Vec<u8>,
    view: &View<'_, Snapshot<'_>>,
    read: &mut RangeRead<'_>,
    parts: RangeReader<'_>,
) -> Result<RangeOutcome, Failure> {
    match parts {
        parts if read.streamed => {
            let range = StreamedRange::stream(parts.into_owned(), read.header);
            Ok(RangeOutcome::streamed(range))
        }
        RangeReader::Keys(walk) => {
            let start = out.len();
            if let Some(outcome) =
                write_first_pairs(out, view, read, RangeReader::Keys(walk.clone()))?
            {
                return Ok(outcome);
            }
            out.truncate(start);
            let parts = RangeReader::Keys(walk.into_owned());
            Ok(RangeOutcome::streamed(StreamedRange::whole(
                parts,
                read.header,
            )))
        }
        // The first piece may be written at once, so there must be space for it.
        _ if read.bytes_max < limits::CHUNK_BYTES => Err(api::Error::TooManyRequests.into()),
        parts => {
            let mut range = StreamedRange::whole(parts.into_owned(), read.header);
            let slice = range.step(view, out)?;
            read.entries_read = range.parts.entries_read();
            Ok(match slice {
                SliceResult::Complete => RangeOutcome::Complete,
                SliceResult::Chunk => RangeOutcome::FirstChunk(StreamTask::Range(Box::new(range))),
                SliceResult::Working => RangeOutcome::streamed(range),
            })
        }
    }
}

/// Writes a short response, or the first piece of a long one whose total length can be found quickly. Returns `None` if
/// it can do neither; the caller then has to discard what was written to `out`.
fn write_first_pairs(
    out: &mut Vec<u8>,
    view: &View<'_, Snapshot<'_>>,
    read: &mut RangeRead<'_>,
    mut parts: RangeReader<'_>,
) -> Result<Option<RangeOutcome>, Failure> {
    let start = out.len();
    let mut bytes_left = read.bytes_max.min(limits::CHUNK_BYTES);
    let stop = parts.read_pairs(view, read.first_entries(&parts), &mut |kv| {
        if kv.key.len() + kv.value.len() > bytes_left {
            return Ok(false);
        }
        let before = out.len();
        put_stored_pair(out, kv)?;
        bytes_left = bytes_left.saturating_sub(out.len() - before);
        Ok(true)
    })?;
    let is_last = matches!(stop, StopReason::End | StopReason::Limit);
    let summary = if is_last {
        parts.summary(view, limits::SLICE_ENTRIES as u64)?
    } else {
        None
    };
    read.entries_read = parts.entries_read();
    if let Some(summary) = summary {
        let wrapped = range_chunks::wrap_pairs(out, start, read.header, summary);
        return Ok(wrapped.ok().map(|()| RangeOutcome::Complete));
    }
    if is_last || read.bytes_max < limits::CHUNK_BYTES {
        return Ok(None);
    }
    let rest = StreamedRange::after_first_pairs(parts.into_owned(), read.header, view, out, start)?;
    Ok(rest.map(|range| RangeOutcome::FirstChunk(StreamTask::Range(Box::new(range)))))
}

/// Writes a stream that consists of one message, with one pair or none.
fn stream_at_once(
    view: &View<'_, Snapshot<'_>>,
    header: &api::Header,
    range: &api::RangeRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<RangeOutcome, Failure> {
    let mut response = RangeResponse::default();
    let summary = apply::range(view, range, &mut response)?;
    let chunk = range_chunks::Chunk::begin(out);
    for kv in &response.kvs {
        range_chunks::put_pair(out, &kv.borrow());
    }
    chunk.finish(out, Some((*header, summary)));
    Ok(RangeOutcome::Complete)
}
