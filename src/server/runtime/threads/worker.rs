//! The event loop of a worker: it takes the inbox, runs the [`Worker`]'s turns, and sleeps between them.
//!
//! Every wake-up leads to a turn. Connection tasks pass bytes to the front and request a turn; a
//! message from another thread arrives in the inbox, which requests a turn. The turn runs after the
//! tasks that are ready now, so it sends what all of them have accumulated.
//!
//! `host` connects the turn with the other threads. `front_outputs` and `replica_outputs` carry out what the two parts
//! ask for, and `periodic` has the runtime's work for a clock tick.

mod front_outputs;
mod host;
mod periodic;
mod replica_outputs;

use self::host::{ReplicaIo, WorkerHost};
use super::audit_threads::AuditThreads;
use super::core_share::CoreShare;
use super::helper_pools::HelperPools;
use super::job_threads::JobThreads;
use super::senders::ThreadSenders;
use crate::runtime::async_io::socket;
use crate::runtime::async_io::task::Task;
use crate::runtime::async_io::timer::WakeAfterPoll;
use crate::runtime::channels::messages::{LifecycleEvent, WorkerInput};
use crate::runtime::channels::queue::{Full, Receiver};
use crate::runtime::machine::clock::Clock;
use crate::runtime::network::accept::{self, Accepted};
use crate::runtime::network::access::HttpAccess;
use crate::runtime::network::balancer::Balancer;
use crate::runtime::network::front_context::FrontContext;
use crate::runtime::network::history_choice::HistoryChoice;
use crate::runtime::network::listen::Listener;
use crate::runtime::network::serve;
use crate::runtime::network::timed_call::NativeReporter;
use crate::runtime::observability::log_limit::LogLimit;
use crate::runtime::observability::metrics::{Metrics, WorkerMetrics};
use crate::runtime::peers::{PeerParts, PeerSockets};
use quoin_front::{Front, FrontConfig};
use quoin_node_base::messages::FrontId;
use quoin_replica::Replica;
use quoin_state::limits;
use quoin_storage::tree::{READERS_MAX, TreeHandle};
use quoin_worker::{Host as _, Worker};
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::task::{Context, Poll};
use std::time::Duration;

// Each front has a slot for a reader, and so have the replica, its jobs, the helper threads, the scrub thread,
// the thread that follows the members, and each snapshot for another member.
const _: () = assert!(READERS_MAX >= 2 * limits::FRONTS_MAX as usize);

/// The parts from which a worker is created, on its own thread.
pub struct WorkerParts {
    /// The settings of the front, if the worker has one.
    pub front: Option<FrontConfig>,
    /// The replica, if it runs on this worker.
    pub replica: Option<ReplicaParts>,
    pub tree: TreeHandle,
    /// The rules for HTTP clients.
    pub access: Arc<HttpAccess>,
    /// The counters of the server and of this worker.
    pub metrics: (Arc<Metrics>, Arc<WorkerMetrics>),
    /// The messages from other threads.
    pub inbox: Receiver<WorkerInput>,
    pub senders: ThreadSenders,
    /// The queue of the thread that looks after the store, if the server manages itself and has one.
    pub history_choices: Option<SyncSender<HistoryChoice>>,
    pub helpers: HelperPools,
    pub audit: Option<AuditThreads>,
    pub clock: Clock,
    /// Whether its executor never sleeps.
    pub polls: bool,
}

/// What only the replica's worker has.
pub struct ReplicaParts {
    pub replica: Replica,
    /// The connections to the other members.
    pub peers: PeerParts,
    pub jobs: JobThreads,
}

impl ReplicaParts {
    /// Starts the tasks of the connections to the other members.
    fn start(self) -> (Replica, ReplicaIo) {
        let io = ReplicaIo {
            peers: PeerSockets::start(self.peers.sockets),
            progress: self.peers.progress,
            jobs: self.jobs,
        };
        (self.replica, io)
    }
}

/// A worker with its inbox, its timers and its listeners.
pub struct EventLoop {
    /// The tasks of the connections share it.
    worker: Rc<RefCell<Worker>>,
    host: WorkerHost,
    inbox: Receiver<WorkerInput>,
    /// What was taken from the inbox, and has not had a turn.
    inputs: Vec<WorkerInput>,
    // Each further turn follows a poll of the sockets, so clients wait for one turn of a busy worker at most.
    next_turn: WakeAfterPoll,
    next_tick: WakeAfterPoll,
    accept_tasks: Vec<Task>,
    has_stopped: bool,
}

impl EventLoop {
    /// Creates a worker. Must be called on the executor that will run it.
    pub fn new(parts: WorkerParts) -> EventLoop {
        parts.helpers.offer_to_tasks();
        let (metrics, counters) = parts.metrics;
        let (replica, replica_io) = parts.replica.map(ReplicaParts::start).unzip();
        let mut host = WorkerHost {
            front: None,
            replica: replica_io,
            senders: parts.senders,
            helpers: parts.helpers,
            audit: parts.audit,
            clock: parts.clock,
            file: parts.tree.page_file(),
            metrics,
            counters,
            log_limit: Rc::new(LogLimit::default()),
            native_reporter: NativeReporter::default(),
            polls: parts.polls,
            core_share: CoreShare::default(),
        };
        let front = parts
            .front
            .map(|config| new_front(config, &parts.tree, &host));
        let has_front = front.is_some();
        let worker = Rc::new(RefCell::new(Worker::new(front, replica)));
        if has_front {
            let context = FrontContext::new(
                Rc::clone(&worker),
                parts.clock,
                parts.access,
                (Arc::clone(&host.metrics), Arc::clone(&host.counters)),
                Rc::clone(&host.log_limit),
            );
            host.front = Some(Rc::new(context.with_history_choices(parts.history_choices)));
        }
        EventLoop {
            worker,
            host,
            inbox: parts.inbox,
            inputs: Vec::new(),
            next_turn: WakeAfterPoll::default(),
            next_tick: WakeAfterPoll::default(),
            accept_tasks: Vec::new(),
            has_stopped: false,
        }
    }

