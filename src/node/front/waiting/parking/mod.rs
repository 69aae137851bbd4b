//! The requests that a front has accepted, and cannot serve or propose yet.
//!
//! Each is a [`Parked`] record with a [`Reason`]. It has had no effect, so a cancellation or a timeout can simply drop
//! it. When its wait has ended, a command enters the next batch, and any other work is *ready*. `Router::resume` in
//! `services::router` serves that, and may park it again.

mod memory_queue;
mod pipeline_limit;
pub mod throttle;

use super::waiter::Waiter;
use crate::config::FrontConfig;
use crate::connections::budget::Budgets;
use crate::connections::clients::{Client, Clients};
use crate::flow_control::fair_queue::FairQueue;
use crate::flow_control::write_window::Usage;
use crate::requests::ids::ConnectionId;
use crate::requests::parked::{Parked, Reason, Work};
use memory_queue::MemoryQueue;
use quoin_etcd::Method;
use quoin_node_base::loading::Loading;
use quoin_node_base::waiters::{WaiterId, Waiters};
use quoin_state::limits;
use std::collections::{BTreeMap, VecDeque};
use throttle::Throttle;

/// The longest that a front holds back an accepted write in favour of watches or of other writers.
const WRITE_QUEUE_MS: u64 = 2_000;

/// Requests whose wait has ended.
#[derive(Debug)]
pub struct Ready {
    pub parked: Parked,
    /// False if their barrier has failed.
    pub is_confirmed: bool,
}

#[derive(Debug)]
pub struct Parking {
    /// The requests that wait for a barrier: those for which the front has yet to ask the replica, and the others by
    /// the token of their barrier.
    for_next_barrier: Vec<Parked>,
    for_barriers: BTreeMap<u64, Vec<Parked>>,
    last_token: u64,
    /// The requests that wait for pages, in the order of their loads. So only the first needs to be checked.
    for_pages: VecDeque<Parked>,
    /// Reads and commands wait for memory in separate queues. A queue keeps the order of each connection, so in a
    /// single one a write would time out behind its connection's long reads.
    reads_for_memory: MemoryQueue,
    commands_for_memory: MemoryQueue,
    /// The commands that wait for watches. They continue in `at_throttle`, behind the earlier ones of their connections.
    for_watches: FairQueue<Parked>,
    at_throttle: FairQueue<Parked>,
    pub throttle: Throttle,
    /// The ready work of the connections that pipeline their requests, and that of all others.
    ready_pipelined: FairQueue<Ready>,
    ready_light: FairQueue<Ready>,
    bytes: usize,
}

impl Parking {
    pub fn new(config: &FrontConfig) -> Parking {
        Parking {
            for_next_barrier: Vec::new(),
            for_barriers: BTreeMap::new(),
            last_token: 0,
            for_pages: VecDeque::new(),
            reads_for_memory: MemoryQueue::default(),
            commands_for_memory: MemoryQueue::default(),
            // A connection's turn lasts for a whole run, so that the responses are ready together and share a system
            // call.
            for_watches: FairQueue::with_turns_of(limits::RUN_REQUESTS),
            at_throttle: FairQueue::with_turns_of(limits::RUN_REQUESTS),
            throttle: Throttle::new(config),
            ready_pipelined: FairQueue::with_turns_of(limits::RUN_REQUESTS),
            ready_light: FairQueue::default(),
            bytes: 0,
        }
    }

    /// Returns the memory of all records, including those whose waiters are gone.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the amount of requests that wait for memory.
    #[inline]
    pub fn for_memory(&self) -> Usage {
        let (reads, commands) = (
            self.reads_for_memory.usage(),
            self.commands_for_memory.usage(),
        );
        Usage {
            bytes: reads.bytes + commands.bytes,
            requests: reads.requests + commands.requests,
        }
    }

