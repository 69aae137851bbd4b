//! The workflow of one call of the Lock or Election service: it decides which request to the store
//! comes next, and how the call is answered. etcd's server uses its client library for the same
//! work.
//!
//! To acquire a lock or to lead, a call puts a key of its own under the name, attached to its
//! lease, and waits until there is no older key. It watches only the newest of the older keys, so
//! that each release wakes exactly one waiter.

use crate::access::identity::Caller;
use crate::requests::ids::ConnectionId;
use core::net::SocketAddr;
use quoin_etcd::Status;
use quoin_etcd::election::{
    ElectionRequest, election_denial, election_status, no_leader, not_leader, session_expired,
};
use quoin_protocol::api::{
    self, Compare, CompareTarget, DeleteRangeRequest, OwnedKeyValue, PutRequest, RangeRequest,
    Request, RequestOp, Response, SortOrder, SortTarget, TxnRequest, TxnResponse,
};
use std::rc::Rc;

/// The kind of call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    Lock,
    Unlock,
    Campaign,
    Proclaim,
    Leader,
    Observe,
    Resign,
}

/// The operation or event for which a workflow is waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The grant of a lease.
    Granting,
    /// The creation of the caller's key.
    CreatingKey,
    /// The update of the value of the caller's key.
    UpdatingValue,
    /// The search for an older key, or for the leader.
    Searching,
    /// A watch: for the deletion of a key, or for the first key under the name.
    Watching,
    /// The check that the caller's key still exists.
    Confirming,
    /// The write of a call that needs only one operation, such as `Unlock`.
    Writing,
    /// The deletion of the caller's key after the client has left or the call has failed.
    DeletingKey,
}

/// A request to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreOp {
    /// Grant a lease, because the client did not name one.
    Grant,
    /// Put the call's key unless it exists.
    CreateKey,
    /// Update the value of the call's key.
    UpdateValue,
    /// Delete the call's key.
    Delete,
    /// Delete the call's key if it has not been created anew.
    DeleteOwn,
    /// Find the newest key that is older than the call's own.
    FindOlder,
    /// Find the oldest key.
    FindFirst,
    /// Read the call's own key.
    FindOwn,
}

/// An event that the workflow reacts to.
#[derive(Debug)]
pub enum LockEvent {
    /// The call has arrived.
    Begin,
    /// The store's response to a [`StoreOp`], and its revision.
    Done(i64, Response),
    /// The store refused a [`StoreOp`].
    Failed(api::Error),
    /// The user lacks a permission for a [`StoreOp`] or for the watch.
    Denied(api::AuthError),
    /// The watched key was deleted.
    Changed,
    /// The first key under the name was created, at that revision.
    KeyCreated(Vec<u8>, i64),
    /// The client has cancelled the call.
    Cancelled,
}

impl From<api::Error> for LockEvent {
    fn from(error: api::Error) -> LockEvent {
        LockEvent::Failed(error)
    }
}

/// The next action of the workflow.
#[derive(Debug)]
pub enum Action {
    /// Wait for the next event.
    Wait,
    /// Send a request to the store.
    Execute(StoreOp),
    /// Watch a key for changes after that revision; `None` watches for any put under the name.
    Watch(Option<Vec<u8>>, i64),
    /// Send the leader to the client, then watch the leader's key.
    SendLeader(i64, OwnedKeyValue),
    /// Respond with that revision, and end.
    Respond(i64, Option<OwnedKeyValue>),
    /// Respond with an error, and end.
    Refuse(Status),
    /// End without a response.
    End,
}

/// The state of a workflow. It is small because it may wait for a long time.
#[derive(Debug)]
pub struct LockWorkflow {
    pub connection: ConnectionId,
    pub call: u64,
    pub call_kind: CallKind,
    /// The caller, and its address.
    pub caller: Option<Rc<Caller>>,
    pub address: Option<SocketAddr>,
    /// The length of the name at the start of `key`; a slash follows it.
    name_bytes: usize,
    /// The call's key, once the lease is known.
    pub key: Vec<u8>,
    pub lease: i64,
    /// The creation revision of the call's key. For `Observe`, that of the leader's key, or 0
    /// without a leader.
    pub rev: i64,
    value: Vec<u8>,
    /// The revision for the response to `Campaign`, which, as in etcd, is that of its first request.
    revision: i64,
    state: State,
    /// Whether the server granted the lease for this call, so that no other call uses its key.
    owns_lease: bool,
    /// Whether the call had to wait for an older key.
    waited: bool,
    /// Whether the call was denied while it had its key. It then searches once more, only to decide whether that key
    /// has to be deleted; see `give_up`.
    is_refused: bool,
    /// Why the call has failed.
    failure: Option<Status>,
    /// Whether the client has cancelled the call.
    cancelled: bool,
    /// Whether a change of the watched key is waiting to be processed; later events are then
    /// ignored.
    pub ignores_events: bool,
    /// The bytes that the call counts against the budgets.
    pub bytes: usize,
}

