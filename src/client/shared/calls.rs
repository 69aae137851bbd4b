//! The calls that a client sends, and the conversion of replies into responses.

use super::claim_wait::{deadline_of_wait, rest_of_wait};
use super::time_after::time_after;
use crate::{ClientError, raw::RawReply};
use quoin_protocol::api::{
    AlarmAction, AuthError, ClaimWaitRequest, Error, Header, LeaseGrantResponse, RangeRequest,
    Request, RequestOp, Response, TxnRequest,
};
use quoin_protocol::wire::{self, Reply, Unencodable};
use std::time::{Duration, Instant};

/// The lease of a grant that takes longer may have expired.
const GRANT_TIME_MAX: Duration = Duration::from_secs(1);

/// A response, with the server and the revision that it came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientResponse<T> {
    /// Which server answered, and at which revision.
    pub header: Header,
    /// The response.
    pub body: T,
}

impl<T> ClientResponse<T> {
    /// Converts the body. `convert` returns `None` if the response is of the wrong kind.
    pub(crate) fn convert<U>(
        self,
        convert: impl FnOnce(T) -> Option<U>,
    ) -> Result<ClientResponse<U>, ClientError> {
        let header = self.header;
        match convert(self.body) {
            Some(body) => Ok(ClientResponse { header, body }),
            None => Err(ClientError::WrongReply),
        }
    }
}

impl ClientResponse<Response> {
    /// Turns the response of a bound that has cancelled the request into an error.
    pub(crate) fn within_bounds(self) -> Result<Self, ClientError> {
        match self.body {
            Response::OutOfBounds(refused) => Err(ClientError::OutOfBounds(Box::new(refused))),
            _ => Ok(self),
        }
    }
}

impl ClientResponse<ResponseBody> {
    /// Marks the response as late if it belongs to a grant that has taken long.
    pub(crate) fn after_wait_since(mut self, queued_at: Instant) -> Self {
        if let ResponseBody::Response(Response::LeaseGrant(granted)) = self.body
            && queued_at.elapsed() > GRANT_TIME_MAX
        {
            self.body = ResponseBody::LateGrant(granted);
        }
        self
    }
}

/// The task or thread that waits for the reply to a request.
pub trait Waiter {
    /// Passes the result to the task or thread, unless that has stopped waiting.
    fn resolve(self, result: Result<ReceivedReply, ClientError>);

    /// Returns whether the call was cancelled before its deadline.
    fn is_abandoned(&self) -> bool {
        false
    }
}

/// Everything that a client can send.
#[derive(Debug, Clone, Copy)]
pub enum Call<'a> {
    Request(&'a Request<'a>),
    /// A request that a server without a leader refuses at once.
    RequiringLeader(&'a Request<'a>),
    Ping,
    Status,
    Leader,
}

impl Call<'_> {
    /// Appends the request's frame to `out`; the client waits `timeout_ms` for the reply.
    pub fn encode(&self, id: u64, timeout_ms: u16, out: &mut Vec<u8>) -> Result<(), Unencodable> {
        match self {
            Call::Request(request) | Call::RequiringLeader(request) => {
                return wire::encode_request_within(request, id, timeout_ms, out);
            }
            Call::Ping => wire::encode_ping(id, out),
            Call::Status => wire::encode_status(id, out),
            Call::Leader => wire::encode_leader(id, out),
        }
        Ok(())
    }

    /// Returns the request, unless the call only asks about the server.
    pub fn request(&self) -> Option<&Request<'_>> {
        match self {
            Call::Request(request) | Call::RequiringLeader(request) => Some(request),
            Call::Ping | Call::Status | Call::Leader => None,
        }
    }

    /// Returns the request if it waits for a claim.
    pub fn claim_wait(&self) -> Option<ClaimWaitRequest<'_>> {
        match self.request()? {
            Request::ClaimWait(wait) => Some(*wait),
            _ => None,
        }
    }

    /// Returns the deadline of a call that begins `now`, for a client whose calls have this `timeout`.
    pub fn deadline(&self, timeout: Duration, now: Instant) -> Instant {
        match self.claim_wait() {
            Some(wait) => deadline_of_wait(wait, timeout, now),
            None => time_after(now, timeout),
        }
    }

    /// Passes the call to `push`. A wait is shortened to what is left of it `now`, so that neither a failover nor
    /// a full connection prolongs it. `timeout` and `deadline` are those of [`Call::deadline`].
    pub fn with_rest_of_wait<T>(
        &self,
        timeout: Duration,
        deadline: Instant,
        now: Instant,
        push: impl FnOnce(&Call<'_>) -> T,
    ) -> T {
        let Some(wait) = self.claim_wait() else {
            return push(self);
        };
        let rest = rest_of_wait(wait, timeout, deadline, now);
        match self {
            Call::RequiringLeader(_) => push(&Call::RequiringLeader(&rest)),
            _ => push(&Call::Request(&rest)),
        }
    }

    /// Whether the connection needs [`wire::Features::ATOMIC_OPS`] for the call.
    pub fn needs_atomic_ops(&self) -> bool {
        match self.request() {
            Some(
                Request::Add(_) | Request::Append(_) | Request::Claim(_) | Request::ClaimWait(_),
            ) => true,
            Some(Request::Txn(txn)) => any_op(txn, &|op| {
                matches!(
                    op,
                    RequestOp::Add(_) | RequestOp::Append(_) | RequestOp::Claim(_)
                )
            }),
            _ => false,
        }
    }

    /// Whether the call only reads, and has a range that may be long and satisfies `which`.
    pub fn lists(&self, which: impl Fn(&RangeRequest<'_>) -> bool) -> bool {
        let is_list = |range: &RangeRequest<'_>| {
            !range.range_end.is_empty() && !range.count_only && range.limit != 1 && which(range)
        };
        match self.request() {
            Some(Request::Range(range)) => is_list(range),
            Some(Request::Txn(txn)) => {
                !txn_writes(txn)
                    && any_op(txn, &|op| matches!(op, RequestOp::Range(it) if is_list(it)))
            }
            _ => false,
        }
    }

    /// Whether the call may change the store.
    pub fn is_write(&self) -> bool {
        match self {
            Call::Request(Request::Range(_)) | Call::Ping | Call::Status | Call::Leader => false,
            Call::Request(Request::ClaimWait(_)) => false,
            Call::Request(Request::Txn(txn)) => txn_writes(txn),
            // A renewal may be repeated: it has the same effect as a single one.
            Call::Request(
                Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) | Request::Leases,
            ) => false,
            Call::Request(Request::Alarm(alarm)) => alarm.action != AlarmAction::Get,
            Call::Request(_) => true,
            Call::RequiringLeader(request) => Call::Request(request).is_write(),
        }
    }
}

