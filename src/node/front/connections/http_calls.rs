//! The open calls of an HTTP connection.

use super::budget::Budgets;

/// The number of calls on an HTTP connection, and what they require.
#[derive(Debug, Default)]
pub struct HttpCalls {
    /// Calls that have begun to arrive and have not ended. Invariant: each is charged to the budgets.
    open: usize,
    /// Those of them that are open-ended. They have a share of their own, so that the others continue when it is used up.
    open_ended: usize,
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
        let fits = budgets.try_charge_call(self.open - self.open_ended);
        if fits {
            self.open += 1;
        }
        fits
    }

    /// Counts a call that has just been opened as open-ended; returns `false` if there are too many of those.
    pub fn try_begin_open_ended(&mut self, calls_max: usize, budgets: &Budgets) -> bool {
        let share = budgets
            .limits
            .calls
            .budget(budgets.used().calls, self.open_ended);
        let fits = share > 0 && self.open_ended < calls_max;
        self.open_ended += usize::from(fits);
        fits
    }

    /// Undoes [`HttpCalls::try_begin_open_ended`], before the call is closed.
    pub fn end_open_ended(&mut self) {
        self.open_ended -= 1;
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