impl LockWorkflow {
    pub fn new(
        connection: ConnectionId,
        call: u64,
        request: &ElectionRequest<'_>,
        bytes: usize,
    ) -> LockWorkflow {
        let (call_kind, name, lease, value) = match *request {
            ElectionRequest::Lock { name, lease } => (CallKind::Lock, name, lease, &b""[..]),
            ElectionRequest::Campaign { name, lease, value } => {
                (CallKind::Campaign, name, lease, value)
            }
            ElectionRequest::Unlock { key } => (CallKind::Unlock, key, 0, &b""[..]),
            ElectionRequest::Proclaim { leader, value } => {
                (CallKind::Proclaim, leader.key, leader.lease, value)
            }
            ElectionRequest::Resign { leader } => {
                (CallKind::Resign, leader.key, leader.lease, &b""[..])
            }
            ElectionRequest::Leader { name } => (CallKind::Leader, name, 0, &b""[..]),
            ElectionRequest::Observe { name } => (CallKind::Observe, name, 0, &b""[..]),
        };
        let rev = match request {
            ElectionRequest::Proclaim { leader, .. } | ElectionRequest::Resign { leader } => {
                leader.rev
            }
            _ => 0,
        };
        let mut key = name.to_vec();
        if !matches!(
            call_kind,
            CallKind::Unlock | CallKind::Proclaim | CallKind::Resign
        ) {
            key.push(b'/');
        }
        LockWorkflow {
            connection,
            call,
            call_kind,
            caller: None,
            address: None,
            name_bytes: name.len(),
            key,
            lease,
            rev,
            value: value.to_vec(),
            revision: 0,
            state: State::Granting,
            owns_lease: false,
            waited: false,
            is_refused: false,
            failure: None,
            cancelled: false,
            ignores_events: false,
            bytes,
        }
    }

    pub fn name(&self) -> &[u8] {
        &self.key[..self.name_bytes]
    }

    /// Returns the name with the slash.
    pub fn prefix(&self) -> &[u8] {
        &self.key[..self.name_bytes + 1]
    }

    /// Returns the exclusive end of the interval of all keys under the name.
    pub fn prefix_end(&self) -> Vec<u8> {
        let mut end = self.name().to_vec();
        end.push(b'/' + 1);
        end
    }

    /// Returns whether this is an `Observe` call that watches the leader's key. Without a leader,
    /// such a call watches for the first key under the name.
    pub fn is_following_leader(&self) -> bool {
        self.call_kind == CallKind::Observe && self.rev != 0
    }

    /// Returns whether a `Lock` or `Campaign` call has created its key, and is now reading whether that key is the
    /// oldest.
    pub fn is_in_line(&self) -> bool {
        use CallKind::*;
        match self.call_kind {
            Lock | Campaign => matches!(self.state, State::Searching | State::Confirming),
            Unlock | Proclaim | Resign | Leader | Observe => false,
        }
    }

    /// Returns whether the next request only cleans up after the call. The member makes it on its own behalf, so it
    /// needs no permission of the call's user.
    pub fn is_cleaning_up(&self) -> bool {
        self.is_refused || self.is_deleting_key()
    }

    /// Returns whether the call's key is being deleted, because the client has left or the call has
    /// failed.
    pub fn is_deleting_key(&self) -> bool {
        self.state == State::DeletingKey
    }

    /// Returns the request to the store; `end` is [`LockWorkflow::prefix_end`].
    pub fn request<'e>(&'e self, store_op: StoreOp, end: &'e [u8]) -> Request<'e> {
        let key = &self.key[..];
        let own = RangeRequest::new(key, b"");
        let is_at = |revision| Compare::equal(key, CompareTarget::Create(revision));
        let put = RequestOp::Put(PutRequest {
            key,
            value: &self.value,
            lease: self.lease,
            ..PutRequest::default()
        });
        let delete = DeleteRangeRequest::new(key, b"");
        let if_own = |op| {
            Request::Txn(TxnRequest {
                compare: vec![is_at(self.rev)],
                success: vec![op],
                failure: Vec::new(),
            })
        };
        let by_age = |sort_order, max_create_revision| RangeRequest {
            key: self.prefix(),
            range_end: end,
            limit: 1,
            sort_order,
            sort_target: SortTarget::Create,
            max_create_revision,
            ..RangeRequest::default()
        };
        match store_op {
            StoreOp::Grant => Request::LeaseGrant(api::LeaseGrantRequest { ttl: 60, id: 0 }),
            StoreOp::CreateKey => {
                // Older keys are searched for afterwards, by a read, so that other writes do not
                // wait for the search.
                Request::Txn(TxnRequest {
                    compare: vec![is_at(0)],
                    success: vec![put],
                    failure: vec![RequestOp::Range(own)],
                })
            }
            StoreOp::UpdateValue => if_own(put),
            StoreOp::Delete => Request::DeleteRange(delete),
            StoreOp::DeleteOwn => if_own(RequestOp::DeleteRange(delete)),
            StoreOp::FindOlder => Request::Range(by_age(SortOrder::Descend, self.rev - 1)),
            StoreOp::FindFirst => Request::Range(by_age(SortOrder::Ascend, 0)),
            StoreOp::FindOwn => Request::Range(own),
        }
    }

