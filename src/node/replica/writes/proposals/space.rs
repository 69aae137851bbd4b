//! Admits writes only if there is space for them.
//!
//! Space is checked only here, before a command enters the log. A command in the log is always
//! applied, now and after every crash, whatever space the disk has then.
//!
//! The commands that are in the log and not yet applied must fit in the tree's reserve, because
//! other applications may fill the disk at any time. On a full disk only commands that free space are
//! admitted. They need some space, too: a delete adds an event with the key, which is kept as long
//! as the history. So such a command is first tried, and refused if it would not leave enough for
//! compaction.
//!
//! Some commands make changes that are far larger than they are themselves: deletes of many keys,
//! claims, and puts that keep a long value, which is written again. While the disk still has space, a batch
//! whose large changes need more than the reserve waits until the reserve has been extended for it.
//!
//! A batch of another member is admitted or refused as a whole. Once the alarm *no space* is
//! raised, commands that add data fail when they are applied. So a batch that contains such
//! commands is then admitted for the sake of those that free space.
//!
//! A write that is refused because the disk is full raises an alarm, which stays until an operator
//! clears it. The client receives the refusal once the alarm is raised. In a cluster, other members
//! may accept the write: see `no_space_alarm`.

use super::{LargeEntry, Proposals, Refusal, SpaceWait};
use crate::applier::Applier;
use crate::consensus::RaftCore;
use crate::fatal::Fatal;
use crate::space::estimator::{ESTIMATE_STEPS_PER_TURN, SpaceEstimator, has_large_changes};
use crate::writes::in_flight::InFlightBatch;
use bytes::Bytes;
use quoin_node_base::messages::FrontId;
use quoin_protocol::api::{AlarmKind, Error};
use quoin_state::apply::{Action, is_raised};
use quoin_state::command::{Batch, Command};
use quoin_state::limits;

impl Proposals {
    /// Refuses a batch of this member for which the leader lacks space. The leader may lack it only
    /// for large changes. If there are any, the clients of the other commands receive
    /// [`Error::LeaderChanged`], after which they can send them again.
    pub(super) fn refuse_for_space(&mut self, batch: &InFlightBatch, applier: &mut Applier) {
        let front = FrontId(batch.id.front);
        let revision = applier.meta().revision;
        let decoded = Batch::decode(&batch.bytes).ok();
        let commands = || decoded.iter().flat_map(Batch::commands);
        let any_is_large = commands().any(|command| has_large_changes(&command));
        for command in commands() {
            let error = if any_is_large && !has_large_changes(&command) {
                Error::LeaderChanged
            } else {
                Error::NoSpace
            };
            applier
                .responses
                .refuse(front, command.waiter, revision, error);
            self.refused += 1;
        }
    }

    /// Sends the refusals for lack of space after the alarm has been raised, as in etcd. They are
    /// sent at once if the alarm cannot be logged now, or is not needed yet.
    pub fn send_refusals(&mut self, can_raise_alarm: bool, applier: &mut Applier) {
        let raises_alarm = can_raise_alarm && self.no_space_alarm.is_needed();
        if raises_alarm && !is_raised(applier.meta(), AlarmKind::NoSpace) {
            return;
        }
        for refusal in self.refusals.drain(..) {
            let Refusal {
                front,
                waiter,
                revision,
                error,
            } = refusal;
            applier.responses.refuse(front, waiter, revision, error);
        }
    }

    /// Records that a checkpoint was written, or found no space.
    pub fn checkpoint_ended(&mut self, applier: &Applier) {
        // If a later checkpoint was requested, the batch waits for that one.
        if self.space_wait == SpaceWait::Checkpoint && !applier.checkpoints.is_requested() {
            self.space_wait = SpaceWait::Done;
        }
    }

    /// Returns whether this member leads, and no write enters its log before a checkpoint has ended,
    /// because the checkpoint may make space for the next batch.
    pub fn need_checkpoint(&self, raft: &RaftCore) -> bool {
        let has_writes = !self.in_flight.queued().is_empty();
        has_writes && raft.is_leader() && self.space_wait == SpaceWait::Checkpoint
    }

    /// Returns whether there are batches that wait for space and can be checked now.
    pub fn can_be_checked(&self, log_full: bool, raft: &RaftCore, applier: &Applier) -> bool {
        let can_continue = if log_full || applier.is_full() {
            !applier.lags(raft)
        } else {
            self.space_estimator.is_unfinished()
        };
        !self.in_flight.queued().is_empty()
            && raft.accepts_proposals()
            && can_continue
            && self.space_wait != SpaceWait::Checkpoint
    }

