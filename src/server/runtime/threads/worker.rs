//! One worker: its front or replica or both, its inbox, and the turn that moves everything between
//! them.
//!
//! Every wake-up leads to a turn. Connection tasks pass bytes to the front and request a turn; a
//! message from another thread arrives in the inbox, which requests a turn. The turn runs after the
//! tasks that are ready now and sends everything that has accumulated: one proposal to the replica,
//! one message to each other worker, one wake-up to each connection that has something to send.

use super::audit_threads::AuditThreads;
use super::core_share::CoreShare;
use super::job_threads::JobThreads;
use super::senders::ThreadSenders;
use super::ticks::{Tick, Ticks};
use super::watch_turns::WatchTurns;
use crate::logger;
use crate::runtime::async_io::socket;
use crate::runtime::async_io::task::Task;
use crate::runtime::async_io::timer::{WakeAfterPoll, wake_again};
use crate::runtime::channels::messages::{LifecycleEvent, LogTask, WorkerInput};
use crate::runtime::channels::queue::Sender;
use crate::runtime::channels::queue::{Full, Receiver};
use crate::runtime::machine::clock::Clock;
use crate::runtime::network::accept::{self, Accepted, ConnectionLimit};
use crate::runtime::network::access::HttpAccess;
use crate::runtime::network::front_context::FrontContext;
use crate::runtime::network::listen::Listener;
use crate::runtime::network::timed_call::NativeReporter;
use crate::runtime::network::{client_log, serve};
use crate::runtime::observability::log_limit::LogLimit;
use crate::runtime::observability::metrics::{Metrics, WorkerMetrics};
use crate::runtime::observability::slow_requests;
use crate::runtime::peers::{PeerParts, PeerSockets};
use crate::runtime::threads::lone_writer::LoneWriter;
use crate::runtime::threads::replica_link::ReplicaLink;
use quoin_node::front::{Front, FrontConfig, FrontOutput, Notice, Part};
use quoin_node::login::passwords::PasswordJob;
use quoin_node::messages::{FrontId, FrontInput, PeerBody, ReplicaInput, ReplicaOutput};
use quoin_node::replica::Replica;
use quoin_state::limits;
use quoin_storage::disk::PageFile;
use quoin_storage::page::PageRange;
use quoin_storage::tree::{READERS_MAX, TreeHandle};
use quoin_transport::sync::lock;
use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

// Each front has a slot for a reader, and so have the replica, its jobs, the scrub thread, the thread that
// follows the members, and each snapshot for another member.
const _: () = assert!(READERS_MAX >= 2 * limits::FRONTS_MAX as usize);

/// The parts from which a worker is created, on its own thread.
pub struct WorkerParts {
    /// The settings of the front, if the worker has one.
    pub front: Option<FrontConfig>,
    /// The replica and its connections to the other members, if it runs on this worker.
    pub replica: Option<(Replica, PeerParts)>,
    pub tree: TreeHandle,
    /// The rules for HTTP clients.
    pub access: Arc<HttpAccess>,
    /// The counters of the server and of this worker.
    pub metrics: (Arc<Metrics>, Arc<WorkerMetrics>),
    /// The messages from other threads.
    pub inbox: Receiver<WorkerInput>,
    pub senders: ThreadSenders,
    pub helpers: Helpers,
    pub audit: Option<AuditThreads>,
    pub clock: Clock,
    /// Whether its executor never sleeps.
    pub polls: bool,
}

/// The queues of the threads that help the parts of a worker.
pub struct Helpers {
    pub passwords: Option<Sender<PasswordJob>>,
    pub jobs: Option<JobThreads>,
    /// These two load pages.
    pub front: Option<Sender<Vec<PageRange>>>,
    pub replica: Option<Sender<Vec<PageRange>>>,
}

