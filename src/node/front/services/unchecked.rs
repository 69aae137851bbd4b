//! Repeats the writes that were proposed without a check of their user, and applied after authentication was enabled.
//!
//! A front checks no user while its root has authentication disabled, and that root may be out of date. The state
//! machine refuses such a write, and returns it. By then the front has a root that is new enough to check it.

use crate::access::check::Refusal;
use crate::connections::clients::Clients;
use crate::flow_control::turn::TurnContext;
use crate::waiting::pending::Pending;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{self, AuthError};
use quoin_state::apply::{Action, Envelope, OutcomeKind, ReturnedCommand};
use quoin_state::auth::Class;
use quoin_state::{command, limits};
use quoin_storage::tree::Reader;

/// Checks a returned write, and proposes it again. The error is the outcome for its client.
#[cold]
pub fn repeat_checked(
    pending: &mut Pending,
    id: WaiterId,
    returned: Option<Box<ReturnedCommand>>,
    clients: &mut Clients,
    reader: &Reader,
) -> Result<(), OutcomeKind> {
    let no_user = OutcomeKind::Denied(AuthError::UserEmpty);
    // The gate drops a token that it has not verified (`with_auth_context`), so a waiter has a caller only if a
    // certificate names its user. Without one, the write is denied.
    let Some(waiter) = pending.waiter(id).filter(|it| it.caller.is_some()) else {
        return Err(no_user);
    };
    let client = clients.get(waiter.connection).ok_or(no_user)?;
    if client.connection.protocol.keeps_order() {
        // The writes of a native connection take effect in order, and one that is proposed again would follow later
        // ones. So it is refused, with an error after which its client repeats it.
        return Err(OutcomeKind::Failed(api::Error::LeaderChanged));
    }
    let may_repeat = !waiter.no_space && !waiter.is_withdrawn;
    let Some(returned) = returned.filter(|_| may_repeat) else {
        return Err(OutcomeKind::Failed(api::Error::TooManyRequests));
    };
    let action = Action::decode(&command::Command {
        waiter: id.0,
        envelope: &[],
        kind: returned.kind,
        body: &returned.body,
    });
    let action = action.expect("the state machine has encoded it");
    let class = action.request().map_or(Class::Root, Class::of);
    let (shared, caller) = (client.shared, waiter.caller.as_ref());
    let turn = &mut TurnContext::new(reader, shared.now_ns());
    let authorization = match shared.check_again(caller, class, turn) {
        Ok(authorization) => authorization,
        Err(Refusal::Denied(error)) => return Err(OutcomeKind::Denied(error)),
        Err(Refusal::Damaged(error)) => {
            return Err(OutcomeKind::Failed(shared.report_damage(error)));
        }
    };
    let address = client.connection.identity.address;
    let access = &shared.access;
    let context = access.auth_context(&authorization, caller, address, waiter.since_ns);
    let mut envelope = Vec::new();
    Envelope::new(context).encode(&mut envelope);
    if returned.body.len() + command::envelope_bytes(&envelope) > limits::COMMAND_BYTES_MAX {
        return Err(OutcomeKind::Failed(api::Error::RequestTooLarge));
    }
    let may_change_much = !action.large_changes().is_empty();
    pending.propose_again(id, envelope, &returned, may_change_much);
    Ok(())
}
