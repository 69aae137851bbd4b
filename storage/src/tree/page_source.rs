//! The source of a tree's pages: a snapshot, or the writer.
#![forbid(unsafe_code)]

use super::api::TreeError;
use super::memory::Frames;
use crate::page::{Page, PagePointer, Root, Run};

/// Reads pages.
pub(super) trait PageSource {
    /// Returns a page; fails if the page is not at this level of the tree.
    fn page(&self, page: PagePointer, level: u8) -> Result<&Page, TreeError>;
    /// Returns the bytes of a long key or value.
    fn run(&self, run: Run) -> Result<&[u8], TreeError>;
    /// Returns the memory of the pages, for prefetching.
    fn frames(&self) -> &Frames;
}

/// Returns the whole key of a cell.
#[inline(always)]
pub(super) fn key_of<'a>(
    source: &'a impl PageSource,
    page: &'a Page,
    index: usize,
) -> Result<&'a [u8], TreeError> {
    match page.key_run(index) {
        None => Ok(page.stored_key(index)),
        Some(run) => source.run(run),
    }
}

/// Returns the whole value of a cell.
#[inline(always)]
pub(super) fn value_of<'a>(
    source: &'a impl PageSource,
    page: &'a Page,
    index: usize,
) -> Result<&'a [u8], TreeError> {
    match page.value_run(index) {
        None => Ok(page.stored_value(index)),
        Some(run) => source.run(run),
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
    source.page(page.child(index).page, page.level() - 1)
}
