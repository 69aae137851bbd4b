//! A worker's front, and what the tasks of its connections share.
//!
//! The tasks pass what they receive to the front and request a turn of the worker's event loop. The
//! turn runs after the tasks that are ready now, so it sends the output of all of them.

use super::history_choice::HistoryChoice;
use crate::runtime::async_io::task::store_waker;
use crate::runtime::machine::clock::Clock;
use crate::runtime::machine::memory;
use crate::runtime::network::access::HttpAccess;
use crate::runtime::network::client_log::ClientAddress;
use crate::runtime::network::connection_tasks::ConnectionTasks;
use crate::runtime::network::transport::Transport;
use crate::runtime::observability::exposition;
use crate::runtime::observability::log_limit::LogLimit;
use crate::runtime::observability::metrics::{Metrics, WorkerMetrics};
use crate::runtime::observability::prefix_page;
use crate::runtime::observability::tracing::spans::read_parent;
use quoin_front::{ConnectionId, Front, Timings};
use quoin_node_base::messages::{FrontId, FrontInput};
use quoin_state::limits;
use quoin_worker::Worker;
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::fmt::Display;
use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::task::{Context, Waker};

/// Requests a turn of the worker's event loop.
#[derive(Default)]
pub struct TurnSignal {
    raised: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl TurnSignal {
    fn raise(&self) {
        if self.raised.replace(true) {
            return;
        }
        if let Some(waker) = &*self.waker.borrow() {
            waker.wake_by_ref();
        }
    }

    /// Begins a turn: the next request wakes the event loop again. Returns whether a task has
    /// requested this turn.
    pub fn begin_turn(&self, cx: &Context<'_>) -> bool {
        store_waker(&mut self.waker.borrow_mut(), cx.waker());
        self.raised.replace(false)
    }
}

/// A front and its connections.
pub struct FrontContext {
    pub id: FrontId,
    /// It has the front. The event loop borrows it during a turn, and the tasks between turns.
    worker: Rc<RefCell<Worker>>,
    pub clock: Clock,
    /// The rules for HTTP clients.
    pub access: Arc<HttpAccess>,
    /// The counters of the whole server.
    pub metrics: Arc<Metrics>,
    /// The counters of this worker.
    pub counters: Arc<WorkerMetrics>,
    /// The queue of the thread that looks after the store, if the server manages itself and has one.
    pub history_choices: Option<SyncSender<HistoryChoice>>,
    /// Limits the log lines about clients.
    pub log_limit: Rc<LogLimit>,
    /// Wakes the event loop.
    pub signal: TurnSignal,
    /// Wakes the tasks of the connections.
    pub tasks: ConnectionTasks,
    /// The buffer for reads from sockets.
    pub scratch: RefCell<Vec<u8>>,
    /// The client address of each connection, by slot; `None` for a Unix socket. A closed connection's entry stays
    /// until the slot is reused.
    client_addresses: RefCell<Vec<(ConnectionId, Option<SocketAddr>)>>,
    is_stopping: Cell<bool>,
}

impl FrontContext {
    /// Creates the context of a worker's front, which has no connections yet.
    pub fn new(
        worker: Rc<RefCell<Worker>>,
        clock: Clock,
        access: Arc<HttpAccess>,
        (metrics, counters): (Arc<Metrics>, Arc<WorkerMetrics>),
        log_limit: Rc<LogLimit>,
    ) -> FrontContext {
        let mut front = borrow_front_mut(&worker);
        let id = front.id();
        // Each worker has a front, except that of the replica if there are several.
        front.limit_memory(memory::plan(metrics.workers.len() - 1).front);
        let settings = &metrics.settings;
        let seed = RandomState::new().hash_one(id.0);
        let slow_ns = settings.slow_call_ns.min(settings.slow_turn_ns);
        *front.timings() = Timings::new(settings.traces.settings.rate(), slow_ns, seed);
        if settings.traces.settings.is_enabled {
            front.timings().trace_calls(read_parent);
        }
        front.count_calls_in(Arc::clone(&counters.calls));
        drop(front);
        FrontContext {
            id,
            worker,
            clock,
            access,
            metrics,
            counters,
            log_limit,
            signal: TurnSignal::default(),
            tasks: ConnectionTasks::default(),
            scratch: RefCell::new(vec![0; limits::READ_BYTES_PER_TURN]),
            client_addresses: RefCell::new(Vec::new()),
            is_stopping: Cell::new(false),
            history_choices: None,
        }
    }

    /// Sets [`FrontContext::history_choices`].
    pub fn with_history_choices(
        mut self,
        queue: Option<SyncSender<HistoryChoice>>,
    ) -> FrontContext {
        self.history_choices = queue;
        self
    }