/// A worker; see the module.
pub struct Worker {
    /// The front of this worker, if it has one.
    front: Option<Rc<FrontContext>>,
    replica: ReplicaLink,
    inbox: Receiver<WorkerInput>,
    senders: ThreadSenders,
    helpers: Helpers,
    clock: Clock,
    audit: Option<AuditThreads>,
    /// The tree file, whose size is reported as the size of the store.
    file: Arc<dyn PageFile>,
    metrics: Arc<Metrics>,
    counters: Arc<WorkerMetrics>,
    log_limit: Rc<LogLimit>,
    /// Fronts that must still be notified of a newer root, as soon as their inboxes have room.
    fronts_to_notify: Vec<FrontId>,
    front_output: FrontOutput,
    native_reporter: NativeReporter,
    accept_tasks: Vec<Task>,
    /// How many statuses without local reads the front has processed and not yet confirmed.
    local_reads_ended: u32,
    lone_writer: LoneWriter,
    /// Present if the worker polls.
    core_share: Option<CoreShare>,
    /// Whether this turn has sent an append to the log of a single server, and has no output for any
    /// connection.
    awaits_log: bool,
    ticks: Ticks,
    watch_turns: WatchTurns,
    /// When the replica needs its next turn at the latest.
    replica_due_ns: u64,
    has_stopped: bool,
}

/// Which parts of a worker have more to do after a turn.
struct Unfinished {
    front: bool,
    /// How long the replica can wait for its next turn. `None` means until something arrives, such
    /// as the next clock tick.
    replica: Option<Duration>,
}

