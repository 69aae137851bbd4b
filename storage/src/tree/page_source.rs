//! The source of a tree's pages: a snapshot, or the writer.

use super::api::TreeError;
use super::memory::Frames;
use crate::page::{Blob, Page, PageId, PagePointer, Root};

/// A pointer to a page, and where it was read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    pub pointer: PagePointer,
    /// Whether the pointer was read in place, so that it may be damaged.
    pub is_from_map: bool,
}

/// For the pointers of roots, and for those that the writer has read.
impl From<PagePointer> for Link {
    #[inline(always)]
    fn from(pointer: PagePointer) -> Link {
        Link {
            pointer,
            is_from_map: false,
        }
    }
}

/// Reads pages.
pub(super) trait PageSource {
    /// Returns a page; fails if the page is not at this level of the tree.
    fn page(&self, link: impl Into<Link>, level: u8) -> Result<&Page, TreeError>;
    /// Returns the bytes of a long key or value; `holder` is the page with the pointer to it.
    fn blob(&self, holder: &Page, blob: Blob) -> Result<&[u8], TreeError>;
    /// Returns the memory of the pages.
    fn frames(&self) -> &Frames;
}

/// Returns the whole key of a cell.
#[inline(always)]
pub(super) fn key_of<'a>(
    source: &'a impl PageSource,
    page: &'a Page,
    index: usize,
) -> Result<&'a [u8], TreeError> {
    match page.key_blob(index) {
        None => Ok(page.stored_key(index)),
        Some(blob) => source.blob(page, blob),
    }
}

/// Returns the whole value of a cell.
#[inline(always)]
pub(super) fn value_of<'a>(
    source: &'a impl PageSource,
    page: &'a Page,
    index: usize,
) -> Result<&'a [u8], TreeError> {
    match page.value_blob(index) {
        None => Ok(page.stored_value(index)),
        Some(blob) => source.blob(page, blob),
    }
}

/// Returns the root page, unless the tree is empty.
pub(super) fn root_page<'a>(
    source: &'a impl PageSource,
    root: &Root,
) -> Result<Option<&'a Page>, TreeError> {
    root.page
        .map(|page| source.page(page, root.level))
        .transpose()
}

/// Returns the child page that a branch's cell points to.
#[inline(always)]
pub(super) fn child_page<'a>(
    source: &'a impl PageSource,
    page: &Page,
    index: usize,
) -> Result<&'a Page, TreeError> {
    source.page(
        child_link(source, page, index),
        page.level().wrapping_sub(1),
    )
}

/// Returns the pointer in a branch's cell.
#[inline(always)]
pub(super) fn child_link(source: &impl PageSource, page: &Page, index: usize) -> Link {
    Link {
        pointer: page.child(index).page,
        is_from_map: source.frames().is_mapped(page),
    }
}

/// Returns the error for a page that is not at the level at which its parent expects it.
pub(super) fn wrong_level(id: PageId) -> TreeError {
    TreeError::corrupt(id, "its level does not fit its parent's")
}
