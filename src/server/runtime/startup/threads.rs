//! Starts all threads of a server, and connects them with queues.

use crate::runtime::async_io::executor::IdleExecutor;
use crate::runtime::audit::queue::AuditQueue;
use crate::runtime::channels::messages::{CheckpointJob, LifecycleEvent, LogTask, WorkerInput};
use crate::runtime::channels::queue::{self, QueueBounds, Receiver, Sender};
use crate::runtime::machine::background_io::BackgroundIo;
use crate::runtime::machine::clock::Clock;
use crate::runtime::machine::cores::ThreadRole;
use crate::runtime::machine::spawn::start_thread;
use crate::runtime::machine::{bus_errors, os};
use crate::runtime::observability::metrics::Metrics;
use crate::runtime::observability::notify;
use crate::runtime::observability::tracing::exporter;
use crate::runtime::peers::{self, Links, LocalMember, PeerParts, PeerSettings};
use crate::runtime::startup::Node;
use crate::runtime::startup::cpu_layout::CpuLayout;
use crate::runtime::threads::audit_threads::AuditThreads;
use crate::runtime::threads::checkpoint_thread::CheckpointThread;
use crate::runtime::threads::helper_pools::HelperPools;
use crate::runtime::threads::job_threads::JobThreads;
use crate::runtime::threads::log_jobs_thread::LogJobsThread;
use crate::runtime::threads::log_thread::{LogGate, LogReporter, LogThread};
use crate::runtime::threads::scrub_thread::ScrubThread;
use crate::runtime::threads::senders::ThreadSenders;
use crate::runtime::threads::worker::{EventLoop, ReplicaParts, WorkerParts};
use quoin_data::start_error::StartError;
use quoin_front::FrontConfig;
use quoin_node_base::messages::FrontId;
use quoin_replica::Replica;
use quoin_state::limits;
use quoin_storage::disk::Disk;
use quoin_storage::log::LogWriter;
use quoin_storage::tree::TreeHandle;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// Bytes of writes queued for the replica, besides those in flight. At this limit the fronts hold
/// back further writes.
const QUEUE_BYTES: usize = 64 * limits::MIB;
/// New links and connections that wait for the replica's worker; at this limit their threads wait.
const QUEUE_LINK_EVENTS: usize = 256;
/// Messages queued for the main thread: a few from each worker.
const QUEUE_EVENTS: usize = 4 * limits::FRONTS_MAX as usize;
/// Like [`limits::SLICE_NS`], for workers. When a thread wakes, the kernel runs it at once if its slice is shorter
/// than that of the running thread. So the log's write begins before the worker's turn has ended.
const WORKER_SLICE_NS: u64 = 2 * limits::SLICE_NS;

/// The running threads, as the main thread uses them.
pub struct RunningThreads {
    pub events: Receiver<LifecycleEvent>,
    /// The other end of that queue.
    pub event_sender: Sender<LifecycleEvent>,
    /// The worker of the replica.
    pub replica: Sender<WorkerInput>,
    /// The workers of the fronts, by number.
    pub fronts: Vec<Sender<WorkerInput>>,
    pub local: Arc<LocalMember>,
    /// The directory of the store.
    pub disk: Arc<dyn Disk>,
    pub audit: Option<Arc<AuditQueue>>,
    pub log_gate: LogGate,
    /// Whether the state is `auto`.
    pub manages_itself: bool,
    pub metrics: Arc<Metrics>,
}

/// The receiving ends of the queues.
struct Receivers {
    events: Receiver<LifecycleEvent>,
    log: Receiver<LogTask>,
    checkpoints: Receiver<Box<CheckpointJob>>,
}

/// A worker's inbox: both ends of its queue.
type Inbox = (Sender<WorkerInput>, Receiver<WorkerInput>);

