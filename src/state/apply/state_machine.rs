//! Applies committed log entries to the store, each exactly once, and returns the outcomes.

use super::atomic::ClaimCursors;
use super::command::{Action, Command};
use super::counts::Counts;
use super::damage::{CommandId, Damage, or_if_damaged};
use super::entry::{Entry, ResponseBudget};
use super::entry_runner::EntryRunner;
use super::failure::Failure;
use super::lease::LeaseChange;
use super::open_txn::OpenTxn;
use super::outcome::{Outcome, OutcomeKind};
use super::progress::{Completion, RemainingKeys};
use super::purge::{BatchStart, Purge};
use super::space_estimate::{LargeChange, SpaceEstimate};
use super::store::{Store, StoreTxn};
use crate::audit::ChangeRecorder;
use crate::auth::PermissionCache;
use quoin_protocol::api::{Error, GrantedLease, Request};
use quoin_storage::mvcc::lease::{self, LeaseRecord};
use quoin_storage::mvcc::{self, Meta};
use quoin_storage::tree::FoundKeys;
use std::collections::BTreeMap;

/// The compacted revision of a store that was never compacted.
const NO_COMPACTION: i64 = -1;

/// Limits on a transaction of the tree, and on a turn. The limits on commands and bytes are checked
/// between entries, so one entry may exceed them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchLimits {
    /// Commands in one transaction.
    pub commands: usize,
    /// Bytes of entries in one transaction.
    pub bytes: usize,
    /// Steps that a call of [`StateMachine::apply`] takes before it pauses; see
    /// [`execute`](super::execute()).
    pub steps: u64,
}

impl Default for BatchLimits {
    fn default() -> BatchLimits {
        BatchLimits {
            commands: crate::limits::APPLY_COMMANDS_MAX,
            bytes: crate::limits::APPLY_BYTES_MAX,
            steps: crate::limits::APPLY_STEPS_PER_TURN,
        }
    }
}

/// Owns the write side of a store and applies what the log has committed.
///
/// Each transaction of the tree also stores the index of the last applied entry. After a crash the
/// entries that follow the last durable root are applied again, so each takes effect exactly once.
/// The outcomes do not depend on how entries are grouped into transactions.
///
/// **Space.** A command that is in the log is always applied, on every member and after every
/// crash, because its outcome must not depend on one member's disk. So commands that add data are
/// refused for lack of space before they enter the log; [`validate::adds_data`] identifies them.
/// Those already in the log use the reserve. If even that is used up, applying fails with
/// `NoSpace`, and the process ends.
///
/// [`validate::adds_data`]: super::validate::adds_data
#[derive(Debug)]
pub struct StateMachine<S, W> {
    store: S,
    /// The state as last committed.
    meta: Meta,
    limits: BatchLimits,
    /// A suspended transaction.
    open: Option<OpenTxn<W>>,
    /// `None` while another thread reads a slice.
    purge: Option<Box<Purge>>,
    /// The highest value that [`mvcc::Purger::purged_before`] has had.
    purged_before: i64,
    /// What was looked up for the next entries, by their index.
    found: BTreeMap<u64, FoundKeys>,
    /// Physical compactions whose replies wait for the purge.
    purging: Vec<(W, Outcome)>,
    /// The compacted revision after the last of them. Compactions that are not physical do not postpone
    /// their replies.
    awaited_compaction: i64,
    /// Changes of leases since they were last taken.
    lease_changes: Vec<LeaseChange>,
    counts: Counts,
    permissions: PermissionCache,
    /// The cursors of claims between two transactions. An open one holds them, so that they are dropped with it.
    cursors: ClaimCursors,
    /// Records the changes, if the member has an audit log.
    pub audit: Option<ChangeRecorder>,
    /// Says whether commands that meet damage may fail.
    pub damage: Damage,
}

impl<S: Store, W: Copy> StateMachine<S, W> {
    /// Opens a store in the state of its last commit or, after a crash, of its last checkpoint.
    pub fn open(mut store: S, limits: BatchLimits) -> Result<StateMachine<S, W>, Failure> {
        let user_data = store.user_data().to_vec();
        let txn = store.begin();
        let meta = Meta::open(&txn, &user_data)?;
        let purge = Purge::open(&txn, &meta)?;
        drop(txn);
        Ok(StateMachine {
            purged_before: purge.purger.purged_before(&meta),
            store,
            meta,
            limits,
            purge: Some(purge),
            found: BTreeMap::new(),
            open: None,
            purging: Vec::new(),
            awaited_compaction: NO_COMPACTION,
            lease_changes: Vec::new(),
            counts: Counts::default(),
            permissions: PermissionCache::default(),
            cursors: ClaimCursors::default(),
            audit: None,
            damage: Damage::default(),
        })
    }

