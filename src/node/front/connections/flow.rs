//! Makes requests and connections wait while the front is short of a resource.
//!
//! - While many requests are unanswered, a further one waits for the replica. The other streams of an
//!   HTTP/2 connection continue, and the renewal of a lease never waits for the replica.
//! - A connection that has used its share of the budget for partial input waits for memory:
//!   the runtime does not read from it, so TCP slows its client down. All
//!   connections could be in the middle of a message, so a few at a time get a *permit* to read
//!   beyond their shares. What they read is an *overdraft*, which leaves the shares of the others as
//!   they are. If the holders of the permits complete no message, the front stops making connections
//!   wait, and refuses what exceeds a share.
//! - An HTTP/2 client may send the beginnings of thousands of messages before it completes one. So its overdraft may
//!   then *borrow* most of the memory for large responses, as far as that is free.
//!
//! Connections continue in the order in which they began to wait. Requests that fit in a
//! connection's reserved part never wait.

use super::clients::{Client, Clients, Shared};
use crate::flow_control::write_window::Congestion;
use crate::requests::ids::ConnectionId;
use quoin_state::limits;

/// Waiting connections that a front lets continue in one turn, for each reason to wait.
const WAITERS_PER_TURN: usize = 8;
/// Connections that may read beyond their shares at the same time.
const OVERDRAFT_PERMITS: usize = 2;
/// After this time, a connection passes its permit on when it has completed a message.
const OVERDRAFT_PERMIT_MS: u64 = 1_000;

const MS: u64 = 1_000_000;

impl Shared {
    /// Returns whether the connections with permits have completed no message for too long.
    fn is_input_stalled(&self) -> bool {
        let idle_ns = self.now_ns().saturating_sub(self.waiting.progress_ns);
        self.waiting.permits == OVERDRAFT_PERMITS && idle_ns > limits::OVERDRAFT_STALL_MS * MS
    }

    /// Returns the sum of overdrafts that is always available. However little memory the front has, it lets each holder
    /// of a permit complete the longest message, even as JSON text, for which twice the size is allowed.
    fn overdraft_max(&self) -> usize {
        let bytes = self.budgets.limits.scale_late(limits::OVERDRAFT_BYTES);
        bytes.max(OVERDRAFT_PERMITS * 2 * self.message_bytes_max)
    }

    pub(super) fn repay_overdraft(&mut self, bytes: usize) {
        if bytes > 0 {
            let sum = self.budgets.used().overdraft - bytes;
            self.budgets.set_overdraft(sum, self.overdraft_max());
        }
    }

    /// Returns whether connections wait for the member's window.
    pub fn has_window_waiters(&self) -> bool {
        !self.waiting.for_replica.is_empty()
    }

    #[cfg(test)]
    pub fn waiting(&self) -> &super::waiting::WaitingConnections {
        &self.waiting
    }

    /// Returns whether [`Clients::continue_waiting`] has something to do.
    pub fn can_continue_waiting(&self, congestion: impl FnOnce() -> Congestion) -> bool {
        let waiting = &self.waiting;
        !waiting.for_replica.is_empty() && !congestion().is_any()
            || !waiting.for_memory.is_empty()
                && (waiting.permits < OVERDRAFT_PERMITS || self.is_input_stalled())
    }
}

