//! One worker: its front or replica or both, its inbox, and the turn that moves everything between
//! them.
//!
//! Every wake-up leads to a turn. Connection tasks pass bytes to the front and request a turn; a
//! message from another thread arrives in the inbox, which requests a turn. The turn runs after the
//! tasks that are ready now and sends everything that has accumulated: one proposal to the replica,
//! one message to each other worker, one wake-up to each connection that has something to send.
//!
//! This file has the loop and the order of a turn. `front_turn` and `replica_turn` have the steps of
//! the two parts, and `periodic` has the work of a clock tick.

mod front_turn;
mod periodic;
mod replica_turn;

use super::audit_threads::AuditThreads;
use super::core_share::CoreShare;
use super::helper_pools::HelperPools;
use super::job_threads::JobThreads;
use super::senders::ThreadSenders;
use super::ticks::Ticks;
use crate::runtime::async_io::socket;
use crate::runtime::async_io::task::Task;
use crate::runtime::async_io::timer::WakeAfterPoll;
use crate::runtime::channels::messages::WorkerInput;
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
use crate::runtime::threads::replica_link::{LocalReplica, ReplicaLink};
use quoin_front::{Front, FrontConfig, FrontOutput};
use quoin_node_base::messages::{FrontId, FrontMessage};
use quoin_replica::Replica;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_replica::peer::message::PeerBody;
use quoin_state::limits;
use quoin_storage::disk::PageFile;
use quoin_storage::tree::{READERS_MAX, TreeHandle};
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::task::Poll;
use std::time::Duration;

// Each front has a slot for a reader, and so have the replica, its jobs, the threads for lists, the scrub thread,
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
    /// See [`FrontContext::history_choices`].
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

/// A worker; see the module.
pub struct Worker {
    /// The front of this worker, if it has one.
    front: Option<Rc<FrontContext>>,
    replica: ReplicaLink,
    inbox: Receiver<WorkerInput>,
    senders: ThreadSenders,
    helpers: HelperPools,
    clock: Clock,
    audit: Option<AuditThreads>,
    /// The tree file, whose size is reported as the size of the store.
    file: Arc<dyn PageFile>,
    metrics: Arc<Metrics>,
    counters: Arc<WorkerMetrics>,
    log_limit: Rc<LogLimit>,
    /// Fronts that must still be notified of a newer root, as soon as their inboxes have capacity.
    fronts_to_notify: Vec<FrontId>,
    front_outputs: Vec<FrontOutput>,
    /// The front's next message, while the replica's inbox is full.
    unsent: Option<FrontMessage>,
    native_reporter: NativeReporter,
    accept_tasks: Vec<Task>,
    /// How many statuses without local reads the front has processed and not yet confirmed.
    local_reads_ended: u32,
    polls: bool,
    core_share: CoreShare,
    ticks: Ticks,
    /// When the replica needs its next turn at the latest.
    replica_due_ns: u64,
    /// When the front has asked for its next turn.
    front_due_ns: Option<u64>,
    has_stopped: bool,
}

impl Worker {
    /// Creates a worker. Must be called on the executor that will run it.
    pub fn new(parts: WorkerParts) -> Worker {
        let (metrics, counters) = parts.metrics;
        let log_limit = Rc::new(LogLimit::default());
        let replica = match parts.replica {
            Some(own) => ReplicaLink::Local(LocalReplica {
                replica: Rc::new(RefCell::new(own.replica)),
                peers: PeerSockets::start(own.peers.sockets),
                progress: own.peers.progress,
                jobs: own.jobs,
            }),
            None => ReplicaLink::Remote(parts.senders.replica.clone()),
        };
        let front = parts.front.map(|config| {
            let id = config.front;
            let reader = parts.tree.reader();
            let reader = reader.expect("there are more slots for readers than fronts");
            let mut front = Front::new(config, reader, parts.clock.now_ns());
            parts.helpers.offer_slices(&mut front);
            Rc::new(
                FrontContext::new(
                    id,
                    front,
                    parts.clock,
                    parts.access,
                    (Arc::clone(&metrics), Arc::clone(&counters)),
                    Rc::clone(&log_limit),
                    replica.local().map(|local| Rc::clone(&local.replica)),
                )
                .with_history_choices(parts.history_choices),
            )
        });
        let worker = Worker {
            front,
            replica,
            inbox: parts.inbox,
            senders: parts.senders,
            helpers: parts.helpers,
            audit: parts.audit,
            clock: parts.clock,
            file: parts.tree.page_file(),
            metrics,
            counters,
            log_limit,
            fronts_to_notify: Vec::new(),
            front_outputs: Vec::new(),
            unsent: None,
            native_reporter: NativeReporter::default(),
            accept_tasks: Vec::new(),
            local_reads_ended: 0,
            polls: parts.polls,
            core_share: CoreShare::default(),
            ticks: Ticks::default(),
            replica_due_ns: u64::MAX,
            front_due_ns: None,
            has_stopped: false,
        };
        if let (Some(context), Some(_)) = (&worker.front, &worker.audit) {
            context.front.borrow_mut().enable_audit();
        }
        worker.send_stats();
        worker
    }

