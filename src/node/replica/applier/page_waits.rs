//! The applier's work that waits for pages that are not in memory.

use super::reply_target::{ReplyTarget, TreeStateMachine};
use quoin_node_base::loading::{Loading, PageWait, probes};
use quoin_state::apply::Entry;
use quoin_state::limits::APPLY_STEPS_PER_TURN;
use quoin_storage::mvcc::View;
use quoin_storage::tree::{Probe, Reader};

/// The kinds of work. Each goes on while another one waits.
#[derive(Debug, Clone, Copy)]
pub enum Work {
    /// Applying the queued entries.
    Entries,
    /// Estimating the space for a large change.
    Estimate,
}

/// What each kind of work waits for.
#[derive(Default)]
pub struct PageWaits {
    /// Reads the store for probes; without it nothing is probed.
    pub reader: Option<Reader>,
    pub loading: Loading,
    waits: [PageWait; 2],
    /// The further turns of a long delete that its last probe has covered.
    probed_turns: usize,
}

impl PageWaits {
    /// See [`Loading::end_load`].
    pub fn end_load(&mut self, is_read: bool, now_ns: u64) {
        self.loading.end_load(is_read, now_ns);
    }

    /// Returns whether the work waits for a load that has not ended.
    pub fn waits(&self, work: Work) -> bool {
        !self.loading.has_ended(self.waits[work as usize])
    }

    /// Requests the pages that the next turns of these entries need. Returns whether they have to wait.
    pub fn request_for_entries(
        &mut self,
        machine: &TreeStateMachine,
        entries: &[Entry<'_, ReplyTarget>],
        now_ns: u64,
    ) -> bool {
        let probed_turns = std::mem::take(&mut self.probed_turns);
        if !machine.is_paused() {
            return self
                .request_missing(Work::Entries, now_ns, |view| probes::entries(view, entries));
        }
        let Some(remaining) = machine.remaining_keys() else {
            return false;
        };
        if probed_turns > 0 {
            self.probed_turns = probed_turns - 1;
            return false;
        }
        // A probe does not see the changes of a suspended command, but these are in memory.
        let mut steps = 0;
        let must_wait = self.request_missing(Work::Entries, now_ns, |view| {
            steps = probes::remaining(view, remaining);
        });
        if !must_wait {
            self.probed_turns = (steps / APPLY_STEPS_PER_TURN as usize).saturating_sub(1);
        }
        must_wait
    }

    /// Requests the pages that `probe` finds missing, unless the work already waits for a load. Returns
    /// whether the work has to wait.
    pub fn request_missing(
        &mut self,
        work: Work,
        now_ns: u64,
        probe: impl FnMut(&View<'_, Probe<'_>>),
    ) -> bool {
        self.waits(work)
            || self.reader.as_ref().is_some_and(|reader| {
                let wait = &mut self.waits[work as usize];
                self.loading
                    .request_missing_pages(wait, reader, now_ns, probe)
                    .must_wait
            })
    }
}