impl Client<'_> {
    /// Returns whether the front accepts a request of `bytes` now. If not, the request waits.
    #[inline]
    pub fn has_capacity_for(&mut self, bytes: usize, congestion: Congestion) -> bool {
        let connection = &mut *self.connection;
        let allowed = match congestion.is_severe {
            true => limits::REQUEST_BYTES.reserved,
            // Unless the congestion is severe, a small request is admitted whatever its connection has in flight, so it
            // does not wait for the large requests of that connection.
            false if bytes <= limits::REQUEST_BYTES.reserved => usize::MAX,
            false => limits::ORDINARY_REQUEST_BYTES,
        };
        let waits = congestion.bytes && connection.in_flight.request_bytes() + bytes > allowed
            || congestion.requests && connection.in_flight.len() >= limits::REQUESTS.reserved;
        if waits && !std::mem::replace(&mut connection.flow.waits_for_replica, true) {
            self.shared.waiting.for_replica.push_back(self.id);
        }
        !waits
    }

    /// Returns whether the connection is not read until there is memory.
    pub fn is_input_paused(&self) -> bool {
        let flow = &self.connection.flow;
        flow.queue_position.is_some() || flow.waits_for_replica && self.input_share() == 0
    }

    /// Returns how many more bytes of partial input fit in the connection's share.
    fn input_share(&self) -> usize {
        let budgets = &self.shared.budgets;
        let flow = &self.connection.flow;
        let used = budgets.used().input_bytes - budgets.used().overdraft;
        budgets.limits.input_bytes.budget(used, flow.input_bytes)
    }

    /// Returns how many more bytes of partial input the connection may take. If that is less than
    /// `needed`, the result is 0, and the connection waits.
    pub fn input_capacity(&mut self, needed: usize) -> usize {
        if self.connection.flow.queue_position.is_some() {
            return 0;
        }
        let share = self.input_share();
        if self.connection.flow.waits_for_replica {
            // The connection gets no permit while it waits for the replica. Its messages are not served until the
            // replica has capacity, so it could not repay an overdraft before then.
            return if share >= needed { share } else { 0 };
        }
        if self.connection.flow.permit_since_ns.is_some() || self.shared.is_input_stalled() {
            return usize::MAX;
        }
        if share >= needed {
            return share;
        }
        let waiting = &mut self.shared.waiting;
        if waiting.permits < OVERDRAFT_PERMITS && waiting.for_memory.is_empty() {
            self.take_permit();
            return usize::MAX;
        }
        waiting.last_position += 1;
        waiting.for_memory.insert(waiting.last_position, self.id);
        self.connection.flow.queue_position = Some(waiting.last_position);
        0
    }

    /// Counts more partial input; returns `false` and counts nothing if it has to be refused.
    pub fn charge_input(&mut self, bytes: usize) -> bool {
        if bytes > self.input_share() {
            let (flow, shared) = (&self.connection.flow, &*self.shared);
            let has_permit = flow.permit_since_ns.is_some();
            if !has_permit && shared.is_input_stalled() {
                return false;
            }
            if flow.input_bytes + bytes > limits::INPUT_SLACK_BYTES {
                if shared.budgets.used().overdraft + bytes > shared.overdraft_max() {
                    return false;
                }
                self.overdraw(bytes);
            }
        }
        self.count_input(bytes);
        true
    }

    /// Like [`Client::charge_input`], but never refuses bytes while the connection's partial input stays within
    /// [`limits::INPUT_SLACK_BYTES`], which needs no overdraft.
    pub fn charge_input_or_slack(&mut self, bytes: usize) -> bool {
        let is_slack = self.connection.flow.input_bytes + bytes <= limits::INPUT_SLACK_BYTES;
        if is_slack {
            self.count_input(bytes);
        }
        is_slack || self.charge_input(bytes)
    }

    /// Counts more partial input as an overdraft, if the memory for responses can lend that much.
    pub fn borrow_input(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.shared.budgets.borrowable_bytes();
        if fits {
            self.overdraw(bytes);
            self.count_input(bytes);
        }
        fits
    }

    fn overdraw(&mut self, bytes: usize) {
        let shared = &mut *self.shared;
        let sum = shared.budgets.used().overdraft + bytes;
        shared.budgets.set_overdraft(sum, shared.overdraft_max());
        self.connection.flow.overdraft += bytes;
    }

    /// Counts more partial input, even beyond the budget.
    pub fn count_input(&mut self, bytes: usize) {
        self.connection.flow.input_bytes += bytes;
        self.shared.budgets.charge_input(bytes);
    }

    /// Buffers received bytes, even beyond the budget.
    pub fn keep_input(&mut self, bytes: &[u8]) {
        self.connection.input.append(bytes);
        self.count_input(bytes.len());
    }

    /// Buffers received bytes; returns `false` if they exceed the budget and have to be refused.
    pub fn try_keep_input(&mut self, bytes: &[u8]) -> bool {
        if self.connection.input.is_empty() {
            self.connection.begin_frame(self.shared.now_ns());
            self.connection.input.ensure_buffer(|| self.shared.buffer());
        }
        // Input that is held at a limit is kept even beyond the budget. It is small, because the
        // socket is not read any more.
        if self.connection.input.is_held() {
            self.count_input(bytes.len());
        } else if !self.charge_input(bytes.len()) {
            return false;
        }
        self.connection.input.append(bytes);
        if limits::is_upload_progress(self.connection.input.len(), bytes.len()) {
            self.connection.begin_frame(self.shared.now_ns());
        }
        true
    }

    /// Takes the bytes that the client has sent so far, and releases them from the budget.
    pub fn take_preamble(&mut self) -> Vec<u8> {
        let preamble = self.connection.input.take();
        self.drop_input(preamble.len());
        preamble
    }

    /// Records that partial input was dropped. This repays the overdraft first.
    pub fn drop_input(&mut self, bytes: usize) {
        let flow = &mut self.connection.flow;
        let repaid = bytes.min(flow.overdraft);
        flow.input_bytes -= bytes;
        flow.overdraft -= repaid;
        self.shared.budgets.release_input(bytes);
        self.shared.repay_overdraft(repaid);
    }

    /// Like [`Client::drop_input`], for a connection that stays open: if no partial input is left, it stops waiting for
    /// memory. Unlike [`Client::release_input`], this does not count as progress of a permit's holder, so it does not
    /// postpone the detection of a stall.
    pub fn free_input(&mut self, bytes: usize) {
        self.drop_input(bytes);
        if self.connection.flow.input_bytes == 0 {
            self.end_wait_for_memory();
        }
    }

    /// Records that a partial message was completed or cancelled.
    pub fn release_input(&mut self, bytes: usize) {
        self.free_input(bytes);
        let flow = &self.connection.flow;
        let shared = &mut *self.shared;
        if let Some(since_ns) = flow.permit_since_ns {
            shared.waiting.progress_ns = shared.now_ns();
            // A connection that still has an overdraft passes its permit on after some time, but only while half of the
            // limit on overdrafts is free. The next holder could otherwise be refused in the middle of its own message.
            let is_due = shared.now_ns().saturating_sub(since_ns) >= OVERDRAFT_PERMIT_MS * MS
                && shared.budgets.used().overdraft < shared.overdraft_max() / 2;
            if flow.overdraft == 0 || is_due {
                self.return_permit();
            }
        }
    }

    /// Takes the permit from a connection that does not use it.
    pub fn check_permit(&mut self) {
        let flow = &self.connection.flow;
        let Some(since_ns) = flow.permit_since_ns else {
            return;
        };
        let held_ns = self.shared.now_ns().saturating_sub(since_ns);
        if flow.overdraft == 0 && held_ns >= OVERDRAFT_PERMIT_MS * MS && self.input_share() > 0 {
            self.return_permit();
        }
    }

    fn take_permit(&mut self) {
        self.connection.flow.permit_since_ns = Some(self.shared.now_ns());
        self.shared.waiting.permits += 1;
        self.shared.waiting.progress_ns = self.shared.now_ns();
    }

    fn return_permit(&mut self) {
        self.connection.flow.permit_since_ns = None;
        self.shared.waiting.permits -= 1;
    }

    fn end_wait_for_memory(&mut self) {
        if let Some(position) = self.connection.flow.queue_position.take() {
            self.shared.waiting.for_memory.remove(&position);
            self.continue_reading();
        }
    }

    fn continue_reading(&mut self) {
        self.connection.flow.continued_ns = self.shared.now_ns();
        self.try_resume(false);
        self.mark_changed();
    }

    /// Lets the connection continue, whatever it waits for.
    pub fn end_waiting(&mut self) {
        self.end_wait_for_memory();
        if std::mem::take(&mut self.connection.flow.waits_for_replica) {
            self.continue_reading();
        }
    }
}