    /// Runs turns for the life of the executor.
    pub async fn run(mut self) {
        // These live as long as the loop, so that a turn allocates no memory for them.
        let mut inputs = Vec::new();
        let mut replica_outputs = Vec::new();
        // Each further turn follows a poll of the sockets, so clients wait for one turn of a busy worker at most.
        let mut next_turn = WakeAfterPoll::default();
        let mut next_tick = WakeAfterPoll::default();
        poll_fn(|cx| {
            if let Some(context) = &self.front
                && context.signal.begin_turn(cx)
            {
                self.ticks.record_activity();
            }
            socket::submit_writes();
            self.inbox.take(&mut inputs);
            let delay = self.turn(&mut inputs, &mut replica_outputs);
            let tasks_ns = self
                .front
                .as_ref()
                .map_or(u64::MAX, |context| context.tasks.next_due_ns());
            if let Some(at_ns) = self.ticks.end_turn(self.replica_due_ns.min(tasks_ns)) {
                let delay_ns = at_ns.saturating_sub(self.clock.now_ns());
                next_tick.request(cx, Duration::from_nanos(delay_ns));
            }
            let has_inputs = self.inbox.poll_take(cx, &mut inputs).is_ready();
            match delay {
                _ if has_inputs => next_turn.request(cx, Duration::ZERO),
                Some(delay) => next_turn.request(cx, delay),
                None => next_turn.cancel(),
            }
            Poll::<()>::Pending
        })
        .await;
    }

    /// Processes the inputs and passes on everything that has accumulated. Returns how long the next
    /// turn can wait; `None` means until something arrives, such as the next clock tick.
    ///
    /// `out` collects the outputs of a local replica until [`Worker::run_replica`] sends them.
    fn turn(
        &mut self,
        inputs: &mut Vec<WorkerInput>,
        out: &mut Vec<ReplicaOutput>,
    ) -> Option<Duration> {
        let now_ns = self.clock.now_ns();
        for input in inputs.drain(..) {
            self.handle(input, now_ns, out);
        }
        if let Some(tick) = self.ticks.begin_turn(now_ns) {
            self.tick(&tick, now_ns, out);
        }
        self.send_requests(now_ns, out);
        let replica = self.run_replica(now_ns, out);
        let front = self.end_front_turn(now_ns);
        self.report_stopped();
        front.into_iter().chain(replica).min()
    }

    fn handle(&mut self, input: WorkerInput, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        if !is_heartbeat(&input) && !matches!(input, WorkerInput::ReportLog(_)) {
            self.ticks.record_activity();
        }
        match input {
            WorkerInput::Replica(input) => self.replica.send(input, now_ns, out),
            WorkerInput::ReportLog(reply) => {
                let local = self
                    .replica
                    .local()
                    .expect("only the replica's worker is asked");
                let sent = reply.try_send(local.replica.borrow().log_status());
                sent.expect("the asker waits");
            }
            WorkerInput::Front(input) => self.step_front(input, now_ns),
            WorkerInput::Slice(slice) => self
                .own_front()
                .front
                .borrow_mut()
                .end_slice(*slice, now_ns),
            WorkerInput::Connection(accepted) => serve::serve(self.own_front(), accepted),
            WorkerInput::Listen(listeners) => self.accept_connections(listeners),
            WorkerInput::Stop => {
                // Dropping a task cancels it and closes its listener.
                self.accept_tasks.clear();
                self.own_front().stop(now_ns);
            }
        }
    }

    fn own_front(&self) -> &Rc<FrontContext> {
        let front = self.front.as_ref();
        front.expect("messages for a front are sent to a worker that has one")
    }

    /// Accepts connections, and passes each to one of the fronts.
    fn accept_connections(&mut self, listeners: Vec<Listener>) {
        // Only the first worker may have no front.
        let workers = &self.metrics.workers;
        let balancer = Balancer::new(&workers[workers.len() - self.senders.fronts.len()..]);
        let balancer = Rc::new(balancer.expect("the number of open files was readable at startup"));
        let fronts = self.senders.fronts.clone();
        let context = Rc::clone(self.own_front());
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
                accept::accept(listener, &balancer, &self.log_limit, assign)
            })
            .collect();
    }
}

/// Returns whether an input is a heartbeat or the response to one, which an idle cluster sends, too.
fn is_heartbeat(input: &WorkerInput) -> bool {
    let WorkerInput::Replica(ReplicaInput::Peer(message)) = input else {
        return false;
    };
    matches!(&message.body, PeerBody::Raft(it) if it.is_heartbeat() || it.is_heartbeat_response())
}
