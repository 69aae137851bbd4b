//! Stores the long values around a removal back to back again.
//!
//! A removed value frees only the pages that it shares with no other. Without packing, values of 1 to
//! 2 KiB would take twice their size after a purge of random revisions.

use super::editor::TreeEditor;
use super::lookup::Path;
use crate::page::{Blob, PAGE_SIZE, PageId};
use crate::tree::api::TreeError;
use std::ops::Range;

/// Values longer than this are not moved, because they leave little of their pages unused.
pub const MOVED_LEN_MAX: u32 = 16 << 10;
/// The most values on each side of a removal that are moved.
pub const MOVED_REACH: usize = 8;
/// The most bytes that are moved for one removal. The reserve for the purge relies on this bound.
const MOVED_BYTES_MAX: u64 = 8 * PAGE_SIZE as u64;
/// Values are moved only if at most this many pages are written for each page that is saved.
const WRITTEN_PER_SAVED_MAX: u64 = 2;

impl TreeEditor {
    /// Moves neighbouring values of the path's leaf, if that pays. Entries were removed just before the
    /// index `gap`, and the next `staying` entries are not about to be removed. The leaf must belong to
    /// the open transaction.
    pub(super) fn pack_values(
        &mut self,
        path: &Path,
        gap: usize,
        staying: usize,
    ) -> Result<(), TreeError> {
        // Several values need consecutive free pages.
        let reach = if self.allocator.lacks_space() {
            1
        } else {
            MOVED_REACH
        };
        let near = gap.saturating_sub(reach)..gap + staying.min(reach);
        // The values of these entries, and of one more on each side.
        let mut values = vec![self.value_before(path, near.start)?];
        let leaf = self.owner.page_mut(path.leaf());
        values.extend(near.clone().map(|index| leaf.value_blob(index)));
        values.push(self.value_from(path, near.end)?);
        let best = (near.start..=gap)
            .flat_map(|start| (gap..=near.end).map(move |end| start..end))
            .filter_map(|entries| {
                let values = &values[entries.start - near.start..][..entries.len() + 2];
                Some((self.benefit_of_move(values)?, entries))
            })
            .max_by_key(|(benefit, _)| *benefit);
        best.map_or(Ok(()), |(_, entries)| self.move_values(path, entries))
    }

    /// Rates the move of all these values but the first and the last; `None` if it does not pay.
    fn benefit_of_move(&self, values: &[Option<Blob>]) -> Option<u64> {
        let [before, moved @ .., after] = values else {
            return None;
        };
        let mut bytes = 0;
        let mut freed = 0;
        let mut last_page = before.map(Blob::last_page);
        for value in moved {
            let blob = value.filter(|blob| blob.len <= MOVED_LEN_MAX)?;
            bytes += u64::from(blob.len);
            freed += blob.pages().len() - u64::from(last_page == Some(blob.id));
            last_page = Some(blob.last_page());
        }
        if after.is_some_and(|after| Some(after.id) == last_page) {
            freed = freed.checked_sub(1)?;
        }
        let free_bytes = before
            .filter(|before| self.owner.can_follow(*before, bytes as usize))
            .map_or(0, |before| before.pages().end.offset() - before.end());
        let written = bytes.saturating_sub(free_bytes).div_ceil(PAGE_SIZE as u64);
        // If both outer values lie in one page, nothing is saved. So a move never separates them.
        if freed <= written || bytes > MOVED_BYTES_MAX {
            return None;
        }
        ((freed - written) * WRITTEN_PER_SAVED_MAX).checked_sub(written)
    }

    /// Writes the long values of these entries as one blob, so that they lie back to back however
    /// fragmented the free space is.
    fn move_values(&mut self, path: &Path, entries: Range<usize>) -> Result<(), TreeError> {
        let leaf = self.owner.page_mut(path.leaf());
        let value_at = |index| leaf.value_blob(index).expect("only long values are moved");
        let old: Vec<Blob> = entries.clone().map(value_at).collect();
        let mut bytes = Vec::new();
        for &blob in &old {
            bytes.extend_from_slice(self.owner.own_blob(blob)?);
        }
        let before = self.value_before(path, entries.start)?;
        let all = self.write_blob(&[&bytes], before)?;
        self.free_values(path, entries.clone())?;
        let mut start = all.end() - u64::from(all.len);
        for (index, blob) in entries.zip(old) {
            let moved = Blob {
                id: PageId::new(start / PAGE_SIZE as u64),
                offset: (start % PAGE_SIZE as u64) as u16,
                ..blob
            };
            self.owner
                .page_mut(path.leaf())
                .set_value_blob(index, moved);
            start = moved.end();
        }
        Ok(())
    }
}
