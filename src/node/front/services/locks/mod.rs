//! Runs the workflows of the Lock and Election services. Their requests to the store take the same
//! path as those of clients, and the responses come back here.

pub mod key_ages;

use super::store::quota::QuotaVerdict;
use super::store::read_revisions::ReadRevisions;
use super::store::writes::Writes;
use super::watches::FrontWatches;
use crate::access::check::{Authorization, Refusal};
use crate::connections::clients::{Client, Clients};
use crate::connections::respond;
use crate::flow_control::turn::TurnContext;

use super::lock_workflows::LockWorkflows;
use super::lock_workflows::workflow::{Action, CallKind, LockEvent, LockWorkflow, StoreOp};
use crate::requests::ids::{LockWorkflowId, WatchOwner};
use crate::requests::operation::{Operation, StoreCall};
use crate::requests::parked::{Reason, Work};
use crate::waiting::pending::Pending;
use crate::waiting::waiter::RequestInfo;
use crate::waiting::waiter::{Stage, Waiter, encode_body};
use key_ages::{KeyAges, KeySearch};
use quoin_etcd::election::{
    ElectionRequest, LeaderKey, election_status, encode_campaign_response, encode_leader_response,
    encode_lock_response,
};
use quoin_etcd::{Status, encode_header_only};
use quoin_protocol::api::{
    self, Header, OwnedKeyValue, RangeResponse, Request, Response, WatchCreate,
};
use quoin_protocol::wire::{self, Kind};
use quoin_state::apply::{self, Envelope, Failure};
use quoin_state::audit::Call;
use quoin_state::auth::Class;
use quoin_state::command::CommandKind;
use quoin_state::limits;
use quoin_storage::tree::Reader;

/// Steps of lock and election calls that a front runs in one turn. The connections share them
/// evenly.
const LOCK_STEPS_PER_TURN: usize = 128;

/// The lock and election calls of a front.
#[derive(Default)]
pub struct Locks {
    workflows: LockWorkflows,
    key_ages: KeyAges,
}

/// The gate's admission, which the requests of a workflow pass like those of clients.
pub type Admit<'f> = &'f dyn Fn(&Operation<'_>) -> Result<(), api::Error>;

/// The parts of the front that workflows use.
pub struct LockContext<'f> {
    pub clients: &'f mut Clients,
    pub admit: Admit<'f>,
    pub pending: &'f mut Pending,
    pub writes: &'f mut Writes,
    pub watches: &'f mut FrontWatches,
    pub reader: &'f Reader,
}

impl Locks {
    /// Returns the number of calls that have not ended.
    pub fn calls(&self) -> usize {
        self.workflows.len()
    }

    /// Returns the workflows, to which watches and replies pass their events.
    pub fn workflows(&mut self) -> &mut LockWorkflows {
        &mut self.workflows
    }

    pub fn has_work(&self) -> bool {
        self.workflows.has_events() || self.key_ages.has_work()
    }

    /// Registers a call of the lock or the election service. Its workflow begins in the next turn.
    pub fn add(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        request: &ElectionRequest<'_>,
    ) {
        let (stream, bytes) = (info.number, info.bytes);
        let own = client.connection.lock_workflows.len();
        let calls = client
            .shared
            .budgets
            .limits
            .lock_calls
            .budget(self.workflows.len(), own);
        if calls == 0 || client.charge_long_call(bytes).is_err() {
            let status = election_status(api::Error::TooManyRequests);
            return client.close_call(stream, Some(status));
        }
        let mut lock_workflow = LockWorkflow::new(client.id, stream, request, bytes);
        lock_workflow.caller = info.caller.cloned();
        lock_workflow.address = client.connection.identity.address;
        let id = self.workflows.add(lock_workflow);
        client.connection.lock_workflows.insert(stream, id);
        self.workflows.push_event(id, LockEvent::Begin);
    }

    /// Records that the client has cancelled a call. The call counts against the limits until its
    /// key is deleted.
    pub fn cancel(&mut self, client: &Client<'_>, call: u64) {
        if let Some(id) = client.connection.lock_workflows.get(&call) {
            self.workflows.push_event(*id, LockEvent::Cancelled);
        }
    }

    /// Ends all workflows; see [`LockWorkflows::end`].
    pub fn stop(&mut self, clients: &mut Clients, revisions: &mut ReadRevisions) {
        std::mem::take(&mut self.key_ages).drop_all(revisions);
        for lock_workflow in self.workflows.end() {
            clients.release_long_call(lock_workflow.connection, lock_workflow.bytes);
            if let Some(mut client) = clients.get(lock_workflow.connection) {
                client.refuse(lock_workflow.call, api::Error::Stopped);
            }
        }
    }

