//! Does what etcd's `Defragment` does, without stopping the member: when it has ended, the tree file holds
//! nothing that was compacted before it began.
//!
//! All of this happens in the background anyway. A defragmentation only makes it urgent, and waits for it.
//! Each stage has an end that later writes do not postpone.
//!
//! If a reader keeps the purge waiting, the call fails and names that reader. That does not happen in a full
//! store, where the purge has a [deadline](super::front_readers).

use super::flush_throttle::{FlushThrottle, can_flush};
use super::front_readers::{FrontReaders, READERS_GRACE_NS};
use super::purge_throttle::PurgeThrottle;
use super::reply_target::TreeStateMachine;
use crate::messages::ReplicaOutput;
use quoin_node_base::messages::{DefragmentationFailure, FrontId, FrontInput};
use quoin_protocol::api::Error;

/// What a defragmentation waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The purge of the compaction at this revision.
    Purge {
        compacted: i64,
    },
    /// The flush of the write buffer, which holds the removals of purged keys. That is complete at the
    /// latest when this pass begins.
    Flush {
        pass: u64,
    },
    /// The removal of these changes from the journal.
    Trim,
    /// The checkpoints that return the free pages to the file system.
    Shrink,
    Ended(Result<(), DefragmentationFailure>),
}

/// The defragmentation that runs.
#[derive(Debug)]
struct Running {
    stage: Stage,
    /// For each front, the number of its last call before the beginning.
    calls: Vec<u64>,
    /// Since when the purge has been waiting for readers.
    held_since_ns: Option<u64>,
}

/// Runs one defragmentation at a time. Calls that arrive meanwhile share the next one.
#[derive(Debug)]
pub struct Defragmentation {
    /// For each front, the number of its last call.
    calls: Vec<u64>,
    has_new_calls: bool,
    running: Option<Running>,
}

impl Defragmentation {
    pub fn new(fronts: u16) -> Defragmentation {
        Defragmentation {
            calls: vec![0; usize::from(fronts)],
            has_new_calls: false,
            running: None,
        }
    }

    /// Records that a front has calls up to this number.
    pub fn request(&mut self, front: FrontId, call: u64) {
        self.calls[usize::from(front.0)] = call;
        self.has_new_calls = true;
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub fn awaits_purge(&self) -> bool {
        matches!(self.stage(), Some(Stage::Purge { .. }))
    }

    pub fn awaits_flush(&self) -> bool {
        matches!(self.stage(), Some(Stage::Flush { .. }))
    }

    fn stage(&self) -> Option<Stage> {
        self.running.as_ref().map(|running| running.stage)
    }

    /// Gives up if readers have kept the purge waiting for too long; [`Defragmentation::advance`] reports that.
    pub fn review_readers(&mut self, readers: &FrontReaders, now_ns: u64) {
        let awaits_purge = self.awaits_purge();
        let Some(running) = self.running.as_mut().filter(|_| awaits_purge) else {
            return;
        };
        let Some(holder) = readers.holder(now_ns) else {
            running.held_since_ns = None;
            return;
        };
        let since_ns = *running.held_since_ns.get_or_insert(now_ns);
        if now_ns >= since_ns + READERS_GRACE_NS {
            running.stage = Stage::Ended(Err(DefragmentationFailure::Held(holder)));
        }
    }

    /// Passes the stages that are complete, and reports the end to all fronts.
    pub fn advance(
        &mut self,
        machine: &mut TreeStateMachine,
        purge: &PurgeThrottle,
        flush: &FlushThrottle,
        out: &mut Vec<ReplicaOutput>,
    ) {
        loop {
            if self.running.is_none() && std::mem::take(&mut self.has_new_calls) {
                let compacted = machine.meta().compacted;
                self.running = Some(Running {
                    stage: Stage::Purge { compacted },
                    calls: self.calls.clone(),
                    held_since_ns: None,
                });
            }
            let Some(running) = &mut self.running else {
                return;
            };
            match next_stage(running.stage, machine, purge, flush) {
                None => return,
                Some(Stage::Ended(result)) => {
                    for (front, &call) in (0..).map(FrontId).zip(&running.calls) {
                        let input = FrontInput::Defragmented { call, result };
                        out.push(ReplicaOutput::Front(front, input));
                    }
                    self.running = None;
                }
                Some(next) => running.stage = next,
            }
        }
    }
}

/// Begins the stage after this one; `None` if this one is not complete.
fn next_stage(
    stage: Stage,
    machine: &mut TreeStateMachine,
    purge: &PurgeThrottle,
    flush: &FlushThrottle,
) -> Option<Stage> {
    let store = machine.store();
    match stage {
        Stage::Purge { compacted } if machine.has_purged(compacted) => {
            // The current pass may have left some of the changes behind.
            let pass = store.flush_passes() + 2;
            Some(Stage::Flush { pass })
        }
        Stage::Purge { .. } if purge.slices.has_met_damage => {
            let failure = DefragmentationFailure::Refused(Error::Corrupt);
            Some(Stage::Ended(Err(failure)))
        }
        Stage::Purge { .. } => None,
        Stage::Flush { pass } => {
            // The flush frees little, so a full disk or damage need not fail the call.
            let is_stuck = !can_flush(store) || flush.slices.has_met_damage;
            (store.flush_passes() >= pass || is_stuck).then_some(Stage::Trim)
        }
        Stage::Trim => {
            let is_stuck = store.full() || flush.trims.has_met_damage;
            if store.has_trim_work() && !is_stuck {
                return None;
            }
            machine.store_mut().shrink();
            Some(Stage::Shrink)
        }
        Stage::Shrink if store.is_shrinking() => None,
        Stage::Shrink => Some(Stage::Ended(Ok(()))),
        Stage::Ended(_) => Some(stage),
    }
}
