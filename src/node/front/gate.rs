//! The way into a front. Each request of each protocol is decoded, admitted and checked here, before the
//! router dispatches it.
//!
//! A member may be behind the others. So before it refuses a request, and before it does anything that
//! the log does not check again, the request waits for a read barrier and then comes here once more.

use super::access::check::{Authorization, Moment, Refusal};
use super::access::identity::{Caller, Credentials, Freshness};
use super::connections::clients::Client;
use super::requests::admission::needs_no_store;
use super::requests::operation::Operation;
use super::requests::pending::{HeldKind, HeldRead, RequestInfo, Waiter};
use super::requests::sessions;
use super::router::Router;
use super::turn::TurnContext;
use quoin_etcd::Method;
use quoin_etcd::election::election_denial;
use quoin_protocol::api::{self, WatchRequest};
use quoin_protocol::wire::{Frame, Login, Malformed, SessionFrame, Ticket};
use quoin_state::apply::{Envelope, SessionCommand, SessionTag, TagVersion};
use quoin_state::auth::calls::{AuthCall, Query};
use quoin_state::auth::{Change, Class};
use quoin_storage::mvcc::Meta;
use std::num::NonZeroU64;
use std::rc::Rc;

/// Whether a request has been dealt with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Served {
    /// It is answered, or will be.
    Yes,
    /// It has had no effect, and has to be served again after a barrier.
    AfterBarrier,
}

impl Router {
    /// Serves a request of the native protocol.
    pub fn serve_frame(
        &mut self,
        client: &mut Client<'_>,
        frame: &Frame<'_>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) -> Served {
        turn.cost += 1 + frame.body.len() / 4096;
        let caller = client.connection.identity.native_caller();
        let info = RequestInfo {
            number: frame.id,
            bytes: frame.body.len(),
            timeout_ms: frame.timeout_ms,
            body: Some(frame.body),
            caller: caller.as_ref(),
            envelope: Envelope::default().with_tag(sessions::tag_of(client, frame.id)),
        };
        let served = match Operation::from_frame(frame) {
            Ok(operation) => self.serve(client, info, freshness, &operation, turn),
            Err(malformed) => {
                client.refuse_undecodable(frame.id, malformed);
                Served::Yes
            }
        };
        self.counts.native += u64::from(served == Served::Yes);
        served
    }

    /// Serves the frame with which a native client logs in.
    pub fn serve_login(
        &mut self,
        client: &mut Client<'_>,
        number: u64,
        login: Login<'_>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) -> Served {
        let (operation, credentials) = match login {
            Login::Password(user, password) => (
                Operation::Auth(AuthCall::Login { user, password }),
                Credentials::None,
            ),
            Login::Token(token) => (Operation::UseToken, Credentials::Token(token)),
            _ => {
                client.refuse(number, api::Error::Unimplemented);
                return Served::Yes;
            }
        };
        let caller = (client.shared.access).caller(&mut client.connection.identity, credentials);
        let info = RequestInfo::new(number, 0, caller.as_ref());
        self.serve(client, info, freshness, &operation, turn)
    }

