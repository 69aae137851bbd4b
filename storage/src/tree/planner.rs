//! Makes an [`EditPlan`]. It only reads, so it can run on any thread.

use super::api::{Removed, TreeError, TreeId};
use super::leaf_fill::packed_max;
use super::page_source::{PageSource, child_page, key_of};
use super::plan::{Change, EditPlan, NewLeaf, Rewrite};
use super::read::descend;
use crate::page::{
    COUNTED, CellBuf, PAGE_SIZE, Page, PageId, Root, StoredKey, StoredValue, compare_keys,
    page_mut, page_ref, separator,
};
use std::ops::Range;

/// Fewer neighbouring leaves are not rewritten, because their last one would stay partly empty...
const REWRITTEN_LEAVES_MIN: usize = 4;
/// ...unless they have this many changes.
const REWRITTEN_CHANGES_MIN: usize = 64;
/// The writer's time for a leaf that it changes itself, as a multiple of that for a rewritten one.
const CHANGED_LEAF_COST: usize = 4;
/// The bounds of that time for a plan. It grows with the number of changes that the caller asks for.
const COST_MAX: Range<usize> = 128..384;

/// A leaf, and the changes that belong in it.
struct Leaf<'a> {
    page: &'a Page,
    /// Its branch, and its slot there; `None` if it cannot be rewritten.
    place: Option<(&'a Page, usize)>,
    changes: Range<usize>,
}

impl Leaf<'_> {
    /// Returns how many slots after `earlier` this leaf lies, if both can be rewritten together.
    fn distance(&self, earlier: &Leaf<'_>) -> Option<usize> {
        let (branch, slot) = self.place?;
        let (other, before) = earlier.place?;
        slot.checked_sub(before)
            .filter(|_| branch.id() == other.id())
    }
}

/// See [`super::TreeRead::plan_removal`].
pub(super) fn plan_removal(
    source: &impl PageSource,
    tree: TreeId,
    root: &Root,
    keys: &[&[u8]],
    removed: Removed<'_>,
) -> Result<EditPlan, TreeError> {
    assert_ne!(tree, TreeId::Key, "this tree has a write buffer");
    let changes: Vec<_> = keys.iter().map(|key| Change::removal(key)).collect();
    plan_edits(source, tree, root, &changes, Some(removed))
}

/// Plans the first of these changes, which ascend, and store no long keys or values. The source must not
/// read in place.
pub(super) fn plan_edits(
    source: &impl PageSource,
    tree: TreeId,
    root: &Root,
    changes: &[Change<'_>],
    mut replaced: Option<Removed<'_>>,
) -> Result<EditPlan, TreeError> {
    let cost_max = (changes.len() / 4).clamp(COST_MAX.start, COST_MAX.end);
    let mut plan = EditPlan::default();
    let mut cost = 0;
    plan.changes.reserve(changes.len());
    let mut neighbours: Vec<Leaf<'_>> = Vec::new();
    while plan.planned() < changes.len() && cost < cost_max {
        let Some(mut leaf) = find_leaf(
            source,
            tree,
            root,
            changes,
            plan.planned(),
            neighbours.last(),
        )?
        else {
            changes.iter().for_each(|change| plan.changes.push(*change));
            break;
        };
        let mut next_cell = 0;
        for at in leaf.changes.clone() {
            plan.changes.push(changes[at]);
            let page = leaf.page;
            if let Some(replaced) = &mut replaced
                && let Some(index) = seek(source, page, &mut next_cell, changes[at].key)?
            {
                let is_long = page.value_blob(index).is_some();
                if is_long {
                    cost += 1;
                }
                if !replaced(at, (!is_long).then(|| page.stored_value(index))) {
                    cost = cost_max;
                    leaf.changes.end = at + 1;
                    break;
                }
            }
        }
        if !bridge_gap(source, &mut neighbours, &leaf)? {
            plan.rewrites.extend(rewrite(tree, &neighbours, changes));
            neighbours.clear();
        }
        neighbours.push(leaf);
        cost += if neighbours.len() < REWRITTEN_LEAVES_MIN {
            CHANGED_LEAF_COST
        } else {
            1
        };
    }
    plan.rewrites.extend(rewrite(tree, &neighbours, changes));
    Ok(plan)
}

/// Returns whether `leaf` can be rewritten together with `neighbours`. A single unchanged leaf between
/// them joins the neighbours, because it costs less than the space that two rewrites leave empty.
fn bridge_gap<'a>(
    source: &'a impl PageSource,
    neighbours: &mut Vec<Leaf<'a>>,
    leaf: &Leaf<'a>,
) -> Result<bool, TreeError> {
    let distance = neighbours.last().and_then(|last| leaf.distance(last));
    match (distance, leaf.place) {
        (Some(1), _) => Ok(true),
        (Some(2), Some((branch, slot))) => {
            let between = child_page(source, branch, slot - 1)?;
            if !between.has_only_short_entries() {
                return Ok(false);
            }
            neighbours.push(Leaf {
                page: between,
                place: Some((branch, slot - 1)),
                changes: 0..0,
            });
            Ok(true)
        }
        _ => Ok(false),
    }
}

