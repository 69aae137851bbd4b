//! Ends the requests that wait for the replica: with its reply, a cancellation or a timeout.

use super::lock_workflows::LockWorkflows;
use super::lock_workflows::workflow::LockEvent;
use super::store::{response_size, sessions};
use super::unchecked::repeat_checked;
use crate::access::check::{Moment, Refusal};
use crate::connections::clients::{Client, Clients};
use crate::connections::respond;
use crate::flow_control::turn::TurnContext;
use crate::metrics::timings::Part;
use crate::waiting::pending::Pending;
use crate::waiting::waiter::Waiter;
use quoin_node_base::messages::{Replies, Reply};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api;
use quoin_state::apply::{Outcome, OutcomeKind};
use quoin_state::auth::Class;
use quoin_storage::tree::Reader;

/// Passes the reply to a write on to its client, or to its lock workflow.
pub fn reply(
    pending: &mut Pending,
    workflows: &mut LockWorkflows,
    reply: Reply,
    replies: &Replies,
    clients: &mut Clients,
    reader: &Reader,
) {
    // This also advances the front's revision, even if nobody waits for the reply any more.
    let header = clients.shared.header_at(reply.outcome.revision);
    let mut outcome = reply.outcome;
    if let OutcomeKind::Unchecked(command) = outcome.kind {
        let Err(refusal) = repeat_checked(pending, reply.waiter, command, clients, reader) else {
            return;
        };
        outcome.kind = refusal;
    }
    let Some(waiter) = pending.take(reply.waiter, &mut clients.shared.budgets) else {
        return;
    };
    if let OutcomeKind::Denied(error) = outcome.kind {
        clients.shared.access.counts.add_refusal(error);
    } else if waiter.no_space {
        // The outcome is that of the alarm, which was proposed in place of the write.
        outcome.kind = OutcomeKind::Failed(api::Error::NoSpace);
    }

    if let Some(lock_workflow) = waiter.lock_workflow {
        let event = lock_event(outcome);
        workflows.push_event(lock_workflow, event);
    } else if let Some(mut client) = waiter.finish(clients) {
        let now_ns = client.shared.now_ns();
        waiter.time_write(
            &outcome,
            replies,
            &mut client.shared.metrics.timings,
            now_ns,
        );
        client.count_response(waiter.request, |client| {
            send_outcome(client, &waiter, &header, outcome, reader);
        });
    }
}

/// Answers the parked requests that clients have cancelled.
pub fn refuse_cancelled(
    pending: &mut Pending,
    workflows: &mut LockWorkflows,
    clients: &mut Clients,
) {
    for waiter in pending.take_cancelled(&mut clients.shared.budgets) {
        refuse_waiter(workflows, &waiter, api::Error::Cancelled, clients);
    }
}

/// Answers parked requests with an error.
pub fn refuse_parked(
    pending: &mut Pending,
    workflows: &mut LockWorkflows,
    ids: Vec<WaiterId>,
    error: api::Error,
    clients: &mut Clients,
) {
    for id in ids {
        let waiter = pending.take(id, &mut clients.shared.budgets);
        refuse_waiter(workflows, &waiter.expect("it is parked"), error, clients);
    }
}

/// Answers the requests whose deadline has passed.
pub fn expire(pending: &mut Pending, workflows: &mut LockWorkflows, clients: &mut Clients) {
    let now_ns = clients.shared.now_ns();
    for waiter in pending.take_expired(&mut clients.shared.budgets, now_ns) {
        refuse_waiter(workflows, &waiter, waiter.overdue(), clients);
    }
}

fn refuse_waiter(
    workflows: &mut LockWorkflows,
    waiter: &Waiter,
    error: api::Error,
    clients: &mut Clients,
) {
    if let Some(lock_workflow) = waiter.lock_workflow {
        let event = LockEvent::Failed(error);
        workflows.push_event(lock_workflow, event);
    } else if let Some(mut client) = waiter.finish(clients) {
        for number in waiter.numbers() {
            client.waited(number, Part::Unanswered, waiter.since_ns);
            client.count_response(number, |client| client.refuse(number, error));
        }
    }
}

/// Converts the outcome of a lock workflow's write to the workflow's next event.
fn lock_event(outcome: Outcome) -> LockEvent {
    match outcome.kind {
        OutcomeKind::Done(response) => LockEvent::Done(outcome.revision, *response),
        OutcomeKind::Failed(error) => LockEvent::Failed(error),
        OutcomeKind::Denied(error) => LockEvent::Denied(error),
        OutcomeKind::Unchecked(_) => unreachable!("it was repeated or refused"),
        OutcomeKind::HeaderOnly | OutcomeKind::Session(_) => {
            LockEvent::Done(outcome.revision, api::Response::Put(Default::default()))
        }
    }
}

/// Encodes the outcome of a write as the response to its client.
#[inline]
fn send_outcome(
    client: &mut Client<'_>,
    waiter: &Waiter,
    header: &api::Header,
    outcome: Outcome,
    reader: &Reader,
) {
    let request = waiter.request;
    match outcome.kind {
        OutcomeKind::HeaderOnly => {
            client.write(|connection| respond::put(connection, header, request));
        }
        OutcomeKind::Done(response)
            if response_size::fits(client, &response, waiter.response_bytes) =>
        {
            client.write(|connection| respond::response(connection, header, &response, request));
        }
        OutcomeKind::Done(_) => client.refuse(request, api::Error::ResponseTooLarge),
        OutcomeKind::Failed(error) => {
            client.write(|connection| respond::refusal(connection, header, error, request));
        }
        OutcomeKind::Denied(error) => {
            let error = denial_to_report(client, waiter, error, reader);
            client.write(|connection| respond::denial(connection, header, error, request));
        }
        OutcomeKind::Unchecked(_) => unreachable!("it was repeated or refused"),
        OutcomeKind::Session(reply) => sessions::answer(client, request, outcome.revision, &reply),
    }
}

/// Returns the error for a write that the state machine has denied. If that is `OldRevision`, and the caller's token
/// has become invalid meanwhile, the token's error is returned instead, because more client libraries log in again
/// after that one.
fn denial_to_report(
    client: &mut Client<'_>,
    waiter: &Waiter,
    error: api::AuthError,
    reader: &Reader,
) -> api::AuthError {
    let now_ns = client.shared.now_ns();
    let mut turn = TurnContext::new(reader, now_ns);
    let Ok(root) = turn.root() else {
        return error;
    };
    let access = &mut client.shared.access;
    let caller = waiter.caller.as_ref();
    match access.check(root, caller, Moment::Arrival(now_ns), Class::User) {
        Err(Refusal::Denied(ended)) if error == api::AuthError::OldRevision => ended,
        _ => error,
    }
}