    /// Serves a frame of this id and length with which a native client manages its session.
    pub fn serve_session_frame(
        &mut self,
        client: &mut Client<'_>,
        frame: SessionFrame,
        id: u64,
        bytes: usize,
        turn: &mut TurnContext<'_>,
    ) -> Served {
        let connection = &mut *client.connection;
        if connection.tag_version == TagVersion::Four {
            connection.tag_version = self.member.tag_version(turn.reader);
        }
        let version = connection.tag_version;
        let (session, command) = match (frame, version) {
            (
                SessionFrame::Request {
                    session,
                    own_writes,
                },
                _,
            ) => {
                let attach = SessionCommand::Attach {
                    new_id: self.writes.new_session_id(),
                    own_writes: own_writes.filter(|_| version != TagVersion::Four),
                };
                (session, attach)
            }
            (SessionFrame::Close, TagVersion::Five { .. }) => {
                (connection.session.unwrap_or(0), SessionCommand::Close)
            }
            (SessionFrame::Nonce, TagVersion::Five { .. }) => {
                let nonce = NonZeroU64::new(id);
                connection.tag_version = TagVersion::Five { nonce };
                return Served::Yes;
            }
            // Another member would not understand them.
            (SessionFrame::Close | SessionFrame::Nonce, TagVersion::Four) => return Served::Yes,
        };
        let Some(ticket) = Ticket::from_id(id) else {
            client.refuse_undecodable(id, Malformed::BadValue("ticket"));
            return Served::Yes;
        };
        let freshness = connection.identity.freshness(bytes);
        let caller = connection.identity.native_caller();
        let mut info = RequestInfo::new(id, bytes, caller.as_ref());
        info.envelope.tag = Some(SessionTag {
            session,
            ticket,
            version,
        });
        self.serve(client, info, freshness, &Operation::Session(command), turn)
    }

    /// Lets the next `bytes` of a native connection's frames wait for a barrier.
    pub fn hold_frames(&mut self, client: &mut Client<'_>, bytes: usize) {
        // No frame has the id 0, and without a deadline only the barrier ends the pause.
        let waiter = Waiter {
            pauses_input: true,
            outlives_call: true,
            ..Waiter::new(client, &RequestInfo::new(0, 0, None))
        };
        match self.pending.add(client, waiter, u64::MAX) {
            Ok(waiter) => {
                client.connection.identity.is_paused = true;
                self.pending
                    .hold_read(HeldRead::new(waiter, HeldKind::Frames(bytes), Vec::new()));
            }
            Err(_) => client.connection.identity.covered = (bytes, Freshness::Unconfirmed),
        }
    }

    /// Serves a message of a call of etcd's API. The runtime enforces the time limits of calls.
    pub fn serve_call(
        &mut self,
        client: &mut Client<'_>,
        info: RequestInfo<'_>,
        method: Method,
        message: &[u8],
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) {
        turn.cost += 1 + message.len() / 4096;
        let operation = match Operation::from_call(method, message) {
            Ok(Some(operation)) => operation,
            Ok(None) => return,
            Err(status) => return client.close_call(info.number, Some(status)),
        };
        // The stream's own caller knows how the token was admitted.
        let stream = (method == Method::Watch).then(|| client.connection.streams.get(&info.number));
        let admitted = match stream.flatten() {
            Some(stream) if stream.is_ending => return,
            stream => stream.and_then(|stream| stream.caller.clone()),
        };
        let info = RequestInfo {
            caller: admitted.as_ref().or(info.caller),
            ..info
        };
        let earlier = client.connection.identity.held_watch;
        let would_overtake = method == Method::Watch
            && freshness == Freshness::Unknown
            && earlier.is_some_and(|earlier| self.pending.is_waiting(earlier));
        if !would_overtake && self.serve(client, info, freshness, &operation, turn) == Served::Yes {
            return;
        }
        let deadline_ns = client.shared.now_ns + client.shared.request_limit_ns;
        match (self.pending).hold(client, &info, HeldKind::Call(method), message, deadline_ns) {
            Ok(waiter) if method == Method::Watch => {
                client.connection.identity.held_watch = Some(waiter)
            }
            Ok(_) => {}
            Err(error) => client.refuse(info.number, error),
        }
    }

