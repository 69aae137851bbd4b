//! Serves ranges and read-only transactions from the published root, or parks them.

use crate::auth_calls::query_response;
use crate::connections::clients::{Client, Clients};
use crate::connections::respond;
use crate::parking::record::{Reason, Work};
use crate::reads::call::{ReadCall, SavedRead};
use crate::requests::operation::StoreCall;
use crate::requests::waiter::RequestInfo;
use crate::router::Router;
use crate::turn::TurnContext;
use quoin_node_base::loading::probes;
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire;
use quoin_state::auth::calls::Query;
use quoin_state::limits;

/// What it adds to the cost of a turn to copy a read that has to wait for pages.
const COLD_READ_COST: usize = 4;

impl Router {
    /// Serves a permitted range or read-only transaction, or lets it wait for the next barrier.
    pub(crate) fn dispatch_read(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        call: &StoreCall<'_>,
        is_serializable: bool,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let request = &call.request;
        self.counts.reads += 1;
        if is_serializable || self.pending.has_local_reads() {
            let call = ReadCall::new(client, info, call.streamed);
            return self.read(client, call, request, turn);
        }
        let body = info.copy_body(request)?;
        let deadline_ns = info.deadline_ns(request, client.shared);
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
        let Router { reads, pending, .. } = self;
        if pending.parking.bytes() < limits::COLD_READ_BYTES
            && request_missing_pages(client, &mut call, request, turn)
        {
            turn.cost += COLD_READ_COST;
            // Many short waits may add up to a long one.
            client
                .shared
                .timings
                .open((client.id, call.number), call.since_ns);
            let reason = Reason::Pages(call.pages);
            return call.save(request).park(client, pending, reason);
        }
        let before = client.connection.output.position();
        let served = match request {
            Request::Range(range) => reads.range(client, &call, range, turn),
            Request::Txn(txn) => reads.txn(client, &call, txn, turn),
            _ => Err(api::Error::Unimplemented),
        };
        // A response that has begun cannot begin again.
        if client.connection.output.position() != before {
            return served;
        }
        if served == Err(api::Error::TooManyRequests) {
            let budget = call.budget;
            return call.save(request).park_for_memory(client, pending, budget);
        }
        served?;
        reads.streams.start_read(client, call.save(request));
        Ok(())
    }

    /// Answers a question about users or roles, or parks it.
    pub(crate) fn answer_auth_query(
        &mut self,
        client: &mut Client<'_>,
        call: ReadCall,
        query: Query<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        match query_response(client, query, turn) {
            Ok(response) if response.len() > call.budget => {
                let read = SavedRead {
                    call,
                    work: Work::AuthQuery(query.method()),
                    body: query.encode(),
                };
                read.park_for_memory(client, &mut self.pending, response.len())?;
            }
            Ok(response) => {
                client.send(&response);
                respond::close(client.connection, call.number, None);
            }
            Err(refusal) => client.deny(call.number, refusal),
        }
        Ok(())
    }

    /// Parks the reads that have just been evicted.
    pub fn park_evicted_reads(&mut self, clients: &mut Clients) {
        for evicted in self.reads.streams.take_evicted() {
            let Some(mut client) = clients.get(evicted.connection) else {
                continue;
            };
            let number = evicted.read.call.number;
            client.count_response(number, |client| {
                let parked = evicted
                    .read
                    .park_for_memory(client, &mut self.pending, evicted.bytes);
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
    let now_ns = client.shared.now_ns;
    let loading = &mut client.shared.loading;
    let outcome = loading.request_missing_pages(&mut call.pages, turn.reader, now_ns, |view| {
        probes::request(view, request)
    });
    turn.charge_entries(outcome.visits);
    outcome.must_wait
}