    /// Drops cached keys that have not been used for a while.
    pub fn tick(&mut self, now_ns: u64) {
        self.key_ages.expire(now_ns);
    }

    /// Continues the workflows that have new events, within the limits of a turn.
    pub fn run(&mut self, context: &mut LockContext<'_>) {
        for _ in 0..LOCK_STEPS_PER_TURN {
            let Some((id, event)) = self.workflows.next_event() else {
                return;
            };
            let mut event = Some(event);
            while let Some(next) = event.take() {
                event = self.step(id, next, context);
            }
        }
    }

    /// Answers the searches for keys by their age, within the limits of a turn.
    pub fn search(
        &mut self,
        clients: &mut Clients,
        revisions: &mut ReadRevisions,
        reader: &Reader,
    ) {
        self.key_ages
            .run(&mut self.workflows, &mut clients.shared, revisions, reader);
    }

    /// Processes an event of a workflow, and carries out the resulting action. Returns the next
    /// event, if it is known already.
    fn step(
        &mut self,
        id: LockWorkflowId,
        event: LockEvent,
        context: &mut LockContext<'_>,
    ) -> Option<LockEvent> {
        let lock_workflow = self.workflows.get(id)?;
        let (connection, call) = (lock_workflow.connection, lock_workflow.call);
        let action = lock_workflow.step(event);
        let mut client = context.clients.get(connection);
        if let Action::SendLeader(_, leader) | Action::Respond(_, Some(leader)) = &action
            && let Some(client) = &client
            && !client.can_send(leader.key.len() + leader.value.len())
        {
            return Some(LockEvent::Failed(api::Error::TooManyRequests));
        }
        let failed = |result: Result<(), api::Error>| result.err().map(LockEvent::Failed);
        match action {
            Action::Wait => None,
            Action::Execute(store_op) => self.execute(id, store_op, context),
            Action::Watch(key, revision) => failed(self.watch(id, key, revision, context)),
            Action::SendLeader(revision, leader) => {
                let header = context.clients.shared.header_at(revision);
                if let Some(mut client) = context.clients.get(connection) {
                    client.write(|connection| {
                        respond::leader(connection, &header, call, &leader.borrow());
                    });
                }
                failed(self.watch(id, Some(leader.key), revision, context))
            }
            Action::Respond(revision, leader) => {
                let header = context.clients.shared.header_at(revision);
                if let Some(mut client) = context.clients.get(connection) {
                    let message = encode_success(lock_workflow, &header, leader.as_ref());
                    client.send(&message);
                    respond::finish(client.connection, call, None);
                }
                self.end(id, context);
                None
            }
            Action::Refuse(status) => {
                refuse(client.as_mut(), call, status);
                self.end(id, context);
                None
            }
            Action::End => {
                self.end(id, context);
                None
            }
        }
    }

    fn end(&mut self, id: LockWorkflowId, context: &mut LockContext<'_>) {
        let Some(lock_workflow) = self.workflows.remove(id) else {
            return;
        };
        context
            .clients
            .release_long_call(lock_workflow.connection, lock_workflow.bytes);
        if let Some(client) = context.clients.get(lock_workflow.connection) {
            client.connection.lock_workflows.remove(&lock_workflow.call);
            context.watches.close(client.connection, lock_workflow.call);
        }
    }

    /// Sends a request to the store. Returns the response if it is known at once.
    fn execute(
        &mut self,
        id: LockWorkflowId,
        store_op: StoreOp,
        context: &mut LockContext<'_>,
    ) -> Option<LockEvent> {
        let lock_workflow = self.workflows.get(id)?;
        let (connection, call) = (lock_workflow.connection, lock_workflow.call);
        let sent = send_store_op(id, lock_workflow, store_op, context);
        // The workflow no longer needs its previous watch.
        if let Some(client) = context.clients.get(connection) {
            context.watches.close(client.connection, call);
        }
        match sent {
            Ok(None) => None,
            Ok(Some(body)) => self.read(id, &body, context.clients, context.reader),
            Err(event) => Some(event),
        }
    }