impl Worker {
    /// Creates a worker. Must be called on the executor that will run it.
    pub fn new(parts: WorkerParts) -> Worker {
        let (metrics, counters) = parts.metrics;
        let log_limit = Rc::new(LogLimit::default());
        let (replica, peers) = parts.replica.unzip();
        let replica = replica.map(|replica| Rc::new(RefCell::new(replica)));
        let front = parts.front.map(|config| {
            let id = config.front;
            let reader = parts.tree.reader();
            let reader = reader.expect("there are more slots for readers than fronts");
            Rc::new(FrontContext::new(
                id,
                Front::new(config, reader, parts.clock.now_ns()),
                parts.clock,
                parts.access,
                (Arc::clone(&metrics), Arc::clone(&counters)),
                Rc::clone(&log_limit),
                replica.clone(),
            ))
        });
        let replica = match replica.zip(peers) {
            Some((replica, peers)) => ReplicaLink::Local {
                replica,
                outputs: Vec::new(),
                peers: PeerSockets::start(peers.sockets),
                progress: peers.progress,
            },
            None => ReplicaLink::Remote(parts.senders.replica.clone()),
        };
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
            front_output: FrontOutput::default(),
            native_reporter: NativeReporter::default(),
            accept_tasks: Vec::new(),
            local_reads_ended: 0,
            lone_writer: LoneWriter::default(),
            core_share: parts.polls.then(CoreShare::default),
            awaits_log: false,
            ticks: Ticks::default(),
            watch_turns: WatchTurns::default(),
            replica_due_ns: u64::MAX,
            has_stopped: false,
        };
        if let (Some(context), Some(_)) = (&worker.front, &worker.audit) {
            context.front.borrow_mut().enable_audit();
        }
        worker.send_stats();
        worker
    }

    /// Reports the size of the store, which is the tree file plus the dirty pages, the commit index
    /// and the time of day to the front.
    fn send_stats(&self) {
        if let Some(context) = &self.front {
            let input = FrontInput::Time {
                unix_ms: crate::runtime::machine::clock::unix_ms(),
            };
            (context.front.borrow_mut()).step(input, self.clock.now_ns());
        }
        if let (Some(context), Ok(bytes)) = (&self.front, self.file.allocated_bytes()) {
            let replica = self.metrics.replica();
            let input = FrontInput::Stats {
                total_bytes: bytes + replica.dirty_bytes,
                commit_index: replica.commit_index,
            };
            (context.front.borrow_mut()).step(input, self.clock.now_ns());
        }
    }

    /// Runs turns for the life of the executor.
    pub async fn run(mut self) {
        let mut inputs = Vec::new();
        // The executor polls its sockets and the messages of other threads only when no task is
        // ready, or after `limits::PREEMPT_US`. A worker that woke itself would always be ready,
        // and clients would wait for all background work that fits in that time. So the replica's
        // next turn comes after such a poll, and clients wait for one slice of that work.
        let mut next_replica_turn = WakeAfterPoll::default();
        let mut next_tick = WakeAfterPoll::default();
        poll_fn(|cx| {
            if let Some(context) = &self.front
                && context.signal.begin_turn(cx)
            {
                self.ticks.record_activity();
            }
            socket::submit_writes();
            self.inbox.take(&mut inputs);
            let unfinished = self.turn(&mut inputs);
            let tasks_ns = self
                .front
                .as_ref()
                .map_or(u64::MAX, |context| context.tasks.next_due_ns());
            if let Some(at_ns) = self.ticks.end_turn(self.replica_due_ns.min(tasks_ns)) {
                let delay_ns = at_ns.saturating_sub(self.clock.now_ns());
                next_tick.request(cx, Duration::from_nanos(delay_ns));
            }
            match unfinished.replica {
                Some(delay) => next_replica_turn.request(cx, delay),
                None => next_replica_turn.cancel(),
            }
            let is_idle = !unfinished.front && unfinished.replica.is_none();
            if std::mem::take(&mut self.awaits_log) && is_idle && self.core_share.is_none() {
                self.lone_writer.wait(&self.inbox, &mut inputs);
            }
            let has_inputs = self.inbox.poll_take(cx, &mut inputs).is_ready() || !inputs.is_empty();
            if has_inputs || unfinished.front {
                wake_again(cx);
            }
            Poll::<()>::Pending
        })
        .await;
    }

    /// Processes the inputs and passes on everything that has accumulated. Returns whether another
    /// turn has to follow, and for which part.
    fn turn(&mut self, inputs: &mut Vec<WorkerInput>) -> Unfinished {
        let now_ns = self.clock.now_ns();
        for input in inputs.drain(..) {
            self.handle(input, now_ns);
        }
        let tick = self.ticks.begin_turn(now_ns);
        if let Some(tick) = &tick {
            self.tick(tick, now_ns);
        }
        if self.watch_turns.take(self.has_undelivered_events(), now_ns) {
            self.counters.watch_turns.add(1);
            self.end_front_turn(now_ns);
            self.begin_loads();
            return Unfinished {
                front: true,
                replica: None,
            };
        }
        self.send_requests(now_ns);
        let replica = self.run_replica(now_ns);
        let front = self.end_front_turn(now_ns);
        self.begin_loads();
        self.report_stopped();
        Unfinished { front, replica }
    }

    fn has_undelivered_events(&self) -> bool {
        let context = self.front.as_ref();
        context.is_some_and(|context| context.front.borrow().has_undelivered_events())
    }

    /// Asks for the pages that the work of this turn has found missing.
    fn begin_loads(&self) {
        if let (Some(context), Some(loader)) = (&self.front, &self.helpers.front)
            && let Some(pages) = context.front.borrow_mut().begin_load()
        {
            loader.send(pages);
        }
        if let (ReplicaLink::Local { replica, .. }, Some(loader)) =
            (&self.replica, &self.helpers.replica)
            && let Some(pages) = replica.borrow_mut().begin_load()
        {
            loader.send(pages);
        }
    }

    fn handle(&mut self, input: WorkerInput, now_ns: u64) {
        if !is_heartbeat(&input) {
            self.ticks.record_activity();
        }
        match input {
            WorkerInput::Replica(input) => {
                self.watch_turns.earn(input.write_bytes());
                self.replica.send(input, now_ns);
            }
            WorkerInput::Front(input) => self.step_front(input, now_ns),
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
        let connection_limit = ConnectionLimit::new(self.senders.fronts.len());
        let connection_limit =
            Rc::new(connection_limit.expect("the number of open files was readable at startup"));
        let fronts = self.senders.fronts.clone();
        let context = Rc::clone(self.own_front());
        let assign = move |front: usize, accepted: Accepted| {
            if front == usize::from(context.id.0) {
                return serve::serve(&context, accepted);
            }
            let sent = fronts[front].try_send(WorkerInput::Connection(accepted));
            if let Err(Full(WorkerInput::Connection(accepted))) = sent {
                // A front whose inbox is full gets no new connections.
                accepted.stream.close();
            }
        };
        let fronts = self.senders.fronts.len();
        self.accept_tasks = listeners
            .into_iter()
            .map(|listener| {
                let assign = assign.clone();
                accept::accept(listener, fronts, &connection_limit, &self.log_limit, assign)
            })
            .collect();
    }

    fn step_front(&mut self, input: FrontInput, now_ns: u64) {
        if matches!(input, FrontInput::RaftStatus(status) if !status.local_reads) {
            self.local_reads_ended += 1;
        }
        if matches!(input, FrontInput::Defragmented { .. }) {
            self.send_stats();
        }
        self.own_front().front.borrow_mut().step(input, now_ns);
    }

    /// Sends the front's writes and other requests to the replica.
    fn send_requests(&mut self, now_ns: u64) {
        let Some(context) = &self.front else {
            return;
        };
        let mut front = context.front.borrow_mut();
        front.begin_turn(now_ns);
        // While the replica's inbox is full, the front keeps its messages, and `local_reads_ended`
        // counts the confirmations that are due.
        while self.local_reads_ended > 0 && self.replica.has_capacity() {
            self.local_reads_ended -= 1;
            let ended = ReplicaInput::LocalReadsEnded { front: context.id };
            self.replica.send(ended, now_ns);
        }
        while self.replica.has_capacity()
            && let Some(message) = front.take_message()
        {
            self.watch_turns.earn(message.write_bytes());
            self.replica.send(message, now_ns);
        }
    }

    /// Runs a turn of the replica, if it runs on this worker, and carries out its outputs. Returns
    /// how long it can wait for the next turn; see [`Unfinished`].
    fn run_replica(&mut self, now_ns: u64) -> Option<Duration> {
        let ReplicaLink::Local {
            replica, outputs, ..
        } = &mut self.replica
        else {
            return None;
        };
        let (replica, mut outputs) = (Rc::clone(replica), std::mem::take(outputs));
        self.notify_published();
        let (began_ns, before) = (self.clock.now_ns(), replica.borrow().purge_counts());
        replica.borrow_mut().begin_turn(now_ns, &mut outputs);
        let has_ordered = !outputs.is_empty();
        self.send_outputs(&mut outputs, now_ns);
        let next = replica.borrow_mut().end_turn(now_ns, &mut outputs);
        if let Some(audit) = &self.audit {
            audit.send_changes(&mut replica.borrow_mut());
        }
        if has_ordered || next.now || !outputs.is_empty() {
            let took_ns = self.clock.now_ns().saturating_sub(began_ns);
            self.record_turn(took_ns, replica.borrow().costliest_request());
        }
        let purge = replica.borrow().purge_counts();
        if purge.slices != before.slices {
            let is_last = purge.completed != before.completed;
            lock(&self.metrics.purges).record_turn(began_ns, self.clock.now_ns(), is_last);
        }
        self.send_outputs(&mut outputs, now_ns);
        if let ReplicaLink::Local { outputs: empty, .. } = &mut self.replica {
            // Keeps the memory for the next turn.
            *empty = outputs;
        }
        self.replica_due_ns = next.at_ns;
        let wait_ns = if next.now {
            Some(0)
        } else {
            next.timer_ns.map(|at_ns| at_ns.saturating_sub(now_ns))
        };
        wait_ns.map(Duration::from_nanos)
    }

    /// Sends the outputs of the replica to their recipients.
    fn send_outputs(&mut self, outputs: &mut Vec<ReplicaOutput>, now_ns: u64) {
        // A write waits longest for the other members, so their messages leave first.
        self.send_to_peers(outputs);
        for output in outputs.drain(..) {
            match output {
                // The replica bounds the number of appends, see `limits::LOG_QUEUE_REQUESTS`.
                ReplicaOutput::Append(request) => {
                    self.senders.log.send(LogTask::Append(request));
                    let activity = self.front.as_ref().map_or(0, |context| context.activity());
                    self.lone_writer.appended(activity);
                    // In a cluster, the write also waits for sockets, which that wait does not serve.
                    self.awaits_log = self.replica.is_alone();
                }
                ReplicaOutput::TruncateLog { index, retention } => {
                    let task = LogTask::Truncate { index, retention };
                    self.senders.log.send(task)
                }
                ReplicaOutput::ReadLog { first } => self.senders.log.send(LogTask::Read(first)),
                ReplicaOutput::Checkpoint(job) => self.senders.checkpoint.send(job),
                ReplicaOutput::Job(job) => (self.helpers.jobs.as_ref())
                    .expect("the replica's worker has them")
                    .send(job),
                ReplicaOutput::Front(id, input) => self.send_to_front(id, input, now_ns),
                ReplicaOutput::Peer(_) => unreachable!("these messages were sent first"),
                ReplicaOutput::Ready => self.senders.events.send(LifecycleEvent::Ready),
                ReplicaOutput::Drained => self.senders.events.send(LifecycleEvent::Drained),
                ReplicaOutput::Damage(what) => {
                    self.metrics.has_damaged_read.store(true, Ordering::Relaxed);
                    if self.log_limit.may_log() {
                        crate::log_error!(
                            "a write or the purge found damaged data: {what} \
                             (quoin explain 'The data is damaged')"
                        );
                    }
                }
                ReplicaOutput::Fatal(fatal) if fatal.is_damage() => {
                    self.senders
                        .events
                        .send(LifecycleEvent::Damaged(fatal.to_string()));
                }
                ReplicaOutput::Fatal(fatal) => {
                    logger::fatal(format_args!("the server cannot continue: {fatal}"))
                }
            }
        }
    }

    /// Takes the messages for other members out of the outputs of the replica, and sends them.
    fn send_to_peers(&self, outputs: &mut Vec<ReplicaOutput>) {
        let ReplicaLink::Local { peers, .. } = &self.replica else {
            return;
        };
        let for_peers = outputs.extract_if(.., |output| matches!(output, ReplicaOutput::Peer(_)));
        peers.send(for_peers.filter_map(|output| match output {
            ReplicaOutput::Peer(message) => Some(*message),
            _ => None,
        }));
    }

    /// Records the duration of a turn of the replica; `request` is the most expensive command that
    /// it applied.
    fn record_turn(&self, took_ns: u64, request: &str) {
        self.counters.replica_turns.record(took_ns);
        let expected_ns = self.metrics.settings.slow_turn_ns;
        if took_ns <= expected_ns {
            return;
        }
        self.counters.slow_turns.add(1);
        if !self.log_limit.may_log() {
            return;
        }
        match request {
            "" => crate::log_warn!(
                "maintenance of the store took {} ms, longer than --warning-apply-duration",
                took_ns / 1_000_000
            ),
            request => slow_requests::warn_slow_apply(
                took_ns,
                expected_ns,
                ("", request, ""),
                &[(Part::Apply, took_ns)],
            ),
        }
    }

    fn send_to_front(&mut self, id: FrontId, mut input: FrontInput, now_ns: u64) {
        if let FrontInput::Replies(replies) = &mut input {
            replies.applied_ns = self.clock.now_ns();
        }
        if let (FrontInput::Defragmented { .. }, ReplicaLink::Local { replica, .. }) =
            (&input, &self.replica)
        {
            // The size in the status includes the dirty pages, whose number is from the last tick.
            self.counters.publish_replica(replica.borrow().counts());
        }
        if self.front.as_ref().is_some_and(|own| own.id == id) {
            return self.step_front(input, now_ns);
        }
        let inbox = &self.senders.fronts[usize::from(id.0)];
        if matches!(input, FrontInput::Published) && !inbox.has_capacity() {
            // Only responses may enter a full inbox. This notice is sent later, once for all roots
            // that are published until then.
            self.fronts_to_notify.push(id);
            return;
        }
        // Responses always fit, and the replica limits the total size of the pairs in them.
        inbox.send(WorkerInput::Front(input));
    }

    /// Notifies the fronts that had no room for the notice of a newer root.
    fn notify_published(&mut self) {
        if self.fronts_to_notify.is_empty() {
            return;
        }
        self.fronts_to_notify.sort_unstable();
        self.fronts_to_notify.dedup();
        let inboxes = &self.senders.fronts;
        self.fronts_to_notify.retain(|id| {
            let inbox = &inboxes[usize::from(id.0)];
            let has_capacity = inbox.has_capacity();
            if has_capacity {
                inbox.send(WorkerInput::Front(FrontInput::Published));
            }
            !has_capacity
        });
    }

    /// Sends watches the events that this turn has published, wakes the connections that can send or
    /// read again, and logs the front's notices. Returns whether the front has more to do.
    fn end_front_turn(&mut self, now_ns: u64) -> bool {
        let Some(context) = &self.front else {
            return false;
        };
        let (mut front, output) = (context.front.borrow_mut(), &mut self.front_output);
        if let (Some(job), Some(passwords)) = (front.begin_password(), &self.helpers.passwords) {
            passwords.send(job);
        }
        front.end_turn(now_ns, output);
        if let Some(audit) = &self.audit {
            audit.serve_front(context.id, &mut front);
        }
        if let Some(since_ns) = output.delivered_since_ns {
            let took_ns = self.clock.now_ns().saturating_sub(since_ns);
            self.counters.watch_latency.record(took_ns);
        }
        for waited_ns in output.write_waits_ns.drain(..) {
            self.counters.write_latency.record(waited_ns);
        }
        self.native_reporter.report(context, &mut output.timed);
        self.awaits_log &= output.changed.is_empty();
        for id in output.changed.drain(..) {
            context.tasks.wake(id.slot());
        }
        for notice in output.notices.drain(..) {
            if matches!(notice, Notice::Corrupt(_)) {
                self.metrics.has_damaged_read.store(true, Ordering::Relaxed);
            }
            if self.log_limit.may_log() {
                client_log::log_notice(&notice, |id| context.client(id));
            }
        }
        // `wake_busy` must run in any case, so it comes first.
        context.tasks.wake_busy() | front.has_work() | front.has_password_work()
    }

    fn report_stopped(&mut self) {
        if let Some(context) = &self.front
            && !self.has_stopped
            && context.has_stopped()
        {
            self.has_stopped = true;
            self.senders.events.send(LifecycleEvent::FrontStopped);
        }
    }

    fn tick(&mut self, tick: &Tick, now_ns: u64) {
        self.counters.tick_delay.record(tick.late_ns);
        if tick.late_ns > limits::LATE_TICK_MS * 1_000_000 {
            crate::log_warn!(
                "a worker's event loop stood still for {} ms (quoin explain 'Slow responses')",
                tick.late_ns / 1_000_000 + limits::TICK_MS
            );
        }
        if tick.begins_second {
            self.log_limit.begin_second();
            self.send_stats();
            if let Some(share) = &mut self.core_share {
                share.review(now_ns);
            }
        }
        if let Some(context) = &self.front {
            if tick.begins_second {
                let lag = context.front.borrow_mut().take_watch_lag();
                self.watch_turns.review(lag);
            }
            context.tasks.tick(now_ns);
            context.publish_front();
            context.publish_prefixes();
            context.front.borrow_mut().step(FrontInput::Tick, now_ns);
        }
        if let ReplicaLink::Local {
            replica,
            peers,
            progress,
            ..
        } = &mut self.replica
        {
            peers.review(now_ns);
            let counts = replica.borrow().counts();
            if counts.times_given_way > self.counters.replica().times_given_way {
                crate::log_warn!(
                    "this member gives up its leadership, because its entries reach no majority \
                     (quoin explain 'A link between members fails')"
                );
            }
            if counts.slows_writers && !self.counters.replica().slows_writers {
                crate::log_info!("this leader slows its writers, so that a voter can catch up");
            }
            self.counters.publish_replica(counts);
            progress.update(&counts);
            self.replica.send(ReplicaInput::Tick, now_ns);
        }
    }
}

/// Returns whether an input is a heartbeat or the response to one, which an idle cluster sends, too.
fn is_heartbeat(input: &WorkerInput) -> bool {
    let WorkerInput::Replica(ReplicaInput::Peer(message)) = input else {
        return false;
    };
    matches!(&message.body, PeerBody::Raft(it) if it.is_heartbeat() || it.is_heartbeat_response())
}
