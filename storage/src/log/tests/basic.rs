//! Tests a log on a disk without faults.

use super::*;
use crate::disk::RealDisk;
use crate::log::{LogItem, inspect};

#[test]
fn a_fresh_log_is_empty_and_stays_so() {
    let disk = SimDisk::new(1);
    let (_, recovered) = opened(&disk);
    assert!(recovered.report.fresh);
    let (_, recovered) = opened(&disk.kill());
    assert!(!recovered.report.fresh);
    assert_eq!(recovered.hard_state, HardState::default());
    assert_eq!(
        (recovered.terms.base().index, recovered.entries.len()),
        (0, 0)
    );
}

#[test]
fn staged_requests_become_durable_in_one_write() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    let before = disk.operations();
    let entries: Vec<_> = (1..=9).map(|index| entry(index, 1, 100)).collect();
    log.stage(Some(&state(1, 1, 0)), std::iter::empty())
        .expect("staged");
    for some in entries.chunks(3) {
        log.stage(None, some.iter().map(Entry::as_ref))
            .expect("staged");
    }
    assert_eq!(disk.operations(), before);
    log.flush().expect("flushed");
    assert_eq!(disk.operations(), before + 1);
    assert_eq!(opened(&disk.crash()).1.entries, entries);
}

#[test]
fn a_cut_recycles_segments_and_keeps_the_hard_state() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    append(&mut log, Some(state(5, 3, 0)), &[]);
    let mut files_max = 0;
    for index in 1..=400 {
        append(&mut log, None, &[entry(index, 5, 3000)]);
        if index % 20 == 0 {
            log.truncate_front(index - 5).expect("cut");
        }
        files_max = files_max.max(disk.list().expect("listed").len());
    }
    assert!(files_max <= 6, "{files_max} files");
    let (mut log, recovered) = opened(&disk.crash());
    assert_eq!(recovered.hard_state, state(5, 3, 0));
    // A truncation that frees no segment becomes durable only with the next hard state, so the
    // newest truncation, at 395, may be lost.
    let base = recovered.terms.base();
    assert!(base.index >= 375, "{}", base.index);
    assert_eq!(base.term, 5);
    let indexes: Vec<_> = recovered.entries.iter().map(|entry| entry.index).collect();
    assert_eq!(indexes, (base.index + 1..=400).collect::<Vec<_>>());
    assert!(log.live_bytes() < 3 * options().segment_bytes);
    append(&mut log, None, &[entry(401, 5, 10)]);
}

#[test]
fn a_recovered_log_has_the_size_that_it_had_before() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    for index in 1..=60 {
        append(&mut log, None, &[entry(index, 1, 1000)]);
    }
    assert!(log.confirm_last_write().expect("written"));
    let before: Vec<_> = log.truncations().collect();
    // Each entry takes a block, and thirteen entries fill a segment.
    assert_eq!(before.len(), 4);
    let (log, _) = opened(&disk.kill());
    assert_eq!(log.truncations().collect::<Vec<_>>(), before);
}

#[test]
fn everything_may_be_cut() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    for index in 1..=40 {
        append(&mut log, Some(state(1, 1, index)), &[entry(index, 1, 3000)]);
    }
    log.truncate_front(40).expect("cut");
    let disk = disk.crash();
    let (mut log, recovered) = opened(&disk);
    assert_eq!(recovered.terms.base(), EntryId { index: 40, term: 1 });
    assert_eq!(recovered.entries, []);
    append(&mut log, None, &[entry(41, 2, 10)]);
    let (_, recovered) = opened(&disk.crash());
    assert_eq!(recovered.entries, [entry(41, 2, 10)]);
}

#[test]
fn more_than_a_batch_goes_in_several_and_too_large_an_entry_is_refused() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    let entries: Vec<_> = (1..=20).map(|index| entry(index, 3, 20_000)).collect();
    append(&mut log, Some(state(3, 1, 20)), &entries);
    let largest = entry(21, 3, log.entry_bytes_max() - 1);
    append(
        &mut log,
        Some(state(3, 1, 21)),
        std::slice::from_ref(&largest),
    );
    let larger = entry(22, 3, log.entry_bytes_max());
    let error = log
        .append(None, std::iter::once(larger.as_ref()))
        .expect_err("too large");
    assert!(matches!(error, LogError::TooLarge { .. }), "{error}");
    let (_, recovered) = opened(&disk.crash());
    assert_eq!(recovered.entries[..20], entries);
    assert_eq!(recovered.entries[20], largest);
    assert_eq!(recovered.hard_state, state(3, 1, 21));
}

#[test]
fn a_cut_between_stage_and_flush_is_not_undone_by_the_flush() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    for index in 1..=60 {
        append(&mut log, Some(state(1, 1, index)), &[entry(index, 1, 3000)]);
    }
    let next = entry(61, 1, 10);
    log.stage(Some(&state(1, 1, 61)), std::iter::once(next.as_ref()))
        .expect("staged");
    log.truncate_front(60).expect("cut");
    log.flush().expect("flushed");
    let (_, recovered) = opened(&disk.crash());
    assert_eq!(recovered.terms.base().index, 60);
    assert_eq!(recovered.entries, [next]);
    assert_eq!(recovered.hard_state, state(1, 1, 61));
}

#[test]
fn a_quiet_log_confirms_its_newest_write_once() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    assert!(!log.confirm_last_write().expect("nothing to confirm"));
    append(&mut log, None, &[entry(1, 1, 10)]);
    assert!(log.confirm_last_write().expect("written"));
    assert!(!log.confirm_last_write().expect("nothing left"));
}

