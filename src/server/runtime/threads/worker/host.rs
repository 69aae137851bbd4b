//! Connects the turn of a worker with the other threads, the other members and the clock.

use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::machine::clock::{self, Clock};
use crate::runtime::network::front_context::FrontContext;
use crate::runtime::network::timed_call::NativeReporter;
use crate::runtime::observability::log_limit::LogLimit;
use crate::runtime::observability::metrics::{Metrics, WorkerMetrics};
use crate::runtime::peers::{PeerSockets, ProgressSignal};
use crate::runtime::threads::audit_threads::AuditThreads;
use crate::runtime::threads::core_share::CoreShare;
use crate::runtime::threads::helper_pools::HelperPools;
use crate::runtime::threads::job_threads::JobThreads;
use crate::runtime::threads::senders::ThreadSenders;
use quoin_front::{Front, FrontOutput};
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage};
use quoin_replica::Replica;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_replica::peer::message::PeerMessage;
use quoin_storage::disk::PageFile;
use quoin_storage::page::PageRange;
use quoin_worker::{Host, ReplicaTurn, Tick};
use std::rc::Rc;
use std::sync::Arc;

/// What a turn reaches. The worker is borrowed meanwhile, so nothing here may call [`FrontContext::front`].
pub struct WorkerHost {
    /// The connections of the front, if the worker has one.
    pub front: Option<Rc<FrontContext>>,
    /// Present if the replica runs on this worker.
    pub replica: Option<ReplicaIo>,
    pub senders: ThreadSenders,
    pub helpers: HelperPools,
    pub audit: Option<AuditThreads>,
    pub clock: Clock,
    /// The tree file, whose size is reported as the size of the store.
    pub file: Arc<dyn PageFile>,
    pub metrics: Arc<Metrics>,
    pub counters: Arc<WorkerMetrics>,
    pub log_limit: Rc<LogLimit>,
    pub native_reporter: NativeReporter,
    /// Whether the executor never sleeps.
    pub polls: bool,
    pub core_share: CoreShare,
}

/// What only the replica sends to.
pub struct ReplicaIo {
    /// The connections to the other members.
    pub peers: Rc<PeerSockets>,
    pub progress: ProgressSignal,
    pub jobs: JobThreads,
}

impl WorkerHost {
    pub fn front(&self) -> &Rc<FrontContext> {
        let front = self.front.as_ref();
        front.expect("messages for a front are sent to a worker that has one")
    }

    pub fn replica(&self) -> &ReplicaIo {
        let replica = self.replica.as_ref();
        replica.expect("the replica runs on this worker")
    }
}

impl Host for WorkerHost {
    fn now_ns(&self) -> u64 {
        self.clock.now_ns()
    }

    fn try_send_to_replica(&mut self, message: FrontMessage) -> Result<(), FrontMessage> {
        let inbox = &self.senders.replica;
        if !inbox.has_capacity() {
            return Err(message);
        }
        let input = ReplicaInput::from(message);
        let bytes = input.write_bytes();
        inbox.send_sized(WorkerInput::Replica(input), bytes);
        Ok(())
    }

    fn try_notify_front(&mut self, front: FrontId, notice: FrontInput) -> bool {
        let inbox = self.senders.front(front);
        inbox.try_send(WorkerInput::Front(notice)).is_ok()
    }

    fn respond_to_front(&mut self, front: FrontId, response: FrontInput) {
        self.senders.front(front).send(WorkerInput::Front(response));
    }

    fn send_to_peers(&mut self, messages: impl Iterator<Item = PeerMessage>, replica: &Replica) {
        // A lone writer would wait for the wake-up of the pool's thread, and the worker has nothing else to do.
        let is_busy = replica.writes_in_flight() > 1;
        let pool = self.helpers.senders.as_ref().filter(|_| is_busy);
        self.replica().peers.send(messages, pool);
    }

    fn load_for_replica(&mut self, pages: Vec<PageRange>) {
        self.helpers
            .load_for_replica(pages, self.senders.replica.clone());
    }

    #[inline]
    fn carry_out_for_replica(&mut self, output: ReplicaOutput) {
        self.send_replica_output(output);
    }

    #[inline]
    fn carry_out_for_front(&mut self, output: FrontOutput, front: &mut Front, now_ns: u64) {
        self.send_front_output(output, front, now_ns);
    }

    fn record_replica_turn(&mut self, turn: &ReplicaTurn, replica: &mut Replica) {
        if let Some(audit) = &self.audit {
            audit.send_changes(replica);
        }
        if turn.has_worked {
            self.record_duration(turn.began_ns, replica);
        }
        self.record_purge(turn.began_ns, turn.purge_before, replica.purge_counts());
    }

    fn publish_counts(&mut self, replica: &Replica) {
        self.publish_replica(replica.counts());
    }

    fn measurements(&self) -> impl Iterator<Item = FrontInput> {
        let time = FrontInput::Time {
            unix_ms: clock::unix_ms(),
        };
        let stats = self.file.allocated_bytes().map(|file_bytes| {
            let replica = self.metrics.replica();
            FrontInput::Stats {
                total_bytes: file_bytes + replica.dirty_bytes,
                commit_index: replica.commit_index,
            }
        });
        std::iter::once(time).chain(stats)
    }

    fn tick(&mut self, tick: &Tick, front: Option<&mut Front>, now_ns: u64) {
        self.record_lateness(tick.late_ns);
        if tick.begins_second {
            self.begin_second(now_ns);
        }
        if let Some((context, front)) = self.front.as_ref().zip(front) {
            context.tasks.tick(now_ns);
            self.counters.publish_front(front.counts());
            context.publish_prefixes(front);
        }
        if let Some(replica) = &self.replica {
            replica.peers.review(now_ns);
        }
    }
}
