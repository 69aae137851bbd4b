//! Admits a run of gets or puts. Its first request passes all checks, and the others only those that depend on their
//! content. A request that fails one of these begins the next run.

use super::{Disposition, authorize, begin_trace, count_by_prefix, with_auth_context};
use crate::access::check::Authorization;
use crate::access::identity::Freshness;
use crate::connections::clients::Client;
use crate::reads::get::{Get, Gets};
use crate::requests::operation::Operation;
use crate::requests::waiter::RequestInfo;
use crate::router::Router;
use crate::turn::TurnContext;
use quoin_protocol::wire::{FRAME_HEADER_BYTES, Frame};

impl Router {
    /// Like [`Router::serve`], for the one get in `gets`, which `info` describes. Adds the `later` ones that may join it.
    /// Returns how many of `gets` were dispatched or refused; none if the gate must check them again after a barrier.
    pub(crate) fn serve_gets<'g>(
        &mut self,
        client: &mut Client<'_>,
        info: RequestInfo<'_>,
        freshness: Freshness,
        gets: &mut Gets<'g>,
        later: impl Iterator<Item = Get<'g>>,
        turn: &mut TurnContext<'_>,
    ) -> usize {
        let first = operation_of(&gets[0]);
        let authorization = match self.check_request(client, &info, freshness, &first, turn) {
            Ok(authorization) => authorization,
            Err(rejection) => {
                turn.cost += 1;
                let disposition = self.reject(client, &info, &first, rejection, turn);
                return usize::from(disposition == Disposition::Handled);
            }
        };
        gets.extend(later.take_while(|get| {
            self.may_join(client, &info, &authorization, &operation_of(get), turn)
        }));
        let info = with_auth_context(client, info, &authorization);
        let begin = |client: &mut Client<'_>, get: &Get<'_>| {
            let operation = operation_of(get);
            count_by_prefix(
                client,
                &RequestInfo::new(get.number, get.bytes, None),
                &operation,
            );
            begin_trace(client, get.number, &operation);
        };
        let count = self.dispatch_gets(client, &info, gets, begin, turn);
        self.counts.reads += count as u64;
        count
    }

    /// Like [`Router::serve`], for a native put and the `later` ones of its run. Returns the bytes of the frames that were
    /// proposed or refused; none if the gate must check them again after a barrier.
    pub(crate) fn serve_native_puts<'f>(
        &mut self,
        client: &mut Client<'_>,
        (frame, first): (&Frame<'_>, &Operation<'_>),
        mut later: impl Iterator<Item = Frame<'f>>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) -> usize {
        let caller = client.connection.identity.native_caller();
        let info = RequestInfo::new(0, 0, caller.as_ref()).for_frame(client, frame);
        let mut bytes = FRAME_HEADER_BYTES + info.bytes;
        let authorization = match self.check_request(client, &info, freshness, first, turn) {
            Ok(authorization) => authorization,
            Err(rejection) => {
                turn.charge_request(info.bytes);
                if self.reject(client, &info, first, rejection, turn)
                    == Disposition::RecheckAfterBarrier
                {
                    return 0;
                }
                self.counts.native += 1;
                return bytes;
            }
        };
        let info = with_auth_context(client, info, &authorization);
        self.submit_put(client, &info, first, turn);
        while !turn.is_over()
            && !client.connection.must_hold_input()
            && let Some(frame) = later.next()
            && let Ok(put) = &Operation::from_frame(&frame)
            && self.may_join(client, &info, &authorization, put, turn)
        {
            self.submit_put(client, &info.for_frame(client, &frame), put, turn);
            bytes += FRAME_HEADER_BYTES + frame.body.len();
        }
        bytes
    }

    /// Returns whether a request may join the run whose first one has this `info` and `authorization`.
    #[inline]
    fn may_join(
        &self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        authorization: &Authorization,
        operation: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) -> bool {
        self.admission.admit(operation).is_ok()
            && (authorization.permissions.is_none()
                || authorize(client, info, operation, turn).is_ok())
    }

    #[inline]
    fn submit_put(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        put: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) {
        let Operation::Store(call) = put else {
            unreachable!("a put is a request to the store");
        };
        self.counts.native += 1;
        turn.charge_request(info.bytes);
        count_by_prefix(client, info, put);
        begin_trace(client, info.number, put);
        client.count_response(info.number, |client| {
            let proposed = self
                .writes
                .submit(client, &mut self.pending, info, &call.request, turn);
            client.refuse_if_failed(info.number, proposed);
        });
    }
}

#[inline]
fn operation_of<'a>(get: &Get<'a>) -> Operation<'a> {
    Operation::Store(get.request().into())
}
