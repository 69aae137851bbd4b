//! Clients' lease requests. They are collected in each turn for the replica, because only the
//! replica has the remaining time of a lease; the front reads the rest of the response from the
//! published root.

use super::streams::ResponseStreams;
use crate::connections::clients::{Client, Clients};
use crate::connections::read_call::ReadCall;
use crate::connections::respond;
use crate::connections::response_streams::collected::{LeaseList, ResponseParts};
use crate::flow_control::turn::TurnContext;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{Waiter, encode_body};
use quoin_node_base::messages::{
    FrontId, LeaseRequests, LeaseResponses, LeaseTtlReply, LeaseTtlRequest, Renewal, RenewalReply,
};
use quoin_protocol::api::{self, LeaseKeepAliveResponse, Request, Response};
use quoin_protocol::wire::{self, Kind};
use quoin_state::apply::{Failure, LeaseReader};
use quoin_state::audit::Call;
use quoin_state::limits;
use quoin_storage::tree::Reader;
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// The requests for the next message to the replica.
#[derive(Debug)]
pub struct LeaseCalls {
    next: LeaseRequests,
    /// The list of leases from which responses are currently made. Requests that arrive meanwhile
    /// wait for the next list, so that there is never more than one in memory.
    list: Weak<RefCell<LeaseList>>,
}

impl LeaseCalls {
    pub fn new(front: FrontId) -> LeaseCalls {
        LeaseCalls {
            next: LeaseRequests::new(front),
            list: Weak::new(),
        }
    }

    /// Returns whether there are requests that can be sent now.
    pub fn has_work(&self) -> bool {
        let can_list = !self.next.lists.is_empty() && !self.is_list_in_use();
        !self.next.keep_alives.is_empty() || !self.next.times.is_empty() || can_list
    }

    fn is_list_in_use(&self) -> bool {
        self.list.strong_count() > 0
    }

    /// Returns the requests that can be sent now.
    pub fn take(&mut self) -> Option<LeaseRequests> {
        if !self.has_work() {
            return None;
        }
        let none = LeaseRequests::new(self.next.front);
        let mut requests = std::mem::replace(&mut self.next, none);
        if self.is_list_in_use() {
            self.next.lists = std::mem::take(&mut requests.lists);
        }
        Some(requests)
    }

    /// Registers a client's lease request.
    pub fn queue(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        mut waiter: Waiter,
        request: &Request<'_>,
        deadline_ns: u64,
    ) -> Result<(), api::Error> {
        let next = &mut self.next;
        // While the replica is stalled, requests stay here even after their clients have stopped
        // waiting. So they need a limit of their own.
        if next.len() >= limits::REQUESTS.total {
            return Err(api::Error::TooManyRequests);
        }
        if let Request::LeaseTimeToLive(_) = request {
            encode_body(request, &mut waiter.body)?;
        }
        let waiter = pending.add(client, waiter, deadline_ns)?;
        match request {
            Request::LeaseKeepAlive(renew) => next.keep_alives.push(Renewal {
                waiter,
                id: renew.id,
            }),
            Request::LeaseTimeToLive(lease) => next.times.push(LeaseTtlRequest {
                waiter,
                id: lease.id,
            }),
            _ => next.lists.push(waiter),
        }
        Ok(())
    }

