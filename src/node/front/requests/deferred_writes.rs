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
    bytes: usize,
    /// The budget for responses when a turn last released nothing.
    budget_when_blocked: Option<usize>,
}

impl DeferredWrites {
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
        let mut is_blocked = true;
        for _ in 0..self.order.len().min(limits::QUANTUM) {
            let id = self.order.pop_front().expect("they were counted");
            let queue = self.queues.get_mut(&id).expect("it is in the order");
            let mut waiter = waiters.get_mut(queue[0].waiter);
            if waiter
                .as_mut()
                .is_none_or(|waiter| try_reserve(waiter, clients))
            {
                let write = queue.pop_front().expect("no queue is empty");
                self.bytes -= memory(&write);
                released.extend(waiter.is_some().then_some(write));
                is_blocked = false;
            }
            if queue.is_empty() {
                self.queues.remove(&id);
            } else {
                self.order.push_back(id);
            }
        }
        self.budget_when_blocked =
            is_blocked.then(|| clients.shared.budgets.write_response_bytes(0));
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
