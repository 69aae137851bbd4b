//! The flush: moves buffered changes into the key tree, a slice at a time.

use super::read::TreeView;
use super::state::{BufferState, KeyTreeVersion};
use crate::page::{JOURNAL_TAIL_MAX, PAGE_SIZE};
use crate::tree::api::{Interval, TreeError, TreeId, TreeRead};
use crate::tree::memory::Snapshot;
use crate::tree::page_source::PageSource;
use crate::tree::plan::{ChangeList, EditPlan};
use crate::tree::planner::plan_edits;
use crate::tree::probe::Probe;
use crate::tree::txn::Txn;
use crate::tree::writer::Writer;

/// A plan is made again if more changes than this may have arrived among its keys.
const LATE_CHANGES_MAX: usize = 512;
/// The most entries that a slice removes from the journal.
const JOURNAL_ENTRIES: usize = 256;

/// The next slice of the flush.
#[derive(Debug)]
pub struct FlushPlan {
    /// The state that was read.
    txn: u64,
    version: KeyTreeVersion,
    /// The first key after the slice; `None` if it ends the pass.
    end: Option<Vec<u8>>,
    edits: EditPlan,
}

fn rest_of_pass(state: &BufferState) -> Interval<'_> {
    let start = &state.key_tree.next_key;
    Interval { start, end: None }
}

impl FlushPlan {
    /// Plans the flush of at most this many changes, on any thread.
    pub fn new(snapshot: &Snapshot<'_>, changes: usize) -> Result<FlushPlan, TreeError> {
        FlushPlan::of(
            &snapshot.checked().tree(TreeId::Key),
            snapshot.write_buffer(),
            changes,
        )
    }

    /// Looks at the pages that such a slice reads.
    pub fn probe(probe: &Probe<'_>, changes: usize) {
        let (buffer, state) = (probe.tree(TreeId::Key).buffer, probe.write_buffer());
        let next = buffer.changes(rest_of_pass(state), false).take(changes);
        probe.removal(
            TreeId::Key,
            &next.map(|change| change.key).collect::<Vec<_>>(),
        );
    }

    fn of(
        tree: &TreeView<'_, impl PageSource>,
        state: &BufferState,
        count: usize,
    ) -> Result<FlushPlan, TreeError> {
        let mut rest = tree.buffer.changes(rest_of_pass(state), false);
        let changes: Vec<_> = rest.by_ref().take(count.max(1)).collect();
        let edits = plan_edits(tree.source, TreeId::Key, tree.root, &changes, None)?;
        let next = changes
            .get(edits.planned())
            .copied()
            .or_else(|| rest.next());
        Ok(FlushPlan {
            txn: state.txn,
            version: state.key_tree.clone(),
            end: next.map(|next| next.key.to_vec()),
            edits,
        })
    }

    /// Returns the changes among the slice's keys that the plan may lack; `None` if it is useless.
    fn late_changes(&self, txn: &Txn<'_>, state: &BufferState) -> Option<ChangeList> {
        let (start, end) = (&self.version.next_key[..], self.end.as_deref());
        let mut changes = txn
            .tree(TreeId::Key)
            .buffer
            .changes(Interval { start, end }, false);
        let mut late = ChangeList::default();
        while let Some(change) = changes.next().filter(|_| late.len() <= LATE_CHANGES_MAX) {
            if changes.leaf_txn() > self.txn {
                late.push(change);
            }
        }
        (self.version == state.key_tree && late.len() <= LATE_CHANGES_MAX).then_some(late)
    }
}

/// The removal of the next flushed entries from the journal.
#[derive(Debug)]
pub struct TrimPlan(EditPlan);

impl TrimPlan {
    /// Plans it, on any thread.
    pub fn new(snapshot: &Snapshot<'_>) -> Result<TrimPlan, TreeError> {
        flushed_entries(snapshot, snapshot.write_buffer()).map(TrimPlan)
    }

    /// Looks at the pages that it reads.
    pub fn probe(probe: &Probe<'_>) {
        let _ = flushed_entries(probe, probe.write_buffer());
    }
}

/// Returns the removals of the first entries of the journal that no start needs.
fn flushed_entries(tree: &impl TreeRead, state: &BufferState) -> Result<EditPlan, TreeError> {
    let (mut keys, end) = (Vec::new(), state.journal_start.to_be_bytes());
    tree.scan(TreeId::Journal, Interval::new(b"", &end), &mut |key, _| {
        keys.push(key);
        keys.len() < JOURNAL_ENTRIES
    })?;
    tree.plan_removal(TreeId::Journal, &keys, &mut |_, _| true)
}

