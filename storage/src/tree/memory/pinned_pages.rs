//! The pages of a pinned state, in memory or in the file.
//!
//! The safety comments refer to the numbered rules of the [parent module](super).

use super::file_pages::{Copies, Stored, as_page};
use super::file_state::FileState;
use super::frames::Frames;
use super::page_table::is_frame;
use super::sync::{Ordering, track_read};
use crate::page::{self, Blob, Page, PageBytes};
use crate::tree::api::TreeError;
use crate::tree::page_source::{Link, PageSource, wrong_level};

/// Stands for the time if nothing may be read in place: no check lasts until then.
const NEVER: u64 = u64::MAX;

/// Reads the pages of a pinned state.
pub struct PinnedPages<'r> {
    frames: &'r Frames,
    /// The time, if pages of the file are read in place; otherwise [`NEVER`].
    now_ms: u64,
    copies: Copies,
}

impl<'r> PinnedPages<'r> {
    /// With a time, pages of the file are read in place; without, from checked copies.
    ///
    /// # Safety
    /// While the value exists, a version must be pinned that reaches all pages that it is asked for.
    /// Only pointers that were read in place may lead anywhere.
    #[inline(always)]
    pub(super) unsafe fn new(frames: &'r Frames, now_ms: Option<u64>) -> PinnedPages<'r> {
        PinnedPages {
            frames,
            now_ms: now_ms.unwrap_or(NEVER),
            copies: Copies::default(),
        }
    }

    /// Returns bytes of the file that need a check.
    #[cold]
    fn check(&self, stored: Stored, state: FileState) -> Result<&[u8], TreeError> {
        // A spilled page may point to frames, which a page that is read in place must not (rule 4).
        if self.now_ms == NEVER || state.is_spilled() {
            self.copies.get(self.frames, stored)
        } else {
            self.frames.check_in_place(stored, self.now_ms)
        }
    }
}

impl PageSource for PinnedPages<'_> {
    #[inline(always)]
    fn page(&self, link: impl Into<Link>, level: u8) -> Result<&Page, TreeError> {
        let link: Link = link.into();
        let id = link.pointer.id;
        let entry = self.frames.entry(id)?;
        // Most pages are read from the map. So this fetches the page's first cache line there while
        // the entry is being loaded.
        page::prefetch(self.frames.map().hint(id.offset()));
        let at = entry.load(Ordering::Acquire);
        let page = if is_frame(at) && !link.is_from_map {
            track_read(at);
            // SAFETY: a frame is a whole page of initialised bytes. The pointer to it is undamaged
            // (rule 4), so by rules 1 and 2 the frame is neither changed nor freed during the pin.
            page::page_ref(unsafe { &*at.cast::<PageBytes>() })
        } else {
            let state = FileState::of(at);
            // The header shows at once if the disk has returned zeros, or another page.
            if state.is_trusted(self.now_ms)
                && let page = self.frames.mapped(id)
                && page.has_header(id, level)
            {
                return Ok(page);
            }
            as_page(self.check(Stored::page(link.pointer)?, state)?)
        };
        if page.level() == level {
            Ok(page)
        } else {
            Err(wrong_level(id))
        }
    }

    fn blob(&self, holder: &Page, blob: Blob) -> Result<&[u8], TreeError> {
        if !self.frames.is_mapped(holder)
            // SAFETY: as in `page`.
            && let Some(bytes) = unsafe { self.frames.blob_in_memory(blob) }?
        {
            return Ok(bytes);
        }
        let state = self.frames.state(blob.id)?;
        if blob.offset == 0 && state.is_trusted(self.now_ms) {
            self.frames.mapped_blob(blob)
        } else {
            self.check(Stored::blob(blob), state)
        }
    }

    #[inline(always)]
    fn frames(&self) -> &Frames {
        self.frames
    }
}