    /// Passes the replica's responses on to the clients.
    pub fn answer(
        &mut self,
        responses: LeaseResponses,
        clients: &mut Clients,
        pending: &mut Pending,
        streams: &mut ResponseStreams,
        reader: &Reader,
    ) {
        let revision = responses.revision;
        for RenewalReply { waiter, id, ttl } in responses.renewed {
            if let Some((waiter, mut client)) = pending.complete(clients, waiter) {
                let renewed = Response::LeaseKeepAlive(LeaseKeepAliveResponse { id, ttl });
                send(&mut client, waiter.request, revision, &renewed);
                client.end_timing(waiter.request);
            }
        }
        for LeaseTtlReply { request, ttl } in responses.times {
            if let Some((waiter, mut client)) = pending.complete(clients, request.waiter) {
                client.count_response(waiter.request, |client| {
                    let served = answer_time_to_live(client, streams, &waiter, ttl, reader);
                    client.refuse_if_failed(waiter.request, served);
                });
            }
        }
        if !responses.lists.is_empty() {
            let leases = Rc::new(RefCell::new(match responses.deadlines {
                Some(deadlines) => LeaseList::new(deadlines),
                None => LeaseList::in_store(&reader.pin()),
            }));
            for waiter in responses.lists {
                if let Some((waiter, mut client)) = pending.complete(clients, waiter) {
                    client.count_response(waiter.request, |client| {
                        self.answer_list(client, streams, &waiter, &leases, revision, reader);
                    });
                }
            }
        }
        for waiter in responses.refused {
            if let Some((waiter, mut client)) = pending.complete(clients, waiter) {
                client.refuse(waiter.request, api::Error::NoLeader);
                client.end_timing(waiter.request);
            }
        }
    }

    /// Responds with the list of leases, if the client's user may still read it.
    fn answer_list(
        &mut self,
        client: &mut Client<'_>,
        streams: &mut ResponseStreams,
        waiter: &Waiter,
        leases: &Rc<RefCell<LeaseList>>,
        revision: i64,
        reader: &Reader,
    ) {
        let number = waiter.request;
        let turn = &mut TurnContext::new(reader, client.shared.now_ns());
        let call = Call::of(&Request::Leases);
        let authorization = client.check_or_deny(number, waiter.caller.as_ref(), call, turn);
        if authorization.is_some() {
            self.list = Rc::downgrade(leases);
            let header = client.shared.header_at(revision);
            let parts = ResponseParts::Leases(Rc::clone(leases));
            let read = ReadCall::after_wait(client, waiter, false).save(&Request::Leases);
            let begun = streams.begin_collected(client, header, parts, read);
            client.refuse_if_failed(number, begun);
        }
    }
}

/// Responds with a lease's remaining time and its keys. The keys are read over several turns,
/// because there may be many.
fn answer_time_to_live(
    client: &mut Client<'_>,
    streams: &mut ResponseStreams,
    waiter: &Waiter,
    ttl: i64,
    reader: &Reader,
) -> Result<(), api::Error> {
    let number = waiter.request;
    let caller = waiter.caller.as_ref();
    let asked = wire::decode_request(Kind::LeaseTimeToLive, &waiter.body);
    let Ok(asked @ Request::LeaseTimeToLive(request)) = &asked else {
        unreachable!("the body was read when it came");
    };
    let call = ReadCall::after_wait(client, waiter, false);
    let budget = call.budget.min(limits::TXN_RESPONSE_BYTES_MAX);
    let mut turn = TurnContext::new(reader, client.shared.now_ns());
    let Some(authorization) = client.check_or_deny(number, caller, Call::of(asked), &mut turn)
    else {
        return Ok(());
    };
    let mut report = |failure: Failure| client.shared.report_failure(&failure);
    let view = turn.view().map_err(|error| report(error.into()))?;
    let revision = view.horizon().revision;
    let mut parts =
        LeaseReader::new(&view, request, ttl, budget).for_user(authorization.permissions);
    // Without the keys, the response needs only the lease's own entry.
    let is_complete = !request.keys && parts.step(&view, 1).map_err(report)?;
    if is_complete {
        let response = Response::LeaseTimeToLive(parts.take_response());
        send(client, number, revision, &response);
        return Ok(());
    }
    let header = client.shared.header_at(revision);
    streams.begin_collected(
        client,
        header,
        ResponseParts::Lease(parts),
        call.save(asked),
    )
}

fn send(client: &mut Client<'_>, number: u64, revision: i64, response: &Response) {
    let header = client.shared.header_at(revision);
    client.write(|connection| respond::response(connection, &header, response, number));
}
