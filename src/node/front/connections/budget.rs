//! How much of the front's budgets its connections use together.
//!
//! The budget for responses covers what clients have not read yet, and the expected responses to
//! requests in flight. A read waits if its response does not fit. A write that returns key-value
//! pairs waits before it is proposed if they would not fit. If they have grown beyond the budget when
//! the write is applied, the client gets an error which says that the write has taken place.
//! Large responses cannot use the whole budget: a part is kept for clients that read
//! what they are sent.

use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api;
use quoin_state::limits;

/// The resources that the connections of a front use together; see [`limits::SharedBudget`].
#[derive(Debug, Default)]
pub struct Budgets {
    /// The sizes of the budgets.
    pub limits: limits::FrontMemory,
    used: BudgetUsage,
    releases: u64,
    /// The parked request that gets the next free memory, and the bytes that it needs. Without that, smaller
    /// responses could overtake it for ever.
    claim: Option<(WaiterId, usize)>,
}

/// What has been charged to the budgets and not yet released.
#[derive(Debug, Default)]
pub struct BudgetUsage {
    /// Bytes of unanswered requests.
    pub request_bytes: usize,
    /// Bytes of calls that last as long as their clients choose.
    pub long_call_bytes: usize,
    /// Bytes of unread responses, including bytes that have been sent but not yet removed from the
    /// output buffers.
    pub output_bytes: usize,
    /// The part of `output_bytes` that belongs to no watch, when the connections were last checked.
    pub unwatched_bytes: usize,
    /// Bytes that incomplete responses hold outside the output buffers.
    pub buffered_bytes: usize,
    /// Bytes reserved for the responses to unanswered requests.
    pub reserved_bytes: usize,
    /// Bytes of partially received frames and messages.
    pub input_bytes: usize,
    /// The part of `input_bytes` that connections hold beyond their shares.
    pub overdraft: usize,
    /// The part of `overdraft` that exceeds [`limits::OVERDRAFT_BYTES`], and so counts against the budget for responses.
    pub borrowed_bytes: usize,
    /// Calls that have begun to arrive and have not ended.
    pub calls: usize,
    /// Those of them that are open-ended.
    pub open_ended_calls: usize,
}

/// Charging and releasing.
impl Budgets {
    /// Charges a request in flight, and reserves `response_bytes` for its response.
    #[inline]
    pub fn charge_request(&mut self, bytes: usize, response_bytes: usize) {
        self.used.request_bytes += bytes;
        self.used.reserved_bytes += response_bytes;
    }

    /// Releases what [`Budgets::charge_request`] has charged.
    #[inline]
    pub fn release_request(&mut self, bytes: usize, response_bytes: usize) {
        let used = &mut self.used;
        assert!(used.request_bytes >= bytes, "a request was not charged");
        assert!(
            used.reserved_bytes >= response_bytes,
            "a response was not reserved"
        );
        used.request_bytes -= bytes;
        used.reserved_bytes -= response_bytes;
        self.releases += 1;
    }

    /// Keeps memory that becomes free for a parked request, unless another one has claimed it.
    pub fn claim(&mut self, waiter: WaiterId, bytes: usize) {
        self.claim.get_or_insert((waiter, bytes));
    }

    /// Ends the claim of a request, if it has one.
    pub fn end_claim(&mut self, waiter: WaiterId) {
        self.claim.take_if(|(claimant, _)| *claimant == waiter);
    }

    /// Charges a long call of a connection whose other long calls hold `held` bytes. Returns an error
    /// if it exceeds the connection's share.
    pub(super) fn charge_long_call(&mut self, bytes: usize, held: usize) -> Result<(), api::Error> {
        let limit = self.limits.long_call_bytes;
        if bytes > limit.budget(self.used.long_call_bytes, held) {
            return Err(api::Error::TooManyRequests);
        }
        self.used.long_call_bytes += bytes;
        Ok(())
    }

    /// Releases the bytes of a long call from the front's budget, but not from its connection's count. So call this
    /// directly only once the connection has closed; until then, use `Client::release_long_call`.
    pub fn release_long_call(&mut self, bytes: usize) {
        self.used.long_call_bytes -= bytes;
    }

    pub(super) fn charge_open_ended_calls(&mut self, count: usize) {
        self.used.open_ended_calls += count;
    }

    pub(super) fn release_open_ended_calls(&mut self, count: usize) {
        self.used.open_ended_calls -= count;
    }

    pub(super) fn charge_calls(&mut self, count: usize) {
        self.used.calls += count;
    }

    pub(super) fn release_calls(&mut self, count: usize) {
        self.used.calls -= count;
    }

    pub(super) fn charge_input(&mut self, bytes: usize) {
        self.used.input_bytes += bytes;
    }

    pub(super) fn release_input(&mut self, bytes: usize) {
        self.used.input_bytes -= bytes;
    }

    /// Records the sum of all overdrafts, of which `own_bytes` need no memory for responses.
    pub(super) fn set_overdraft(&mut self, bytes: usize, own_bytes: usize) {
        let borrowed_bytes = bytes.saturating_sub(own_bytes);
        self.releases += u64::from(borrowed_bytes < self.used.borrowed_bytes);
        (self.used.overdraft, self.used.borrowed_bytes) = (bytes, borrowed_bytes);
    }

    pub(super) fn charge_output(&mut self, bytes: usize) {
        self.used.output_bytes += bytes;
    }

