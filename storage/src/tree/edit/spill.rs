//! Spilling: a transaction with more changes than fit in memory writes its pages to their places in
//! the file before it is committed.

use super::editor::TreeEditor;
use crate::page::{PageBytes, PageRange, page_ref};
use crate::tree::api::TreeError;
use crate::tree::space::{PageSet, ReserveFile};
use std::sync::Arc;

/// The maximum number of pages written with one call.
const WRITE_PAGES: u64 = 256;

impl TreeEditor {
    /// If pages in memory exceed `bytes_max` because of the open transaction, writes its leaves and
    /// blobs to the file. If the disk is full, the write uses space from `reserve_file`, if that is
    /// given. With `keep_on_full_disk`, the pages stay in memory when there is no space at all.
    #[inline]
    pub fn spill_if_full(
        &mut self,
        bytes_max: u64,
        reserve_file: Option<&mut ReserveFile>,
        keep_on_full_disk: bool,
    ) -> Result<(), TreeError> {
        let bytes = self.owner.bytes();
        if bytes <= bytes_max || bytes < self.spill_floor + bytes_max / 4 {
            return Ok(());
        }
        match self.spill(reserve_file) {
            Err(TreeError::NoSpace) if keep_on_full_disk => {}
            other => other?,
        }
        self.spill_floor = self.owner.bytes();
        Ok(())
    }

    #[cold]
    fn spill(&mut self, mut reserve_file: Option<&mut ReserveFile>) -> Result<(), TreeError> {
        let mut spilled = PageSet::new();
        for &pages in &self.taken {
            let is_leaf = |bytes: &PageBytes| page_ref(bytes).is_leaf();
            let id = pages.start;
            if self.owner.is_blob_page(id) || self.owner.frame_bytes(id).is_some_and(is_leaf) {
                spilled.insert_extent(pages);
            }
        }
        let file = Arc::clone(self.owner.frames().file());
        let mut buffer = Vec::new();
        for extent in spilled.extents() {
            let at = extent.start.offset();
            let len = extent.bytes();
            match &mut reserve_file {
                Some(reserve_file) => reserve_file.allocate(&*file, at, len)?,
                None => file.allocate(at, len)?,
            }
            self.owner.frames().file_grew(extent.end);
            let mut rest = extent;
            while !rest.is_empty() {
                let part = rest.first(WRITE_PAGES);
                rest = PageRange::between(part.end, extent.end);
                buffer.clear();
                for id in part {
                    let bytes = self.owner.frame_bytes(id).expect("found above");
                    buffer.extend_from_slice(bytes);
                }
                file.write(part.start.offset(), &buffer)?;
            }
        }
        self.allocator.set_backed(&spilled);
        for id in spilled.iter() {
            self.owner.drop_spilled_frame(id);
        }
        Ok(())
    }
}
