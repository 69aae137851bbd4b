//! Serves reads from the published root, at once or after they were deferred.

use super::Router;
use crate::front::auth_calls::query_response;
use crate::front::connections::clients::{Client, Clients};
use crate::front::connections::respond;
use crate::front::deferred_reads::{DeferredRead, ReadCall, ReadKind, SavedRequest};
use crate::front::timings::Part;
use crate::front::turn::TurnContext;
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire;
use quoin_state::audit::Call;
use quoin_state::auth::calls::{AuthCall, Query};
use quoin_state::limits;
use quoin_storage::tree::Reader;

/// What it adds to the cost of a turn to copy a read that has to wait for pages.
const COLD_READ_COST: usize = 4;

impl Router {
    /// Serves a range or a read-only transaction, or defers it.
    #[inline]
    pub fn read(
        &mut self,
        client: &mut Client<'_>,
        mut call: ReadCall,
        request: &Request<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        if !call.authorize(client, || Call::of(request), turn) {
            return Ok(());
        }
        let Router {
            reads,
            pending,
            deferred,
            ..
        } = self;
        if deferred.can_wait_for_pages() && call.request_missing_pages(client, request, turn) {
            turn.cost += COLD_READ_COST;
            return deferred.wait_for_pages(client, pending, call, SavedRequest::of(request)?);
        }
        let number = call.number;
        let before = client.connection.output.position();
        let served = match request {
            Request::Range(range) => reads.range(client, number, call.streamed, range, turn),
            Request::Txn(txn) => reads.txn(client, number, txn, turn),
            _ => Err(api::Error::Unimplemented),
        };
        // A response that has begun cannot begin again.
        if client.connection.output.position() != before {
            return served;
        }
        let budget = client.response_budget();
        if served == Err(api::Error::TooManyRequests) {
            let request = SavedRequest::of(request)?;
            return deferred.wait_for_memory(client, pending, call, request, budget);
        }
        served?;
        reads
            .streams
            .keep_request(client, number, || call.into_repeatable(request, budget));
        Ok(())
    }

    /// Answers a question about users or roles, or defers it.
    pub(super) fn answer_auth_query(
        &mut self,
        client: &mut Client<'_>,
        mut call: ReadCall,
        query: Query<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let describe = || Call(query.method().name().1, AuthCall::Query(query).class());
        if !call.authorize(client, describe, turn) {
            return Ok(());
        }
        match query_response(client, query, turn) {
            Ok(response) if response.len() > client.response_budget() => {
                let request = SavedRequest {
                    kind: ReadKind::Auth(query.method()),
                    body: query.encode(),
                };
                let pending = &mut self.pending;
                self.deferred
                    .wait_for_memory(client, pending, call, request, response.len())?;
            }
            Ok(response) => {
                client.send(&response);
                respond::close(client.connection, call.number, None);
            }
            Err(refusal) => client.deny(call.number, refusal),
        }
        Ok(())
    }

    /// Lets the reads wait that have just been evicted.
    pub fn defer_evicted_reads(&mut self, clients: &mut Clients) {
        for evicted in self.reads.streams.take_evicted() {
            let Some(mut client) = clients.get(evicted.connection) else {
                continue;
            };
            let number = evicted.number;
            client.count_response(number, |client| {
                let deferred =
                    self.deferred
                        .wait_after_eviction(client, &mut self.pending, evicted);
                client.finish(number, deferred);
            });
        }
    }

    /// Serves the deferred reads that need not wait any longer.
    pub fn serve_deferred_reads(&mut self, clients: &mut Clients, reader: &Reader) {
        self.serve_loaded_reads(clients, reader);
        if self.deferred.len() > 0 {
            self.retry_large_reads(clients, reader);
        }
    }

    /// Serves the reads whose pages were loaded, within the limits of a turn.
    fn serve_loaded_reads(&mut self, clients: &mut Clients, reader: &Reader) {
        let turn = &mut TurnContext::new(reader, clients.shared.now_ns);
        while turn.cost < limits::QUANTUM
            && let Some(read) = self.deferred.pop_loaded(&clients.shared.loading)
        {
            if self.pending.is_waiting(read.waiter)
                && let Some(mut client) = clients.get(read.connection)
            {
                client.waited(read.call.number, Part::ColdPages, read.deferred_ns);
            }
            turn.cost += 1;
            self.resume_read(clients, read, turn);
        }
    }

    /// Serves or refuses the reads whose wait for memory has ended, within the limits of a turn.
    fn retry_large_reads(&mut self, clients: &mut Clients, reader: &Reader) {
        let turn = &mut TurnContext::new(reader, clients.shared.now_ns);
        let is_stopping = self.admission.is_stopping();
        let mut is_blocked = true;
        for _ in 0..self.deferred.len() {
            if turn.cost >= limits::QUANTUM {
                break;
            }
            turn.cost += 1;
            if let Some(read) =
                self.deferred
                    .try_next_large(clients, &self.reads.streams, is_stopping)
            {
                is_blocked = false;
                self.resume_read(clients, read, turn);
            }
        }
        self.deferred.set_blocked(is_blocked, &clients.shared);
    }

    /// Serves or refuses a read that has waited, unless its client has left.
    fn resume_read(
        &mut self,
        clients: &mut Clients,
        read: DeferredRead,
        turn: &mut TurnContext<'_>,
    ) {
        let Some((_, mut client)) = self.pending.complete(clients, read.waiter) else {
            return;
        };
        let number = read.call.number;
        client.count_response(number, |client| {
            let served = match read.refusal {
                Some(error) => Err(error),
                None => self.repeat_read(client, read.call, &read.request, turn),
            };
            client.finish(number, served);
        });
    }

    fn repeat_read(
        &mut self,
        client: &mut Client<'_>,
        call: ReadCall,
        saved: &SavedRequest,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        match saved.kind {
            ReadKind::Auth(method) => match AuthCall::decode(method, &saved.body) {
                Ok(Some(AuthCall::Query(query))) => {
                    self.answer_auth_query(client, call, query, turn)
                }
                _ => unreachable!("a query was saved"),
            },
            ReadKind::Store(kind) => match wire::decode_request(kind, &saved.body) {
                Ok(request @ (Request::Leases | Request::LeaseTimeToLive(_))) => {
                    let waiter = call.restart_waiter(client, saved);
                    let limit_ns = client.shared.now_ns + client.shared.request_limit_ns;
                    let deadline_ns = call.deadline_ns().min(limit_ns);
                    self.leases
                        .queue(client, &mut self.pending, waiter, &request, deadline_ns)
                }
                Ok(request) => self.read(client, call, &request, turn),
                Err(_) => Err(api::Error::RequestTooLarge),
            },
        }
    }
}
