//! Writes that wait for memory for their responses, and the commands that must not overtake them.
//!
//! None has been proposed, so one whose waiter has gone is simply dropped.

use super::waiter::Waiter;
use super::write_queue::QueuedWrite;
use crate::front::connections::budget::Budgets;
use crate::front::connections::clients::{Client, Clients};
use crate::front::ids::ConnectionId;
use crate::propose::waiters::Waiters;
use quoin_state::limits;
use std::collections::{BTreeMap, VecDeque};

/// See the module.
#[derive(Debug, Default)]
pub struct DeferredWrites {
    /// Invariant: no queue is empty.
    queues: BTreeMap<ConnectionId, VecDeque<QueuedWrite>>,
    /// The same connections, in the order in which they are tried.
    order: VecDeque<ConnectionId>,
    count: usize,
    bytes: usize,
    /// The budget for responses when a turn last released nothing.
    budget_when_blocked: Option<usize>,
}

impl DeferredWrites {
    /// Returns the number of commands.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the memory of the commands.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether a new command has to wait behind a write. The calls of an HTTP connection have no order.
    #[inline]
    pub fn holds_back(&self, client: &Client<'_>) -> bool {
        self.queues.contains_key(&client.id) && !client.connection.is_http()
    }

    pub fn has_work(&self, budgets: &Budgets) -> bool {
        let has_grown = |budget| budgets.write_response_bytes(0) > budget;
        !self.order.is_empty() && self.budget_when_blocked.is_none_or(has_grown)
    }

    pub fn push(&mut self, connection: ConnectionId, write: QueuedWrite) {
        self.count += 1;
        self.bytes += memory(&write);
        let queue = self.queues.entry(connection).or_default();
        if queue.is_empty() {
            self.order.push_back(connection);
        }
        queue.push_back(write);
    }

    /// Takes the commands whose responses fit, within the limits of a turn, and reserves the memory.
    pub fn release(
        &mut self,
        waiters: &mut Waiters<Waiter>,
        clients: &mut Clients,
    ) -> Vec<QueuedWrite> {
        let mut released = Vec::new();
        let count_before = self.count;
        for _ in 0..self.order.len().min(limits::QUANTUM) {
            let id = self.order.pop_front().expect("they were counted");
            let queue = self.queues.get_mut(&id).expect("it is in the order");
            while count_before - self.count < limits::REQUESTS_PER_CONNECTION
                && let Some(first) = queue.front()
                && waiters
                    .get_mut(first.waiter)
                    .is_none_or(|waiter| try_reserve(waiter, clients))
            {
                let write = queue.pop_front().expect("it has a first");
                self.count -= 1;
                self.bytes -= memory(&write);
                released.extend(waiters.get(write.waiter).is_some().then_some(write));
            }
            if queue.len() > 1
                && clients
                    .get(id)
                    .is_some_and(|client| client.connection.is_http())
            {
                // The next one may be smaller.
                queue.rotate_left(1);
            }
            if queue.is_empty() {
                self.queues.remove(&id);
            } else {
                self.order.push_back(id);
            }
        }
        self.budget_when_blocked =
            (self.count == count_before).then(|| clients.shared.budgets.write_response_bytes(0));
        released
    }
}

/// Reserves the memory for a response; returns whether the command may be proposed.
fn try_reserve(waiter: &mut Waiter, clients: &mut Clients) -> bool {
    if let (Some(bytes), Some(client)) = (waiter.deferred_for, clients.get(waiter.connection)) {
        if bytes > client.write_response_budget() {
            return false;
        }
        waiter.response_bytes += bytes;
        client.connection.in_flight.reserve(bytes);
        client.shared.budgets.charge_request(0, bytes);
    }
    waiter.deferred_for = None;
    true
}

fn memory(write: &QueuedWrite) -> usize {
    size_of::<QueuedWrite>() + write.envelope.len() + write.body.len()
}
