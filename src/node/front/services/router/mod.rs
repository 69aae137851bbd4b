//! Passes each request that has passed the gate, and each message of the replica, to the service that it is for.
//!
//! The services are private to the router. This file has the new requests; `resuming` has those that have waited, and
//! `connections`, `messages` and `turns` have the other reasons for which a service runs.

mod connections;
mod messages;
mod resuming;
mod turns;

pub use resuming::HeldCall;

use crate::config::FrontConfig;
use crate::connections::budget::Budgets;
use crate::connections::clients::Client;
use crate::connections::read_call::ReadCall;
use crate::connections::respond;
use crate::flow_control::turn::TurnContext;
use crate::flow_control::write_window::Usage;
use crate::metrics::counts::FrontCounts;
use crate::requests::get::{Get, Gets};
use crate::requests::ids::ConnectionId;
use crate::requests::operation::{Operation, StoreCall};
use crate::services::audit_searches::AuditSearches;
use crate::services::auth::{self, AuthCalls};
use crate::services::claim_waits::ClaimWaits;
use crate::services::locks::Locks;
use crate::services::member::MemberState;
use crate::services::member::cluster::Cluster;
use crate::services::store::reads::attempts::Reads;
use crate::services::store::reads::gets;
use crate::services::store::{Store, sessions, snapshots};
use crate::services::watches::FrontWatches;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::RequestInfo;
use crate::watch::WatchLimits;
use quoin_protocol::api::{self, AuthError, Request, WatchCreate};
use quoin_state::auth::calls::AuthCall;
use std::collections::BTreeMap;

/// The services of a front, and the requests that wait for them.
pub struct Router {
    pending: Pending,
    store: Store,
    watches: FrontWatches,
    locks: Locks,
    claim_waits: ClaimWaits,
    cluster: Cluster,
    auth: AuthCalls,
    audit_searches: AuditSearches,
}

impl Router {
    pub fn new(config: FrontConfig, now_ns: u64) -> Router {
        Router {
            pending: Pending::new(&config, now_ns),
            store: Store::new(&config),
            watches: FrontWatches::new(&config),
            locks: Locks::default(),
            claim_waits: ClaimWaits::default(),
            auth: AuthCalls::new(&config),
            audit_searches: AuditSearches::default(),
            cluster: Cluster::new(config),
        }
    }

    /// Replaces the limits for further watches and streams.
    pub fn limit_watches(&mut self, limits: WatchLimits) {
        self.watches.set_limits(limits);
    }

    // ---- questions

    /// Returns what the front knows about its member and its cluster.
    #[inline]
    pub fn member(&self) -> &MemberState {
        self.cluster.member()
    }

    /// Returns whether reads need no barrier.
    #[inline]
    pub fn has_local_reads(&self) -> bool {
        self.pending.has_local_reads()
    }

    /// Returns the front's usage of the window. The window limits what waits for the replica. Requests that are parked for
    /// memory wait for clients to read their responses instead, so they do not count: otherwise slow readers could fill the
    /// window, and hold up the requests of all other clients.
    #[inline]
    pub fn window_usage(&self, budgets: &Budgets) -> Usage {
        let parked = self.pending.parking().for_memory();
        Usage {
            bytes: budgets.used().request_bytes.saturating_sub(parked.bytes),
            requests: self.pending.len().saturating_sub(parked.requests),
        }
    }

    /// Returns the clients' numbers of the unanswered requests, by connection.
    pub fn unanswered(&self) -> BTreeMap<ConnectionId, Vec<u64>> {
        self.pending.requests()
    }

    /// Returns whether no request is unanswered, and no long response is incomplete.
    pub fn is_drained(&self) -> bool {
        self.pending.len() == 0 && !self.store.has_streams()
    }

    /// Checks that the services hold nothing of the budgets without a reason.
    pub fn check_budgets(&self, budgets: &Budgets, connections: usize) {
        budgets.check_returned(connections, self.pending.len(), self.locks.calls());
    }

    /// Returns `others` with the current counts of the services.
    pub fn counts(&self, others: FrontCounts) -> FrontCounts {
        let watches = self.watches.matcher().counts();
        FrontCounts {
            compression: self.store.compression(),
            waiting: self.pending.len() as u64,
            claim_waits: self.claim_waits.count() as u64,
            watch_streams: watches.streams as u64,
            watches: watches.watches as u64,
            lagging: watches.lagging as u64,
            ..others
        }
    }

    // ---- new requests