    pub fn has_work(&self, budgets: &Budgets, loading: &Loading, now_ns: u64) -> bool {
        !self.for_next_barrier.is_empty()
            || !self.ready_pipelined.is_empty()
            || !self.ready_light.is_empty()
            || self.has_loaded_pages(loading)
            || self.reads_for_memory.has_work(budgets)
            || self.commands_for_memory.has_work(budgets)
            || self.has_waited_for_watches(now_ns)
            || self.is_command_due(now_ns)
    }

    #[inline]
    pub fn park(&mut self, parked: Parked) {
        self.bytes += parked.bytes();
        match (parked.reason, &parked.work) {
            (Reason::Barrier, _) => self.for_next_barrier.push(parked),
            (Reason::Pages(_), _) => self.for_pages.push_back(parked),
            (Reason::Memory(_), Work::Command(_)) => self.commands_for_memory.push(parked),
            (Reason::Memory(_), _) => self.reads_for_memory.push(parked),
            (Reason::Watches | Reason::Throttle, _) => self.queue_command(parked),
        }
    }

    fn queue_command(&mut self, command: Parked) {
        let connection = command.connection;
        if matches!(command.reason, Reason::Watches) || self.for_watches.contains(connection) {
            self.for_watches.push(connection, command);
        } else {
            self.at_throttle.push(connection, command);
        }
    }

    /// Drops the records that wait for memory although their waiters are gone.
    pub fn drop_abandoned(&mut self, waiters: &Waiters<Waiter>) {
        for queue in [&mut self.reads_for_memory, &mut self.commands_for_memory] {
            self.bytes -= queue
                .take_abandoned(waiters)
                .iter()
                .map(Parked::bytes)
                .sum::<usize>();
        }
    }

    /// Ends the waits for pages that are loaded, for memory that is free, and for watches that have caught up.
    pub fn end_waits(&mut self, waiters: &mut Waiters<Waiter>, clients: &mut Clients) {
        for command in self.commands_for_memory.admit(waiters, clients) {
            // The command goes through the throttle's queue, because earlier commands of its connection may wait there,
            // and it must not overtake them.
            self.queue_command(command);
        }
        while self.has_waited_for_watches(clients.shared.now_ns())
            && let Some(command) = self.for_watches.pop()
        {
            self.at_throttle.push(command.connection, command);
        }
        for read in self.reads_for_memory.admit(waiters, clients) {
            self.make_ready(read, true, clients);
        }
        while self.has_loaded_pages(&clients.shared.loading)
            && let Some(read) = self.for_pages.pop_front()
        {
            self.make_ready(read, true, clients);
        }
    }

    // ---- reads

    fn has_loaded_pages(&self, loading: &Loading) -> bool {
        let oldest = self.for_pages.front().map(|parked| parked.reason);
        matches!(oldest, Some(Reason::Pages(wait)) if loading.has_ended(wait))
    }

    /// Returns the waiter of the newest record whose barrier has not been asked for.
    pub fn last_for_next_barrier(&self) -> Option<WaiterId> {
        Some(self.for_next_barrier.last()?.waiter)
    }

    /// Drops the record of [`Parking::last_for_next_barrier`], so that the caller can replace it.
    pub fn drop_last_for_next_barrier(&mut self) {
        self.bytes -= self
            .for_next_barrier
            .pop()
            .map_or(0, |parked| parked.bytes());
    }

    /// Returns the token of a new barrier, if requests need one.
    pub fn begin_barrier(&mut self) -> Option<u64> {
        if self.for_next_barrier.is_empty() {
            return None;
        }
        self.last_token += 1;
        self.for_barriers
            .insert(self.last_token, std::mem::take(&mut self.for_next_barrier));
        Some(self.last_token)
    }

    /// Records that the barrier with this token has ended, and whether it has succeeded.
    pub fn end_barrier(&mut self, token: u64, is_confirmed: bool, clients: &mut Clients) {
        for parked in self.for_barriers.remove(&token).unwrap_or_default() {
            self.make_ready(parked, is_confirmed, clients);
        }
    }

