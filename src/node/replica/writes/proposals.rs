//! The writes of this member's fronts, from their arrival until they are applied. A follower
//! forwards them to the leader, where they are treated like those of its own fronts.
//!
//! The writes are bounded in number and size, and admitted only if there is space for them: see
//! [`space`].
//!
//! When the leader changes, the next leader may have the proposed writes in its log, or not. So
//! they wait until this member applies an entry of a newer term. Terms never decrease in the log,
//! so writes of an older term that are not applied by then never will be. Only then does this
//! member propose them again, or forward them to the next leader. Later writes wait meanwhile,
//! because the writes of a connection must keep their order.
//!
//! After a client has given up on a write, it may write something newer through another member,
//! which the lost write must not replace. So a batch is repeated only within an election timeout,
//! which is enough when a leader hands over its role, and only if no client has given up on one of
//! its writes. Otherwise, and if a later write has overtaken a lost one, the clients receive
//! [`Error::LeaderChanged`].
//!
//! A batch that a connection may have lost is repeated to the same leader for as long as its clients
//! wait. That is no later than a stalled connection could deliver it.

mod space;

use super::forwarding::{self, ForwardedBatches, Verdict};
use super::in_flight::{InFlightBatch, InFlightBatches, ProposedBatch};
use super::pacing::Pacing;
use super::times::WriteTimes;
use crate::applier::Applier;
use crate::config::ReplicaConfig;
use crate::consensus::{ProposeError, RaftCore};
use crate::fatal::Fatal;
use crate::peer::message::{ForwardedWrites, PeerBody, RefusedWrites};
use crate::space::estimator::SpaceEstimator;
use crate::space::no_space_alarm::NoSpaceAlarm;
use quoin_node_base::messages::FrontId;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::Error;
use quoin_state::command::{Batch, BatchId, Command, EncodedBatch, Incarnation};
use quoin_state::limits;
use std::collections::BTreeSet;

/// What happens if the reserve has not enough space for the next batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum SpaceWait {
    /// There is enough space, as far as is known.
    #[default]
    Off,
    /// The batch waits for a checkpoint, which may make space for it.
    Checkpoint,
    /// The checkpoint has ended: commands that still do not fit are refused.
    Done,
}

/// The part of the reserve that a log entry holds for its large changes.
#[derive(Debug)]
struct LargeEntry {
    index: u64,
    /// What they may need, without the part that is proportional to the size of the batch.
    bytes: u64,
}

/// The refusal of a command, until it is sent.
#[derive(Debug)]
struct Refusal {
    front: FrontId,
    waiter: u64,
    revision: i64,
    error: Error,
}

/// The fronts' writes that are not applied yet. In the methods, `log_full` says
/// that the log has no space for more data.
#[derive(Debug)]
pub struct Proposals {
    incarnation: Incarnation,
    in_flight: InFlightBatches,
    pub times: WriteTimes,
    pub pacing: Pacing,
    space_wait: SpaceWait,
    /// Whether the extra part of the reserve is for the large changes of clients. Otherwise it is
    /// for the expiry of a lease.
    owns_extra_reserve: bool,
    space_estimator: SpaceEstimator,
    /// The entries in the log that have large changes and are not applied yet.
    large_entries: Vec<LargeEntry>,
    /// The length of the longest command in the log, in bytes: later puts may keep the value that
    /// it writes. Starts again at 0 when every command in the log has been applied.
    longest_command: usize,
    pub no_space_alarm: NoSpaceAlarm,
    /// Commands that were refused for lack of space. Their clients receive the refusal
    /// after the alarm has been raised.
    refusals: Vec<Refusal>,
    /// The number of commands refused before they reached the log.
    refused: u64,
    /// The writes that other members have forwarded to this member.
    forwarded: ForwardedBatches,
    /// The replica's messages to other members, with their recipients; not only those about writes.
    pub messages: Vec<(u64, PeerBody)>,
}