    /// Reads the keys that a workflow needs. Returns `None` if this may take several turns; the
    /// result is then queued as an event.
    pub fn read(
        &mut self,
        id: LockWorkflowId,
        body: &[u8],
        clients: &mut Clients,
        reader: &Reader,
    ) -> Option<LockEvent> {
        let Ok(Request::Range(range)) = wire::decode_request(Kind::Range, body) else {
            unreachable!("it was written here");
        };
        let by_age = range.sort_target == api::SortTarget::Create;
        let mut turn = TurnContext::new(reader, clients.shared.now_ns());
        let lock_workflow = self.workflows.get(id)?;
        let request = Request::Range(range.clone());
        if let Err(event) = check(lock_workflow, &request, clients, &mut turn) {
            return Some(event);
        }
        let read = turn.view().map_err(Failure::from).and_then(|view| {
            let mut response = RangeResponse::default();
            if !by_age {
                apply::range(&view, &range, &mut response)?;
            }
            Ok((view.horizon().revision, response))
        });
        match read {
            Ok((revision, _)) if by_age => {
                let search = KeySearch::new(id, &range, revision);
                self.key_ages.add_search(range.key, search);
                None
            }
            Ok((revision, response)) => Some(LockEvent::Done(revision, Response::Range(response))),
            Err(failure) => Some(LockEvent::Failed(clients.shared.report_failure(&failure))),
        }
    }

    /// Starts a workflow's watch for changes after `revision`: changes of `key`, or, if that is
    /// `None`, the first put under the name.
    fn watch(
        &mut self,
        id: LockWorkflowId,
        key: Option<Vec<u8>>,
        revision: i64,
        context: &mut LockContext<'_>,
    ) -> Result<(), api::Error> {
        let mut turn = TurnContext::new(context.reader, context.clients.shared.now_ns());
        let read = turn.view().and_then(|view| {
            let latest = key.as_ref().map(|key| view.latest(key)).transpose()?;
            let created = latest.flatten().map(|latest| latest.create_revision);
            Ok((view.horizon().revision, created))
        });
        let shared = &mut context.clients.shared;
        let (newest, created) = read.map_err(|error| shared.report_damage(error))?;
        let Some(lock_workflow) = self.workflows.get(id) else {
            return Ok(());
        };
        let Some(mut client) = context.clients.get(lock_workflow.connection) else {
            // The client has left; the workflow will receive `LockEvent::Cancelled` next.
            return Ok(());
        };
        let owner = WatchOwner {
            connection: client.id,
            stream: lock_workflow.call,
            lock_workflow: Some(id),
        };
        let end = lock_workflow.prefix_end();
        let is_observe = lock_workflow.call_kind == CallKind::Observe;
        // If the key exists and was created at `revision` or before, it has not been deleted since. A waiter needs only
        // that deletion, so its watch begins at the newest revision and reads no history. `Observe` also needs the puts
        // since `revision`.
        let exists = created.is_some_and(|created| created <= revision);
        let after = if exists && !is_observe {
            newest
        } else {
            revision
        };
        let create = WatchCreate {
            key: key.as_deref().unwrap_or(lock_workflow.prefix()),
            range_end: if key.is_none() { &end } else { b"" },
            start_revision: after + 1,
            no_put: !is_observe,
            no_delete: key.is_none(),
            ..WatchCreate::default()
        };
        context.watches.close(client.connection, owner.stream);
        // This root may be newer than the one by which the workflow's last request was permitted. So the watch is
        // created as unchecked (0), and `watches::review` checks it before it receives events.
        let caller = lock_workflow.caller.as_ref();
        let created = context
            .watches
            .create(&mut client, owner, caller, 0, &create, newest);
        created.map_err(|_| api::Error::TooManyRequests).map(|_| ())
    }
}

fn refuse(client: Option<&mut Client<'_>>, call: u64, status: Status) {
    if let Some(client) = client {
        client.close_call(call, Some(status));
    }
}

/// Returns the response to a call that has succeeded.
fn encode_success(
    lock_workflow: &LockWorkflow,
    header: &Header,
    leader: Option<&OwnedKeyValue>,
) -> Vec<u8> {
    let mut message = Vec::new();
    match (lock_workflow.call_kind, leader) {
        (CallKind::Lock, _) => encode_lock_response(header, &lock_workflow.key, &mut message),
        (CallKind::Campaign, _) => {
            let won = LeaderKey {
                name: lock_workflow.name(),
                key: &lock_workflow.key,
                rev: lock_workflow.rev,
                lease: lock_workflow.lease,
            };
            encode_campaign_response(header, &won, &mut message);
        }
        (_, Some(leader)) => encode_leader_response(header, &leader.borrow(), &mut message),
        (_, None) => encode_header_only(header, &mut message),
    }
    message
}

