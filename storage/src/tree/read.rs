//! Reading a tree: one set of functions for snapshots and for the open transaction.

use super::api::{Interval, ScanMode, TreeError};
use super::page_source::{Link, PageSource, child_link, child_page, key_of, root_page, value_of};
use crate::page::{KeyBounds, Page, Root, RoughBounds};
use std::cell::Cell;

/// Returns the leaf where `key` belongs, the bounds of the leaf's keys, and the pointer to the
/// leaf; `None` if the tree is empty. Calls `visit` for each branch on the way, with the
/// index of the child that leads to the leaf.
#[inline(always)]
pub(super) fn descend<'a>(
    source: &'a impl PageSource,
    root: &Root,
    key: &[u8],
    mut visit: impl FnMut(&'a Page, usize),
) -> Result<Option<(&'a Page, KeyBounds<'a>, Link)>, TreeError> {
    let Some(mut link) = root.page.map(Link::from) else {
        return Ok(None);
    };
    let mut page = source.page(link, root.level)?;
    let mut key_bounds = KeyBounds::default();
    for level in (0..root.level).rev() {
        let index = page.find_child(key, key_bounds, &|blob| source.blob(page, blob))?;
        key_bounds = page.key_bounds(index, key_bounds);
        visit(page, index);
        link = child_link(source, page, index);
        page = source.page(link, level)?;
    }
    Ok(Some((page, key_bounds, link)))
}

/// Returns the value of `key`, if this leaf has it.
#[inline(always)]
fn find_value<'a>(
    source: &'a impl PageSource,
    leaf: &'a Page,
    key: &[u8],
    key_bounds: KeyBounds<'_>,
) -> Result<Option<&'a [u8]>, TreeError> {
    match leaf.find(key, key_bounds, &|blob| source.blob(leaf, blob))? {
        Ok(index) => value_of(source, leaf, index).map(Some),
        Err(_) => Ok(None),
    }
}

pub(super) fn get<'a>(
    source: &'a impl PageSource,
    root: &Root,
    key: &[u8],
) -> Result<Option<&'a [u8]>, TreeError> {
    match descend(source, root, key, |_, _| ())? {
        Some((leaf, key_bounds, _)) => find_value(source, leaf, key, key_bounds),
        None => Ok(None),
    }
}

/// The leaf in which a look-up has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastLeaf {
    link: Link,
    keys: RoughBounds,
}

/// Like [`get`], but first searches the leaf in which the last look-up ended, kept in `last_leaf`.
pub(super) fn get_near<'a>(
    source: &'a impl PageSource,
    root: &Root,
    key: &[u8],
    last_leaf: &Cell<Option<LastLeaf>>,
) -> Result<Option<&'a [u8]>, TreeError> {
    // Damage in that leaf may not concern this key.
    if let Some(last) = last_leaf.get()
        && last.keys.may_contain(key)
        && let Ok(leaf) = source.page(last.link, 0)
        && let Ok(Some(value)) = find_value(source, leaf, key, KeyBounds::default())
    {
        return Ok(Some(value));
    }
    let found = descend(source, root, key, |_, _| ())?;
    let Some((leaf, key_bounds, link)) = found else {
        return Ok(None);
    };
    let keys = key_bounds.rough();
    last_leaf.set(Some(LastLeaf { link, keys }));
    find_value(source, leaf, key, key_bounds)
}

/// An interval inside a subtree: a bound is `None` if the whole subtree satisfies it.
#[derive(Clone, Copy)]
struct ScanBounds<'k> {
    start: Option<&'k [u8]>,
    end: Option<&'k [u8]>,
}

impl ScanBounds<'_> {
    fn is_empty(&self) -> bool {
        matches!((self.start, self.end), (Some(start), Some(end)) if start >= end)
    }
}

impl<'k> From<Interval<'k>> for ScanBounds<'k> {
    fn from(interval: Interval<'k>) -> ScanBounds<'k> {
        ScanBounds {
            start: Some(interval.start).filter(|start| !start.is_empty()),
            end: interval.end,
        }
    }
}

pub(super) type Visit<'f, 'v> = &'f mut dyn FnMut(&'v [u8], &'v [u8]) -> bool;

/// Returns the cells of a page that the bounds touch, as `first..last`.
fn cells_in_range(
    source: &impl PageSource,
    page: &Page,
    bounds: ScanBounds<'_>,
) -> Result<(usize, usize), TreeError> {
    let load = |blob| source.blob(page, blob);
    let unbounded = KeyBounds::default();
    if page.is_leaf() {
        let place = |key| {
            page.find(key, unbounded, &load)
                .map(|found| found.unwrap_or_else(|at| at))
        };
        let first = bounds.start.map_or(Ok(0), place)?;
        let last = bounds.end.map_or(Ok(page.count()), place)?;
        return Ok((first, last));
    }
    let find_child = |key| page.find_child(key, unbounded, &load);
    let first = bounds.start.map_or(Ok(0), find_child)?;
    let last = match bounds.end {
        None => page.count(),
        Some(key) => find_child(key)? + 1,
    };
    Ok((first, last))
}

