//! Decodes the native frames that are requests, and presents them to the gate.

use crate::access::identity::{Credentials, Freshness};
use crate::flow_control::turn::TurnContext;
use crate::gate::Disposition;
use crate::protocols::connection::FrontConnection;
use crate::requests::get::{Get, Gets};
use crate::requests::operation::Operation;
use crate::waiting::waiter::RequestInfo;
use quoin_protocol::api;
use quoin_protocol::wire::{FRAME_HEADER_BYTES, Frame, Login};
use quoin_state::auth::calls::AuthCall;

/// Serves a request of the native protocol that cannot be part of a run.
pub fn serve_request(
    front: &mut FrontConnection<'_>,
    frame: &Frame<'_>,
    freshness: Freshness,
    turn: &mut TurnContext<'_>,
) -> Disposition {
    let FrontConnection {
        client,
        gate,
        router,
        ..
    } = front;
    turn.charge_request(frame.body.len());
    let caller = client.connection.identity.native_caller();
    let info = RequestInfo::from_frame(client, frame, caller.as_ref());
    let disposition = match Operation::from_frame(frame) {
        Ok(operation) => gate.serve(router, client, (info, freshness), &operation, turn),
        Err(malformed) => {
            client.refuse_undecodable(frame.id, malformed);
            Disposition::Handled
        }
    };
    if disposition == Disposition::Handled {
        client.shared.metrics.counts.native += 1;
    }
    disposition
}

/// Serves a native get and the `later` ones of its run. Returns the bytes of the frames that were dispatched or
/// refused; none if the gate must check them again after a barrier.
pub fn serve_gets<'g>(
    front: &mut FrontConnection<'_>,
    (frame, first): (&Frame<'_>, Get<'g>),
    later: impl Iterator<Item = Get<'g>>,
    freshness: Freshness,
    turn: &mut TurnContext<'_>,
) -> usize {
    let FrontConnection {
        client,
        gate,
        router,
        ..
    } = front;
    let caller = client.connection.identity.native_caller();
    let info = RequestInfo {
        timeout_ms: frame.timeout_ms,
        ..RequestInfo::new(first.number, first.bytes, caller.as_ref())
    };
    let mut gets = Gets::new();
    gets.push(first);
    let later = later.take_while(|get| get.serializable == first.serializable);
    let count = gate.serve_gets(router, client, (info, freshness), &mut gets, later, turn);
    client.shared.metrics.counts.native += count as u64;
    gets[..count]
        .iter()
        .map(|get| FRAME_HEADER_BYTES + get.bytes)
        .sum()
}

/// Like [`serve_gets`], for a native put, add or append.
pub fn serve_puts<'f>(
    front: &mut FrontConnection<'_>,
    (frame, first): (&Frame<'_>, &Operation<'_>),
    later: impl Iterator<Item = Frame<'f>>,
    freshness: Freshness,
    turn: &mut TurnContext<'_>,
) -> usize {
    let FrontConnection {
        client,
        gate,
        router,
        ..
    } = front;
    let caller = client.connection.identity.native_caller();
    let info = RequestInfo::from_frame(client, frame, caller.as_ref());
    let later = later.map_while(|it| Some((it.id, it.body, Operation::from_frame(&it).ok()?)));
    let (count, bytes) = gate.serve_puts(router, client, (info, freshness), first, later, turn);
    client.shared.metrics.counts.native += count as u64;
    count * FRAME_HEADER_BYTES + bytes
}

/// Serves the frame with which a native client logs in.
pub fn serve_login(
    front: &mut FrontConnection<'_>,
    number: u64,
    login: Login<'_>,
    freshness: Freshness,
    turn: &mut TurnContext<'_>,
) -> Disposition {
    let FrontConnection {
        client,
        gate,
        router,
        ..
    } = front;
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
    gate.serve(router, client, (info, freshness), &operation, turn)
}