/// Checks the user's permission for a request of a workflow. The requests that clean up after a call need none: if the
/// call's key could not be deleted, other callers would wait behind it.
fn check(
    lock_workflow: &LockWorkflow,
    request: &Request<'_>,
    clients: &mut Clients,
    turn: &mut TurnContext<'_>,
) -> Result<Authorization, LockEvent> {
    if lock_workflow.is_cleaning_up() {
        return Ok(Authorization::default());
    }
    let caller = lock_workflow.caller.as_ref();
    let mut checked = clients.shared.check_again(caller, Class::of(request), turn);
    if checked.is_ok() && lock_workflow.is_in_line() {
        // The user also needs the permission to delete the call's key. Otherwise they could acquire a lock that they
        // cannot release.
        let release = Request::DeleteRange(api::DeleteRangeRequest::new(&lock_workflow.key, b""));
        checked = clients
            .shared
            .check_again(caller, Class::of(&release), turn);
    }
    if let Err(refusal) = &checked {
        clients
            .shared
            .audit_refusal(caller, lock_workflow.address, Call::of(request), refusal);
    }
    checked.map_err(|refusal| match refusal {
        Refusal::Denied(error) => {
            clients.shared.access.counts.add_refusal(error);
            LockEvent::Denied(error)
        }
        Refusal::Damaged(error) => clients.shared.report_damage(error).into(),
    })
}

/// Proposes a workflow's write, or lets its read wait for a barrier. If the read needs none,
/// returns its body.
fn send_store_op(
    id: LockWorkflowId,
    lock_workflow: &LockWorkflow,
    store_op: StoreOp,
    context: &mut LockContext<'_>,
) -> Result<Option<Vec<u8>>, LockEvent> {
    let end = lock_workflow.prefix_end();
    let request = match lock_workflow.request(store_op, &end) {
        Request::LeaseGrant(open) => Request::LeaseGrant(context.writes.complete_grant(&open)),
        request => request,
    };
    let mut body = Vec::new();
    let kind = encode_body(&request, &mut body)?;
    let operation = Operation::Store(StoreCall::from(request.clone()));
    (context.admit)(&operation)?;
    let turn = &mut TurnContext::new(context.reader, context.clients.shared.now_ns());
    let authorization = check(lock_workflow, &request, context.clients, turn)?;
    let shared = &context.clients.shared;
    let caller = lock_workflow.caller.as_ref();
    let user = caller.and_then(|caller| caller.user()).unwrap_or_default();
    let access = &shared.access;
    let address = lock_workflow.address;
    let now_ns = shared.now_ns();
    let auth_context = if lock_workflow.is_deleting_key() {
        Some(access.own_auth_context(&user, address, now_ns))
    } else {
        access.auth_context(&authorization, caller, address, now_ns)
    };
    let envelope = &Envelope::new(auth_context);
    if body.len() + envelope.command_bytes() > limits::COMMAND_BYTES_MAX {
        return Err(api::Error::RequestTooLarge.into());
    }
    let command = CommandKind::from_wire(kind);
    if command.is_none() && context.pending.has_local_reads() {
        return Ok(Some(body));
    }
    let quota = &mut context.writes.quota;
    let fits = match quota.charge(&request, body.len(), context.reader, now_ns) {
        QuotaVerdict::Fits => true,
        QuotaVerdict::RaiseAlarm => false,
        QuotaVerdict::Refuse => return Err(api::Error::NoSpace.into()),
    };
    let shared = &mut context.clients.shared;
    let waiter = Waiter {
        outlives_call: command.is_none() || lock_workflow.is_deleting_key(),
        no_space: !fits,
        ..waiter_for(id, lock_workflow, body.len(), now_ns)
    };
    let deadline_ns = shared.now_ns() + shared.request_limit_ns;
    let held = lock_workflow.bytes;
    let waiter = context
        .pending
        .insert(&mut shared.budgets, waiter, held, deadline_ns)?;
    match command {
        Some(_) if fits => context
            .pending
            .queue_write(waiter, envelope, &request, Some(&body)),
        Some(_) => quota.raise_alarm(context.pending, waiter, envelope),
        None => {
            let (pending, streamed) = (&mut *context.pending, false);
            let work = Work::Read { kind, streamed };
            pending.park(waiter, Reason::Barrier, work, body, now_ns);
        }
    }
    Ok(None)
}

/// Returns the waiter for a workflow's request of `bytes`. The reply goes to the workflow instead of
/// its client, so nothing is reserved for a response.
fn waiter_for(
    id: LockWorkflowId,
    lock_workflow: &LockWorkflow,
    bytes: usize,
    now_ns: u64,
) -> Waiter {
    Waiter {
        connection: lock_workflow.connection,
        request: lock_workflow.call,
        bytes,
        response_bytes: 0,
        stage: Stage::Accepted,
        lock_workflow: Some(id),
        outlives_call: false,
        no_space: false,
        is_withdrawn: false,
        since_ns: now_ns,
        batch: 0,
        timeout_ms: 0,
        caller: lock_workflow.caller.clone(),
        pauses_input: false,
        body: Vec::new(),
        gets: None,
    }
}