fn txn_writes(txn: &TxnRequest<'_>) -> bool {
    any_op(txn, &|op| !matches!(op, RequestOp::Range(_)))
}

fn any_op(txn: &TxnRequest<'_>, holds: &dyn Fn(&RequestOp<'_>) -> bool) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        RequestOp::Txn(txn) => any_op(txn, holds),
        op => holds(op),
    })
}

/// The body of a response, owned.
#[derive(Debug)]
pub enum ResponseBody {
    Response(Response),
    /// The response to a grant that was slow or in doubt. The lease may have expired since.
    LateGrant(LeaseGrantResponse),
    Ping,
    Status(String),
    /// The id of the member that leads; 0 if there is none.
    Leader(u64),
    /// The id of the session that the connection has.
    Session(u64),
}

/// A reply in the form in which its waiter receives it.
#[derive(Debug)]
pub struct ReceivedReply {
    pub header: Header,
    body: Result<ResponseBody, ClientError>,
}

impl ReceivedReply {
    pub fn new(reply: &RawReply<'_>) -> ReceivedReply {
        let body = match &reply.body {
            Reply::Refused(refusal) => Err(refusal.into()),
            Reply::Status { version } => Ok(ResponseBody::Status((*version).to_owned())),
            Reply::Leader(leader) => Ok(ResponseBody::Leader(*leader)),
            Reply::Ping => Ok(ResponseBody::Ping),
            // The four kinds that are not responses are matched above.
            body => Ok(body
                .to_response()
                .map_or(ResponseBody::Ping, ResponseBody::Response)),
        };
        ReceivedReply {
            header: reply.header,
            body,
        }
    }

    /// Creates the reply to a session request.
    pub fn of_session(header: Header, id: u64) -> ReceivedReply {
        ReceivedReply {
            header,
            body: Ok(ResponseBody::Session(id)),
        }
    }

    /// Returns the session that the reply names, if it does.
    pub fn session(&self) -> Option<u64> {
        match self.body {
            Ok(ResponseBody::Session(id)) => Some(id),
            _ => None,
        }
    }

    /// Returns the error, if the reply is one.
    pub fn error(&self) -> Option<&ClientError> {
        self.body.as_ref().err()
    }

    /// Returns why the server has refused the request, if it has.
    pub fn refusal(&self) -> Option<Error> {
        match self.body {
            Err(ClientError::Refused(error)) => Some(error),
            _ => None,
        }
    }

    /// Returns whether the request was refused for lack of a valid token.
    pub fn needs_login(&self) -> bool {
        let error = self.error().and_then(ClientError::auth_error);
        error.is_some_and(AuthError::needs_login)
    }

    /// Records that the reply belongs to a write that was in doubt.
    pub fn mark_as_late(&mut self) {
        if let Ok(ResponseBody::Response(Response::LeaseGrant(granted))) = self.body {
            self.body = Ok(ResponseBody::LateGrant(granted));
        }
    }

    /// Replaces the reply by an error.
    pub fn fail(&mut self, error: ClientError) {
        self.body = Err(error);
    }

    /// Turns the reply into the result of the request.
    pub fn result(self, write: bool) -> Result<ClientResponse<ResponseBody>, ClientError> {
        let header = self.header;
        match self.body {
            Ok(body) => Ok(ClientResponse { header, body }),
            Err(ClientError::Refused(error)) if write && error.has_unknown_outcome() => {
                Err(ClientError::Refused(error).unknown())
            }
            Err(error) => Err(error),
        }
    }
}