    /// Passes a request that has been admitted and permitted to the part that serves it.
    pub fn dispatch(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        operation: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let (number, pending) = (info.number, &mut self.pending);
        match operation {
            Operation::Store(call) => return self.serve_store(client, info, call, turn),
            Operation::Watch(request) => return self.watches.serve(client, info, request, turn),
            Operation::Snapshot(request) => {
                let (streams, member) = (self.store.streams(), self.cluster.member());
                let (request, reader) = (*request, turn.reader);
                return snapshots::request(streams, pending, member, client, info, request, reader);
            }
            Operation::ListMembers(is_linearizable) => {
                return self.cluster.request_member_list(
                    client,
                    pending,
                    info,
                    *is_linearizable,
                    turn,
                );
            }
            Operation::ChangeMembers(request) => {
                return self.cluster.change_members(client, pending, info, request);
            }
            Operation::Hash { revision, all } => {
                let call = ReadCall::new(client, info, false);
                return self
                    .store
                    .streams()
                    .begin_hash(client, call, *revision, *all, turn);
            }
            Operation::Defragment => {
                return self.cluster.request_defragmentation(client, pending, info);
            }
            Operation::Lock(request) => self.locks.add(client, info, request),
            Operation::Auth(call) => return self.serve_auth(client, info, call, turn),
            Operation::SearchAudit(query) => {
                return self.audit_searches.add(client, pending, info, query);
            }
            Operation::Session(command) => {
                return sessions::submit_command(client, pending, info, command);
            }
            Operation::UseToken => auth::confirm_token(client, number),
            Operation::ServerInfo(kind) => self
                .cluster
                .member()
                .send_server_info(client, number, *kind, turn),
            Operation::Cancel => return self.cancel(client, number),
            Operation::MoveLeader(target) => {
                self.cluster
                    .move_leader(client, number, *target, turn.reader);
            }
            // The health stays the same while the server runs, so no other message follows.
            Operation::WatchHealth(health) => client.write(|connection| {
                health.encode(connection.output.buffer());
                respond::finish_unsolicited(connection, number);
            }),
            Operation::Member(method, message) => {
                self.cluster
                    .member()
                    .answer(client, number, *method, message, turn.reader);
            }
        }
        Ok(())
    }

    /// Serves a request for keys or leases.
    #[inline]
    fn serve_store(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        call: &StoreCall<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let (pending, watches) = (&mut self.pending, &mut self.watches);
        match &call.request {
            Request::ClaimWait(wait) => self.claim_waits.serve(client, watches, info, wait, turn),
            _ => self.store.serve(client, pending, info, call, turn),
        }
    }

    /// Like [`Router::dispatch`], for a run of gets; see [`gets::dispatch`].
    #[inline]
    pub fn dispatch_gets<'g>(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        run: &mut Gets<'g>,
        begin: impl Fn(&mut Client<'_>, &Get<'_>),
        turn: &mut TurnContext<'_>,
    ) -> usize {
        gets::dispatch(&mut self.reads(), client, info, run, begin, turn)
    }

    /// Answers the creation of a watch that its user may not have.
    pub fn deny_watch(
        &mut self,
        client: &mut Client<'_>,
        number: u64,
        create: &WatchCreate<'_>,
        error: AuthError,
    ) {
        self.watches.deny(client, number, create, error);
    }

    /// Returns the id that a new session would get.
    pub fn new_session_id(&mut self) -> u64 {
        self.store.writes().new_session_id()
    }

    #[inline]
    fn reads(&mut self) -> Reads<'_> {
        self.store.reads(&mut self.pending)
    }

    /// Like [`Router::dispatch`], for a put of a run.
    #[inline]
    pub fn submit_put(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        put: &Request<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        self.store
            .writes()
            .submit(client, &mut self.pending, info, put, turn)
    }

    /// Serves a call of the Auth service. A query is a read.
    fn serve_auth(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        call: &AuthCall<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        if let AuthCall::Query(query) = call {
            let call = ReadCall::new(client, info, false);
            return auth::answer_query(client, &mut self.pending, call, *query, turn);
        }
        self.auth.serve(client, &mut self.pending, info, call, turn)
    }

    /// Cancels a native request. If its response has begun, or it waits for a claim, returns the error that ends it.
    fn cancel(&mut self, client: &mut Client<'_>, number: u64) -> Result<(), api::Error> {
        // Any other request may still be parked or wait for the replica, so its cancellation is left to `pending`.
        if self.store.streams().cancel(client, number)
            || self.claim_waits.remove(client, &mut self.watches, number)
        {
            return Err(api::Error::Cancelled);
        }
        self.pending.cancel(client.id, Some(number));
        Ok(())
    }
}

/// The tests of a front look at the state of its services.
#[cfg(test)]
impl Router {
    pub fn pending(&self) -> &Pending {
        &self.pending
    }

    pub fn pending_mut(&mut self) -> &mut Pending {
        &mut self.pending
    }

    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    pub fn watches(&self) -> &FrontWatches {
        &self.watches
    }

    pub fn watches_mut(&mut self) -> &mut FrontWatches {
        &mut self.watches
    }

    pub fn auth(&self) -> &AuthCalls {
        &self.auth
    }
}