    /// Changes the charge for some output from `before` bytes to `now` bytes.
    #[inline]
    pub(super) fn replace_output(&mut self, before: usize, now: usize) {
        if now < before {
            self.release_output(before - now);
        } else {
            self.charge_output(now - before);
        }
    }

    pub(super) fn release_output(&mut self, bytes: usize) {
        self.used.output_bytes -= bytes;
        self.releases += 1;
    }

    /// Records that an incomplete response buffers `after` bytes instead of `before`.
    pub fn resize_buffered(&mut self, before: usize, after: usize) {
        self.used.buffered_bytes = self.used.buffered_bytes - before + after;
        self.releases += u64::from(after < before);
    }

    /// Exempts `bytes` of the output from the watch limits, until the next scan of the connections.
    pub fn exempt_from_watch_limits(&mut self, bytes: usize) {
        self.used.unwatched_bytes = bytes;
    }

    /// Lets a test simulate the usage of other clients.
    #[cfg(test)]
    pub fn used_mut(&mut self) -> &mut BudgetUsage {
        self.releases += 1;
        &mut self.used
    }
}

/// Queries.
impl Budgets {
    pub fn used(&self) -> &BudgetUsage {
        &self.used
    }

    /// Returns a number that changes whenever a request has ended, or memory for responses was freed.
    pub fn releases(&self) -> u64 {
        self.releases
    }

    /// Returns whether there is enough memory to keep watching clients that have stopped reading.
    pub fn tolerates_stalled_watches(&self) -> bool {
        self.used.output_bytes < self.limits.scale(limits::WATCH_STALLED_BYTES_PER_FRONT)
    }

    /// Checks that a budget is unused if nothing is left that could use it. A leak would shrink
    /// the budget for all later clients.
    pub fn check_returned(&self, connections: usize, requests: usize, lock_workflows: usize) {
        if requests == 0 {
            let used = [self.used.request_bytes, self.used.reserved_bytes];
            assert_eq!(used, [0; 2], "no request waits: {self:?}");
        }
        if connections == 0 {
            let used = [
                self.used.output_bytes,
                self.used.buffered_bytes,
                self.used.input_bytes,
                self.used.calls,
            ];
            // These are only debug assertions. Clients decide in which state their connections end, so one that found a
            // state that leaks could otherwise stop a server in production.
            debug_assert_eq!(used, [0; 4], "there is no connection: {self:?}");
            debug_assert!(
                lock_workflows > 0 || self.used.long_call_bytes == 0,
                "there is no call: {self:?}"
            );
        }
    }

    /// Returns the bytes of unread responses, including those that are still being built, and what input has borrowed.
    fn used_output_bytes(&self) -> usize {
        self.used.output_bytes + self.used.buffered_bytes + self.used.borrowed_bytes
    }

    /// Returns how many more bytes input may borrow from the memory for large responses. A slow client may hold them for
    /// long, so a quarter of that memory always stays, and so does what a parked request has claimed.
    pub(super) fn borrowable_bytes(&self) -> usize {
        let output = self.limits.output_bytes;
        let claimed_bytes = self.claim.map_or(0, |(_, bytes)| bytes);
        let left_bytes = output.kept + (output.total - output.kept) / 4;
        self.free_output_bytes()
            .saturating_sub(left_bytes + self.used.reserved_bytes + claimed_bytes)
    }

    /// Returns the free part of the budget for responses.
    pub fn free_output_bytes(&self) -> usize {
        self.limits
            .output_bytes
            .total
            .saturating_sub(self.used_output_bytes())
    }

    /// Returns the unread bytes that count against the limits on the output of all watches. Other
    /// responses do not count: slow clients may take minutes to read large ones, and the watches of
    /// all other clients would pause meanwhile.
    pub fn watch_bytes(&self) -> usize {
        self.used
            .output_bytes
            .saturating_sub(self.used.unwatched_bytes)
    }

    /// Returns whether no watch may write more.
    pub fn is_full_for_watches(&self) -> bool {
        self.watch_bytes() >= self.limits.scale(limits::WATCH_OUTPUT_PER_FRONT)
            || self.free_output_bytes() < self.limits.scale(limits::WATCH_OUTPUT_LEFT)
    }

    /// Returns how many more bytes of responses a connection may receive. `unsent_bytes` is what
    /// its client has not read yet, including responses that are still being built.
    pub fn response_bytes(&self, unsent_bytes: usize) -> usize {
        self.limits
            .output_bytes
            .budget(self.used_output_bytes(), unsent_bytes)
    }

    /// Returns the largest budget for which a request may wait. A front that serves other clients never has all of
    /// its memory free, so this is seven eighths of the budget of a lone client.
    pub fn awaitable_response_bytes(&self) -> usize {
        self.limits.output_bytes.budget(0, 0) / 8 * 7
    }

    /// Like [`Budgets::response_bytes`], without the bytes that are reserved or claimed for other responses. `held`
    /// includes the reservations of the connection.
    pub fn reservable_bytes(&self, held: usize) -> usize {
        let mut unclaimed = self.limits.output_bytes;
        unclaimed.kept += self.claim.map_or(0, |(_, bytes)| bytes);
        unclaimed.budget(self.used_output_bytes() + self.used.reserved_bytes, held)
    }
}

/// Returns the error for a response that does not fit in `budget` bytes. If responses of its kind
/// may have more, up to `bytes_max` bytes, it may fit later, when more memory is free.
pub fn too_long(budget: usize, bytes_max: usize) -> api::Error {
    if budget < bytes_max {
        api::Error::TooManyRequests
    } else {
        api::Error::ResponseTooLarge
    }
}
