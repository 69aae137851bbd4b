//! Finds the pages that a durable state uses: in its bitmap, or else by walking its trees.

use super::api::TreeError;
use super::memory::{Frames, Medium, Stored, as_page};
use super::page_source::wrong_level;
use super::space::PageSet;
use crate::page::{MetaPage, PageId, PagePointer, PageRange, Root};

/// Returns the pages that the bitmap of a state marks.
pub(super) fn read_bitmap(frames: &Frames, meta: &MetaPage) -> Result<PageSet, TreeError> {
    let damaged = |_| {
        TreeError::corrupt(
            meta.bitmap.id,
            "the bitmap of pages in use is wrong or unreadable",
        )
    };
    let live = match meta.bitmap.len {
        0 => PageSet::new(),
        _ => {
            let bytes = frames.copy(Stored::blob(meta.bitmap), Medium::Cache);
            PageSet::from_bytes(&bytes.map_err(damaged)?)
        }
    };
    check_against_meta(frames, meta, live)
}

/// Like [`read_bitmap`], but walks the trees if the bitmap is damaged, and returns that damage, too.
pub(super) fn live_pages(
    frames: &Frames,
    meta: &MetaPage,
) -> Result<(PageSet, Option<TreeError>), TreeError> {
    match read_bitmap(frames, meta) {
        Ok(live) => Ok((live, None)),
        Err(damage) => {
            let live = check_against_meta(frames, meta, reached_pages(frames, meta)?)?;
            Ok((live, Some(damage)))
        }
    }
}

fn check_against_meta(
    frames: &Frames,
    meta: &MetaPage,
    live: PageSet,
) -> Result<PageSet, TreeError> {
    if live.len() != meta.live || live.last().is_some_and(|last| last >= meta.end) {
        let what = "the pages in use do not fit their meta page";
        return Err(TreeError::corrupt(meta.bitmap.id, what));
    }
    if live.last().is_some_and(|last| last >= frames.file_end()) {
        return Err(too_short(frames));
    }
    Ok(live)
}

fn too_short(frames: &Frames) -> TreeError {
    let what = "the file is shorter than its meta page says";
    TreeError::corrupt(frames.file_end(), what)
}

/// Returns the pages that a meta page leads to. Reads every page of the trees, but no long key or value.
pub(super) fn reached_pages(frames: &Frames, meta: &MetaPage) -> Result<PageSet, TreeError> {
    let mut walk = Walk::new(frames);
    if meta.bitmap.len > 0 {
        walk.mark(meta.bitmap.pages())?;
    }
    meta.roots.iter().try_for_each(|root| walk.tree(root))?;
    Ok(walk.reached)
}

/// Reads every page of one tree, and fails if one is damaged.
pub(super) fn check_pages_of(frames: &Frames, root: &Root) -> Result<(), TreeError> {
    Walk::new(frames).tree(root)
}

struct Walk<'f> {
    frames: &'f Frames,
    reached: PageSet,
}

impl<'f> Walk<'f> {
    fn new(frames: &'f Frames) -> Walk<'f> {
        let reached = PageSet::new();
        Walk { frames, reached }
    }

    fn tree(&mut self, root: &Root) -> Result<(), TreeError> {
        root.page
            .map_or(Ok(()), |top| self.subtree(top, root.level))
    }

    fn mark(&mut self, pages: PageRange) -> Result<(), TreeError> {
        if pages.start < PageId::FIRST {
            return Err(TreeError::corrupt(pages.start, "it is in use twice"));
        }
        if pages.end > self.frames.file_end() {
            return Err(too_short(self.frames));
        }
        self.reached.insert_extent(pages);
        Ok(())
    }

    /// Recursion is bounded by the level.
    fn subtree(&mut self, pointer: PagePointer, level: u8) -> Result<(), TreeError> {
        self.mark(PageRange::new(pointer.id, 1))?;
        let copy = self.frames.copy(Stored::page(pointer)?, Medium::Cache)?;
        let page = as_page(&copy);
        if page.level() != level {
            return Err(wrong_level(pointer.id));
        }
        let cells = 0..page.count();
        let mut keys = cells.clone().filter_map(|index| page.key_blob(index));
        keys.try_for_each(|blob| self.mark(blob.pages()))?;
        if page.is_leaf() {
            let mut values = cells.filter_map(|index| page.value_blob(index));
            return values.try_for_each(|blob| self.mark(blob.pages()));
        }
        let mut children = cells.map(|index| page.child(index).page);
        let mut ids: Vec<PageId> = children.clone().map(|child| child.id).collect();
        self.frames.will_need(&mut ids);
        children.try_for_each(|child| self.subtree(child, level - 1))
    }
}
