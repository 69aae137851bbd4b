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
    /// The HTTP/2 streams of the open-ended calls, and of those that renew leases.
    lasting_streams: u32,
    /// When the oldest partially received message began.
    pub partial_since_ns: Option<u64>,
    /// Whether there may be streams that have to end when the cluster has no leader.
    pub requires_leader: bool,
    /// Whether there may be watches of the JSON gateway, which converts only whole messages.
    pub has_json_watches: bool,
}

impl HttpCalls {
    /// Counts a new call; returns `false` if there are too many.
    #[inline]
    pub fn try_open(&mut self, budgets: &mut Budgets) -> bool {
        let fits = budgets.try_charge_calls(1, self.open - self.open_ended);
        if fits {
            self.open += 1;
        }
        fits
    }

    /// Counts a gRPC call as `weight` calls; returns `false` if there are too many.
    ///
    /// A client with `streams_max` streams holds back every further call. So open-ended calls leave some streams to
    /// the others, and the renewals of leases leave half as many.
    #[inline]
    pub fn try_open_grpc(
        &mut self,
        method: Method,
        weight: usize,
        streams_max: u32,
        budgets: &mut Budgets,
    ) -> bool {
        let kept = streams_max.div_ceil(limits::STREAMS_KEPT_DIVISOR);
        let (held, kept) = if method.is_open_ended() {
            (self.open_ended, kept)
        } else {
            (self.open - self.open_ended, kept.div_ceil(2))
        };
        let has_stream = !is_lasting(method) || self.lasting_streams < (streams_max - kept).max(1);
        if !has_stream || !budgets.try_charge_calls(weight, held) {
            return false;
        }
        self.open += weight;
        self.lasting_streams += u32::from(is_lasting(method));
        if method.is_open_ended() {
            self.open_ended += weight;
        }
        true
    }

    /// Undoes [`HttpCalls::try_open_grpc`].
    #[inline]
    pub fn close_grpc(&mut self, method: Method, weight: usize, budgets: &mut Budgets) {
        self.close(weight, budgets);
        self.lasting_streams -= u32::from(is_lasting(method));
        if method.is_open_ended() {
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
    }

    pub(super) fn is_any_open(&self) -> bool {
        self.open > 0
    }
}

fn is_lasting(method: Method) -> bool {
    method.is_open_ended() || method == Method::LeaseKeepAlive
}
