//! Range requests and read-only transactions: read from the newest published root, and answered at
//! once if the response is short.

use crate::front::connections::budget::too_long;
use crate::front::connections::clients::Client;
use crate::front::connections::respond;
use crate::front::response_streams::ResponseStreams;
use crate::front::response_streams::collected::ResponseParts;
use crate::front::response_streams::native::{self, BufferedRange};
use crate::front::response_streams::range::StreamedRange;
use crate::front::response_streams::task::StreamTask;
use crate::front::turn::{SliceResult, TurnContext, entries_cost};
use quoin_etcd::range_chunks;
use quoin_protocol::api::{self, KvSink as _, RangeResponse, RangeSummary};
use quoin_protocol::wire::{RangeEncoder, RangeScratch};
use quoin_state::apply::{self, Failure, RangeReader, StopReason, TxnReader};
use quoin_state::limits;
use quoin_storage::mvcc::View;
use quoin_storage::tree::Snapshot;

/// Reads, and the responses that take several turns.
#[derive(Default)]
pub struct Reads {
    scratch: RangeScratch,
    pub streams: ResponseStreams,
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

impl Reads {
    /// Reads from the newest published root and writes the response, or begins a long response.
    /// `streamed` says whether the response is a stream of messages.
    pub fn range(
        &mut self,
        client: &mut Client<'_>,
        request: u64,
        streamed: bool,
        range: &api::RangeRequest<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        client.prepare_output();
        let before = client.connection.output.len();
        let budget = client.response_budget();
        let response_bytes_max = client.shared.budgets.limits.response_bytes_max;
        let mut read = RangeRead {
            request,
            streamed,
            range,
            header: client.shared.header,
            bytes_max: budget.min(response_bytes_max),
            too_long: too_long(budget, response_bytes_max),
            entries_read: 0,
        };
        let served = match turn.view() {
            Ok(view) => {
                read.header = client.shared.header_at(view.horizon().revision);
                self.read_range(client, &view, &mut read)
            }
            Err(error) => Err(Failure::from(error)),
        };
        if served.is_err() {
            client.connection.output.truncate(before);
        }
        let served = match served {
            Ok(RangeOutcome::Complete) => {
                respond::close(client.connection, request, None);
                Ok(())
            }
            Ok(RangeOutcome::Streamed(work)) => {
                turn.cost += limits::TURN_COST / 4;
                self.streams.begin(client, request, work)
            }
            Ok(RangeOutcome::FirstChunk(work)) => {
                respond::finish_chunk(client.connection, request);
                self.streams.add_waiting(client, request, work)
            }
            Err(failure) => Err(client.shared.report_read_failure(&failure, read.too_long)),
        };
        let written = client.connection.output.len() - before;
        turn.cost += entries_cost(read.entries_read).max(written / 256);
        client.shared.budgets.output_bytes += written;
        client.mark_changed();
        served
    }

    fn read_range(
        &mut self,
        client: &mut Client<'_>,
        view: &View<'_, Snapshot<'_>>,
        read: &mut RangeRead<'_>,
    ) -> Result<RangeOutcome, Failure> {
        let (header, bytes_max) = (&read.header, read.bytes_max);
        let out = &mut client.connection.output;
        let Some(parts) = RangeReader::new(view, read.range, range_chunks::pair_bytes)? else {
            if read.streamed {
                return stream_at_once(view, header, read.range, out);
            }
            let finished = if client.connection.calls.is_some() {
                let mut encoder = quoin_etcd::RangeEncoder::new(out, header, bytes_max);
                let summary = apply::range(view, read.range, &mut encoder)?;
                encoder.finish(summary).ok()
            } else {
                let mut encoder =
                    RangeEncoder::new(out, &mut self.scratch, read.request, bytes_max);
                let summary = apply::range(view, read.range, &mut encoder)?;
                encoder.finish(header, summary).ok()
            };
            finished.ok_or(api::Error::ResponseTooLarge)?;
            return Ok(RangeOutcome::Complete);
        };
        if client.connection.calls.is_none() {
            return self.draft(out, view, read, parts);
        }
        let streamed = |range| StreamTask::Range(Box::new(range));
        match parts {
            parts if read.streamed => {
                let range = StreamedRange::stream(parts.into_owned(), *header);
                Ok(RangeOutcome::Streamed(streamed(range)))
            }
            RangeReader::Keys(walk) => {
                let mut first = RangeReader::Keys(walk.clone());
                let written = write_first(&mut first, view, header, bytes_max, out)?;
                read.entries_read = first.entries_read();
                if written {
                    return Ok(RangeOutcome::Complete);
                }
                let parts = RangeReader::Keys(walk.into_owned());
                let range = StreamedRange::whole(parts, read.header);
                Ok(RangeOutcome::Streamed(streamed(range)))
            }
            // The first piece may be written at once, so there must be space for it.
            _ if bytes_max < limits::CHUNK_BYTES => Err(api::Error::TooManyRequests.into()),
            parts => {
                let mut range = StreamedRange::whole(parts.into_owned(), *header);
                let slice = range.step(view, out)?;
                read.entries_read = range.parts.entries_read();
                Ok(match slice {
                    SliceResult::Complete => RangeOutcome::Complete,
                    SliceResult::Chunk => RangeOutcome::FirstChunk(streamed(range)),
                    SliceResult::Working => RangeOutcome::Streamed(streamed(range)),
                })
            }
        }
    }

