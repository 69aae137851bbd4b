//! Divides a file into zones, grouped by the longest free extent in each, so that finding an extent
//! needs no search through the whole file, however large it is and however short the extents are.

use crate::page::{PageId, PageRange};

/// Number of pages in a zone.
pub const ZONE_PAGES: u64 = 256;

/// Zones are grouped in size classes, one for each power of two; the last is for extents of this
/// many pages or more.
pub const LARGEST_CLASS_PAGES: u64 = 64;
const SIZE_CLASSES: usize = LARGEST_CLASS_PAGES.ilog2() as usize + 1;

/// No zone.
const NONE: u32 = u32::MAX;

#[derive(Clone, Copy)]
struct Zone {
    /// The next and the previous zone in its size class.
    next: u32,
    prev: u32,
    /// The size class that contains the zone.
    size_class: Option<u8>,
    /// Whether the zone's extents may have changed since it was classified.
    stale: bool,
}

#[derive(Clone, Copy)]
struct SizeClass {
    first: u32,
    last: u32,
}

/// The zones, each in the size class of its longest extent. Each class is a first-in, first-out
/// queue: the longer a zone waits, the more of its pages have become free.
pub struct Zones {
    zones: Vec<Zone>,
    size_classes: [SizeClass; SIZE_CLASSES],
    stale: Vec<u32>,
}

/// Returns the zone of a page.
fn zone_of(id: PageId) -> usize {
    (id.number() / ZONE_PAGES) as usize
}

/// Returns the pages of a zone.
fn pages_of(zone: u32) -> PageRange {
    PageRange::new(PageId::new(u64::from(zone) * ZONE_PAGES), ZONE_PAGES)
}

/// Returns the size class for extents of this length; `None` for no pages.
fn size_class_of(pages: u64) -> Option<u8> {
    Some(pages.min(LARGEST_CLASS_PAGES).checked_ilog2()? as u8)
}

impl Zones {
    pub fn new() -> Zones {
        let empty = SizeClass {
            first: NONE,
            last: NONE,
        };
        Zones {
            zones: Vec::new(),
            size_classes: [empty; SIZE_CLASSES],
            stale: Vec::new(),
        }
    }

    /// Records that the extents among these pages have changed.
    pub fn mark_stale(&mut self, pages: PageRange) {
        let Some(last) = pages.into_iter().next_back() else {
            return;
        };
        let first = zone_of(pages.start);
        let last = zone_of(last);
        if last >= self.zones.len() {
            let new = Zone {
                next: NONE,
                prev: NONE,
                size_class: None,
                stale: false,
            };
            self.zones.resize(last + 1, new);
        }
        for at in first..=last {
            if !std::mem::replace(&mut self.zones[at].stale, true) {
                self.stale.push(at as u32);
            }
        }
    }

    /// Returns the pages of a zone with an extent of at least `pages`, from the smallest size class
    /// that has one. An extent of [`LARGEST_CLASS_PAGES`] is always long enough. `longest` returns
    /// the length of a zone's longest extent. The cost grows with the number of zones that have
    /// changed.
    pub fn find(&mut self, pages: u64, longest: impl Fn(PageRange) -> u64) -> Option<PageRange> {
        while let Some(zone) = self.stale.pop() {
            self.zones[zone as usize].stale = false;
            self.move_to_class(zone, size_class_of(longest(pages_of(zone))));
        }
        let least = size_class_of(pages.min(LARGEST_CLASS_PAGES).next_power_of_two())?;
        let size_classes = &self.size_classes[usize::from(least)..];
        let size_class = size_classes
            .iter()
            .find(|size_class| size_class.first != NONE)?;
        Some(pages_of(size_class.first))
    }

    /// Moves a zone to the end of a size class, unless it is already there.
    fn move_to_class(&mut self, zone: u32, size_class: Option<u8>) {
        let Zone {
            next,
            prev,
            size_class: from,
            ..
        } = self.zones[zone as usize];
        if from == size_class {
            return;
        }
        if let Some(from) = from {
            let from = &mut self.size_classes[usize::from(from)];
            match prev {
                NONE => from.first = next,
                prev => self.zones[prev as usize].next = next,
            }
            match next {
                NONE => from.last = prev,
                next => self.zones[next as usize].prev = prev,
            }
        }
        let mut prev = NONE;
        if let Some(to) = size_class {
            let to = &mut self.size_classes[usize::from(to)];
            prev = std::mem::replace(&mut to.last, zone);
            match prev {
                NONE => to.first = zone,
                prev => self.zones[prev as usize].next = zone,
            }
        }
        let at = &mut self.zones[zone as usize];
        at.next = NONE;
        at.prev = prev;
        at.size_class = size_class;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    /// Returns the first `pages` pages of a zone, after `skip` others.
    fn part(zone: u64, skip: u64, pages: u64) -> PageRange {
        PageRange::new(PageId::new(zone * ZONE_PAGES + skip), pages)
    }

    proptest! {
        #[test]
        fn a_zone_is_found_exactly_if_one_has_an_extent_as_long(
            changes in prop::collection::vec((0u64..40, 0u64..=ZONE_PAGES, 1u64..=2 * LARGEST_CLASS_PAGES), 1..200)
        ) {
            let mut zones = Zones::new();
            let mut model: BTreeMap<u64, u64> = BTreeMap::new();
            for (zone, longest, wanted) in changes {
                model.insert(zone, longest);
                zones.mark_stale(part(zone, 3, 1));
                let found = zones.find(wanted, |pages| {
                    assert_eq!(pages.len(), ZONE_PAGES);
                    model.get(&(pages.start.number() / ZONE_PAGES)).copied().unwrap_or(0)
                });
                let least = wanted.min(LARGEST_CLASS_PAGES).next_power_of_two();
                let size_class = |extent: u64| extent.min(LARGEST_CLASS_PAGES).ilog2();
                let best = model.values().filter(|&&extent| extent >= least).map(|&extent| size_class(extent)).min();
                let found = found.map(|pages| size_class(model[&(pages.start.number() / ZONE_PAGES)]));
                prop_assert_eq!(found, best);
            }
        }
    }

    #[test]
    fn of_zones_with_equal_extents_the_first_to_have_one_goes_first() {
        let mut zones = Zones::new();
        for zone in [5, 3, 9] {
            zones.mark_stale(part(zone, 0, 1));
            let _ = zones.find(1, |_| 4);
        }
        assert_eq!(zones.find(2, |_| 4), Some(part(5, 0, ZONE_PAGES)));
        zones.mark_stale(part(5, 0, 1));
        assert_eq!(zones.find(2, |_| 1), Some(part(3, 0, ZONE_PAGES)));
        assert_eq!(zones.find(1, |_| 4), Some(part(5, 0, ZONE_PAGES)));
    }
}