impl Proposals {
    pub fn new(config: &ReplicaConfig) -> Proposals {
        Proposals {
            incarnation: config.incarnation,
            in_flight: InFlightBatches::new(config.in_flight_bytes, limits::COMMANDS_IN_FLIGHT),
            times: WriteTimes::default(),
            pacing: Pacing::new(config),
            space_wait: SpaceWait::Off,
            owns_extra_reserve: false,
            space_estimator: SpaceEstimator::default(),
            large_entries: Vec::new(),
            longest_command: 0,
            no_space_alarm: NoSpaceAlarm::default(),
            refusals: Vec::new(),
            refused: 0,
            forwarded: ForwardedBatches::default(),
            messages: Vec::new(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns the number of accepted commands that are not yet applied.
    pub fn commands(&self) -> usize {
        self.in_flight.commands()
    }

    /// Returns the number of commands refused since the start.
    pub fn refused(&self) -> u64 {
        self.refused
    }

    /// Accepts a front's batch, or refuses it. `lacks_space` says that this member leads and that
    /// its disk is full, `is_draining` that it is about to stop.
    pub fn accept(
        &mut self,
        batch: EncodedBatch,
        lacks_space: bool,
        is_draining: bool,
        applier: &mut Applier,
    ) {
        assert_eq!(
            batch.id.incarnation, self.incarnation,
            "a front names another incarnation"
        );
        let batch = InFlightBatch::new(batch);
        if is_draining {
            self.refuse(&batch, Error::Stopped, applier);
        } else {
            self.queue(batch, lacks_space, applier);
        }
    }

    /// Queues a batch, or refuses it.
    fn queue(&mut self, batch: InFlightBatch, lacks_space: bool, applier: &mut Applier) {
        let batch = if lacks_space {
            self.retain_freeing(batch, applier)
        } else {
            Some(batch)
        };
        if let Some(batch) = batch
            && let Err(batch) = self.in_flight.try_push(batch)
        {
            self.refuse(&batch, Error::TooManyRequests, applier);
        }
    }

    /// Refuses the writes with these `waiters` that are not proposed yet, because their clients
    /// have given up. The others are not repeated if they are lost.
    pub fn withdraw(&mut self, front: FrontId, waiters: &[WaiterId], applier: &mut Applier) {
        if self.in_flight.is_empty() {
            return;
        }
        let waiters: BTreeSet<u64> = waiters.iter().map(|waiter| waiter.0).collect();
        let is_withdrawn = |command: &Command<'_>| waiters.contains(&command.waiter);
        let incarnation = self.incarnation;
        let revision = applier.meta().revision;
        let is_affected = |batch: &InFlightBatch| {
            let is_own = batch.id.incarnation == incarnation && batch.id.front == front.0;
            if !is_own {
                return false;
            }
            let Ok(decoded) = Batch::decode(&batch.bytes) else {
                return false;
            };
            decoded.commands().any(|command| is_withdrawn(&command))
        };
        self.in_flight.withdraw(is_affected);
        for batch in self.in_flight.take_queued() {
            if !is_affected(&batch) {
                self.in_flight.put_back(batch);
                continue;
            }
            let decoded = Batch::decode(&batch.bytes).expect("`is_affected` has decoded it");
            for command in decoded.commands().filter(is_withdrawn) {
                let waiter = command.waiter;
                applier
                    .responses
                    .refuse(front, waiter, revision, Error::Cancelled);
                self.refused += 1;
            }
            if let Some(left) = decoded.retain(|command| !is_withdrawn(command)) {
                self.in_flight.put_back(InFlightBatch {
                    count: left.count,
                    bytes: left.bytes,
                    ..batch
                });
            }
            // The estimate for this batch may include the commands that were just removed.
            self.space_estimator = SpaceEstimator::default();
        }
    }

    /// Refuses a batch that is not in the log.
    fn refuse(&mut self, batch: &InFlightBatch, error: Error, applier: &mut Applier) {
        self.refused += u64::from(batch.count);
        match self.front(batch.id) {
            Some(front) => applier.refuse(front, &batch.bytes, error),
            None => self.refuse_forwarded(batch.id, error),
        }
    }

    /// Returns the front that has built a batch; `None` if it belongs to another member, or to an
    /// earlier incarnation of this one.
    fn front(&self, id: BatchId) -> Option<FrontId> {
        (id.incarnation == self.incarnation).then_some(FrontId(id.front))
    }

    fn refuse_forwarded(&mut self, id: BatchId, error: Error) {
        let refused = PeerBody::WritesRefused(RefusedWrites { id, error });
        self.messages.push((id.incarnation.member, refused));
    }

    /// Forwards the waiting batches to the leader, which checks whether there is space for them.
    fn forward(&mut self, leader: u64, term: u64, now_ns: u64) {
        for batch in self.in_flight.queued() {
            self.messages
                .push((leader, PeerBody::Writes(batch.for_leader(term))));
        }
        self.in_flight.forwarded(leader, term, now_ns);
    }

    /// Repeats the batches that were forwarded to `leader`, because the connection to it has ended.
    pub fn forward_again(&mut self, leader: u64) {
        for copy in self.in_flight.copy_forwarded(leader) {
            self.messages.push((leader, PeerBody::Writes(copy)));
        }
    }

    /// Returns whether a batch that was proposed or forwarded has waited for `limit_ns`.
    pub fn has_waited(&self, limit_ns: u64, now_ns: u64) -> bool {
        let oldest_ns = self.in_flight.oldest_proposed_ns();
        oldest_ns.is_some_and(|since_ns| now_ns >= since_ns + limit_ns)
    }

    /// Accepts writes that another member has forwarded, or refuses them. `led_term` is the term in
    /// which this member leads; the rest is as in [`Proposals::accept`].
    pub fn accept_forwarded(
        &mut self,
        writes: ForwardedWrites,
        led_term: Option<u64>,
        lacks_space: bool,
        is_draining: bool,
        applier: &mut Applier,
    ) {
        match self.forwarded.accept(&writes, led_term) {
            Verdict::Ignore => {}
            Verdict::Accept if is_draining => self.refuse_forwarded(writes.id, Error::NoLeader),
            Verdict::Accept => {
                if let Some(batch) = forwarding::check(writes) {
                    self.queue(InFlightBatch::new(batch), lacks_space, applier);
                }
            }
            Verdict::Refuse(error) => self.refuse_forwarded(writes.id, error),
        }
    }

    /// Gives up on forwarded writes that were not applied within the time that a request may take.
    /// They may still be applied.
    pub fn expire_forwarded(&mut self, config: &ReplicaConfig, now_ns: u64, applier: &mut Applier) {
        let limit_ns = config.request_limit_ns();
        let is_late = |proposed: &ProposedBatch| now_ns >= proposed.since_ns + limit_ns;
        self.drop_proposed(is_late, Error::Timeout, applier);
    }

    /// Passes on the refusal of forwarded writes, unless they have to wait for the next leader.
    /// `from` is the member that refuses them; `is_draining` is as in [`Proposals::accept`].
    pub fn forwarded_refused(
        &mut self,
        refused: &RefusedWrites,
        from: u64,
        is_draining: bool,
        applier: &mut Applier,
    ) {
        // The leader is about to hand over its role, or has lost it, so [`Proposals::reached_term`] repeats the writes.
        // A refusal from this member itself means that it could not reach the leader.
        let must_wait =
            refused.error == Error::NoLeader && from != self.incarnation.member && !is_draining;
        // The refusal of a repeated batch may be a late one, from the leader of an earlier term.
        let may_be_late = self.in_flight.is_repeated(refused.id);
        // If this member could not send a copy, an earlier one may still have arrived.
        let may_have_arrived =
            from == self.incarnation.member && self.in_flight.has_copies(refused.id);
        let is_certain = !must_wait && !may_be_late && !may_have_arrived;
        if is_certain
            && refused.id.incarnation == self.incarnation
            && let Some(batch) = self.in_flight.take_proposed(refused.id)
        {
            match refused.error {
                Error::NoSpace => self.refuse_for_space(&batch, applier),
                error => self.refuse(&batch, error, applier),
            }
        }
    }

    /// Proposes the waiting batches for which there is space, or forwards them to the leader.
    pub fn propose_or_forward(
        &mut self,
        log_full: bool,
        raft: &mut RaftCore,
        applier: &mut Applier,
        now_ns: u64,
    ) -> Result<(), Fatal> {
        // Writes of earlier terms that turn out to be lost are repeated first.
        if self.in_flight.queued().is_empty() || self.in_flight.has_older(raft.term()) {
            return Ok(());
        }
        if let Some(leader) = raft.other_leader() {
            self.forward(leader, raft.term(), now_ns);
            return Ok(());
        }
        // Without a leader, and while this member hands over its leadership, the writes wait for
        // the next leader.
        if !raft.accepts_proposals() || raft.is_log_behind() {
            return Ok(());
        }
        let admitted = self.pacing.admit(self.in_flight.queued(), now_ns);
        if admitted == 0 {
            return Ok(());
        }
        let count = self.count_with_space(admitted, log_full, raft, applier, now_ns)?;
        if let Err(error) = self.propose_first(count, raft, now_ns) {
            self.refuse_queued(client_error(error), applier);
        }
        Ok(())
    }

    /// Returns for how many of the queued batches there is space on the disk. Unless the disk is
    /// full, these are at most the first `admitted`.
    fn count_with_space(
        &mut self,
        admitted: usize,
        log_full: bool,
        raft: &RaftCore,
        applier: &mut Applier,
        now_ns: u64,
    ) -> Result<usize, Fatal> {
        if log_full || applier.is_full() {
            return self.count_freeing(raft, applier);
        }
        let count = self.count_fitting_reserve(admitted, raft, applier, now_ns)?;
        if count > 0 {
            self.space_wait = SpaceWait::Off;
        }
        Ok(count)
    }

    /// Proposes the first `count` queued batches to Raft, each as one entry.
    fn propose_first(
        &mut self,
        count: usize,
        raft: &mut RaftCore,
        now_ns: u64,
    ) -> Result<(), ProposeError> {
        let queued = &self.in_flight.queued()[..count];
        raft.propose(queued.iter().map(|batch| batch.bytes.clone()))?;
        let commands = queued.iter().map(|batch| u64::from(batch.count)).sum();
        let bytes = queued.iter().map(|batch| batch.bytes.len() as u64).sum();
        self.pacing
            .proposed(raft.last_index(), commands, bytes, now_ns);
        self.in_flight.proposed(count, raft.term(), now_ns);
        Ok(())
    }

    /// Returns until when batches wait so that a voter can catch up; `None` if none does.
    pub fn paced_until(&self, now_ns: u64) -> Option<u64> {
        if self.in_flight.queued().is_empty() {
            return None;
        }
        self.pacing.paused_until(now_ns)
    }

    /// Refuses the batches that wait to be proposed.
    pub fn refuse_queued(&mut self, error: Error, applier: &mut Applier) {
        for batch in self.in_flight.take_queued() {
            self.refuse(&batch, error, applier);
        }
    }

    /// Records that an entry of this term is about to be applied: writes that were proposed in an
    /// earlier term and are still waiting are lost. Those of this member are proposed again if they
    /// were first proposed at `since_ns` or later, and no client has given up on them.
    pub fn reached_term(&mut self, term: u64, since_ns: u64, applier: &mut Applier) {
        if !self.in_flight.has_older(term) {
            return;
        }
        let later = self.in_flight.take_queued();
        while let Some(lost) = self.in_flight.take_oldest(|proposed| proposed.term < term) {
            let is_recent = lost.first_proposed_ns.is_some_and(|ns| ns >= since_ns);
            let is_own = lost.id.incarnation == self.incarnation;
            if is_own && is_recent && !lost.is_withdrawn {
                self.in_flight.put_back(lost);
            } else {
                drop_batch(self.incarnation, &lost, Error::LeaderChanged, applier);
            }
        }
        for batch in later {
            self.in_flight.put_back(batch);
        }
        // The last estimate may be older than changes that other members have made to the store.
        self.space_estimator = SpaceEstimator::default();
    }

    /// Records that a batch in the log is about to be applied. Returns the front that waits for the
    /// outcomes, if any.
    pub fn committed(
        &mut self,
        index: u64,
        batch: &[u8],
        applier: &mut Applier,
    ) -> Option<FrontId> {
        self.times
            .set_proposed_ns(index, |id| self.in_flight.proposed_ns(id));
        let (id, _) = Batch::head(batch)?;
        let incarnation = self.incarnation;
        let drop_overtaken = |batch| drop_batch(incarnation, &batch, Error::LeaderChanged, applier);
        let is_waiting = self.in_flight.take_committed(id, drop_overtaken);
        if is_waiting { self.front(id) } else { None }
    }

    /// Refuses the waiting batches that other members forwarded to this member when it led in an
    /// earlier term: they may be proposed only in that term.
    pub fn leader_changed(&mut self, applier: &mut Applier) {
        for batch in self.in_flight.take_queued() {
            match self.front(batch.id) {
                Some(_) => self.in_flight.put_back(batch),
                None => self.refuse(&batch, Error::NoLeader, applier),
            }
        }
    }

    /// Gives up on the oldest proposed batches as long as `should_drop` returns true, and replies to
    /// their clients with an error.
    pub fn drop_proposed(
        &mut self,
        should_drop: impl Fn(&ProposedBatch) -> bool,
        error: Error,
        applier: &mut Applier,
    ) {
        while let Some(batch) = self.in_flight.take_oldest(&should_drop) {
            drop_batch(self.incarnation, &batch, error, applier);
        }
    }
}

/// Replies with an error to the clients of a proposed batch, if it belongs to this `incarnation`.
/// Another member determines the outcome of its batches itself.
fn drop_batch(
    incarnation: Incarnation,
    batch: &InFlightBatch,
    error: Error,
    applier: &mut Applier,
) {
    if batch.id.incarnation == incarnation {
        applier.refuse(FrontId(batch.id.front), &batch.bytes, error);
    }
}

/// Returns the error for the clients of writes that Raft has refused.
fn client_error(error: ProposeError) -> Error {
    match error {
        ProposeError::NotLeader => Error::NoLeader,
        ProposeError::TooManyUncommitted | ProposeError::ChangeRefused => Error::TooManyRequests,
    }
}
