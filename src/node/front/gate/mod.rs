//! Decides whether a request may enter the front, and passes it to the router if so.
//!
//! A request first needs capacity in the member's window; until then it stays with its connection. It then passes the
//! `checks`, which begin with `admission`. One that fails is answered in `rejections`.
//!
//! Of a run of gets or puts, the first request passes all checks, and the others only those that depend on their content.
//! A request that fails one of these begins the next run. Native adds and appends form runs as puts do.

pub mod admission;
mod checks;
mod records;
mod rejections;

pub use rejections::Disposition;

use crate::access::check::Authorization;
use crate::access::identity::Freshness;
use crate::config::FrontConfig;
use crate::connections::budget::Budgets;
use crate::connections::clients::{Client, Clients, Shared};
use crate::flow_control::turn::TurnContext;
use crate::flow_control::write_window::{Congestion, WindowShare};
use crate::requests::get::{Get, Gets};
use crate::requests::operation::Operation;
use crate::services::router::Router;
use crate::waiting::waiter::RequestInfo;
use admission::Admission;
use checks::{Checks, authorize, with_auth_context};
use quoin_node_base::messages::FrontId;
use quoin_state::limits;
use records::{begin_trace, count_by_prefix};
use rejections::reject;
use std::sync::Arc;

pub struct Gate {
    admission: Admission,
    window: WindowShare,
}

impl Gate {
    pub fn new(config: &FrontConfig) -> Gate {
        Gate {
            admission: Admission::new(config),
            window: WindowShare::new(Arc::clone(&config.window), config.front),
        }
    }

    #[inline]
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    pub fn admission_mut(&mut self) -> &mut Admission {
        &mut self.admission
    }

    /// Returns whether the server stops, and so refuses all further requests.
    #[inline]
    pub fn is_stopping(&self) -> bool {
        self.admission.is_stopping()
    }

    // ---- requests

