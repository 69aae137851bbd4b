//! Lets requests wait for a barrier, and continues those whose wait has ended.

use super::Router;
use crate::access::identity::{CoveredFrames, Freshness};
use crate::connections::clients::{Client, Clients};
use crate::connections::read_call::ReadCall;
use crate::flow_control::turn::TurnContext;
use crate::metrics::timings::Part;
use crate::requests::ids::NO_REQUEST;
use crate::requests::operation::Operation;
use crate::requests::parked::{Parked, Reason, Work};
use crate::services::auth;
use crate::services::lock_workflows::workflow::LockEvent;
use crate::services::store::reads::gets;
use crate::services::store::snapshots;
use crate::waiting::parking::Ready;
use crate::waiting::waiter::{NO_DEADLINE, RequestInfo, Waiter};
use quoin_etcd::Method;
use quoin_protocol::api;
use quoin_protocol::wire;
use quoin_state::audit::Call;
use quoin_state::auth::Class;
use quoin_state::auth::calls::AuthCall;

/// A call of etcd's API that has waited for a barrier, and has to be presented to the gate again.
pub struct HeldCall {
    pub waiter: Waiter,
    pub method: Method,
    pub message: Vec<u8>,
    pub freshness: Freshness,
}

impl Router {
    /// Lets a message of a call wait for a barrier, after which it is presented to the gate again.
    pub fn hold_call(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        method: Method,
        message: &[u8],
    ) {
        let (work, body) = (Work::Call(method), message.to_vec());
        let deadline_ns = client.shared.now_ns() + client.shared.request_limit_ns;
        match self
            .pending
            .await_barrier(client, info, work, body, deadline_ns)
        {
            Ok(waiter) if method == Method::Watch => {
                let watches = &mut client.connection.watches;
                watches.parked_messages.insert(info.number, waiter);
            }
            Ok(_) => {}
            Err(error) => client.refuse(info.number, error),
        }
    }

    /// Returns whether a message of a watch stream waits for a barrier.
    pub fn has_parked_message(&self, client: &Client<'_>, stream: u64) -> bool {
        let last = client.connection.watches.parked_messages.get(&stream);
        last.is_some_and(|waiter| self.pending.is_waiting(*waiter))
    }

    /// Lets the next `bytes` of a native connection's frames wait for a barrier.
    pub fn hold_frames(&mut self, client: &mut Client<'_>, bytes: usize) {
        let waiter = Waiter {
            pauses_input: true,
            outlives_call: true,
            ..Waiter::new(client, &RequestInfo::new(NO_REQUEST, 0, None))
        };
        // The waiter has no deadline and ignores cancellations, because the connection's input must stay paused until the
        // barrier has succeeded or failed.
        match self.pending.add(client, waiter, NO_DEADLINE) {
            Ok(waiter) => {
                client.connection.identity.is_paused = true;
                self.pending.park(
                    waiter,
                    Reason::Barrier,
                    Work::Frames(bytes),
                    Vec::new(),
                    client.shared.now_ns(),
                );
            }
            // The frames cannot wait, so they are served as if the barrier had failed.
            Err(_) => {
                client.connection.identity.covered = CoveredFrames {
                    bytes,
                    freshness: Freshness::Unconfirmed,
                };
            }
        }
    }

    /// Takes the next requests whose wait has ended, of the connections that pipeline or of the others.
    pub fn next_ready(&mut self, of_pipelines: bool) -> Option<Ready> {
        if of_pipelines {
            self.pending.next_ready_pipelined()
        } else {
            self.pending.next_ready_light()
        }
    }

    /// Continues parked requests whose wait has ended. Returns the call if it has not passed the gate yet.
    pub fn resume(
        &mut self,
        ready: Ready,
        clients: &mut Clients,
        turn: &mut TurnContext<'_>,
    ) -> Option<HeldCall> {
        turn.cost += 1;
        let Ready {
            parked,
            is_confirmed,
        } = &ready;
        let waiter = self
            .pending
            .take(parked.waiter, &mut clients.shared.budgets)?;
        if let Some(lock_workflow) = waiter.lock_workflow {
            let event = if *is_confirmed {
                self.locks
                    .read(lock_workflow, &parked.body, clients, turn.reader)?
            } else {
                LockEvent::Failed(api::Error::NoLeader)
            };
            self.locks.workflows().push_event(lock_workflow, event);
            return None;
        }
        let client = &mut waiter.finish(clients)?;
        let number = waiter.request;
        let freshness = Freshness::after_barrier(*is_confirmed);
        if let Work::Frames(bytes) = parked.work {
            client.connection.identity.covered = CoveredFrames { bytes, freshness };
            return None;
        }
        if let Work::Gets { .. } = parked.work {
            gets::resume(&mut self.reads(), client, &waiter, *is_confirmed, turn);
            return None;
        }
        match parked.reason {
            Reason::Barrier => client.waited(number, Part::Barrier, parked.since_ns),
            Reason::Pages(_) => client.waited(number, Part::ColdPages, parked.since_ns),
            Reason::Memory(_) | Reason::Watches | Reason::Throttle => {}
        }
        if let Work::Call(method) = parked.work {
            let message = ready.parked.body;
            return Some(HeldCall {
                waiter,
                method,
                message,
                freshness,
            });
        }
        client.count_response(number, |client| {
            let served = self.resume_behind_gate(client, &ready, &waiter, turn);
            client.refuse_if_failed(number, served);
        });
        None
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
        let pending = &mut self.pending;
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
                    self.store
                        .resume_read(client, pending, call, &request, &ready.parked, turn)?;
                }
            }
            Work::AuthQuery(method) => {
                let Ok(Some(AuthCall::Query(query))) = AuthCall::decode(method, body) else {
                    unreachable!("a query was saved");
                };
                if is_permitted(Call(method.name().1, AuthCall::Query(query).class())) {
                    let call = ReadCall::after_wait(client, waiter, false);
                    auth::answer_query(client, pending, call, query, turn)?;
                }
            }
            Work::Hash { revision, all } => {
                if is_permitted(Call("Hash", Operation::Hash { revision, all }.class())) {
                    let call = ReadCall::after_wait(client, waiter, false);
                    self.store
                        .streams()
                        .begin_hash(client, call, revision, all, turn)?;
                }
            }
            Work::Snapshot(request) => {
                if is_permitted(Call("Snapshot", Class::Root)) {
                    let (streams, member) = (self.store.streams(), self.cluster.member());
                    let (is_current, reader) = (ready.is_confirmed, turn.reader);
                    snapshots::begin(streams, member, client, number, request, is_current, reader)?;
                }
            }
            Work::ListMembers => {
                if is_permitted(Call("MemberList", Class::User)) {
                    self.cluster.list_members(client, number, turn);
                }
            }
            // The defragmentation begins even if the barrier has failed, because a member that cannot catch up can
            // still free what it knows to be compacted.
            Work::Defragment => {
                let info = RequestInfo::new(number, 0, caller);
                self.cluster.begin_defragmentation(client, pending, &info)?;
            }
            Work::Gets { .. } | Work::Call(_) | Work::Frames(_) | Work::Command(_) => {
                unreachable!("{work:?} continues elsewhere")
            }
        }
        Ok(())
    }
}
