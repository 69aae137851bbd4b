//! Decodes the messages of etcd's API, presents them to the gate, and parks them if it asks for a read barrier.

use crate::access::identity::Freshness;
use crate::connections::clients::{Client, Clients};
use crate::flow_control::turn::TurnContext;
use crate::gate::{Disposition, Gate};
use crate::requests::get::{Get, Gets};
use crate::requests::operation::Operation;
use crate::services::router::{HeldCall, Router};
use crate::waiting::waiter::RequestInfo;
use quoin_etcd::{Method, Status};
use quoin_protocol::api;

/// The parts of a front that serve calls.
pub struct Calls<'f> {
    gate: &'f mut Gate,
    router: &'f mut Router,
}

impl<'f> Calls<'f> {
    #[inline]
    pub fn new(gate: &'f mut Gate, router: &'f mut Router) -> Calls<'f> {
        Calls { gate, router }
    }

    /// Presents a call to the gate again, after its barrier.
    pub fn resume(&mut self, call: &HeldCall, clients: &mut Clients, turn: &mut TurnContext<'_>) {
        let HeldCall {
            waiter, message, ..
        } = call;
        if let Some(client) = &mut clients.get(waiter.connection) {
            let info = RequestInfo::new(waiter.request, message.len(), waiter.caller.as_ref());
            self.serve_call(client, info, call.method, message, call.freshness, turn);
        }
    }

    /// Serves a message of a call of etcd's API. The caller enforces the time limits of calls.
    pub fn serve_call(
        &mut self,
        client: &mut Client<'_>,
        info: RequestInfo<'_>,
        method: Method,
        message: &[u8],
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) {
        self.serve_calls(
            client,
            info,
            (method, message),
            std::iter::empty(),
            freshness,
            turn,
        );
    }

    /// Like [`Calls::serve_call`]. If the call is a get or a put, the `later` ones may join its run. They have the same
    /// method and caller, and each comes with its number. Returns how many calls were served, at least one.
    pub fn serve_calls<'m>(
        &mut self,
        client: &mut Client<'_>,
        info: RequestInfo<'_>,
        (method, message): (Method, &'m [u8]),
        later: impl Iterator<Item = (u64, &'m [u8])>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) -> usize {
        let decoded = Operation::from_call(method, message);
        let count = match decoded.as_ref().ok().and_then(Option::as_ref) {
            Some(put) if method == Method::Put && plain_request(put).is_some() => {
                let later = later.map_while(|(number, message)| {
                    let put = Operation::from_call(method, message).ok()??;
                    plain_request(&put)
                        .is_some()
                        .then_some((number, message, put))
                });
                self.gate
                    .serve_puts(self.router, client, (info, freshness), put, later, turn)
                    .0
            }
            operation => match operation.and_then(|it| get_of(info.number, info.bytes, it)) {
                Some(first) => {
                    let later = later.map_while(|(number, message)| {
                        let operation = Operation::from_call(method, message).ok()??;
                        let get = get_of(number, message.len(), &operation)?;
                        (get.serializable == first.serializable).then_some(get)
                    });
                    let mut gets = Gets::new();
                    gets.push(first);
                    self.gate.serve_gets(
                        self.router,
                        client,
                        (info, freshness),
                        &mut gets,
                        later,
                        turn,
                    )
                }
                None => {
                    self.serve_alone(client, info, (method, message), decoded, freshness, turn);
                    1
                }
            },
        };
        if count == 0 {
            self.router.hold_call(client, &info, method, message);
        }
        count.max(1)
    }

    /// Serves a message that is neither a get nor a put, from which this operation was `decoded`.
    fn serve_alone(
        &mut self,
        client: &mut Client<'_>,
        info: RequestInfo<'_>,
        (method, message): (Method, &[u8]),
        decoded: Result<Option<Operation<'_>>, Status>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) {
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
            // A further message is checked for the caller with which the stream began, because that one records how the
            // token was admitted. The client cannot replace the token of an open stream.
            stream_caller = stream.caller.clone();
        }
        let info = RequestInfo {
            caller: stream_caller.as_ref().or(info.caller),
            ..info
        };

        // The messages of a watch stream must take effect in order. So while an earlier one waits for a barrier, a new
        // one waits, too. Otherwise a cancellation could overtake the creation of its watch.
        let would_overtake = is_watch
            && freshness == Freshness::Unknown
            && self.router.has_parked_message(client, info.number);
        let disposition = if would_overtake {
            Disposition::RecheckAfterBarrier
        } else {
            self.gate
                .serve(self.router, client, (info, freshness), &operation, turn)
        };
        if disposition == Disposition::RecheckAfterBarrier {
            self.router.hold_call(client, &info, method, message);
        }
    }
}

/// Returns the request of a call to the store, if it is valid and has a single response.
#[inline]
fn plain_request<'o, 'm>(operation: &'o Operation<'m>) -> Option<&'o api::Request<'m>> {
    match operation {
        Operation::Store(call) if !call.streamed && call.deferred_error.is_none() => {
            Some(&call.request)
        }
        _ => None,
    }
}

#[inline]
fn get_of<'m>(number: u64, bytes: usize, operation: &Operation<'m>) -> Option<Get<'m>> {
    Get::of(number, bytes, plain_request(operation)?)
}
