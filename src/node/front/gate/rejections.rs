//! Answers the requests that do not pass the gate.

use super::checks::Rejection;
use super::records::{begin_trace, count_by_prefix};
use crate::access::check::Refusal;
use crate::connections::clients::Client;
use crate::connections::protocol::Encoding;
use crate::flow_control::turn::TurnContext;
use crate::requests::operation::Operation;
use crate::services::router::Router;
use crate::waiting::waiter::RequestInfo;
use quoin_etcd::election::election_denial;
use quoin_protocol::api::{AuthError, WatchRequest};

/// What a denied request adds to the cost of a turn. Its check may have verified the signature of a token, which takes
/// much longer than a small request.
const DENIAL_COST: usize = 16;

/// Whether the caller has to present a request again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Disposition {
    /// It was dispatched or refused, and must not be presented again.
    Handled,
    /// It has had no effect: the gate can decide about its user only after a barrier. A read that needs a barrier for
    /// its result is `Handled`, and is parked by its service.
    RecheckAfterBarrier,
}

/// Answers a request that has not passed, unless it needs a barrier.
#[cold]
pub fn reject(
    router: &mut Router,
    client: &mut Client<'_>,
    info: &RequestInfo<'_>,
    operation: &Operation<'_>,
    rejection: Rejection,
    turn: &mut TurnContext<'_>,
) -> Disposition {
    match rejection {
        Rejection::RecheckAfterBarrier => return Disposition::RecheckAfterBarrier,
        Rejection::Failed(error) => {
            count_by_prefix(client, info, operation);
            begin_trace(client, info.number, operation);
            client.count_response(info.number, |client| {
                client.refuse_if_failed(info.number, Err(error))
            });
        }
        Rejection::Unauthorized(refusal) => {
            turn.cost += DENIAL_COST;
            client.audit_verdict(info.caller, operation, Some(&refusal));
            client.shared.refresh_header(turn.reader);
            deny(router, client, info.number, operation, refusal);
        }
    }
    Disposition::Handled
}

/// Sends a denial in the form that the operation's service uses.
#[cold]
fn deny(
    router: &mut Router,
    client: &mut Client<'_>,
    number: u64,
    operation: &Operation<'_>,
    refusal: Refusal,
) {
    match (operation, refusal) {
        // A cluster that waits for its setup will serve the request later, but etcd's clients repeat a watch or a lock
        // only if its call ends with UNAVAILABLE. So this denial ends the call with that code, and does not take the
        // special forms below.
        (_, refusal @ Refusal::Denied(AuthError::SetupRequired))
            if client.connection.protocol.encoding() == Encoding::Etcd =>
        {
            client.deny(number, refusal);
        }
        (Operation::Lock(_), Refusal::Denied(error)) => {
            client.close_call(number, Some(election_denial(error)));
        }
        (Operation::Watch(WatchRequest::Create(create)), Refusal::Denied(error)) => {
            router.deny_watch(client, number, create, error);
        }
        (_, refusal) => client.deny(number, refusal),
    }
}