/// Starts the threads; `executors` are those of the workers, in their order.
pub fn start(
    node: Node,
    layout: CpuLayout,
    executors: Vec<IdleExecutor>,
    clock: Clock,
) -> Result<RunningThreads, StartError> {
    let inboxes: Vec<Inbox> = executors.iter().map(|_| create_inbox()).collect();
    let cores = layout.placement.workers.iter().copied();
    let metrics = Arc::new(Metrics::new(cores, node.metrics));
    notify::follow_leader(&metrics);
    let disk = Arc::clone(&node.peers.disk);
    let manages_itself = node.peers.manages_itself;
    let (senders, receivers) = create_queues(&inboxes);
    forward_signals(senders.events.clone())?;
    let starter = Starter {
        tree: &node.tree,
        senders: &senders,
        layout: &layout,
        metrics: &metrics,
        io: BackgroundIo::new(clock),
    };
    let (peers, links) = starter.start_peers(node.peers)?;
    let local = Arc::clone(&links.local);
    start_exporter(&metrics, clock)?;
    let log_gate = starter.start_log(node.log, receivers.log)?;
    let start_audit = |writer| AuditThreads::start(writer, &senders.fronts);
    let audit = node.audit.map(start_audit).transpose()?;
    let records = audit.as_ref().map(|audit| Arc::clone(&audit.records));
    let history_choices = node.plan.start(links, records.clone())?;
    starter.start_tree_threads(receivers.checkpoints, records.clone())?;
    let mut replica = Some(starter.equip_replica(node.replica, peers, clock)?);
    let helpers = HelperPools::start(layout.counts, &node.tree, &metrics)?;
    let mut front_ids = (0..).map(FrontId);
    for ((counters, (_, inbox)), executor) in metrics.workers.iter().zip(inboxes).zip(executors) {
        let has_front = replica.is_none() || layout.counts.fronts == 0;
        let front = if has_front { front_ids.next() } else { None };
        let parts = WorkerParts {
            helpers: helpers.clone(),
            history_choices: history_choices.clone(),
            front: front.map(|front| FrontConfig {
                front,
                has_own_worker: replica.is_none(),
                ..node.front.clone()
            }),
            replica: replica.take(),
            tree: node.tree.clone(),
            access: Arc::clone(&node.access),
            metrics: (Arc::clone(&metrics), Arc::clone(counters)),
            inbox,
            senders: senders.clone(),
            audit: audit.clone(),
            clock,
            polls: layout.polls,
        };
        start_worker(executor, parts);
    }
    layout.follow_cpuset()?;
    Ok(RunningThreads {
        events: receivers.events,
        event_sender: senders.events,
        replica: senders.replica,
        fronts: senders.fronts,
        local,
        disk,
        audit: records,
        log_gate,
        manages_itself,
        metrics,
    })
}

fn start_exporter(metrics: &Metrics, clock: Clock) -> Result<(), StartError> {
    let queue = Arc::clone(&metrics.settings.traces);
    if queue.settings.is_enabled {
        start_thread("quoin-traces", ThreadRole::Background, move || {
            exporter::run(&queue, clock)
        })
    } else {
        Ok(())
    }
}

fn create_inbox() -> Inbox {
    queue::bounded(QueueBounds {
        requests: limits::QUEUE_MESSAGES,
        bytes: QUEUE_BYTES,
        replies: limits::QUEUE_REPLIES,
    })
}

/// Creates all queues except the inboxes of the workers and that of the connections between members.
fn create_queues(inboxes: &[Inbox]) -> (ThreadSenders, Receivers) {
    let (event_sender, events) = queue::bounded(QueueBounds::items(QUEUE_EVENTS, QUEUE_EVENTS));
    let (log_sender, log) = queue::bounded(QueueBounds::items(
        limits::LOG_QUEUE_REQUESTS,
        limits::LOG_QUEUE_REQUESTS,
    ));
    // One checkpoint is written at a time.
    let (checkpoint_sender, checkpoints) = queue::bounded(QueueBounds::items(0, 1));
    // The replica's worker has a front only if it is the only worker.
    let fronts = inboxes.iter().skip(usize::from(inboxes.len() > 1));
    let senders = ThreadSenders {
        log: log_sender,
        checkpoint: checkpoint_sender,
        // The first worker runs the replica.
        replica: inboxes[0].0.clone(),
        fronts: fronts.map(|(sender, _)| sender.clone()).collect(),
        events: event_sender,
    };
    let receivers = Receivers {
        events,
        log,
        checkpoints,
    };
    (senders, receivers)
}

/// Starts a worker on the executor that runs its event loop and the tasks of its connections.
fn start_worker(executor: IdleExecutor, parts: WorkerParts) {
    executor.run(move || async move {
        os::prefer_short_slices(WORKER_SLICE_NS);
        EventLoop::new(parts).run().await;
    });
}

/// Starts the threads that serve the workers.
struct Starter<'s> {
    tree: &'s TreeHandle,
    senders: &'s ThreadSenders,
    layout: &'s CpuLayout,
    metrics: &'s Arc<Metrics>,
    io: BackgroundIo,
}