    /// Processes an event and returns the next action.
    pub fn step(&mut self, event: LockEvent) -> Action {
        match event {
            LockEvent::Begin => self.begin(),
            LockEvent::Cancelled => {
                self.cancelled = true;
                match self.state {
                    State::Watching => self.delete_key(),
                    _ => Action::Wait,
                }
            }
            LockEvent::Done(revision, response) => self.done(revision, response),
            LockEvent::Failed(error) => self.failed(election_status(error)),
            // The user has lost the permission while waiting. The key is deleted, because it would otherwise become the
            // oldest, and all later callers would wait behind it.
            LockEvent::Denied(error) if self.waited && !self.is_deleting_key() => {
                self.failure.get_or_insert(election_denial(error));
                self.delete_key()
            }
            // The key has to be deleted if it waits behind an older one, but has to stay if it may hold the lock; see
            // `give_up`. Only a search can tell which is the case, so the call is refused after that.
            LockEvent::Denied(error) if self.is_in_line() && !self.is_refused => {
                self.failure.get_or_insert(election_denial(error));
                self.is_refused = true;
                self.search()
            }
            LockEvent::Denied(error) => self.failed(election_denial(error)),
            LockEvent::Changed if self.state == State::Watching => {
                self.ignores_events = false;
                self.search()
            }
            LockEvent::KeyCreated(key, revision) if self.state == State::Watching => {
                self.ignores_events = false;
                self.rev = revision;
                Action::Watch(Some(key), revision)
            }
            LockEvent::Changed | LockEvent::KeyCreated(..) => Action::Wait,
        }
    }

    fn begin(&mut self) -> Action {
        match self.call_kind {
            CallKind::Lock | CallKind::Campaign | CallKind::Proclaim if self.lease == 0 => {
                Action::Execute(StoreOp::Grant)
            }
            CallKind::Lock | CallKind::Campaign => self.create_key(),
            CallKind::Unlock => self.write(StoreOp::Delete),
            CallKind::Proclaim => self.write(StoreOp::UpdateValue),
            CallKind::Resign => self.write(StoreOp::DeleteOwn),
            CallKind::Leader | CallKind::Observe => self.search(),
        }
    }

    fn create_key(&mut self) -> Action {
        self.state = State::CreatingKey;
        self.key.truncate(self.name_bytes + 1);
        quoin_etcd::election::append_lease(&mut self.key, self.lease);
        Action::Execute(StoreOp::CreateKey)
    }

    fn write(&mut self, store_op: StoreOp) -> Action {
        self.state = State::Writing;
        Action::Execute(store_op)
    }

    fn search(&mut self) -> Action {
        self.state = State::Searching;
        // The value has been written, so its memory can be freed.
        self.value = Vec::new();
        Action::Execute(match self.call_kind {
            CallKind::Leader | CallKind::Observe => StoreOp::FindFirst,
            _ => StoreOp::FindOlder,
        })
    }

    fn done(&mut self, revision: i64, response: Response) -> Action {
        match (self.state, response) {
            (State::Granting, Response::LeaseGrant(grant)) => {
                self.lease = grant.id;
                self.owns_lease = true;
                match (self.cancelled, self.call_kind) {
                    (true, _) => Action::End,
                    (false, CallKind::Proclaim) => self.write(StoreOp::UpdateValue),
                    (false, _) => self.create_key(),
                }
            }
            (State::CreatingKey, Response::Txn(txn)) => self.key_created(revision, txn),
            (State::UpdatingValue, Response::Txn(txn)) if !txn.succeeded => {
                Action::Refuse(not_leader())
            }
            (State::UpdatingValue, _) => self.search(),
            (State::Searching, Response::Range(range)) => self.search_done(revision, range.kvs),
            (State::Confirming, Response::Range(range)) => self.confirmed(revision, &range.kvs),
            (State::Writing, Response::Txn(txn))
                if self.call_kind == CallKind::Proclaim && !txn.succeeded =>
            {
                Action::Refuse(not_leader())
            }
            (State::Writing, _) => Action::Respond(revision, None),
            _ => self.end(),
        }
    }

