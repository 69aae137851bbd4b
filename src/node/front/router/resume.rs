//! Continues parked requests whose wait has ended. Each is checked again, by the root that it reads.

use super::Router;
use crate::access::identity::{CoveredFrames, Freshness};
use crate::connections::clients::{Client, Clients};
use crate::locks::workflow::LockEvent;
use crate::parking::record::{Parked, Reason, Work};
use crate::parking::{Parking, Ready};
use crate::reads::call::ReadCall;
use crate::requests::operation::Operation;
use crate::requests::waiter::{RequestInfo, Waiter};
use crate::timings::Part;
use crate::turn::TurnContext;
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire;
use quoin_state::audit::Call;
use quoin_state::auth::Class;
use quoin_state::auth::calls::AuthCall;
use quoin_storage::tree::Reader;

impl Router {
    /// Serves the requests that are ready: a quantum for the light clients, and one for the pipelines.
    pub fn resume_ready(&mut self, clients: &mut Clients, reader: &Reader) {
        let now_ns = clients.shared.now_ns;
        let turn = &mut TurnContext::new(reader, now_ns);
        for next in [Parking::next_ready_light, Parking::next_ready_pipelined] {
            turn.cost_max = turn.cost + clients.shared.scheduler.quantum(now_ns);
            while !turn.is_over()
                && let Some(ready) = next(&mut self.pending.parking)
            {
                self.resume_record(&ready, clients, turn);
            }
        }
    }

    fn resume_record(&mut self, ready: &Ready, clients: &mut Clients, turn: &mut TurnContext<'_>) {
        turn.cost += 1;
        let budgets = &mut clients.shared.budgets;
        let Some(waiter) = self.pending.take(ready.parked.waiter, budgets) else {
            return;
        };
        if let Some(lock_workflow) = waiter.lock_workflow {
            let event = if ready.is_confirmed {
                self.locks
                    .read(lock_workflow, &ready.parked.body, clients, turn.reader)
            } else {
                Some(LockEvent::Failed(api::Error::NoLeader))
            };
            if let Some(event) = event {
                self.locks.workflows.push_event(lock_workflow, event);
            }
        } else if let Some(mut client) = waiter.finish(clients) {
            self.resume(&mut client, ready, &waiter, turn);
        }
    }

    /// Continues the requests of a client.
    fn resume(
        &mut self,
        client: &mut Client<'_>,
        ready: &Ready,
        waiter: &Waiter,
        turn: &mut TurnContext<'_>,
    ) {
        let parked = &ready.parked;
        let number = waiter.request;
        let freshness = Freshness::after_barrier(ready.is_confirmed);
        if let Work::Frames(bytes) = parked.work {
            client.connection.identity.covered = CoveredFrames { bytes, freshness };
            return;
        }
        if let Work::Gets { .. } = parked.work {
            return self.resume_gets(client, waiter, ready.is_confirmed, turn);
        }
        match parked.reason {
            Reason::Barrier => client.waited(number, Part::Barrier, parked.since_ns),
            Reason::Pages(_) => client.waited(number, Part::ColdPages, parked.since_ns),
            Reason::Memory(_) | Reason::Throttle => {}
        }
        if let Work::Call(method) = parked.work {
            let info = RequestInfo::new(number, parked.body.len(), waiter.caller.as_ref());
            return self.serve_call(client, info, method, &parked.body, freshness, turn);
        }
        client.count_response(number, |client| {
            let served = self.resume_behind_gate(client, ready, waiter, turn);
            client.refuse_if_failed(number, served);
        });
    }

    /// Continues a request that has passed the gate, unless its user has lost the permission since.
    fn resume_behind_gate(
        &mut self,
        client: &mut Client<'_>,
        ready: &Ready,
        waiter: &Waiter,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let Parked { work, body, .. } = &ready.parked;
        let (number, caller) = (waiter.request, waiter.caller.as_ref());
        let mut is_permitted = |call| client.check_or_deny(number, caller, call, turn).is_some();
        match *work {
            Work::Read { .. } | Work::ListMembers if !ready.is_confirmed => {
                return Err(api::Error::NoLeader);
            }
            Work::Read { kind, streamed } => {
                let request =
                    wire::decode_request(kind, body).map_err(|_| api::Error::RequestTooLarge)?;
                if is_permitted(Call::of(&request)) {
                    let call = ReadCall::after_wait(client, waiter, streamed);
                    self.resume_read(client, call, &request, &ready.parked, turn)?;
                }
            }
            Work::AuthQuery(method) => {
                let Ok(Some(AuthCall::Query(query))) = AuthCall::decode(method, body) else {
                    unreachable!("a query was saved");
                };
                if is_permitted(Call(method.name().1, AuthCall::Query(query).class())) {
                    let call = ReadCall::after_wait(client, waiter, false);
                    self.answer_auth_query(client, call, query, turn)?;
                }
            }
            Work::Hash { revision, all } => {
                if is_permitted(Call("Hash", Operation::Hash { revision, all }.class())) {
                    let call = ReadCall::after_wait(client, waiter, false);
                    self.reads
                        .streams
                        .begin_hash(client, call, revision, all, turn)?;
                }
            }
            Work::Snapshot(format) => {
                if is_permitted(Call("Snapshot", Class::Root)) {
                    self.begin_snapshot(client, number, format, ready.is_confirmed)?;
                }
            }
            Work::ListMembers => {
                if is_permitted(Call("MemberList", Class::User)) {
                    self.list_members(client, number, turn);
                }
            }
            // A member that cannot catch up still frees what it knows to be compacted.
            Work::Defragment => {
                self.begin_defragmentation(client, &RequestInfo::new(number, 0, caller))?
            }
            Work::Gets { .. } | Work::Call(_) | Work::Frames(_) | Work::Command(_) => {
                unreachable!("{work:?} continues elsewhere")
            }
        }
        Ok(())
    }

    #[inline]
    fn resume_read(
        &mut self,
        client: &mut Client<'_>,
        mut call: ReadCall,
        request: &Request<'_>,
        parked: &Parked,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        if let Request::Leases | Request::LeaseTimeToLive(_) = request {
            let waiter = call.waiter(client, parked.body.len());
            let deadline_ns = call
                .deadline_ns()
                .min(client.shared.now_ns + client.shared.request_limit_ns);
            return self
                .leases
                .queue(client, &mut self.pending, waiter, request, deadline_ns);
        }
        if let Reason::Pages(pages) = parked.reason {
            call.pages = pages;
        }
        self.read(client, call, request, turn)
    }
}
