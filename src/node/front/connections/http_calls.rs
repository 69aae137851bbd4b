//! The open calls of an HTTP connection.

use super::budget::Budgets;
use quoin_etcd::Method;

/// The number of calls on an HTTP connection, and what they require.
#[derive(Debug, Default)]
pub struct HttpCalls {
    /// Calls that have begun to arrive and have not ended. Invariant: each is charged to the budgets.
    open: usize,
    /// Those of them that are open-ended, such as watches and locks. They are limited by a share of their own, so that
    /// a connection which has used up that share can still make other calls.
    open_ended: usize,
    /// When the oldest partially received message began.
    pub partial_since_ns: Option<u64>,
    /// Whether calls over HTTP/2 may be on their way, or wait to be served. A server that stops waits for these.
    pub expects_calls: bool,
    /// Whether there may be streams that have to end when the cluster has no leader.
    pub requires_leader: bool,
    /// Whether there may be watches of the JSON gateway, which converts only whole messages. The connection then never
    /// gets a large revision as a single message in pieces.
    pub has_json_watches: bool,
    /// Whether the connection has to end its idle watch streams that the client has half-closed. They count as
    /// open-ended calls, and so reduce the shares of other connections.
    pub has_stream_shortage: bool,
}

impl HttpCalls {
    /// Counts a call as `weight` calls; returns `false` if there are too many. Only the front's total applies, and the
    /// connection's reserved part even beyond that. A share for each connection would refuse calls that are open only
    /// because they wait for the server.
    #[inline]
    pub fn try_count(&mut self, weight: usize, budgets: &mut Budgets) -> bool {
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
    #[inline]
    pub fn try_open_grpc(&mut self, method: Method, weight: usize, budgets: &mut Budgets) -> bool {
        if !method.is_open_ended() {
            return self.try_count(weight, budgets);
        }
        let share = budgets
            .limits
            .calls
            .budget(budgets.used().open_ended_calls, self.open_ended);
        let fits = weight <= share && self.try_count(weight, budgets);
        if fits {
            budgets.charge_open_ended_calls(weight);
            self.open_ended += weight;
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