    /// Serves a request of any protocol, or refuses it.
    #[inline]
    pub fn serve(
        &mut self,
        router: &mut Router,
        client: &mut Client<'_>,
        (info, freshness): (RequestInfo<'_>, Freshness),
        operation: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Disposition {
        let authorization = match self
            .checks(router)
            .check_request(client, &info, freshness, operation, turn)
        {
            Ok(authorization) => authorization,
            Err(rejection) => {
                return reject(router, client, &info, operation, rejection, turn);
            }
        };
        let info = with_auth_context(client, info, &authorization);
        count_by_prefix(client, &info, operation);
        begin_trace(client, info.number, operation);
        client.audit_verdict(info.caller, operation, None);
        client.count_response(info.number, |client| {
            let dispatched = router.dispatch(client, &info, operation, turn);
            client.refuse_if_failed(info.number, dispatched);
        });
        Disposition::Handled
    }

    /// Like [`Gate::serve`], for a run of gets. On entry, `gets` holds only the first get, which `info` describes; this
    /// appends the `later` ones that may join it. Returns how many of `gets` were dispatched or refused. After 0, the
    /// caller must present the first get again after a barrier.
    pub fn serve_gets<'g>(
        &mut self,
        router: &mut Router,
        client: &mut Client<'_>,
        (info, freshness): (RequestInfo<'_>, Freshness),
        gets: &mut Gets<'g>,
        later: impl Iterator<Item = Get<'g>>,
        turn: &mut TurnContext<'_>,
    ) -> usize {
        let first = operation_of(&gets[0]);
        let authorization = match self
            .checks(router)
            .check_request(client, &info, freshness, &first, turn)
        {
            Ok(authorization) => authorization,
            Err(rejection) => {
                turn.cost += 1;
                let disposition = reject(router, client, &info, &first, rejection, turn);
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
        let count = router.dispatch_gets(client, &info, gets, begin, turn);
        client.shared.metrics.counts.reads += count as u64;
        count
    }

    /// Like [`Gate::serve`], for the put that `info` describes and the `later` ones of its run, each with its number and
    /// its body or message. Returns how many were proposed or refused, and their bytes; none if the gate must check them
    /// again after a barrier.
    pub fn serve_puts<'b>(
        &mut self,
        router: &mut Router,
        client: &mut Client<'_>,
        (info, freshness): (RequestInfo<'_>, Freshness),
        first: &Operation<'_>,
        mut later: impl Iterator<Item = (u64, &'b [u8], Operation<'b>)>,
        turn: &mut TurnContext<'_>,
    ) -> (usize, usize) {
        let (mut count, mut bytes) = (1, info.bytes);
        let authorization = match self
            .checks(router)
            .check_request(client, &info, freshness, first, turn)
        {
            Ok(authorization) => authorization,
            Err(rejection) => {
                turn.charge_request(info.bytes);
                return match reject(router, client, &info, first, rejection, turn) {
                    Disposition::Handled => (count, bytes),
                    Disposition::RecheckAfterBarrier => (0, 0),
                };
            }
        };
        let info = with_auth_context(client, info, &authorization);
        submit_put(router, client, &info, first, turn);
        while !turn.is_over()
            && !client.connection.must_hold_input()
            && let Some((number, body, put)) = &later.next()
            && self.may_join(client, &info, &authorization, put, turn)
        {
            submit_put(
                router,
                client,
                &info.for_later(client, *number, body),
                put,
                turn,
            );
            (count, bytes) = (count + 1, bytes + body.len());
        }
        (count, bytes)
    }

    #[inline]
    fn checks<'f>(&'f mut self, router: &'f Router) -> Checks<'f> {
        Checks::new(
            &mut self.admission,
            router.member(),
            router.has_local_reads(),
        )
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

    // ---- the window

    /// Sizes the window for a cluster of this many members.
    pub fn resize_window(&mut self, members: usize, memory: &limits::FrontMemory) {
        self.window.resize(members, memory);
    }

    /// See [`WindowShare::begin_turn`].
    pub fn begin_turn(&mut self) {
        self.window.begin_turn();
    }

    /// Returns whether the front accepts a request of `bytes` now. If not, the connection is reported
    /// as changed when it may try again.
    #[inline]
    pub fn has_capacity_for(
        &mut self,
        router: &Router,
        client: &mut Client<'_>,
        bytes: usize,
    ) -> bool {
        if !self.fits_window(router, client, bytes) {
            return false;
        }
        let usage = router.window_usage(&client.shared.budgets);
        let has_announced = self.window.announce_request(usage, bytes);
        // Other fronts may have found the same free capacity at the same time, and together they would exceed the
        // window. So after this front has announced its usage to them, it checks the window again.
        !has_announced || self.fits_window(router, client, bytes)
    }

    #[inline]
    fn fits_window(&self, router: &Router, client: &mut Client<'_>, bytes: usize) -> bool {
        let congestion = self.congestion(router, &client.shared.budgets);
        client.has_capacity_for(bytes, congestion)
    }

    /// Returns which limits on unanswered requests the front has reached.
    #[inline]
    pub fn congestion(&self, router: &Router, budgets: &Budgets) -> Congestion {
        // A front that stops refuses every request at once, which takes no capacity. So no connection has to wait.
        if self.admission.is_stopping() {
            return Congestion::default();
        }
        self.window.congestion(router.window_usage(budgets))
    }

    /// Resumes the connections that wait for the window, as far as capacity allows. The fronts take turns at a full
    /// window, so this returns the front whose turn is next, if the worker has to wake it.
    pub fn continue_waiting(&mut self, router: &Router, clients: &mut Clients) -> Option<FrontId> {
        let shared = &clients.shared;
        let usage = router.window_usage(&shared.budgets);
        let has_waiters = shared.has_window_waiters();
        let next_front = self.window.end_turn(usage, has_waiters);
        let congestion = self.congestion(router, &shared.budgets);
        if !congestion.is_any() {
            self.window.begin_admitting();
        }
        clients.continue_waiting(congestion);
        next_front
    }

    /// Returns whether [`Gate::continue_waiting`] has something to do.
    pub fn can_continue_waiting(&self, router: &Router, shared: &Shared) -> bool {
        let usage = router.window_usage(&shared.budgets);
        let has_waiters = shared.has_window_waiters();
        self.window.has_work(usage, has_waiters)
            || shared.can_continue_waiting(|| self.congestion(router, &shared.budgets))
    }
}

#[inline]
fn submit_put(
    router: &mut Router,
    client: &mut Client<'_>,
    info: &RequestInfo<'_>,
    put: &Operation<'_>,
    turn: &mut TurnContext<'_>,
) {
    let Operation::Store(call) = put else {
        unreachable!("a put is a request to the store");
    };
    turn.charge_request(info.bytes);
    count_by_prefix(client, info, put);
    begin_trace(client, info.number, put);
    client.count_response(info.number, |client| {
        let proposed = router.submit_put(client, info, &call.request, turn);
        client.refuse_if_failed(info.number, proposed);
    });
}

#[inline]
fn operation_of<'a>(get: &Get<'a>) -> Operation<'a> {
    Operation::Store(get.request().into())
}
