//! A front's part in sessions: it remembers which one a connection has, and repeats the kept results.

use super::response_size;
use crate::connections::clients::Client;
use crate::connections::respond;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{RequestInfo, Waiter};
use quoin_protocol::api::Error;
use quoin_protocol::wire;
use quoin_state::apply::{Outcome, OutcomeKind, SessionCommand, SessionReply};

/// About the length of a reply without pairs.
const SHORT_REPLY_BYTES: usize = 64;

/// Adds a command that concerns a session itself to the batch.
pub fn submit_command(
    client: &mut Client<'_>,
    pending: &mut Pending,
    info: &RequestInfo<'_>,
    command: &SessionCommand,
) -> Result<(), Error> {
    let waiter = Waiter {
        // A client that closes its session closes its connection right after, without waiting for the reply. That must
        // not withdraw the command.
        outlives_call: *command == SessionCommand::Close,
        ..Waiter::new(client, info)
    };
    let deadline_ns = client.shared.now_ns() + client.shared.request_limit_ns;
    let waiter = pending.add(client, waiter, deadline_ns)?;
    pending.queue_session_command(waiter, &info.envelope, command);
    Ok(())
}

/// Answers a session request that was applied at this revision.
pub fn answer(client: &mut Client<'_>, request: u64, revision: i64, reply: &SessionReply) {
    if !client.can_send(reply.results.len() * SHORT_REPLY_BYTES) {
        return client.refuse(request, Error::TooManyRequests);
    }
    for (ticket, outcome) in &reply.results {
        repeat_result(client, ticket.id(), outcome);
    }
    let header = client.shared.header_at(revision);
    client.write(|connection| {
        connection
            .protocol
            .native_mut()
            .attach_session(reply.session);
        wire::encode_session_reply(&header, reply.session, request, connection.output.buffer());
    });
}

/// Sends the kept result of the write with this id again.
fn repeat_result(client: &mut Client<'_>, id: u64, outcome: &Outcome) {
    let header = &client.shared.header_at(outcome.revision);
    match &outcome.kind {
        OutcomeKind::HeaderOnly => client.write(|to| respond::put(to, header, id)),
        OutcomeKind::Done(response) if response_size::fits(client, response, 0) => {
            client.write(|to| respond::response(to, header, response, id));
        }
        // The result is too large to send now. Only this result fails, and not the session request. The client may have
        // the result already, but can say so only after the session request has succeeded, so a refusal of that request
        // could repeat for ever.
        OutcomeKind::Done(_) => {
            client.write(|to| respond::refusal(to, header, Error::ResponseTooLarge, id));
        }
        OutcomeKind::Failed(error) => client.write(|to| respond::refusal(to, header, *error, id)),
        OutcomeKind::Denied(_) | OutcomeKind::Unchecked(_) | OutcomeKind::Session(_) => {
            unreachable!("only executed writes are kept")
        }
    }
}
