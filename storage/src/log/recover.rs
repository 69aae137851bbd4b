//! Recovery: reads the log after a clean stop or a crash.
//!
//! Nothing is changed on disk before every check has passed. The changes can then be interrupted at
//! any point: the next recovery finds the same log.

use super::api::{EntryId, Eviction, LogError, LogOptions, RecoveryReport, SegmentNumber};
use super::format::{FIRST_BATCH, HeaderCopy, Position, SegmentHeader};
use super::live_files::{LiveFiles, find_newest, is_live, sort_files, unused_files};
use super::replay::Replay;
use super::scan::{LogRecord, Scan, StopReason, scan};
use super::segments::{Candidate, Segment, SegmentFile, candidates, read_image};
use crate::disk::{AlignedBuf, BLOCK_SIZE, Disk};
use std::collections::VecDeque;

/// A recovered log.
pub(super) struct Recovery {
    /// The newest segment.
    pub(super) active: Segment,
    /// The other segments, oldest first.
    pub(super) sealed: VecDeque<Segment>,
    /// Whether the newest batch has records, and nothing on disk proves that it was durable.
    pub(super) unconfirmed: bool,
    pub(super) free: Vec<SegmentFile>,
    pub(super) replay: Replay,
    pub(super) report: RecoveryReport,
}

/// The result of recovery.
pub(super) enum Outcome {
    /// There is no log yet; a new one may use these files.
    Fresh(Vec<SegmentFile>),
    Recovered(Box<Recovery>),
}

/// Whether recovery may change the files that it reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    /// Erase batches that were never acknowledged, and rewrite damaged header copies.
    Yes,
    /// Only read.
    No,
}

/// Reads and checks everything, and only then erases batches that were never acknowledged.
pub(super) fn recover(
    disk: &dyn Disk,
    options: &LogOptions,
    repair: Repair,
    eviction: Option<Eviction<'_>>,
) -> Result<Outcome, LogError> {
    recover_files(candidates(disk, true)?, options, repair, eviction)
}

/// Like [`recover`], for files that are open.
pub(super) fn recover_files(
    files: Vec<Candidate>,
    options: &LogOptions,
    repair: Repair,
    eviction: Option<Eviction<'_>>,
) -> Result<Outcome, LogError> {
    let Some(newest) = find_newest(&files, options.log_id)? else {
        return Ok(Outcome::Fresh(unused_files(files)?));
    };
    let newest = &files[newest];
    let header = newest.header().expect("found by its header").clone();
    // Refuses the file if its length or name is wrong.
    is_live(newest, &(header.oldest..=header.sequence))?;
    let image = read_image(&*newest.file.file, newest.file.bytes)?;
    let tail = scan(&header, &image, newest.file.bytes);
    let erases = check_end(&newest.file, &header, &tail, tail.watermark)?;
    let (oldest, truncation) = newest_truncation(&header, &tail);

    let (mut live, free) = sort_files(files, oldest..=header.sequence)?;
    let (_, newest) = live.pop_last().expect("the newest segment is needed");
    let keep_after = truncation.index.max(options.applied_index);
    let mut replayer = SegmentReplayer::new(keep_after, eviction);
    replayer.read_all_sealed(live, &header)?;
    replayer.add(newest, &header, &tail)?;
    let active = replayer.segments.back_mut().expect("it was just added");
    let mut replay = replayer.replay.take().expect("at least the tail was read");
    replay.finish().map_err(|what| LogError::Corrupt {
        file: active.file.name.clone(),
        byte: tail.end,
        what,
    })?;

    if erases {
        replayer.report.erased_batch = Some((active.file.name.clone(), tail.bad));
    }
    if repair == Repair::Yes {
        erase_tail(&mut active.file, &tail, erases)?;
        replayer.repair_headers()?;
    }
    let last = tail.batches.last();
    let unconfirmed = last.is_some_and(|batch| {
        batch.header.records > 0 && Position::new(header.sequence, batch.end()) > tail.watermark
    });
    Ok(Outcome::Recovered(Box::new(Recovery {
        active: replayer.segments.pop_back().expect("it was just added"),
        sealed: replayer.segments,
        unconfirmed,
        free,
        replay,
        report: replayer.report,
    })))
}

/// Checks the place where reading a segment stopped; see [`must_erase`] for the result.
fn check_end(
    file: &SegmentFile,
    header: &SegmentHeader,
    scan: &Scan<'_>,
    watermark: Position,
) -> Result<bool, LogError> {
    let below = Position::new(header.sequence, scan.end) < watermark;
    must_erase(scan.found, below).map_err(|what| LogError::Corrupt {
        file: file.name.clone(),
        byte: scan.bad,
        what,
    })
}

/// Returns whether a batch that was never acknowledged lies at the end of the log, where reading
/// stopped because of `found`. Recovery erases such a batch.
///
/// A watermark is a position before which all data was durable. `below_watermark` says whether any
/// batch, or the header of the next segment, has a watermark above this position. Then acknowledged
/// data is lost, and the error describes the damage.
pub(super) fn must_erase(found: StopReason, below_watermark: bool) -> Result<bool, &'static str> {
    if !below_watermark {
        return Ok(match found {
            StopReason::Full | StopReason::Zeros | StopReason::Stale => false,
            StopReason::NoBatch | StopReason::Misplaced | StopReason::BadRecord => true,
        });
    }
    Err(match found {
        StopReason::Full => "the segment ends before its acknowledged records do",
        StopReason::Zeros => "zeros in the place of acknowledged records",
        StopReason::Stale => "records of an earlier epoch in the place of acknowledged ones",
        StopReason::NoBatch => "the header of an acknowledged batch is damaged",
        StopReason::Misplaced => "a batch of another position lies over acknowledged records",
        StopReason::BadRecord => "an acknowledged record is damaged",
    })
}