/// Advances `next` past the cells of a leaf up to a key; returns the cell of that key, if there is one.
#[inline]
fn seek(
    source: &impl PageSource,
    leaf: &Page,
    next: &mut usize,
    key: &[u8],
) -> Result<Option<usize>, TreeError> {
    while *next < leaf.count()
        && let order = compare_keys(key_of(source, leaf, *next)?, key)
        && order.is_le()
    {
        *next += 1;
        if order.is_eq() {
            return Ok(Some(*next - 1));
        }
    }
    Ok(None)
}

/// Returns the leaf of the change with the index `first`; `None` if the tree is empty.
fn find_leaf<'a>(
    source: &'a impl PageSource,
    tree: TreeId,
    root: &Root,
    changes: &[Change<'_>],
    first: usize,
    last: Option<&Leaf<'a>>,
) -> Result<Option<Leaf<'a>>, TreeError> {
    let mut place = None;
    let mut next = None;
    // Usually it is the leaf after the last one.
    let page = if let Some((branch, slot)) = last.and_then(|last| last.place)
        && slot + 2 < branch.count()
        && compare_keys(changes[first].key, key_of(source, branch, slot + 2)?).is_lt()
    {
        place = Some((branch, slot + 1));
        next = Some((branch, slot + 2));
        source
            .frames()
            .prefetch_slots(branch.child(slot + 2).page.id);
        child_page(source, branch, slot + 1)?
    } else {
        let found = descend(source, root, changes[first].key, |branch, slot| {
            place = Some((branch, slot));
            if slot + 1 < branch.count() {
                next = Some((branch, slot + 1));
            }
        })?;
        let Some((page, ..)) = found else {
            return Ok(None);
        };
        page
    };
    let end = next
        .map(|(branch, slot)| key_of(source, branch, slot))
        .transpose()?;
    let is_inside =
        |change: &&Change<'_>| end.is_none_or(|end| compare_keys(change.key, end).is_lt());
    // The other trees grow at their end while a plan is on its way.
    let is_stable = tree == TreeId::Key || end.is_some();
    Ok(Some(Leaf {
        page,
        place: place.filter(|_| is_stable && page.has_only_short_entries()),
        changes: first..first + 1 + changes[first + 1..].iter().take_while(is_inside).count(),
    }))
}

/// Builds the leaves that replace these neighbours, if that pays.
fn rewrite(tree: TreeId, leaves: &[Leaf<'_>], changes: &[Change<'_>]) -> Option<Rewrite> {
    let covered = leaves.first()?.changes.start..leaves.last()?.changes.end;
    if leaves.len() < REWRITTEN_LEAVES_MIN && covered.len() < REWRITTEN_CHANGES_MIN {
        return None;
    }
    let mut old = Vec::new();
    let mut new = Vec::new();
    let mut cell = CellBuf::default();
    let mut add = |key: &[u8], cell: &[u8]| append(&mut new, packed_max(tree), key, cell);
    for Leaf {
        page,
        place,
        changes: own,
    } in leaves
    {
        old.push(place.map(|(branch, slot)| branch.child(slot).page)?);
        let mut cells = (0..page.count()).peekable();
        for &Change {
            key,
            value,
            counted,
        } in &changes[own.clone()]
        {
            while let Some(&index) = cells.peek()
                && let order = compare_keys(page.stored_key(index), key)
                && order.is_le()
            {
                cells.next();
                if order.is_eq() {
                    break;
                }
                add(page.stored_key(index), page.cell(index));
            }
            if let Some(value) = value {
                add(
                    key,
                    cell.leaf(
                        StoredKey::new(key, None),
                        StoredValue::Inline(&[value]),
                        counted,
                    ),
                );
            }
        }
        cells.for_each(|index| add(page.stored_key(index), page.cell(index)));
    }
    Some(Rewrite {
        changes: covered,
        old,
        new,
    })
}

/// Appends a cell to the last leaf, or to a new one if the last would have more than `fill_max` bytes.
#[inline(always)]
fn append(leaves: &mut Vec<NewLeaf>, fill_max: usize, key: &[u8], cell: &[u8]) {
    let last = leaves.last().map(|last| page_ref(&last.bytes));
    if last.is_none_or(|last| last.used() + cell.len() + size_of::<u16>() > fill_max) {
        let separator = last.map_or(&[][..], |last| {
            separator(last.stored_key(last.count() - 1), key)
        });
        let mut bytes = Box::new([0; PAGE_SIZE]);
        page_mut(&mut bytes).init(PageId::default(), 0, 0);
        leaves.push(NewLeaf {
            bytes,
            counted: 0,
            separator: separator.to_vec(),
        });
    }
    let last = leaves.last_mut().expect("one was added");
    let page = page_mut(&mut last.bytes);
    let fits = page.insert(page.count(), cell);
    assert!(fits, "there is enough free space");
    if cell[0] & COUNTED != 0 {
        last.counted += 1;
    }
}