    /// Serves a request of any protocol, or refuses it.
    #[inline]
    fn serve(
        &mut self,
        client: &mut Client<'_>,
        info: RequestInfo<'_>,
        mut freshness: Freshness,
        operation: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Served {
        if self.pending.local_reads {
            freshness = Freshness::Current;
        }
        let moment = moment(client, info.number, operation);
        let (access, now_ns) = (&mut client.shared.access, client.shared.now_ns);
        let Some(mut admitted) = self.admit(operation, info.caller, freshness, now_ns, turn) else {
            return Served::AfterBarrier;
        };
        let checked = match class_for(operation, info.caller) {
            _ if admitted.is_err() => Ok(Authorization::default()),
            // These work even if the store is damaged.
            Class::Public => Ok(Authorization::default()),
            class => turn
                .root()
                .map_err(Refusal::from)
                .and_then(|root| access.check(root, info.caller, moment, class)),
        };
        let authorization = match checked {
            Ok(authorization) => authorization,
            Err(Refusal::Denied(_))
                if freshness == Freshness::Unknown
                    && (self.member.has_leader() || operation.needs_leader()) =>
            {
                return Served::AfterBarrier;
            }
            // Another member may know better, and the request would fail here anyway.
            Err(Refusal::Denied(_))
                if freshness == Freshness::Unconfirmed && operation.needs_leader() =>
            {
                admitted = Err(api::Error::NoLeader);
                Authorization::default()
            }
            Err(refusal) => {
                // A signature may have been verified in vain.
                turn.cost += 16;
                client.audit_verdict(info.caller, operation, Some(&refusal));
                self.deny(client, info.number, operation, refusal);
                return Served::Yes;
            }
        };
        let address = client.connection.identity.address;
        let auth_context = access.auth_context(&authorization, info.caller, address, now_ns);
        // A token that nobody has verified must not count if authentication is enabled later.
        let caller = (info.caller).filter(|of| authorization.rights.is_some() || !of.has_token());
        let mut info = RequestInfo { caller, ..info };
        info.envelope.origin = auth_context.into();
        observe(client, &info, operation);
        if admitted.is_ok() {
            client.audit_verdict(info.caller, operation, None);
        }
        client.count_answer(info.number, |client| {
            let served = admitted.and_then(|()| self.dispatch(client, &info, operation, turn));
            client.finish(info.number, served);
        });
        Served::Yes
    }

    /// Refuses a request for its user.
    #[cold]
    fn deny(
        &mut self,
        client: &mut Client<'_>,
        number: u64,
        operation: &Operation<'_>,
        refusal: Refusal,
    ) {
        match (operation, refusal) {
            (Operation::Lock(_), Refusal::Denied(error)) => {
                client.close_call(number, Some(election_denial(error)));
            }
            (Operation::Watch(WatchRequest::Create(_)), Refusal::Denied(error)) => {
                self.watches.deny(client, number, error);
            }
            (_, refusal) => client.deny(number, refusal),
        }
    }

    /// Admits or refuses a request before its permissions are checked; `None` if it needs a barrier first.
    #[inline]
    fn admit(
        &mut self,
        operation: &Operation<'_>,
        caller: Option<&Rc<Caller>>,
        freshness: Freshness,
        now_ns: u64,
        turn: &mut TurnContext<'_>,
    ) -> Option<Result<(), api::Error>> {
        let admitted = self.admission.admit(operation);
        if freshness == Freshness::Current {
            self.admission.unapplied_change = None;
        }
        if let Operation::Auth(AuthCall::Change(change, _)) = operation
            && admitted.is_ok()
            && *change != Change::Disable
            && self.member.awaits_versions(turn.reader, now_ns)
        {
            return (freshness == Freshness::Unconfirmed).then_some(Err(api::Error::NoLeader));
        }
        if matches!(operation, Operation::Session(_))
            && admitted.is_ok()
            && !self.member.supports_sessions(turn.reader)
        {
            // A client that is refused gives up on its session, so this member must not be behind.
            return match freshness {
                Freshness::Unknown => None,
                Freshness::Unconfirmed => Some(Err(api::Error::NoLeader)),
                Freshness::Current => Some(Err(api::Error::Unimplemented)),
            };
        }
        if admitted.is_err() || freshness == Freshness::Current {
            return Some(admitted);
        }
        let may_be_undone = self.has_unapplied_change(turn)
            && !needs_no_store(operation)
            && !caller.is_some_and(|caller| caller.is_server());
        match (freshness, operation) {
            _ if !may_be_undone && !self.needs_newest(operation) => Some(Ok(())),
            (Freshness::Unknown, _) => None,
            // A token permits no more than this member's state does, and a search reveals no more than a
            // backup. Both are needed when only this member is left.
            (_, Operation::Auth(AuthCall::Login { .. }) | Operation::SearchAudit(_))
                if !may_be_undone =>
            {
                Some(Ok(()))
            }
            _ => Some(Err(api::Error::NoLeader)),
        }
    }

    /// Returns whether a crash may have undone a change of users on this member.
    #[inline]
    fn has_unapplied_change(&mut self, turn: &mut TurnContext<'_>) -> bool {
        let is_applied = |index: &mut u64| {
            let meta = turn
                .root()
                .and_then(|root| Meta::decode(root.tree.user_data()));
            meta.is_ok_and(|meta| meta.applied_index >= *index)
        };
        self.admission.unapplied_change.take_if(is_applied);
        self.admission.unapplied_change.is_some()
    }

    /// Returns whether an operation must not be served by old users and roles: it reads them, or it changes
    /// the cluster without a command that is checked again when it is applied.
    #[inline]
    fn needs_newest(&self, operation: &Operation<'_>) -> bool {
        use Operation::*;
        match operation {
            Auth(AuthCall::Login { .. } | AuthCall::Query(_)) => true,
            // A search must find every change that was acknowledged.
            SearchAudit(_) | ChangeMembers(_) => true,
            // Any other member refuses it.
            MoveLeader(_) => self.member.is_leader(),
            // These are checked again when they are applied, or by each newer root that they read.
            Store(_) | Lock(_) | Watch(_) | Auth(AuthCall::Change(..)) => false,
            Snapshot { .. } | ListMembers(_) | Session(_) => false,
            // These change nothing in the cluster, and this member answers them alone.
            ServerInfo(_) | WatchHealth(_) | Member(..) | Hash { .. } | Defragment => false,
            Cancel | UseToken | Auth(AuthCall::Invalid(_)) => false,
        }
    }
}

/// Counts a request by its prefix, and samples it if it is native. The runtime samples the others.
#[inline]
fn observe(client: &mut Client<'_>, info: &RequestInfo<'_>, operation: &Operation<'_>) {
    let (shared, number) = (&mut *client.shared, info.number);
    if shared.prefix_counter.is_on() {
        shared
            .prefix_counter
            .begin(client.id, number, operation, info.bytes, shared.now_ns);
    }
    let parent = client
        .connection
        .trace
        .take()
        .and_then(|(id, parent)| (id == number).then_some(parent));
    if let Operation::Store(call) = operation
        && client.connection.calls.is_none()
        && parent
            .as_ref()
            .map_or_else(|| shared.timings.draw(), |it| it.is_sampled)
        && let Some(timing) =
            shared
                .timings
                .sample((client.id, number), Some(&call.request), shared.now_ns)
    {
        timing.parent = parent;
    }
}

/// Returns the class of a request. As in etcd, `AuthStatus` needs no token, but refuses an invalid one.
#[inline]
fn class_for<'o>(operation: &'o Operation<'_>, caller: Option<&Rc<Caller>>) -> Class<'o> {
    match operation {
        Operation::Auth(AuthCall::Query(Query::Status))
            if caller.is_some_and(|of| of.has_token()) =>
        {
            Class::User
        }
        operation => operation.class(),
    }
}

/// Returns the moment of a request that has just arrived.
#[inline]
fn moment(client: &Client<'_>, number: u64, operation: &Operation<'_>) -> Moment {
    let (connection, now_ns) = (&*client.connection, client.shared.now_ns);
    let is_on_stream = matches!(operation, Operation::Watch(_))
        && connection.calls.is_some()
        && (connection.streams.get(&number)).is_some_and(|stream| stream.caller.is_some());
    match is_on_stream {
        true => Moment::OnStream(now_ns),
        false => Moment::Arrival(now_ns),
    }
}