/// Returns the oldest segment still needed, and the truncation point, from the newest state in the
/// newest segment.
fn newest_truncation(header: &SegmentHeader, scan: &Scan<'_>) -> (SegmentNumber, EntryId) {
    let mut newest = (header.oldest, header.truncation);
    for batch in &scan.batches {
        for (_, record) in batch.records() {
            if let LogRecord::State(state) = record {
                newest = (state.oldest, state.truncation);
            }
        }
    }
    newest
}

/// Replays one segment after the other.
struct SegmentReplayer<'v> {
    replay: Option<Replay>,
    /// Entries up to this index are checked, but not kept.
    keep_after: u64,
    eviction: Option<Eviction<'v>>,
    segments: VecDeque<Segment>,
    /// Indexes in `segments` of those with an unreadable header copy.
    to_repair: Vec<usize>,
    report: RecoveryReport,
}

impl<'v> SegmentReplayer<'v> {
    fn new(keep_after: u64, eviction: Option<Eviction<'v>>) -> SegmentReplayer<'v> {
        SegmentReplayer {
            replay: None,
            keep_after,
            eviction,
            segments: VecDeque::new(),
            to_repair: Vec::new(),
            report: RecoveryReport::default(),
        }
    }

    /// Reads all segments before the newest one, which has the header `newest`.
    fn read_all_sealed(
        &mut self,
        mut live: LiveFiles,
        newest: &SegmentHeader,
    ) -> Result<(), LogError> {
        while let Some((_, file)) = live.pop_first() {
            let next = live.values().next().and_then(Candidate::header);
            self.read_sealed(file, next.unwrap_or(newest))?;
        }
        Ok(())
    }

    fn repair_headers(&mut self) -> Result<(), LogError> {
        for &number in &self.to_repair {
            let segment = &mut self.segments[number];
            repair_header(&mut segment.file, &segment.header, &mut self.report)?;
        }
        Ok(())
    }

    /// Reads a segment that has a successor: it must be complete up to the end that the successor
    /// records.
    fn read_sealed(&mut self, candidate: Candidate, next: &SegmentHeader) -> Result<(), LogError> {
        let header = candidate.header().expect("a live file has one").clone();
        let file = &candidate.file;
        let corrupt = |byte, what| LogError::Corrupt {
            file: file.name.clone(),
            byte,
            what,
        };
        let image = read_image(&*file.file, file.bytes)?;
        let end = u64::from(next.previous_end);
        if end < FIRST_BATCH || end > file.bytes {
            return Err(corrupt(
                end.min(header.bytes),
                "the next segment's header records an impossible end of this one",
            ));
        }
        let scan = scan(&header, &image, end);
        let watermark = scan.watermark.max(Position::new(header.sequence, end));
        let erases = check_end(file, &header, &scan, watermark)?;
        if erases || scan.end != end || scan.found != StopReason::Full {
            return Err(corrupt(
                scan.bad,
                "the segment continues after the end that the next one's header records",
            ));
        }
        self.add(candidate, &header, &scan)
    }

    /// Replays the batches of the next segment.
    fn add(
        &mut self,
        candidate: Candidate,
        header: &SegmentHeader,
        scan: &Scan<'_>,
    ) -> Result<(), LogError> {
        if candidate.needs_repair() {
            self.to_repair.push(self.segments.len());
        }
        let file = candidate.file;
        let name = file.name.clone();
        let corrupt = |byte| {
            let name = name.as_str();
            move |what| LogError::Corrupt {
                file: name.to_owned(),
                byte,
                what,
            }
        };
        let replay = match &mut self.replay {
            Some(replay) => {
                replay.segment(header).map_err(corrupt(0))?;
                replay
            }
            None => self.replay.insert(Replay::new(header, self.keep_after)),
        };
        self.report.segments += 1;
        self.report.batches += scan.batches.len();
        let mut segment = Segment::new(file, header.clone());
        for batch in &scan.batches {
            let mut max_index = 0;
            for (offset, record) in batch.records() {
                if let LogRecord::Entry(entry) = &record {
                    max_index = max_index.max(entry.index);
                }
                replay.record(record).map_err(corrupt(offset))?;
            }
            segment.add_batch(batch.header.bytes as usize, max_index);
            if let Some(eviction) = &mut self.eviction {
                replay.evict(eviction);
            }
        }
        assert_eq!(segment.end, scan.end, "the batches follow each other");
        self.segments.push_back(segment);
        Ok(())
    }
}

/// Makes sure that nothing after the end can ever be read as a batch. Later batches are erased
/// first, so that the end does not change if a crash interrupts this.
fn erase_tail(file: &mut SegmentFile, scan: &Scan<'_>, erases: bool) -> Result<(), LogError> {
    let zeros = AlignedBuf::new(1);
    for offset in scan.later_batches.iter().rev() {
        file.file.write_durable(*offset, &zeros)?;
    }
    if erases {
        file.file.write_durable(scan.end, &zeros)?;
    }
    Ok(())
}

/// Rewrites the unreadable header copy; the other one stays as it is.
fn repair_header(
    file: &mut SegmentFile,
    header: &SegmentHeader,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let mut head = AlignedBuf::new(2);
    file.file.read(0, &mut head)?;
    for copy in 0..2 {
        let offset = copy * BLOCK_SIZE;
        if SegmentHeader::decode(&head[offset..]) != HeaderCopy::Valid(header.clone()) {
            let mut block = AlignedBuf::new(1);
            header.encode(&mut block);
            file.file.write_durable(offset as u64, &block)?;
        }
    }
    report.repaired_headers.push(file.name.clone());
    Ok(())
}
