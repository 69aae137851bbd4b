//! The flush: moves buffered changes into the key tree, a slice at a time.

use super::buffer::WriteBuffer;
use super::read::TreeView;
use super::state::{BufferState, KeyTreeVersion};
use crate::page::{JOURNAL_TAIL_MAX, PAGE_SIZE};
use crate::tree::api::{Interval, TreeError, TreeId, TreeRead};
use crate::tree::memory::Snapshot;
use crate::tree::page_source::PageSource;
use crate::tree::plan::{ChangeList, EditPlan};
use crate::tree::planner::plan_edits;
use crate::tree::probe::Probe;
use crate::tree::writer::Writer;

/// A plan is made again if more changes than this have arrived among its keys.
const LATE_CHANGES_MAX: usize = 512;
/// The most entries that a slice removes from the journal.
const JOURNAL_ENTRIES: usize = 256;
/// The intended size of the buffer is a sixteenth of the file's live pages.
const FILE_BYTES_DIVISOR: u64 = 16;
/// In a small file, the intended size is still a third of the configured one.
const SMALLEST_SIZE_DIVISOR: u64 = 3;
/// The journal records of one pass should take at most an eighth of the file's live pages. The buffer's size says
/// nothing about them if few keys change often.
const JOURNAL_DIVISOR: u64 = 8;
/// A journal of this size is never worth a pass.
const JOURNAL_BYTES_MIN: u64 = 32 << 10;
/// How steeply the rate rises once the journal records of one pass exceed their intended size.
const JOURNAL_RATE_SLOPE: f64 = 2.0;
/// The most changes that are flushed for each new one.
const RATE_MAX: f64 = 4.0;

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
        FlushPlan::from_view(
            &snapshot.checked().tree(TreeId::Key),
            snapshot.write_buffer(),
            changes,
        )
    }

    /// Looks at the pages that such a slice reads.
    pub fn probe(probe: &Probe<'_>, changes: usize) {
        let buffer = probe.tree(TreeId::Key).buffer;
        let state = probe.write_buffer();
        let next = buffer.changes(rest_of_pass(state), false).take(changes);
        probe.removal(
            TreeId::Key,
            &next.map(|change| change.key).collect::<Vec<_>>(),
        );
    }

    fn from_view(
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

    /// Returns the changes among the slice's keys that the plan lacks; `None` if the plan is too old.
    fn late_changes(&self, buffer: &mut WriteBuffer) -> Option<ChangeList> {
        if self.version != buffer.committed().key_tree {
            return None;
        }
        let start = &self.version.next_key[..];
        let end = self.end.as_deref();
        let mut late = ChangeList::default();
        for change in buffer.changes_after(self.txn, Interval { start, end }) {
            if self.edits.changes.find(change.key) != Some(change) {
                late.push(change);
            }
            if late.len() > LATE_CHANGES_MAX {
                return None;
            }
        }
        Some(late)
    }
}

/// The removal of the next flushed entries from the journal.
#[derive(Debug)]
pub struct TrimPlan(EditPlan);

impl TrimPlan {
    /// Plans the removal, on any thread.
    pub fn new(snapshot: &Snapshot<'_>) -> Result<TrimPlan, TreeError> {
        plan_trim(snapshot, snapshot.write_buffer()).map(TrimPlan)
    }

    /// Looks at the pages that the removal reads.
    pub fn probe(probe: &Probe<'_>) {
        let _ = plan_trim(probe, probe.write_buffer());
    }
}

/// Returns the removals of the first entries of the journal that recovery does not need.
fn plan_trim(tree: &impl TreeRead, state: &BufferState) -> Result<EditPlan, TreeError> {
    let mut keys = Vec::new();
    let end = state.journal_start.to_be_bytes();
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

    /// Returns whether recovery would replay anything.
    pub fn has_flush_work(&self) -> bool {
        let journal = self.write_buffer.committed_journal();
        journal.start < journal.end || !journal.tail.is_empty()
    }

    /// Returns whether the journal has entries that recovery does not need.
    pub fn has_trim_work(&self) -> bool {
        let journal = self.write_buffer.committed_journal();
        self.roots[TreeId::Journal as usize].counted > journal.end - journal.start
    }

    /// Commits the removal of flushed entries from the journal. No transaction may be suspended.
    /// If this fails, nothing has changed.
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

    /// Returns whether so many recent changes have read the key tree that a [`crate::tree::Finder`] helps.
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
        let configured = self.options.write_buffer_bytes;
        let smallest = configured / SMALLEST_SIZE_DIVISOR;
        let file_bytes = self.editor.allocator.live_pages() * PAGE_SIZE as u64;
        let intended = (file_bytes / FILE_BYTES_DIVISOR)
            .clamp(smallest, configured)
            .max(1) as f64;
        let buffer_rate = (self.write_buffer.bytes() as f64 / intended).powi(2);

        // Changes just ahead of the flush could keep a pass from ending, and the journal from shrinking.
        let journal = self.write_buffer.committed_journal();
        let recorded = ((journal.end - journal.pass_start) * JOURNAL_TAIL_MAX as u64) as f64;
        let share_of_file = (file_bytes / JOURNAL_DIVISOR).max(JOURNAL_BYTES_MIN) as f64;
        let journal_rate = JOURNAL_RATE_SLOPE * (recorded / intended.min(share_of_file) - 1.0);
        buffer_rate.max(journal_rate).min(RATE_MAX)
    }

    /// Commits a slice of the flush, and returns its number of changes. No transaction may be suspended.
    /// If this fails, nothing has changed.
    pub fn flush(&mut self, mut plan: FlushPlan) -> Result<usize, TreeError> {
        assert!(!self.editor.is_open(), "a transaction is suspended");
        let state = self.write_buffer.committed().clone();
        let user_data = self.user_data().to_vec();
        let late = plan.late_changes(&mut self.write_buffer);
        let mut txn = self.begin();
        if late.is_none() {
            plan = FlushPlan::from_view(&txn.tree(TreeId::Key), &state, plan.edits.planned())?;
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
        let plan = FlushPlan::from_view(&self.begin().tree(TreeId::Key), &state, changes)?;
        let flushed = self.flush(plan)?;
        while self.has_trim_work() {
            let state = self.write_buffer.committed().clone();
            let plan = plan_trim(&self.begin(), &state)?;
            self.trim(&TrimPlan(plan))?;
        }
        Ok(flushed)
    }
}