    fn key_created(&mut self, revision: i64, txn: TxnResponse) -> Action {
        let own = match txn.responses.into_iter().next() {
            Some(Response::Range(range)) => range.kvs.into_iter().next(),
            _ => None,
        };
        self.revision = revision;
        self.rev = match (txn.succeeded, &own) {
            (false, Some(own)) => own.create_revision,
            _ => revision,
        };
        if self.cancelled && self.owns_lease {
            return self.delete_key();
        }
        let may_update = self.call_kind == CallKind::Campaign && !self.cancelled;
        match own {
            Some(own) if may_update && own.value != self.value => {
                self.state = State::UpdatingValue;
                Action::Execute(StoreOp::UpdateValue)
            }
            _ => self.search(),
        }
    }

    fn search_done(&mut self, revision: i64, found: Vec<OwnedKeyValue>) -> Action {
        if self.cancelled || self.is_refused {
            return self.give_up(!found.is_empty());
        }
        let found = found.into_iter().next();
        match (self.call_kind, found) {
            (CallKind::Leader, Some(leader)) => Action::Respond(revision, Some(leader)),
            (CallKind::Leader, None) => Action::Refuse(no_leader()),
            (CallKind::Observe, Some(leader)) => {
                self.state = State::Watching;
                self.rev = leader.create_revision;
                Action::SendLeader(revision, leader)
            }
            (CallKind::Observe, None) => {
                self.state = State::Watching;
                self.rev = 0;
                Action::Watch(None, revision)
            }
            (_, Some(older)) => {
                self.state = State::Watching;
                self.waited = true;
                Action::Watch(Some(older.key), revision)
            }
            (_, None) => {
                self.state = State::Confirming;
                Action::Execute(StoreOp::FindOwn)
            }
        }
    }

    /// Responds to a call that is first in line, if its key still exists. If the key was deleted
    /// and created anew in the meantime, others may be ahead of it.
    fn confirmed(&mut self, revision: i64, found: &[OwnedKeyValue]) -> Action {
        let exists = found.iter().any(|own| own.create_revision == self.rev);
        match self.call_kind {
            _ if self.cancelled => self.give_up(false),
            CallKind::Lock if !exists => Action::Refuse(session_expired()),
            _ if !exists => Action::Refuse(not_leader()),
            // Clients use this revision as a fencing token. Even if the search found no older key, another call may
            // have held the lock when this key was created.
            CallKind::Lock => Action::Respond(revision, None),
            _ => Action::Respond(self.revision, None),
        }
    }

    fn failed(&mut self, error: Status) -> Action {
        self.failure.get_or_insert(error);
        match (self.state, self.call_kind) {
            // As in etcd, a leader that cannot update its value resigns, and a candidate whose call
            // fails remains one.
            (State::UpdatingValue, _) if !self.cancelled => self.delete_key(),
            (_, CallKind::Campaign) if !self.cancelled => self.end(),
            (State::UpdatingValue | State::Searching | State::Watching | State::Confirming, _) => {
                self.give_up(false)
            }
            _ => self.end(),
        }
    }

    /// Ends a call that has failed or whose client no longer waits; `has_older` says whether there
    /// is an older key.
    ///
    /// If the call never had to wait, its key may hold the lock or the leadership, and the client
    /// may know that from another call with the same lease: an earlier one, or a repetition of this
    /// one. So the key stays, as in etcd, until the client or the end of the lease deletes it.
    fn give_up(&mut self, has_older: bool) -> Action {
        if has_older || self.waited || self.owns_lease {
            self.delete_key()
        } else {
            self.end()
        }
    }

    /// Ends the call. If it has failed, its client receives the error only now: it may repeat the
    /// call at once, and a delete that is still under way would end what the repetition acquires.
    fn end(&self) -> Action {
        match &self.failure {
            Some(error) if !self.cancelled => Action::Refuse(error.clone()),
            _ => Action::End,
        }
    }

    /// Deletes the call's key, if there is one, and then ends the call. If the client has deleted
    /// the key and created it anew, it belongs to a later call.
    fn delete_key(&mut self) -> Action {
        match self.call_kind {
            CallKind::Lock | CallKind::Campaign => {
                self.state = State::DeletingKey;
                Action::Execute(StoreOp::DeleteOwn)
            }
            _ => self.end(),
        }
    }
}
