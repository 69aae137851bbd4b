//! Continues the requests whose read barrier has ended. Each is checked again, by the root that it reads.

use super::access::identity::{CoveredFrames, Freshness};
use super::connections::clients::{Client, Clients};
use super::deferred_reads::ReadCall;
use super::locks::workflow::LockEvent;
use super::requests::pending::{HeldKind, ReleasedRead};
use super::requests::waiter::{RequestInfo, Waiter};
use super::router::Router;
use super::timings::Part;
use super::turn::TurnContext;
use quoin_protocol::api;
use quoin_protocol::wire;
use quoin_state::audit::Call;
use quoin_state::auth::Class;
use quoin_state::limits;
use quoin_storage::tree::Reader;

impl Router {
    /// Serves the reads whose barrier has succeeded, and refuses those whose barrier has failed.
    /// All of them together may cost one quantum; the rest
    /// follows in the next turns.
    pub fn serve_held_reads(&mut self, clients: &mut Clients, reader: &Reader) {
        let turn = &mut TurnContext::new(reader, clients.shared.now_ns);
        while turn.cost < limits::QUANTUM
            && let Some(read) = self.pending.next_released_read()
        {
            turn.cost += 1;
            let budgets = &mut clients.shared.budgets;
            let Some(waiter) = self.pending.take(read.held.waiter, budgets) else {
                continue;
            };
            if let Some(lock_workflow) = waiter.lock_workflow {
                let event = if read.is_confirmed {
                    self.locks
                        .read(lock_workflow, &read.held.body, clients, reader)
                } else {
                    Some(LockEvent::Failed(api::Error::NoLeader))
                };
                if let Some(event) = event {
                    self.locks.workflows.push_event(lock_workflow, event);
                }
            } else if let Some(mut client) = waiter.finish(clients) {
                self.serve_held(&mut client, &read, &waiter, turn);
            }
        }
    }

    /// Continues a client's request after its barrier.
    fn serve_held(
        &mut self,
        client: &mut Client<'_>,
        read: &ReleasedRead,
        waiter: &Waiter,
        turn: &mut TurnContext<'_>,
    ) {
        let held = &read.held;
        let number = waiter.request;
        let caller = waiter.caller.as_ref();
        let freshness = Freshness::after_barrier(read.is_confirmed);
        if !matches!(held.kind, HeldKind::Frames(_)) {
            client.waited(number, Part::Barrier, waiter.since_ns);
        }
        match held.kind {
            HeldKind::Call(method) => {
                let info = RequestInfo::new(number, held.body.len(), caller);
                self.serve_call(client, info, method, &held.body, freshness, turn);
            }
            HeldKind::Frames(bytes) => {
                client.connection.identity.covered = CoveredFrames { bytes, freshness }
            }
            HeldKind::Snapshot(format) => {
                let call = Call("Snapshot", Class::Root);
                if client.check_or_deny(number, caller, call, turn).is_some() {
                    let begun = self.begin_snapshot(client, number, format, read.is_confirmed);
                    client.finish(number, begun);
                }
            }
            // A member that cannot catch up still frees what it knows to be compacted.
            HeldKind::Defragment => {
                let begun =
                    self.begin_defragmentation(client, &RequestInfo::new(number, 0, caller));
                client.finish(number, begun);
            }
            HeldKind::Members if !read.is_confirmed => client.refuse(number, api::Error::NoLeader),
            HeldKind::Members => {
                let call = Call("MemberList", Class::User);
                if client.check_or_deny(number, caller, call, turn).is_some() {
                    self.list_members(client, number, turn);
                }
            }
            HeldKind::Keys(kind) => client.count_response(number, |client| {
                let served = match wire::decode_request(kind, &held.body) {
                    Ok(request) if read.is_confirmed => {
                        let call = ReadCall::after_barrier(waiter, held.streamed);
                        self.read(client, call, &request, turn)
                    }
                    _ => Err(api::Error::NoLeader),
                };
                client.finish(number, served);
            }),
        }
    }
}