impl Starter<'_> {
    /// Gives the replica its reader, and starts the threads for its jobs.
    fn equip_replica(
        &self,
        mut replica: Replica,
        peers: PeerParts,
        clock: Clock,
    ) -> Result<ReplicaParts, StartError> {
        replica.probe_with(self.tree.reader().expect("the first readers have slots"));
        let count = self.layout.counts.jobs;
        let jobs = JobThreads::start(count, self.tree, &self.senders.replica, self.metrics, clock)?;
        Ok(ReplicaParts {
            replica,
            peers,
            jobs,
        })
    }

    /// Starts the threads that open connections to the other members.
    fn start_peers(&self, settings: PeerSettings) -> Result<(PeerParts, Arc<Links>), StartError> {
        let (sockets, link_events) = queue::bounded(QueueBounds::items(QUEUE_LINK_EVENTS, 0));
        let process = peers::Process {
            tree: self.tree.clone(),
            replica: self.senders.replica.clone(),
            sockets,
            events: self.senders.events.clone(),
            metrics: Arc::clone(self.metrics),
            io: self.io.clone(),
        };
        peers::start(settings, process, link_events)
    }

    /// Starts the log thread, and its helper.
    fn start_log(
        &self,
        writer: LogWriter,
        tasks: Receiver<LogTask>,
    ) -> Result<LogGate, StartError> {
        // At most one segment is created at a time, and at most one read runs.
        let (job_sender, jobs) = queue::bounded(QueueBounds::items(0, 2));
        let replica = self.senders.replica.clone();
        let segment_bytes_used = Arc::new(AtomicU64::new(0));
        let used = Arc::clone(&segment_bytes_used);
        let has_own_core = self.layout.placement.has_own_log_core();
        let reporter = LogReporter::new(
            replica,
            Arc::clone(self.metrics),
            self.io.clone(),
            has_own_core,
        );
        let tasks = tasks.polling(self.layout.log_polls());
        let thread = LogThread::new(writer, tasks, job_sender, used, reporter);
        let gate = LogGate::default();
        let own_gate = gate.clone();
        start_thread("quoin-log", ThreadRole::Log, move || {
            os::prefer_short_slices(limits::SLICE_NS);
            thread.run(&own_gate);
        })?;
        let thread = LogJobsThread {
            jobs,
            log: self.senders.log.clone(),
            replica: self.senders.replica.clone(),
            segment_bytes_used,
            io: self.io.clone(),
        };
        start_thread("quoin-segments", ThreadRole::Background, move || {
            thread.run();
        })?;
        Ok(gate)
    }

    /// Starts the threads that write, measure and check the tree file.
    fn start_tree_threads(
        &self,
        jobs: Receiver<Box<CheckpointJob>>,
        audit: Option<Arc<AuditQueue>>,
    ) -> Result<(), StartError> {
        let thread = CheckpointThread {
            jobs,
            audit,
            tree: self.tree.clone(),
            replica: self.senders.replica.clone(),
            metrics: Arc::clone(self.metrics),
            io: self.io.clone(),
        };
        start_thread("quoin-checkpt", ThreadRole::Background, move || {
            thread.run();
        })?;
        let monitor = Arc::clone(&self.metrics.settings.disk);
        start_thread("quoin-space", ThreadRole::Background, move || monitor.run())?;
        let thread = ScrubThread {
            reader: self.tree.reader().expect("the first readers have slots"),
            metrics: Arc::clone(self.metrics),
            io: self.io.clone(),
        };
        start_thread("quoin-scrub", ThreadRole::Background, move || {
            thread.run();
        })
    }
}

/// Forwards the signals that ask the process to stop, or report an unreadable sector, to the main thread.
fn forward_signals(events: Sender<LifecycleEvent>) -> Result<(), StartError> {
    let failed = StartError::system("signals cannot be watched");
    let mut signals = Signals::new([SIGTERM, SIGINT, bus_errors::NOTICE]).map_err(failed)?;
    start_thread("quoin-signals", ThreadRole::Other, move || {
        for signal in signals.forever() {
            let event = match signal {
                bus_errors::NOTICE => bus_errors::failure().map(LifecycleEvent::Damaged),
                _ => Some(LifecycleEvent::Signal(signal)),
            };
            // If the queue is full, enough signals are waiting.
            let _ = event.map(|event| events.try_send(event));
        }
    })
}
