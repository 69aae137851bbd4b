//! Planning how the cells of neighbouring leaves are distributed over new leaves.

use crate::page::{PageBytes, page_ref};
use crate::tree::api::TreeError;
use std::ops::Range;

/// The maximum number of neighbouring leaves that are packed into one leaf fewer after removals. So
/// leaves stay about 7/8 full.
pub const PACK_LEAVES: usize = 8;

/// How cells are to be distributed.
#[derive(Clone, Copy)]
pub struct Target {
    /// The position of a cell to insert: the leaf's index, and the index in it.
    pub new: Option<(usize, usize)>,
    /// The maximum number of new leaves.
    pub leaves_max: usize,
    /// The maximum number of bytes in a leaf.
    pub fill_max: usize,
    /// Whether the leaves are about equally full; otherwise they are filled from the left.
    pub balanced: bool,
}

/// Finds the smallest group of neighbours in `around` that contains `slot` and whose contents fit
/// in one page fewer. `weight` returns how much a child contains, in cells or bytes, and `capacity`
/// is how much fits in a page.
pub fn find_window(
    around: Range<usize>,
    slot: usize,
    capacity: u64,
    weight: impl Fn(usize) -> Result<u64, TreeError>,
) -> Result<Option<Range<usize>>, TreeError> {
    let mut sums = [0u64; 2 * PACK_LEAVES];
    for (number, at) in around.clone().enumerate() {
        sums[number + 1] = sums[number].saturating_add(weight(at)?);
    }
    for len in 2..=PACK_LEAVES.min(around.len()) {
        let first = slot.saturating_sub(len - 1).max(around.start);
        let last = slot.min(around.end - len);
        for start in first..=last {
            let number = start - around.start;
            if sums[number + len] - sums[number] <= capacity * (len as u64 - 1) {
                return Ok(Some(start..start + len));
            }
        }
    }
    Ok(None)
}

/// A plan, in buffers that are kept for the writer's lifetime.
#[derive(Default)]
pub struct LeafPlan {
    /// Copies of the leaves.
    pub pages: Vec<PageBytes>,
    /// The cell to insert.
    pub cell: Vec<u8>,
    /// All cells, in order.
    pub cells: Vec<CellRef>,
    /// For each new leaf, the index of its first cell.
    pub starts: Vec<usize>,
}

/// A cell in a window of leaves: an existing one, or the one to insert.
#[derive(Clone, Copy)]
pub enum CellRef {
    Old { page: usize, index: usize },
    New,
}

impl LeafPlan {
    pub fn clear(&mut self) {
        self.pages.clear();
        self.cell.clear();
        self.starts.clear();
    }

    /// Lists the cells in order. `new` is the position of the cell to insert: the page's index and the
    /// index in it.
    fn list_cells(&mut self, new: Option<(usize, usize)>) {
        self.cells.clear();
        for (page, bytes) in self.pages.iter().enumerate() {
            let first = self.cells.len();
            let count = page_ref(bytes).count();
            self.cells
                .extend((0..count).map(|index| CellRef::Old { page, index }));
            if let Some((_, index)) = new.filter(|&(at, _)| at == page) {
                self.cells.insert(first + index, CellRef::New);
            }
        }
    }

    pub fn cell_at(&self, cell_ref: CellRef) -> &[u8] {
        match cell_ref {
            CellRef::Old { page, index } => page_ref(&self.pages[page]).cell(index),
            CellRef::New => &self.cell,
        }
    }

    /// Decides where each new leaf begins; returns whether the target's number of leaves suffices.
    pub fn distribute(&mut self, target: Target) -> bool {
        let Target {
            new,
            leaves_max,
            fill_max,
            balanced,
        } = target;
        self.list_cells(new);
        let mut starts = std::mem::take(&mut self.starts);
        starts.clear();
        starts.push(0);
        let size = |cell_ref| self.cell_at(cell_ref).len() + 2;
        let total: usize = self.cells.iter().copied().map(size).sum();
        let mut used = 0;
        let mut before = 0;
        for (at, cell_ref) in self.cells.iter().copied().enumerate() {
            let size = size(cell_ref);
            // If the ideal border between two leaves lies inside a cell, the cell goes to the side
            // that has most of it.
            let crosses =
                balanced && 2 * (before + used) + size > 2 * total * starts.len() / leaves_max;
            if used + size > fill_max || (crosses && used > 0 && starts.len() < leaves_max) {
                starts.push(at);
                before += used;
                used = 0;
            }
            used += size;
        }
        let enough = starts.len() <= leaves_max;
        self.starts = starts;
        enough
    }
}
