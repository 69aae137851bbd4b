//! The open calls of an HTTP connection.

use super::budget::Budgets;
use quoin_etcd::Method;
use quoin_state::limits;

/// The number of calls on an HTTP connection, and what they require.
#[derive(Debug, Default)]
pub struct HttpCalls {
    /// Calls that have begun to arrive and have not ended. Invariant: each is charged to the budgets.
    open: usize,
    /// Those of them that are open-ended. They have a share of their own, so that the others continue when it is used up.
    open_ended: usize,
    /// The HTTP/2 streams of the open-ended calls.
    open_ended_streams: u32,
    /// When the oldest partially received message began.
    pub partial_since_ns: Option<u64>,
    /// Whether there may be streams that have to end when the cluster has no leader.
    pub requires_leader: bool,
    /// Whether there may be watches of the JSON gateway, which converts only whole messages.
    pub has_json_watches: bool,
    /// Whether the connection has to end its abandoned streams, because they limit the shares of others.
    pub has_stream_shortage: bool,
}

impl HttpCalls {
    /// Counts a new call; returns `false` if there are too many.
    #[inline]
    pub fn try_open(&mut self, budgets: &mut Budgets) -> bool {
        self.try_count(1, budgets)
    }

    /// Counts a call against the front's total. A share would refuse calls that only wait for the server.
    #[inline]
    fn try_count(&mut self, weight: usize, budgets: &mut Budgets) -> bool {
        let limit = budgets.limits.calls;
        let fits = budgets.used().calls + weight <= limit.total
            || self.open - self.open_ended + weight <= limit.reserved;
        if fits {
            budgets.charge_calls(weight);
            self.open += weight;
        }
        fits
    }

    /// Counts a gRPC call as `weight` calls; returns `false` if there are too many.
    ///
    /// A client with `streams_max` streams holds back every further call. So open-ended calls leave some streams to
    /// the others.
    #[inline]
    pub fn try_open_grpc(
        &mut self,
        method: Method,
        weight: usize,
        streams_max: u32,
        budgets: &mut Budgets,
    ) -> bool {
        if !method.is_open_ended() {
            return self.try_count(weight, budgets);
        }
        let kept = streams_max.div_ceil(limits::STREAMS_KEPT_DIVISOR);
        let share = budgets
            .limits
            .calls
            .budget(budgets.used().open_ended_calls, self.open_ended);
        let fits = self.open_ended_streams < (streams_max - kept).max(1)
            && weight <= share
            && self.try_count(weight, budgets);
        if fits {
            budgets.charge_open_ended_calls(weight);
            self.open_ended += weight;
            self.open_ended_streams += 1;
        }
        fits
    }

    /// Records whether the front rations its open-ended calls, and this connection has more than the reserved ones.
    /// Returns the result.
    pub fn check_stream_shortage(&mut self, budgets: &Budgets) -> bool {
        let limit = budgets.limits.calls;
        let is_rationed = budgets.used().open_ended_calls + limit.kept >= limit.total;
        self.has_stream_shortage = is_rationed && self.open_ended > limit.reserved;
        self.has_stream_shortage
    }

    /// Undoes [`HttpCalls::try_open_grpc`].
    #[inline]
    pub fn close_grpc(&mut self, method: Method, weight: usize, budgets: &mut Budgets) {
        self.close(weight, budgets);
        if method.is_open_ended() {
            budgets.release_open_ended_calls(weight);
            self.open_ended -= weight;
            self.open_ended_streams -= 1;
        }
    }

    /// Records that `count` calls have ended.
    #[inline]
    pub fn close(&mut self, count: usize, budgets: &mut Budgets) {
        self.open -= count;
        budgets.release_calls(count);
    }

    pub(super) fn close_all(&mut self, budgets: &mut Budgets) {
        self.close(self.open, budgets);
        budgets.release_open_ended_calls(self.open_ended);
    }

    pub(super) fn is_any_open(&self) -> bool {
        self.open > 0
    }
}
