//! Makes one attempt to serve a read from the published root, and parks the read if it has to wait.

use super::ranges::Ranges;
use crate::connections::clients::{Client, Clients};
use crate::connections::read_call::ReadCall;
use crate::flow_control::turn::TurnContext;
use crate::requests::operation::StoreCall;
use crate::requests::parked::{Reason, Work};
use crate::services::store::streams::ResponseStreams;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::RequestInfo;
use quoin_node_base::loading::probes;
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire;

/// While a front has this many bytes of parked requests, further reads block at missing pages.
const COLD_READ_BYTES: usize = 16 << 20;

/// What it adds to the cost of a turn to copy a read that has to wait for pages.
const COLD_READ_COST: usize = 4;

/// The parts of a front that a read uses.
pub struct Reads<'f> {
    ranges: &'f mut Ranges,
    streams: &'f mut ResponseStreams,
    pending: &'f mut Pending,
}

impl<'f> Reads<'f> {
    pub fn new(
        ranges: &'f mut Ranges,
        streams: &'f mut ResponseStreams,
        pending: &'f mut Pending,
    ) -> Reads<'f> {
        Reads {
            ranges,
            streams,
            pending,
        }
    }

    /// Returns where reads wait.
    pub fn pending(&mut self) -> &mut Pending {
        self.pending
    }

    /// Serves a permitted range or read-only transaction, or lets it wait for the next barrier.
    pub fn dispatch(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        call: &StoreCall<'_>,
        is_serializable: bool,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let request = &call.request;
        client.shared.metrics.counts.reads += 1;
        if is_serializable || self.pending.has_local_reads() {
            let call = ReadCall::new(client, info, call.streamed);
            return self.read(client, call, request, turn);
        }
        let body = info.copy_body(request)?;
        let deadline_ns = info.deadline_ns(
            request,
            client.shared.request_limit_ns,
            client.shared.now_ns(),
        );
        let work = Work::Read {
            kind: wire::request_kind(request),
            streamed: call.streamed,
        };
        self.pending
            .await_barrier(client, info, work, body, deadline_ns)?;
        Ok(())
    }

    /// Serves a read that needs no barrier any more, or parks it until there are pages or memory for it.
    #[inline]
    pub fn read(
        &mut self,
        client: &mut Client<'_>,
        mut call: ReadCall,
        request: &Request<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let Reads {
            ranges,
            streams,
            pending,
        } = self;
        if pending.parking().bytes() < COLD_READ_BYTES
            && request_missing_pages(client, &mut call, request, turn)
        {
            turn.cost += COLD_READ_COST;
            // The read is timed from its arrival on, because many short waits for pages may add up to a slow request.
            client
                .shared
                .metrics
                .timings
                .open((client.id, call.number), call.since_ns);
            let reason = Reason::Pages(call.pages);
            return call.save(request).park(client, pending, reason);
        }
        let before = client.connection.output.position();
        let served = match request {
            Request::Range(range) => ranges.range(client, streams, &call, range, turn),
            Request::Txn(txn) => ranges.txn(client, streams, &call, txn, turn),
            _ => Err(api::Error::Unimplemented),
        };
        // If the attempt has written output, the response is complete or under way. The read must not start over then,
        // so it is neither parked nor saved.
        if client.connection.output.position() != before {
            return served;
        }
        if served == Err(api::Error::TooManyRequests) {
            let budget = call.budget;
            return call.save(request).park_for_memory(client, pending, budget);
        }
        served?;
        streams.start_read(client, call.save(request));
        Ok(())
    }

    /// Parks the reads whose partial responses have just been dropped for lack of memory. They start over when more is
    /// free.
    pub fn park_evicted(&mut self, clients: &mut Clients) {
        for evicted in self.streams.take_evicted() {
            let Some(mut client) = clients.get(evicted.connection) else {
                continue;
            };
            let number = evicted.read.call.number;
            client.count_response(number, |client| {
                let parked = evicted
                    .read
                    .park_for_memory(client, self.pending, evicted.bytes);
                client.refuse_if_failed(number, parked);
            });
        }
    }
}

/// Requests a read's pages that are not in memory; returns whether it has to wait for them.
#[inline]
fn request_missing_pages(
    client: &mut Client<'_>,
    call: &mut ReadCall,
    request: &Request<'_>,
    turn: &mut TurnContext<'_>,
) -> bool {
    let now_ns = client.shared.now_ns();
    let loading = &mut client.shared.loading;
    let outcome = loading.request_missing_pages(&mut call.pages, turn.reader, now_ns, |view| {
        probes::request(view, request)
    });
    turn.charge_entries(outcome.visits);
    outcome.must_wait
}