impl Clients {
    /// Resumes the connections that have waited longest, as far as capacity allows.
    pub fn continue_waiting(&mut self, congestion: Congestion) {
        if congestion.is_any() {
            // The holders of the permits may be waiting for the replica, and cannot complete a message then. That time
            // must not count as a stall, after which input would be refused.
            self.shared.waiting.progress_ns = self.shared.now_ns();
        }
        for _ in 0..WAITERS_PER_TURN {
            let for_replica = !congestion.is_any() && self.continue_next_for_replica().is_some();
            if self.continue_next_for_memory().is_none() && !for_replica {
                break;
            }
        }
    }

    fn continue_next_for_replica(&mut self) -> Option<ConnectionId> {
        let id = self.shared.waiting.for_replica.pop_front()?;
        if let Some(mut client) = self.get(id) {
            client.connection.flow.waits_for_replica = false;
            // The front keeps its place in the window for only one turn. So the connection must be served in that turn,
            // and not wait in the scheduler's backlog first.
            client.connection.account.let_pass();
            client.continue_reading();
        }
        Some(id)
    }

    fn continue_next_for_memory(&mut self) -> Option<ConnectionId> {
        let id = *self.shared.waiting.for_memory.first_key_value()?.1;
        let mut client = self.get(id)?;
        // The connection continues without a permit only if its share holds the longest message. With a smaller share,
        // it might only add another partial message that it cannot complete.
        let has_capacity = client.input_share() >= client.shared.message_bytes_max;
        if !has_capacity && !client.shared.is_input_stalled() {
            if client.shared.waiting.permits == OVERDRAFT_PERMITS {
                return None;
            }
            client.take_permit();
        }
        client.end_wait_for_memory();
        Some(id)
    }
}
