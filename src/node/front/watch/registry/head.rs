//! The head: the cursor that all live watches share.

use quoin_node_base::watch_filter::WatchFilter;
use quoin_state::limits;
use quoin_storage::mvcc::Revision;
use std::sync::Arc;

/// The gradual demotion of live watches to laggards, some in each turn. Meanwhile the head does not
/// advance.
#[derive(Debug, Clone, Copy)]
pub enum Demotion {
    /// Demote the watches that match an event of the revision after the head, because they are too
    /// many for one turn. `from` is the next event to check.
    Interested { from: Revision },
    /// Demote all watches, because the events after the head cannot be delivered to them together.
    /// `from_slot` is the slot of the next watch to check.
    All { from_slot: usize, new_head: i64 },
}

#[derive(Debug, Default)]
pub struct Head {
    revision: i64,
    newest_revision: i64,
    demotion: Option<Demotion>,
    /// The filter of a sleeping front. Invariant: it has the keys of all watches. The head skips the revisions that the
    /// filter rules out, so a watch whose keys it lacked would miss events.
    filter: Option<Arc<WatchFilter>>,
    is_cold: bool,
    /// How often the head has waited for pages since it advanced.
    waits: u8,
}

impl Head {
    /// Returns the revision up to which live watches have received all events.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the newest revision that a turn has seen.
    pub fn newest_revision(&self) -> i64 {
        self.newest_revision
    }

    pub fn is_behind(&self) -> bool {
        self.revision < self.newest_revision
    }

    /// Records that the store has reached this revision.
    pub fn observe(&mut self, revision: i64) {
        self.newest_revision = self.newest_revision.max(revision);
    }

    /// Advances to a revision, unless the head is beyond it, and ends the demotion.
    pub fn advance_to(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
        self.demotion = None;
        self.waits = 0;
    }

    pub fn demotion(&self) -> Option<Demotion> {
        self.demotion
    }

    /// Begins a demotion, or records how far it has come.
    pub fn set_demotion(&mut self, demotion: Demotion) {
        self.demotion = Some(demotion);
    }

    /// Returns whether the head waits for pages.
    pub fn is_cold(&self) -> bool {
        self.is_cold
    }

    pub fn may_wait_for_pages(&self) -> bool {
        self.waits < limits::LOADS_PER_HEAD
    }

    pub fn wait_for_pages(&mut self) {
        self.is_cold = true;
        self.waits += 1;
    }

    pub fn pages_loaded(&mut self) {
        self.is_cold = false;
    }

    pub fn filter(&self) -> Option<&Arc<WatchFilter>> {
        self.filter.as_ref()
    }

    pub fn set_filter(&mut self, filter: Option<WatchFilter>) {
        self.filter = filter.map(Arc::new);
    }

    /// Advances past the revisions that the filter has ruled out, but not beyond `revision_max`.
    pub fn skip_quiet_revisions(&mut self, revision_max: i64) {
        let Some(filter) = self.filter.as_ref().filter(|_| self.demotion.is_none()) else {
            return;
        };
        let has_ended = filter.has_ended();
        let quiet_through = filter.quiet_from(self.revision).min(revision_max);
        self.revision = self.revision.max(quiet_through);
        if has_ended && filter.quiet_from(self.revision) == self.revision {
            self.filter = None;
        }
        self.observe(self.revision);
    }
}