    /// Adds requests that are ready, but did not fit in this turn. They go before the other ready work of their
    /// connection, which keeps its order.
    pub fn defer(&mut self, parked: Parked) {
        self.bytes += parked.bytes();
        self.ready_pipelined.push_front(
            parked.connection,
            Ready {
                parked,
                is_confirmed: true,
            },
        );
    }

    fn make_ready(&mut self, parked: Parked, is_confirmed: bool, clients: &mut Clients) {
        let pipelines = clients
            .get(parked.connection)
            .is_some_and(|client| client.connection.in_flight.is_pipeline());
        // The messages of a watch stream keep their order, so they all need the same queue.
        let queue = if pipelines || matches!(parked.work, Work::Call(Method::Watch)) {
            &mut self.ready_pipelined
        } else {
            &mut self.ready_light
        };
        let ready = Ready {
            parked,
            is_confirmed,
        };
        queue.push(ready.parked.connection, ready);
    }

    /// Takes the next ready requests of a connection that does not pipeline. Connections take turns.
    pub fn next_ready_light(&mut self) -> Option<Ready> {
        let ready = self.ready_light.pop()?;
        self.bytes -= ready.parked.bytes();
        Some(ready)
    }

    /// Takes the next ready requests of a pipeline. Connections take turns.
    pub fn next_ready_pipelined(&mut self) -> Option<Ready> {
        let ready = self
            .ready_pipelined
            .pop_counted(|ready| match ready.parked.work {
                Work::Gets { count } => count,
                _ => limits::RUN_REQUESTS,
            })?;
        self.bytes -= ready.parked.bytes();
        Some(ready)
    }

    // ---- commands

    /// Returns whether a new command has to wait behind one of its connection that lacks memory, so that the writes of
    /// a native connection keep their order. The calls of an HTTP connection have no order, so they never wait for
    /// this.
    #[inline]
    pub fn lacks_memory_before(&self, client: &Client<'_>) -> bool {
        self.commands_for_memory.contains(client.id) && client.connection.protocol.keeps_order()
    }

    #[inline]
    pub fn is_at_throttle(&self, connection: ConnectionId) -> bool {
        self.at_throttle.contains(connection) || self.for_watches.contains(connection)
    }

    /// Lets a client's new write pass the throttle, or returns why it has to wait.
    #[inline]
    pub fn pass_throttle(&mut self, client: &mut Client<'_>, bytes: usize) -> Result<(), Reason> {
        match self.throttle.review_write(client, bytes) {
            None => {}
            Some(Reason::Throttle) if self.at_throttle.is_empty() && self.throttle.is_open() => {
                self.throttle.charge();
            }
            Some(reason) => return Err(reason),
        }
        Ok(())
    }

    /// Returns whether writes wait for watches that are far behind.
    pub fn waits_for_watches(&self) -> bool {
        self.throttle.is_closed_for_watches() && !self.for_watches.is_empty()
    }

    fn has_waited_for_watches(&self, now_ns: u64) -> bool {
        let first = self.for_watches.peek();
        first.is_some_and(|it| !self.throttle.is_closed_for_watches() || is_overdue(it, now_ns))
    }

    fn is_command_due(&self, now_ns: u64) -> bool {
        let first = self.at_throttle.peek();
        first.is_some_and(|it| self.throttle.is_open() || is_overdue(it, now_ns))
    }

    /// Takes the next command that may enter a batch. Connections take turns.
    pub fn next_command(&mut self, now_ns: u64) -> Option<Parked> {
        if !self.is_command_due(now_ns) {
            return None;
        }
        let command = self.at_throttle.pop()?;
        self.throttle.charge();
        self.bytes -= command.bytes();
        Some(command)
    }
}

fn is_overdue(command: &Parked, now_ns: u64) -> bool {
    now_ns >= command.since_ns + WRITE_QUEUE_MS * 1_000_000
}