    /// Gives up the extra part of the reserve when no large change relies on it any more.
    /// `is_needed` says that the expiry of a lease waits for it.
    pub fn return_reserve(&mut self, is_needed: bool, raft: &RaftCore, applier: &mut Applier) {
        if applier.lags(raft) {
            return;
        }
        if !raft.is_leader() || self.in_flight.queued().is_empty() {
            // The writes that waited for space are sent to the next leader, or their clients have
            // given up.
            self.space_wait = SpaceWait::Off;
        }
        let is_held = applier.machine.store().extra_reserve() > 0;
        if is_held && !is_needed && self.space_wait == SpaceWait::Off {
            applier.machine.store_mut().set_extra_reserve(0);
            self.owns_extra_reserve = false;
        }
    }

    /// Returns the bytes of the reserve that writes of clients may use.
    fn usable_reserve(&self, applier: &Applier) -> u64 {
        let store = applier.machine.store();
        let for_expiry = if store.extra_reserve() > 0 && !self.owns_extra_reserve {
            store.extra_reserve_held()
        } else {
            0
        };
        applier.usable_reserve().saturating_sub(for_expiry)
    }

    /// Returns how many of the first `most` waiting batches fit in the reserve, in case the disk is
    /// full from now on. If large changes need more than the whole reserve, the reserve is extended.
    pub(super) fn count_fitting_reserve(
        &mut self,
        most: usize,
        raft: &RaftCore,
        applier: &mut Applier,
        now_ns: u64,
    ) -> Result<usize, Fatal> {
        if self.space_wait == SpaceWait::Checkpoint {
            return Ok(0);
        }
        let reserve = self.usable_reserve(applier);
        // A batch that takes several turns is no longer in flight, but still needs space.
        let mut bytes = (self.in_flight.proposed_bytes() + applier.entries.bytes()) as u64;
        let is_log_empty = bytes == 0;
        if is_log_empty {
            // This also drops the batches that were refused or lost after they had been counted.
            self.large_entries.clear();
            if std::mem::take(&mut self.longest_command) > 0 {
                // All values are in the store now, so the next estimate is more exact.
                self.space_estimator = SpaceEstimator::default();
            }
        }
        // What an applied entry has used is already missing from the reserve. Under a steady load, the log is never empty.
        let applied = applier.meta().applied_index;
        self.large_entries.retain(|entry| entry.index > applied);
        let mut all_large: u64 = self.large_entries.iter().map(|entry| entry.bytes).sum();
        let mut steps = ESTIMATE_STEPS_PER_TURN;
        let mut fit = 0;
        for batch in &self.in_flight.queued()[..most] {
            let longest_command = self.longest_command.max(batch.longest_command);
            let estimator = &mut self.space_estimator;
            let estimate =
                estimator.estimate(batch, longest_command, applier, &mut steps, now_ns)?;
            let Some(large_change_bytes) = estimate else {
                return Ok(fit);
            };
            bytes += batch.bytes.len() as u64;
            // Deletes may also delete what the other commands in the log write. The estimate does
            // not include that, so the size of the batches counts twice.
            all_large += large_change_bytes;
            let times = if all_large > 0 { 2 } else { 1 };
            let needed = times * bytes * limits::GROWTH_MAX + all_large;
            if needed > reserve {
                return match is_log_empty && fit == 0 {
                    true if large_change_bytes > 0 => self.wait_for_reserve(needed, raft, applier),
                    alone => Ok(fit.max(usize::from(alone))),
                };
            }
            self.longest_command = longest_command;
            fit += 1;
            if large_change_bytes > 0 {
                // The caller proposes the batches that fit at once, each as one entry.
                self.large_entries.push(LargeEntry {
                    index: raft.last_index() + fit as u64,
                    bytes: large_change_bytes,
                });
            }
        }
        Ok(fit)
    }

    /// Extends the reserve for the large changes of the first batch. If that was already tried and
    /// there was no space, refuses them.
    fn wait_for_reserve(
        &mut self,
        bytes: u64,
        raft: &RaftCore,
        applier: &mut Applier,
    ) -> Result<usize, Fatal> {
        let extra = applier.machine.store().extra_reserve();
        if self.space_wait != SpaceWait::Done || extra < bytes {
            // The expiry of a lease may be in the log, and rely on the present extra space.
            let for_expiry = if !self.owns_extra_reserve && applier.lags(raft) {
                extra
            } else {
                0
            };
            applier.extend_reserve(bytes + for_expiry);
            self.owns_extra_reserve = true;
            self.space_wait = SpaceWait::Checkpoint;
            return Ok(0);
        }
        self.space_wait = SpaceWait::Off;
        self.space_estimator = SpaceEstimator::default();
        // The disk is not full: no other member is about to become the leader, and no alarm is
        // needed, because other writes still have space.
        let error = Error::NoSpace;
        self.retain_in_first(error, applier, |_, command| !has_large_changes(command));
        Ok(0)
    }