impl Writer {
    /// Returns the memory that the write buffer takes.
    pub fn write_buffer_bytes(&self) -> u64 {
        self.write_buffer.bytes()
    }

    /// Returns whether a start would replay anything.
    pub fn has_flush_work(&self) -> bool {
        let journal = self.write_buffer.committed_journal();
        journal.start < journal.end || !journal.tail.is_empty()
    }

    /// Returns whether the journal has entries that no start needs.
    pub fn has_trim_work(&self) -> bool {
        let journal = self.write_buffer.committed_journal();
        self.roots[TreeId::Journal as usize].counted > journal.end - journal.start
    }

    /// Removes some of these entries; otherwise like [`Writer::flush`].
    pub fn trim(&mut self, plan: &TrimPlan) -> Result<(), TreeError> {
        assert!(!self.editor.is_open(), "a transaction is suspended");
        let user_data = self.user_data().to_vec();
        let mut txn = self.begin();
        txn.edit(TreeId::Journal, &plan.0)?;
        txn.commit(&user_data);
        Ok(())
    }

    /// Returns the number of changes of keys since the file was opened. A long delete counts only in part.
    pub fn key_changes(&self) -> u64 {
        self.key_changes
    }

    /// Returns whether most recent changes have read the key tree, so that a [`crate::tree::Finder`] helps.
    pub fn needs_look_ups(&self) -> bool {
        self.write_buffer.misses >= 0
    }

    /// Returns a number that rises whenever the flush has passed the last key.
    pub fn flush_passes(&self) -> u64 {
        self.write_buffer.committed().key_tree.pass
    }

    /// Returns how many changes have to be flushed for each new one.
    ///
    /// The rate grows with the buffer, and equals that of new changes when the buffer has its intended size. So
    /// writes never meet a sudden limit. That size also bounds the journal, and is lower in a small file.
    pub fn flush_rate(&self) -> f64 {
        let (most, journal) = (
            self.options.write_buffer_bytes,
            self.write_buffer.committed_journal(),
        );
        let file_bytes = self.editor.allocator.live_pages() * PAGE_SIZE as u64;
        let intended = (file_bytes / 16).clamp(most / 3, most).max(1) as f64;
        // Changes just ahead of the flush could keep a pass from ending, and the journal from shrinking.
        let recorded = ((journal.end - journal.pass_start) * JOURNAL_TAIL_MAX as u64) as f64;
        let rate = (self.write_buffer.bytes() as f64 / intended)
            .powi(2)
            .max(2.0 * (recorded / intended - 1.0));
        rate.min(4.0)
    }

    /// Commits a slice of the flush, and returns its number of changes. No transaction may be suspended.
    /// If this fails, nothing has changed.
    pub fn flush(&mut self, mut plan: FlushPlan) -> Result<usize, TreeError> {
        assert!(!self.editor.is_open(), "a transaction is suspended");
        let (state, user_data) = (
            self.write_buffer.committed().clone(),
            self.user_data().to_vec(),
        );
        let mut txn = self.begin();
        let late = plan.late_changes(&txn, &state);
        if late.is_none() {
            plan = FlushPlan::of(&txn.tree(TreeId::Key), &state, plan.edits.planned())?;
        }
        txn.edit(TreeId::Key, &plan.edits)?;
        txn.edit(TreeId::Key, &late.unwrap_or_default().into())?;
        txn.flushed_until(plan.end.as_deref())?;
        txn.commit(&user_data);
        Ok(plan.edits.planned())
    }

    /// Plans and commits a slice on this thread, and trims the journal; see [`Writer::flush`].
    pub fn flush_now(&mut self, changes: usize) -> Result<usize, TreeError> {
        assert!(!self.editor.is_open(), "a transaction is suspended");
        let state = self.write_buffer.committed().clone();
        let plan = FlushPlan::of(&self.begin().tree(TreeId::Key), &state, changes)?;
        let flushed = self.flush(plan)?;
        while self.has_trim_work() {
            let state = self.write_buffer.committed().clone();
            let plan = flushed_entries(&self.begin(), &state)?;
            self.trim(&TrimPlan(plan))?;
        }
        Ok(flushed)
    }
}
