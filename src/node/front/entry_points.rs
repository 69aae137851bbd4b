//! Where the requests of each protocol enter a front. They are decoded here and passed to the `gate`,
//! and parked if the gate asks for a read barrier.

use super::access::identity::{CoveredFrames, Credentials, Freshness};
use super::connections::clients::Client;
use super::gate::Disposition;
use super::parking::record::{Reason, Work};
use super::reads::get::{Get, Gets};
use super::requests::operation::Operation;
use super::requests::waiter::{NO_DEADLINE, RequestInfo, Waiter};
use super::router::Router;
use super::turn::TurnContext;
use quoin_etcd::Method;
use quoin_protocol::api;
use quoin_protocol::wire::{FRAME_HEADER_BYTES, Frame, Login};
use quoin_state::auth::calls::AuthCall;

/// The id that no request has. An error with this id concerns the whole connection.
pub const NO_REQUEST: u64 = 0;

impl Router {
    /// Serves a request of the native protocol that is neither a get nor a put.
    pub fn serve_native_request(
        &mut self,
        client: &mut Client<'_>,
        frame: &Frame<'_>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) -> Disposition {
        turn.charge_request(frame.body.len());
        let caller = client.connection.identity.native_caller();
        let info = RequestInfo::new(0, 0, caller.as_ref()).for_frame(client, frame);
        let disposition = match Operation::from_frame(frame) {
            Ok(operation) => self.serve(client, info, freshness, &operation, turn),
            Err(malformed) => {
                client.refuse_undecodable(frame.id, malformed);
                Disposition::Handled
            }
        };
        if disposition == Disposition::Handled {
            self.counts.native += 1;
        }
        disposition
    }

    /// Serves a native get and the `later` ones of its run. Returns the bytes of the frames that were dispatched or
    /// refused; none if the gate must check them again after a barrier.
    pub fn serve_native_gets<'g>(
        &mut self,
        client: &mut Client<'_>,
        (frame, first): (&Frame<'_>, Get<'g>),
        later: impl Iterator<Item = Get<'g>>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) -> usize {
        let caller = client.connection.identity.native_caller();
        let info = RequestInfo {
            timeout_ms: frame.timeout_ms,
            ..RequestInfo::new(first.number, first.bytes, caller.as_ref())
        };
        let mut gets = Gets::new();
        gets.push(first);
        let later = later.take_while(|get| get.serializable == first.serializable);
        let count = self.serve_gets(client, info, freshness, &mut gets, later, turn);
        self.counts.native += count as u64;
        gets[..count]
            .iter()
            .map(|get| FRAME_HEADER_BYTES + get.bytes)
            .sum()
    }

    /// Serves the frame with which a native client logs in.
    pub fn serve_login(
        &mut self,
        client: &mut Client<'_>,
        number: u64,
        login: Login<'_>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) -> Disposition {
        let (operation, credentials) = match login {
            Login::Password(user, password) => (
                Operation::Auth(AuthCall::Login { user, password }),
                Credentials::None,
            ),
            Login::Token(token) => (Operation::UseToken, Credentials::Token(token)),
            _ => {
                client.refuse(number, api::Error::Unimplemented);
                return Disposition::Handled;
            }
        };
        let identity = &mut client.connection.identity;
        let caller = client.shared.access.caller(identity, credentials);
        let info = RequestInfo::new(number, 0, caller.as_ref());
        self.serve(client, info, freshness, &operation, turn)
    }

    /// Lets the next `bytes` of a native connection's frames wait for a barrier.
    pub fn hold_frames(&mut self, client: &mut Client<'_>, bytes: usize) {
        let waiter = Waiter {
            pauses_input: true,
            outlives_call: true,
            ..Waiter::new(client, &RequestInfo::new(NO_REQUEST, 0, None))
        };
        // Only the barrier ends the pause.
        match self.pending.add(client, waiter, NO_DEADLINE) {
            Ok(waiter) => {
                client.connection.identity.is_paused = true;
                self.pending.park(
                    waiter,
                    Reason::Barrier,
                    Work::Frames(bytes),
                    Vec::new(),
                    client.shared.now_ns,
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
        let decoded = Operation::from_call(method, message);
        if let Ok(Some(Operation::Store(call))) = &decoded
            && !call.streamed
            && call.deferred_error.is_none()
            && let Some(get) = Get::of(info.number, info.bytes, &call.request)
        {
            let mut gets = Gets::new();
            gets.push(get);
            if self.serve_gets(client, info, freshness, &mut gets, std::iter::empty(), turn) == 0 {
                self.hold_call(client, &info, method, message);
            }
            return;
        }
        turn.charge_request(message.len());
        let operation = match decoded {
            Ok(Some(operation)) => operation,
            Ok(None) => return,
            Err(status) => return client.close_call(info.number, Some(status)),
        };
        let is_watch = method == Method::Watch;
        let mut stream_caller = None;
        if is_watch && let Some(stream) = client.connection.watches.get(info.number) {
            if stream.is_ending {
                return;
            }
            // This caller records how the token was admitted when the stream began.
            stream_caller = stream.caller.clone();
        }
        let info = RequestInfo {
            caller: stream_caller.as_ref().or(info.caller),
            ..info
        };

        // The messages of a watch stream keep their order.
        let would_overtake = is_watch
            && freshness == Freshness::Unknown
            && self.has_parked_message(client, info.number);
        let disposition = if would_overtake {
            Disposition::RecheckAfterBarrier
        } else {
            self.serve(client, info, freshness, &operation, turn)
        };
        if disposition == Disposition::RecheckAfterBarrier {
            self.hold_call(client, &info, method, message);
        }
    }

    /// Returns whether a message of a watch stream waits for a barrier.
    pub fn has_parked_message(&self, client: &Client<'_>, stream: u64) -> bool {
        let last = client.connection.watches.parked_messages.get(&stream);
        last.is_some_and(|waiter| self.pending.is_waiting(*waiter))
    }

    /// Lets a message of a call wait for a barrier.
    fn hold_call(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        method: Method,
        message: &[u8],
    ) {
        let (work, body) = (Work::Call(method), message.to_vec());
        let deadline_ns = client.shared.now_ns + client.shared.request_limit_ns;
        match self
            .pending
            .await_barrier(client, info, work, body, deadline_ns)
        {
            Ok(waiter) if method == Method::Watch => {
                client
                    .connection
                    .watches
                    .parked_messages
                    .insert(info.number, waiter);
            }
            Ok(_) => {}
            Err(error) => client.refuse(info.number, error),
        }
    }
}