    /// Keeps the commands of the first waiting batch for which `retain` returns true, as in
    /// [`Proposals::retain`].
    fn retain_in_first(
        &mut self,
        error: Error,
        applier: &mut Applier,
        retain: impl Fn(usize, &Command<'_>) -> bool,
    ) {
        let mut queued = self.in_flight.take_queued().into_iter();
        let first = queued.next();
        let rest = first.and_then(|batch| self.retain(batch, error, applier, retain));
        rest.into_iter()
            .chain(queued)
            .for_each(|batch| self.in_flight.put_back(batch));
    }

    /// Admission on a full disk: refuses commands that add data, and commands that free space if
    /// not even they fit. Returns how many of the waiting batches may enter the log.
    pub(super) fn count_freeing(
        &mut self,
        raft: &RaftCore,
        applier: &mut Applier,
    ) -> Result<usize, Fatal> {
        if applier.lags(raft) || self.space_wait == SpaceWait::Checkpoint {
            // Commands that free space are tried on exactly the state that they will be applied to,
            // so they wait until the log is applied.
            return Ok(0);
        }
        // Some of the waiting batches may have been accepted while there was still space.
        for batch in self.in_flight.take_queued() {
            if let Some(batch) = self.retain_freeing(batch, applier) {
                self.in_flight.put_back(batch);
            }
        }
        let queued: Vec<Bytes> = self
            .in_flight
            .queued()
            .iter()
            .map(|batch| batch.bytes.clone())
            .collect();
        let fit = applier.count_fitting(queued.iter())?;
        let waited = std::mem::take(&mut self.space_wait) == SpaceWait::Done;
        if fit.batches > 0 || queued.is_empty() {
            return Ok(fit.batches);
        }
        if !waited && applier.request_checkpoint() {
            self.space_wait = SpaceWait::Checkpoint;
            return Ok(0);
        }
        // Refuse the first command that does not fit. The rest of its batch may fit without it.
        let error = self.no_space_alarm.error();
        self.no_space_alarm.refused();
        self.retain_in_first(error, applier, |number, _| number != fit.commands);
        Ok(0)
    }

    /// Refuses the commands of a batch that add data, and returns the others. If the alarm is
    /// raised, a batch of another member in which any command frees space is returned as it is.
    pub(super) fn retain_freeing(
        &mut self,
        batch: InFlightBatch,
        applier: &mut Applier,
    ) -> Option<InFlightBatch> {
        let frees_space =
            |command: &Command<'_>| Action::decode(command).is_ok_and(|action| !action.adds_data());
        let is_foreign = self.front(batch.id).is_none();
        if is_foreign && is_raised(applier.meta(), AlarmKind::NoSpace) {
            let mut commands = Batch::decode(&batch.bytes).ok()?.commands();
            if commands.any(|command| frees_space(&command)) {
                return Some(batch);
            }
        }
        let count = batch.count;
        let error = self.no_space_alarm.error();
        let kept = self.retain(batch, error, applier, |_, command| frees_space(command));
        if kept.as_ref().map_or(0, |kept| kept.count) < count {
            self.no_space_alarm.refused();
        }
        kept
    }

    /// Keeps the commands of a batch for which `retain` returns true, given their position, and
    /// refuses the others with this `error`, because there is no space for them. A batch of another
    /// member is kept or refused as a whole.
    fn retain(
        &mut self,
        batch: InFlightBatch,
        error: Error,
        applier: &mut Applier,
        retain: impl Fn(usize, &Command<'_>) -> bool,
    ) -> Option<InFlightBatch> {
        let decoded = Batch::decode(&batch.bytes).ok()?;
        let front = self.front(batch.id);
        let revision = applier.meta().revision;
        let mut number = 0;
        let built = decoded.retain(|command| {
            let kept = retain(number, command);
            number += 1;
            if !kept && let Some(front) = front {
                self.refusals.push(Refusal {
                    front,
                    waiter: command.waiter,
                    revision,
                    error,
                });
            }
            kept
        });
        let left = built.as_ref().map_or(0, |built| built.count);
        if left < batch.count {
            if front.is_none() {
                self.refuse(&batch, error, applier);
                return None;
            }
            self.refused += u64::from(batch.count - left);
        }
        let built = built?;
        Some(InFlightBatch {
            count: built.count,
            bytes: built.bytes,
            ..batch
        })
    }
}