    /// Runs turns for the life of the executor.
    pub async fn run(mut self) {
        poll_fn(|cx| {
            self.turn(cx);
            Poll::<()>::Pending
        })
        .await;
    }

    /// Passes the inputs to the worker, runs its turn, and sets the timers for the next one.
    fn turn(&mut self, cx: &mut Context<'_>) {
        if let Some(context) = &self.host.front
            && context.signal.begin_turn(cx)
        {
            self.worker.borrow_mut().record_activity();
        }
        socket::submit_writes();
        let mut inputs = std::mem::take(&mut self.inputs);
        self.inbox.take(&mut inputs);
        let now_ns = self.host.now_ns();
        for input in inputs.drain(..) {
            self.handle(input, now_ns);
        }
        self.inputs = inputs;

        let next = self.worker.borrow_mut().turn(now_ns, &mut self.host);
        self.report_stopped();

        let front = self.host.front.as_ref();
        let tasks_ns = front.map_or(u64::MAX, |context| context.tasks.next_due_ns());
        if let Some(at_ns) = self.worker.borrow_mut().plan_tick(next.at_ns.min(tasks_ns)) {
            let delay_ns = at_ns.saturating_sub(self.host.now_ns());
            self.next_tick.request(cx, Duration::from_nanos(delay_ns));
        }
        let has_inputs = self.inbox.poll_take(cx, &mut self.inputs).is_ready();
        match next.timer_ns {
            _ if has_inputs || next.now => self.next_turn.request(cx, Duration::ZERO),
            Some(at_ns) => {
                let delay = Duration::from_nanos(at_ns.saturating_sub(now_ns));
                self.next_turn.request(cx, delay);
            }
            None => self.next_turn.cancel(),
        }
    }

    fn handle(&mut self, input: WorkerInput, now_ns: u64) {
        let worker = &self.worker;
        match input {
            WorkerInput::Replica(input) => worker.borrow_mut().step_replica(input, now_ns),
            WorkerInput::Front(input) => worker.borrow_mut().step_front(input, now_ns, &self.host),
            WorkerInput::ReportLog(reply) => {
                let status = worker.borrow().replica().map(Replica::log_status);
                let sent = reply.try_send(status.expect("only the replica's worker is asked"));
                sent.expect("the asker waits");
            }
            WorkerInput::Slice(slice) => {
                worker.borrow_mut().record_activity();
                self.host.front().front_mut().at(now_ns).end_slice(*slice);
            }
            WorkerInput::Connection(accepted) => {
                worker.borrow_mut().record_activity();
                serve::serve(self.host.front(), accepted);
            }
            WorkerInput::Listen(listeners) => self.accept_connections(listeners),
            WorkerInput::Stop => {
                worker.borrow_mut().record_activity();
                // Dropping a task cancels it and closes its listener.
                self.accept_tasks.clear();
                self.host.front().stop(now_ns);
            }
        }
    }

    /// Reports, once, that the front has stopped.
    fn report_stopped(&mut self) {
        if let Some(context) = &self.host.front
            && !self.has_stopped
            && context.has_stopped()
        {
            self.has_stopped = true;
            self.host.senders.events.send(LifecycleEvent::FrontStopped);
        }
    }

    /// Accepts connections, and passes each to one of the fronts.
    fn accept_connections(&mut self, listeners: Vec<Listener>) {
        // Only the first worker may have no front.
        let workers = &self.host.metrics.workers;
        let balancer = Balancer::new(&workers[workers.len() - self.host.senders.fronts.len()..]);
        let balancer = Rc::new(balancer.expect("the number of open files was readable at startup"));
        let fronts = self.host.senders.fronts.clone();
        let context = Rc::clone(self.host.front());
        let assign = move |front: FrontId, accepted: Accepted| {
            if front == context.id {
                return serve::serve(&context, accepted);
            }
            let sent = fronts[usize::from(front.0)].try_send(WorkerInput::Connection(accepted));
            if let Err(Full(WorkerInput::Connection(accepted))) = sent {
                // A front whose inbox is full gets no new connections.
                accepted.stream.close();
            }
        };
        self.accept_tasks = listeners
            .into_iter()
            .map(|listener| {
                let assign = assign.clone();
                accept::accept(listener, &balancer, &self.host.log_limit, assign)
            })
            .collect();
    }
}

/// Creates a front, which knows the time of day before its first connection.
fn new_front(config: FrontConfig, tree: &TreeHandle, host: &WorkerHost) -> Front {
    let reader = tree.reader();
    let reader = reader.expect("there are more slots for readers than fronts");
    let mut front = Front::new(config, reader, host.now_ns());
    host.helpers.offer_slices(&mut front);
    if host.audit.is_some() {
        front.enable_audit();
    }
    for input in host.measurements() {
        front.at(host.now_ns()).step(input);
    }
    front
}