    /// Borrows the front. A task must give it back before it waits.
    #[inline]
    pub fn front(&self) -> Ref<'_, Front> {
        Ref::map(self.worker.borrow(), |worker| {
            worker.front().expect("only a front has a context")
        })
    }

    /// Like [`FrontContext::front`], for changes.
    #[inline]
    pub fn front_mut(&self) -> RefMut<'_, Front> {
        borrow_front_mut(&self.worker)
    }

    /// Requests a turn of the worker's event loop after the tasks that are ready now.
    pub fn request_turn(&self) {
        self.signal.raise();
    }

    /// Requests a turn if the front has something to do.
    pub fn request_turn_for_work(&self) {
        if self.front().has_work() {
            self.request_turn();
        }
    }

    /// Begins the stop; the connections close when everything has been answered.
    pub fn stop(&self, now_ns: u64) {
        self.is_stopping.set(true);
        self.front_mut().at(now_ns).step(FrontInput::Stop);
    }

    /// Whether the server is stopping.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    /// Whether the server is stopping, and this front has answered all requests.
    pub fn has_stopped(&self) -> bool {
        self.is_stopping() && self.front().is_drained()
    }

    /// Registers a connection; `None` if the front has too many, which is logged.
    pub fn connect(&self, transport: &Transport) -> Option<ConnectionId> {
        let (peer, per_front) = (transport.peer, transport.per_front);
        let now_ns = self.clock.now_ns();
        let mut front = self.front_mut();
        front.limit_connections(per_front);
        let connected = front.at(now_ns).connect(peer.map(|peer| peer.ip()));
        if let Some(mut connection) = connected.and_then(|id| front.connection(id)) {
            connection.set_address(peer);
            if transport.listener_kind.is_http_only() {
                connection.require_http1();
            }
        }
        if front.has_work() {
            // The turn also closes the connection that this one replaces, if there is one.
            self.request_turn();
        }
        let Some(id) = connected else {
            self.log_refusal(
                ClientAddress::of(peer),
                format_args!(
                    "the worker that would serve it has {} connections, which is the maximum",
                    front.counts().connections
                ),
            );
            return None;
        };
        let mut client_addresses = self.client_addresses.borrow_mut();
        if client_addresses.len() <= id.slot() {
            client_addresses.resize(id.slot() + 1, (id, peer));
        }
        client_addresses[id.slot()] = (id, peer);
        Some(id)
    }

    pub fn disconnect(&self, id: ConnectionId) {
        self.tasks.remove(id);
        let mut front = self.front_mut();
        front.disconnect(id);
        if front.has_work() || self.is_stopping() {
            self.request_turn();
        }
    }

    /// Returns the client of a connection, for the log.
    pub fn client(&self, id: ConnectionId) -> ClientAddress {
        match self.client_addresses.borrow().get(id.slot()) {
            Some((of, peer)) if *of == id => ClientAddress::of(*peer),
            _ => ClientAddress::Gone,
        }
    }

    /// Logs why a client was refused, unless too many lines were logged in this second.
    pub fn log_refusal(&self, client: ClientAddress, why: impl Display) {
        if self.log_limit.may_log() {
            crate::log_warn!("{client} was refused: {why}");
        }
    }

    /// Publishes how many calls this worker has counted for each prefix. The front counts from an
    /// operator's first request until some time after the last one.
    pub fn publish_prefixes(&self, front: &mut Front) {
        let is_wanted = self.metrics.counts_prefixes(self.clock.now_ns());
        if is_wanted || !front.prefix_counts().is_empty() {
            front.count_prefixes(is_wanted);
            self.counters.publish_prefixes(front.prefix_counts());
        }
    }

    /// Returns the counts of all workers by prefix, and makes the workers count.
    pub fn prefixes_text(&self) -> String {
        self.metrics.request_prefixes(self.clock.now_ns());
        self.publish_prefixes(&mut self.front_mut());
        prefix_page::text(&self.metrics)
    }

    /// Returns the text of `/metrics`.
    pub fn metrics_text(&self) -> String {
        let front = self.front();
        self.counters.publish_front(front.counts());
        if let Some(replica) = self.worker.borrow().replica() {
            self.counters.publish_replica(replica.counts());
        }
        exposition::text(&self.metrics, &front.member_metrics(), front.keys())
    }
}

#[inline]
fn borrow_front_mut(worker: &RefCell<Worker>) -> RefMut<'_, Front> {
    RefMut::map(worker.borrow_mut(), |worker| {
        worker.front_mut().expect("only a front has a context")
    })
}