    /// Returns the current state: revisions, applied index, and counters.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Returns counters of what was applied since the start.
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Returns the store.
    pub fn store(&self) -> &S {
        &self.store
    }

    /// Returns the store for checkpoints. Data must be changed only by [`StateMachine::apply`]: the
    /// next commit does not take other changes into account.
    pub fn store_mut(&mut self) -> &mut S {
        &mut self.store
    }

    /// Applies entries, which must follow the ones applied before without a gap. Entries that were
    /// already applied are skipped and have no outcomes. When a transaction of the tree is
    /// published, the outcomes of its commands are pushed in order. The outcome of a physical
    /// compaction comes later, from [`StateMachine::commit_purge`].
    ///
    /// Returns whether all entries are applied. If not, a command takes more than one turn or has met
    /// [`Damage`], or this turn has done enough work. Repeat the call then, with the same entries or
    /// with those after [`Meta::applied_index`]; see also [`StateMachine::is_paused`].
    ///
    /// After an error, everything up to [`Meta::applied_index`] is applied, `outcomes` contains its
    /// results, and nothing else was changed. The process must stop.
    pub fn apply(
        &mut self,
        entries: &[Entry<'_, W>],
        budget: &mut impl ResponseBudget<W>,
        outcomes: &mut Vec<(W, Outcome)>,
    ) -> Result<bool, Failure> {
        let mut steps = self.limits.steps;
        loop {
            if self.store.is_withholding() {
                return Ok(false);
            }
            if let Some(open) = self.open.take_if(|open| open.is_committed) {
                self.release_results(open, outcomes);
            }
            let rest = self.unapplied(entries);
            if rest.is_empty() {
                return Ok(true);
            }
            if steps == 0 {
                return Ok(false);
            }
            let batch = &rest[..self.batch_len(rest)];
            let open = self.open.take();
            let mut open = open.unwrap_or_else(|| {
                OpenTxn::new(self.meta.clone(), std::mem::take(&mut self.cursors))
            });
            // After an error, the transaction and its results are dropped.
            match self.try_batch(batch, &mut open, budget, &mut steps) {
                Ok(completion) => {
                    open.is_committed = completion == Completion::Complete;
                    self.open = Some(open);
                }
                Err(failure) if !may_fail(entries, open.command()) => return Err(failure),
                Err(failure) => {
                    self.damage.fail_command(open.command(), failure)?;
                    if let Some(recorder) = &mut self.audit {
                        recorder.undo();
                    }
                    return Ok(false);
                }
            }
        }
    }

    /// Returns the entries after the last one that is complete, whether or not it is published.
    fn unapplied<'a, 'e>(&self, entries: &'a [Entry<'e, W>]) -> &'a [Entry<'e, W>] {
        let applied = match &self.open {
            Some(open) => open.meta.applied_index,
            None => self.meta.applied_index,
        };
        &entries[entries.partition_point(|entry| entry.index <= applied)..]
    }

    /// Keeps look-ups for the entry with this index; see [`StoreTxn::offer`].
    pub fn offer(&mut self, index: u64, found: FoundKeys) {
        if index > self.meta.applied_index {
            self.found.insert(index, found);
        }
    }

    /// Passes on the results of a transaction that is published.
    fn release_results(&mut self, mut open: OpenTxn<W>, outcomes: &mut Vec<(W, Outcome)>) {
        assert_eq!(
            open.completed_commands, 0,
            "a part of an entry was published"
        );
        assert!(
            open.execution.unfinished.is_none(),
            "a part of a command was published"
        );
        assert!(
            open.meta.applied_index > self.meta.applied_index,
            "nothing was applied"
        );
        self.meta = open.meta;
        self.cursors = open.execution.cursors;
        self.damage.applied(self.meta.applied_index);
        if outcomes.is_empty() {
            *outcomes = open.outcomes;
        } else {
            outcomes.append(&mut open.outcomes);
        }
        if !open.purging.is_empty() {
            self.awaited_compaction = self.meta.compacted;
            self.purging.append(&mut open.purging);
        }
        self.lease_changes.append(&mut open.lease_changes);
    }

    /// Returns whether a command is suspended. Until it is complete, nothing else may begin a
    /// transaction of the store.
    pub fn is_paused(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the keys that a suspended command deletes next.
    pub fn remaining_keys(&self) -> Option<&RemainingKeys> {
        let open = self.open.as_ref()?;
        open.execution.unfinished.as_ref()?.remaining.as_deref()
    }

    /// Returns how many of the entries, at least one, share the next transaction of the tree.
    fn batch_len(&self, entries: &[Entry<'_, W>]) -> usize {
        let mut commands = 0;
        let mut bytes = 0;
        for (at, entry) in entries.iter().enumerate() {
            commands += entry.commands.len();
            bytes += entry.bytes;
            if commands >= self.limits.commands || bytes >= self.limits.bytes {
                return at + 1;
            }
        }
        entries.len()
    }

    /// Continues a transaction with the next commands of these entries, and commits it after the last.
    fn try_batch(
        &mut self,
        entries: &[Entry<'_, W>],
        open: &mut OpenTxn<W>,
        budget: &mut impl ResponseBudget<W>,
        steps: &mut u64,
    ) -> Result<Completion, Failure> {
        let mut txn = self.store.begin();
        let commands = entries.iter().map(|entry| entry.commands.len());
        open.outcomes.reserve(commands.sum());
        let mut runner = EntryRunner {
            found: &mut self.found,
            counts: &mut self.counts,
            permissions: &mut self.permissions,
            audit: self.audit.as_mut(),
            damage: &self.damage,
        };
        for entry in entries {
            assert_eq!(entry.index, open.command().index, "the log has a gap");
            assert!(
                entry.term >= open.meta.applied_term,
                "the terms of the log fall"
            );
            runner.offer_look_ups(&mut txn, entry.index);
            if runner.run_commands(&mut txn, open, entry, budget, steps)? == Completion::Paused {
                txn.suspend();
                return Ok(Completion::Paused);
            }
            open.complete_entry(entry);
            runner.change_roster(&mut txn, entry)?;
        }

        open.sessions.store(&mut txn)?;
        let committed = if self.damage.has_failed_commands() {
            txn.commit_when_durable(&open.meta.encode())
        } else {
            txn.commit(&open.meta.encode())
        };
        committed.map_err(mvcc::Error::from)?;
        Ok(Completion::Complete)
    }

    /// Begins a transaction of the store for another purpose than commands.
    fn begin(&mut self) -> S::Txn<'_> {
        assert!(self.open.is_none(), "a command is being applied");
        self.store.begin()
    }

    /// Visits all leases.
    pub fn leases(&mut self, visit: &mut dyn FnMut(i64, LeaseRecord)) -> Result<(), Failure> {
        Ok(lease::all(&self.begin(), visit)?)
    }

    /// Returns the number of keys that are attached to a lease.
    pub fn lease_keys(&mut self, id: i64) -> Result<u64, Failure> {
        let count = lease::key_count(&self.begin(), id);
        or_if_damaged(count.map_err(Failure::from), 0)
    }

    /// Returns how many leases, counted from the first, have at most `keys_max` keys together.
    /// Returns at least one if there is any lease.
    pub fn leases_with_keys(
        &mut self,
        leases: &[GrantedLease],
        keys_max: u64,
    ) -> Result<usize, Failure> {
        if leases.len() <= 1 {
            return Ok(leases.len());
        }
        let txn = self.begin();
        let mut keys = 0;
        for (at, granted) in leases.iter().enumerate() {
            keys += or_if_damaged(lease::key_count(&txn, granted.id).map_err(Failure::from), 0)?;
            if keys > keys_max {
                return Ok(at.max(1));
            }
        }
        Ok(leases.len())
    }

    /// Continues to estimate how much space these changes need; see [`SpaceEstimate`]. Commands
    /// that are applied before them may write values of up to `pending_len` bytes. Returns whether
    /// the estimate is complete.
    pub fn estimate_space(
        &mut self,
        changes: &[LargeChange<'_>],
        pending_len: usize,
        estimate: &mut SpaceEstimate,
        steps: &mut u64,
    ) -> Result<bool, Failure> {
        let is_complete = estimate.advance(&self.begin(), changes, pending_len, steps);
        or_if_damaged(is_complete, true)
    }

    /// Appends the changes of leases since the last call to `into`, in order. Call this after each
    /// [`StateMachine::apply`].
    pub fn take_lease_changes(&mut self, into: &mut Vec<LeaseChange>) {
        into.append(&mut self.lease_changes);
    }

    /// Returns whether compactions have left anything to purge.
    pub fn has_purge_work(&self) -> bool {
        self.purge()
            .is_none_or(|purge| purge.purger.is_pending(&self.meta))
    }

    /// Returns whether the purge of the compaction at this revision is complete, whatever later compactions
    /// have left to do.
    pub fn has_purged(&self, compacted: i64) -> bool {
        compacted < self.purged_before
    }

    /// Returns whether a physical compaction waits for the purge.
    pub fn is_purge_awaited(&self) -> bool {
        !self.purging.is_empty()
    }

    /// Returns the purge, unless it was taken.
    pub fn purge(&self) -> Option<&Purge> {
        self.purge.as_deref()
    }

    /// Takes the purge, for [`Purge::read`] and then [`StateMachine::commit_purge`].
    pub fn take_purge(&mut self) -> Box<Purge> {
        self.purge.take().expect("one slice is read at a time")
    }

    /// Commits what the purge has read, in a transaction of its own, and asks `start` about the next batch if
    /// that is complete. Returns the number of removed revisions. Pushes the outcomes of physical
    /// compactions whose purge is complete.
    ///
    /// If this fails, nothing has changed, and the purge may go on later. After damage, the physical
    /// compactions fail, too.
    pub fn commit_purge(
        &mut self,
        mut purge: Box<Purge>,
        start: impl FnOnce(&Purge, &Meta) -> BatchStart,
        outcomes: &mut Vec<(W, Outcome)>,
    ) -> Result<u64, Failure> {
        let purged = self.write_purge(&mut purge, start).map_err(Failure::from);
        if purged.as_ref().is_err_and(Failure::is_damage) {
            let revision = self.meta.revision;
            let failed = |(waiter, _)| (waiter, OutcomeKind::Failed(Error::Corrupt).at(revision));
            outcomes.extend(self.purging.drain(..).map(failed));
        }
        let purged_before = purge.purger.purged_before(&self.meta);
        self.purged_before = self.purged_before.max(purged_before);
        if self.has_purged(self.awaited_compaction) {
            outcomes.append(&mut self.purging);
        }
        self.purge = Some(purge);
        purged
    }

    fn write_purge(
        &mut self,
        purge: &mut Purge,
        start: impl FnOnce(&Purge, &Meta) -> BatchStart,
    ) -> Result<u64, mvcc::Error> {
        let mut meta = self.meta.clone();
        let restarted = purge.restarted();
        let mut txn = self.begin();
        txn.offer(std::mem::take(&mut purge.found));
        let written = purge.write(&mut txn, &mut meta, start).and_then(|removed| {
            if removed.is_some() {
                txn.commit(&meta.encode())?;
            }
            Ok(removed.unwrap_or(0))
        });
        // Each member purges at its own pace, so a purge must leave the replicated position alone.
        let position = |meta: &Meta| (meta.applied_index, meta.revision, meta.compacted);
        assert_eq!(
            position(&self.meta),
            position(&meta),
            "a purge has moved the store"
        );
        match written {
            Ok(_) => self.meta = meta,
            Err(_) => *purge = restarted,
        }
        written
    }

    /// Reads and commits a slice of the purge on this thread; see [`StateMachine::commit_purge`].
    #[cfg(test)]
    pub fn continue_purge(
        &mut self,
        events: usize,
        outcomes: &mut Vec<(W, Outcome)>,
    ) -> Result<u64, Failure> {
        let mut purge = self.take_purge();
        let user_data = self.meta.encode();
        purge.read(
            &self.begin(),
            &user_data,
            super::purge::PurgeWork {
                read: events,
                removed: events,
            },
        );
        self.commit_purge(purge, |_, _| BatchStart::Now, outcomes)
    }
}

/// Returns whether the other commands of these entries can be applied without this one.
fn may_fail<W>(entries: &[Entry<'_, W>], id: CommandId) -> bool {
    let entry = entries.iter().find(|entry| entry.index == id.index);
    let command = entry.and_then(|entry| entry.commands.get(id.at));
    let is_dispensable = |command: &Command<'_, W>| match &command.action {
        Action::Auth(_) | Action::Session(_) => true,
        // The store serves nothing without it.
        Action::Bump(_) => false,
        Action::Store(request, _) => match request {
            // If the table of leases is damaged, the server cannot tell which keys have to expire.
            Request::LeaseCheckpoint(_) => false,
            Request::Range(_)
            | Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Add(_)
            | Request::Append(_)
            | Request::Claim(_)
            | Request::ClaimWait(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke(_)
            | Request::LeaseKeepAlive(_)
            | Request::LeaseTimeToLive(_)
            | Request::Leases
            | Request::LeaseExpire(_)
            | Request::Alarm(_)
            | Request::PublishMember(_) => true,
        },
    };
    // If the members change, another one may apply the command, too.
    command.is_some_and(is_dispensable) && entries.iter().all(|entry| entry.conf_state.is_none())
}
