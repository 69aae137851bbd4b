//! What can be allocated, and which free pages return to the file system.

use super::*;

/// Available pages can be allocated for either use: a change whose space was checked never runs
/// out.
#[test]
fn all_that_is_available_can_be_taken_for_either_use() {
    for usage in [PageUse::Append, PageUse::Change] {
        let (none, limit) = (PageSet::new(), PageId::new(1000));
        let mut allocator =
            PageAllocator::new(none.clone(), &none, PageId::FIRST, limit, 16, 10, 1);
        // Both pools still have pages: recycled ones, and those of an extent.
        let taken = [usage.other(), usage].map(|usage| {
            let ids = [(); 5].map(|()| allocator.take(usage).expect("space"));
            allocator.release(PageRange::new(ids[1], 1));
            allocator.release(PageRange::new(ids[3], 1));
            [ids[0], ids[2], ids[4]]
        });
        let mut ids = taken.concat();
        let available = allocator.available();
        let all = PageRange::between(PageId::FIRST, allocator.limit);
        assert_eq!(available, all.len() - ids.len() as u64);
        ids.extend((0..available).map(|_| allocator.take(usage).expect("available")));
        assert_eq!((allocator.take(usage), allocator.available()), (None, 0));
        ids.sort();
        assert_eq!(ids, Vec::from_iter(all));
    }
}

/// A checkpoint that is made only to return free pages must return some, or checkpoints would
/// follow each other for ever.
#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn no_checkpoint_is_made_for_a_surplus_that_stays() {
    let pages = 1 << 18;
    let used = PageRange::new(PageId::FIRST, pages);
    let unused = PageRange::new(used.end, pages);
    let (mut live, mut backed) = (PageSet::new(), PageSet::new());
    live.insert_extent(used);
    backed.insert_extent(unused);
    let (end, limit) = (unused.end, PageId::new(4 * pages));
    let mut allocator = PageAllocator::new(live, &PageSet::new(), end, limit, 256, 0, 1);
    allocator.set_backed(&backed);
    let mut checkpoints = 0;
    loop {
        let punched = allocator.start_punch(512, 2048, pages / 2);
        let rests = punched.iter().map(|extent| PageRange::new(extent.end, 0));
        allocator.end_punch(&Vec::from_iter(rests));
        checkpoints += 1;
        assert!(!punched.is_empty(), "checkpoint {checkpoints}");
        if !allocator.has_surplus() {
            break;
        }
    }
    let left = allocator.free_backed_pages() - pages / 2;
    assert!(left <= allocator.slack() / 16 && checkpoints > 10);
}

/// Without free blocks, XFS may refuse to return any. Deletes then need the free pages that
/// have blocks.
#[test]
fn pages_that_a_full_disk_did_not_take_back_still_have_blocks() {
    let (none, free) = (PageSet::new(), PageRange::new(PageId::FIRST, 100));
    let mut backed = PageSet::new();
    backed.insert_extent(free);
    let limit = PageId::new(1000);
    let mut allocator = PageAllocator::new(none.clone(), &none, free.end, limit, 16, 10, 1);
    allocator.set_backed(&backed);
    allocator.set_disk_full(true);
    let mut extents = allocator.start_punch(usize::MAX, 60, 0);
    assert_eq!(
        (&extents[..], allocator.has_surplus()),
        (&[free.first(60)][..], true)
    );
    // The checkpoint has tried to return only the first ten pages.
    extents[0].start = extents[0].start.plus(10);
    allocator.end_punch(&extents);
    assert_eq!(
        (allocator.free_backed_pages(), allocator.has_surplus()),
        (90, false)
    );
}

/// There are more stretches than a checkpoint examines, and the long ones lie at the end.
#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn the_search_for_long_stretches_is_bounded_and_continues_at_the_next_checkpoint() {
    let mut live = PageSet::new();
    for number in (2..100_000).step_by(2) {
        live.insert(PageId::new(number));
    }
    let end = PageId::new(120_000);
    let backed = live.complement(end);
    let limit = PageId::new(1 << 20);
    let mut allocator = PageAllocator::new(live, &PageSet::new(), end, limit, 256, 0, 1);
    allocator.set_backed(&backed);
    let longest = [(); 3].map(|()| {
        let punched = allocator.start_punch(512, 2048, 0);
        let rests = punched.iter().map(|extent| PageRange::new(extent.end, 0));
        allocator.end_punch(&Vec::from_iter(rests));
        punched[0].len()
    });
    assert_eq!(longest, [1, 2048, 2048]);
    allocator.audit(&[]);
}