    /// Writes the native response if it is short; otherwise begins it in a separate buffer.
    fn draft(
        &mut self,
        out: &mut Vec<u8>,
        view: &View<'_, Snapshot<'_>>,
        read: &mut RangeRead<'_>,
        mut parts: RangeReader<'_>,
    ) -> Result<RangeOutcome, Failure> {
        let mut encoder = RangeEncoder::new(out, &mut self.scratch, read.request, read.bytes_max);
        let summary = native::write(&mut parts, view, &mut encoder)?;
        read.entries_read = parts.entries_read();
        let Some(summary) = summary else {
            let (parts, draft) = (parts.into_owned(), encoder.into_draft());
            let buffered = BufferedRange::new(parts, read.header, draft, read.too_long);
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
        request: u64,
        txn: &api::TxnRequest<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let budget = client.response_budget();
        let served = turn.view().map_err(Failure::from).and_then(|view| {
            let mut parts = TxnReader::new(&view, txn, budget)?;
            let whole = parts.step(&view, limits::SLICE_ENTRIES)?;
            Ok((view.horizon().revision, parts, whole))
        });
        let too_long = too_long(budget, limits::TXN_RESPONSE_BYTES_MAX);
        let (revision, mut parts, whole) =
            served.map_err(|failure| client.shared.report_read_failure(&failure, too_long))?;
        turn.charge_entries(parts.entries_read());
        let header = client.shared.header_at(revision);
        if !whole {
            let parts = ResponseParts::Txn(parts);
            return (self.streams).begin_collected(client, request, header, parts, budget);
        }
        let response = api::Response::Txn(parts.take_response());
        turn.cost += client.write(|connection| {
            let before = connection.output.len();
            respond::response(connection, &header, &response, request);
            (connection.output.len() - before) / 256
        });
        Ok(())
    }
}

/// Writes the response if it is short; returns whether it did.
fn write_first(
    parts: &mut RangeReader<'_>,
    view: &View<'_, Snapshot<'_>>,
    header: &api::Header,
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<bool, Failure> {
    let bytes_max = bytes_max.min(limits::CHUNK_BYTES);
    let mut encoder = quoin_etcd::RangeEncoder::new(out, header, bytes_max);
    let stop = parts.read_pairs(view, limits::SLICE_ENTRIES, &mut |kv| {
        encoder.push(*kv);
        !encoder.is_full()
    })?;
    if matches!(stop, StopReason::Pause | StopReason::Full) {
        return Ok(false);
    }
    let Some(summary) = parts.summary(view, limits::SLICE_ENTRIES as u64)? else {
        return Ok(false);
    };
    Ok(encoder.finish(summary).is_ok())
}

/// Writes a stream that consists of one message, with one pair or none.
fn stream_at_once(
    view: &View<'_, Snapshot<'_>>,
    header: &api::Header,
    range: &api::RangeRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<RangeOutcome, Failure> {
    let mut response = RangeResponse::default();
    let RangeSummary { more, count } = apply::range(view, range, &mut response)?;
    let chunk = range_chunks::Chunk::begin(out);
    for kv in &response.kvs {
        range_chunks::put_pair(out, &kv.borrow());
    }
    chunk.finish(out, Some((*header, RangeSummary { more, count })));
    Ok(RangeOutcome::Complete)
}