#[test]
fn the_real_disk_carries_the_log_too() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().join("data");
    let entries: Vec<_> = (1..=60).map(|index| entry(index, 1, 4000)).collect();
    {
        let disk = Arc::new(RealDisk::open(&path).expect("opened"));
        let (mut log, _) = LogWriter::open(disk, options()).expect("opened");
        for some in entries.chunks(4) {
            append(&mut log, Some(state(1, 1, some[0].index)), some);
        }
        log.truncate_front(20).expect("cut");
    }
    let disk = Arc::new(RealDisk::open(&path).expect("opened"));
    let (_, recovered) = LogWriter::open(disk, options()).expect("opened");
    assert_eq!(recovered.entries.last(), entries.last());
    assert_eq!(recovered.hard_state, state(1, 1, 57));
    assert!(recovered.terms.base().index <= 20);
}

#[test]
fn the_inspector_shows_what_is_there_and_changes_nothing() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    let written: Vec<_> = (1..=30).map(|index| entry(index, 1, 2000)).collect();
    for some in written.chunks(2) {
        append(&mut log, Some(state(1, 1, 0)), some);
    }
    let before = (disk.operations(), disk.list().expect("listed"));
    let mut seen = Vec::new();
    let mut segments = 0;
    let mut ends = 0;
    inspect(&disk, &mut |found| match found {
        LogItem::Entry { entry, .. } => seen.push(entry.index),
        LogItem::Segment { .. } => segments += 1,
        LogItem::End { acknowledged, .. } => {
            assert!(!acknowledged);
            ends += 1;
        }
        _ => {}
    })
    .expect("inspected");
    seen.sort();
    assert_eq!(seen, (1..=30).collect::<Vec<_>>());
    assert!(segments > 1 && segments == ends, "{segments} {ends}");
    assert_eq!(before, (disk.operations(), disk.list().expect("listed")));
}

#[test]
fn old_entries_can_be_read_again_while_the_log_goes_on() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    let mut written: Vec<_> = (1..=60).map(|index| entry(index, 1, 2000)).collect();
    for some in written.chunks(3) {
        append(&mut log, None, some);
    }
    // A later leader replaces the entries of several segments.
    written.truncate(40);
    written.extend((41..=80).map(|index| entry(index, 2, 1500)));
    for some in written[40..].chunks(3) {
        append(&mut log, None, some);
    }
    let mut read = Vec::new();
    while read.len() < written.len() {
        let part = log
            .read(read.len() as u64 + 1, 9000)
            .run()
            .expect("readable");
        assert!((1..=6).contains(&part.len()), "{}", part.len());
        read.extend(part);
    }
    assert_eq!(read, written);
    assert!(log.read(81, 9000).run().expect("readable").is_empty());

    let late = log.read(1, 9000);
    log.truncate_front(30).expect("cut");
    for index in 81..=120 {
        append(&mut log, None, &[entry(index, 2, 2000)]);
    }
    let found = late.run().expect("a truncation is no damage");
    assert_eq!(
        found,
        written[..found.len()],
        "a reused segment shows nothing else"
    );
    let found = log.read(31, usize::MAX).run().expect("readable");
    assert_eq!(found[0], written[30]);
}

#[test]
fn entries_that_are_truncated_before_they_are_read_are_not_reported_as_damage() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    for index in 1..=200 {
        append(&mut log, None, &[entry(index, 1, 3000)]);
    }
    // After this truncation the log has enough files for later segments, so the next truncation
    // removes the files that it frees.
    log.truncate_front(100).expect("cut");
    let late = log.read(101, usize::MAX);
    let files = disk.list().expect("listed").len();
    log.truncate_front(200).expect("cut");
    assert!(disk.list().expect("listed").len() < files);
    assert_eq!(late.run().expect("a truncation is no damage"), []);
}

#[test]
fn nothing_is_read_to_find_an_entry_that_was_truncated() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    for index in 1..=200 {
        append(&mut log, None, &[entry(index, 1, 3000)]);
    }
    log.truncate_front(100).expect("cut");
    let reads = disk.reads();
    assert_eq!(log.read(100, usize::MAX).run().expect("no damage"), []);
    assert_eq!(disk.reads(), reads);
    let found = log.read(101, usize::MAX).run().expect("readable");
    assert_eq!(found[0].index, 101);
}

#[test]
fn entries_are_not_read_beyond_damage() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    let (first_segment, _) = log.active_place();
    let written: Vec<_> = (1..=60).map(|index| entry(index, 1, 2000)).collect();
    for one in written.chunks(1) {
        append(&mut log, None, one);
    }
    // Two blocks of headers and ten entries come before the entry with index 11.
    disk.flip_bit(&first_segment, 12 * 4096 + 500, 3);
    let found = log.read(1, usize::MAX).run().expect("readable");
    assert_eq!(found, written[..10]);
    match log.read(11, usize::MAX).run() {
        Err(LogError::Corrupt { file, byte, .. }) => {
            assert_eq!((file, byte / 4096), (first_segment, 12));
        }
        other => panic!("the damage is not reported: {other:?}"),
    }
    let found = log.read(40, usize::MAX).run().expect("readable");
    assert_eq!(found[0], written[39]);
    // A job reads only the part of the segment that it needs.
    let found = log.read(12, 2000).run().expect("readable");
    assert_eq!(found, written[11..12]);
}