pub(super) fn scan<'v>(
    source: &'v impl PageSource,
    root: &Root,
    interval: Interval<'_>,
    mode: ScanMode,
    visit: &mut (impl FnMut(&'v [u8], &'v [u8]) -> bool + ?Sized),
) -> Result<(), TreeError> {
    let bounds = ScanBounds::from(interval);
    if bounds.is_empty() {
        return Ok(());
    }
    if let Some(page) = root_page(source, root)? {
        scan_page(source, page, bounds, mode, visit)?;
    }
    Ok(())
}

/// Scans a subtree; returns `false` if `visit` has ended the scan. Recursion is bounded by the
/// level, which falls with each step.
fn scan_page<'v>(
    source: &'v impl PageSource,
    page: &'v Page,
    bounds: ScanBounds<'_>,
    mode: ScanMode,
    visit: &mut (impl FnMut(&'v [u8], &'v [u8]) -> bool + ?Sized),
) -> Result<bool, TreeError> {
    let (first, last) = cells_in_range(source, page, bounds)?;
    for step in 0..last.saturating_sub(first) {
        let index = if mode.reverse {
            last - 1 - step
        } else {
            first + step
        };
        if page.is_leaf() {
            if !visit(key_of(source, page, index)?, value_of(source, page, index)?) {
                return Ok(false);
            }
            continue;
        }
        if mode.only_counted && page.child(index).counted == 0 {
            continue;
        }
        let inner = ScanBounds {
            start: bounds.start.filter(|_| index == first),
            end: bounds.end.filter(|_| index + 1 == last),
        };
        let child = child_page(source, page, index)?;
        if !scan_page(source, child, inner, mode, visit)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Accesses the pages that a scan reads, and their long keys and values, as long as `goes_on`. Unlike
/// a scan, continues after a page that cannot be read.
pub(super) fn touch(
    source: &impl PageSource,
    root: &Root,
    interval: Interval<'_>,
    mode: ScanMode,
    goes_on: &dyn Fn() -> bool,
) {
    if let Ok(Some(page)) = root_page(source, root) {
        touch_page(source, page, interval.into(), mode, goes_on);
    }
}

/// Recursion is bounded by the level, which falls with each step.
fn touch_page(
    source: &impl PageSource,
    page: &Page,
    bounds: ScanBounds<'_>,
    mode: ScanMode,
    goes_on: &dyn Fn() -> bool,
) {
    let (first, last) = cells_in_range(source, page, bounds).unwrap_or_default();
    for step in (0..last.saturating_sub(first)).take_while(|_| goes_on()) {
        let index = if mode.reverse {
            last - 1 - step
        } else {
            first + step
        };
        if page.is_leaf() {
            let _ = (key_of(source, page, index), value_of(source, page, index));
        } else if (!mode.only_counted || page.child(index).counted > 0)
            && let Ok(child) = child_page(source, page, index)
        {
            let inner = ScanBounds {
                start: bounds.start.filter(|_| index == first),
                end: bounds.end.filter(|_| index + 1 == last),
            };
            touch_page(source, child, inner, mode, goes_on);
        }
    }
}

pub(super) fn count(
    source: &impl PageSource,
    root: &Root,
    interval: Interval<'_>,
) -> Result<u64, TreeError> {
    let bounds = ScanBounds::from(interval);
    if bounds.is_empty() {
        return Ok(0);
    }
    let below_end = match bounds.end {
        None => root.counted,
        Some(key) => count_below(source, root, key)?,
    };
    let below_start = match bounds.start {
        None => 0,
        Some(key) => count_below(source, root, key)?,
    };
    Ok(below_end.saturating_sub(below_start))
}

/// Returns the number of counted entries whose keys are below `key`.
fn count_below(source: &impl PageSource, root: &Root, key: &[u8]) -> Result<u64, TreeError> {
    let mut sum = 0u64;
    let leaf = descend(source, root, key, |branch, index| {
        sum = sum.wrapping_add(branch.counted_before(index));
    })?;
    let Some((leaf, key_bounds, _)) = leaf else {
        return Ok(0);
    };
    let found = leaf.find(key, key_bounds, &|blob| source.blob(leaf, blob))?;
    let index = found.unwrap_or_else(|at| at);
    Ok(sum.wrapping_add(leaf.counted_before(index)))
}
