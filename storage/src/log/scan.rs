//! Reads the image of a segment batch by batch, up to the first position without a valid batch.

use super::api::EntryRef;
use super::format::{
    BATCH_BYTES_MAX, BATCH_HEADER, BatchHeader, BatchStart, FIRST_BATCH, KIND_ENTRY, KIND_STATE,
    Position, RecordHeader, STATE_BODY, SeededChecksum, SegmentHeader, State, decode_record,
    round_up,
};
use crate::disk::BLOCK_SIZE;

/// What lies at the position where reading a segment stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopReason {
    /// The end of the readable range.
    Full,
    /// A block that was never written.
    Zeros,
    /// A batch from an earlier use of the file.
    Stale,
    /// Something that is not a batch.
    NoBatch,
    /// A batch of this segment that was written for another position.
    Misplaced,
    /// A batch with a valid header and an invalid record.
    BadRecord,
}

/// One record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LogRecord<'a> {
    State(State),
    Entry(EntryRef<'a>),
}

/// A complete, verified batch.
pub(super) struct VerifiedBatch<'a> {
    pub(super) header: BatchHeader,
    records: Vec<(u64, LogRecord<'a>)>,
}

impl<'a> VerifiedBatch<'a> {
    /// Iterates over the records, each with its offset in the segment.
    pub(super) fn records(&self) -> impl Iterator<Item = (u64, LogRecord<'a>)> {
        self.records.iter().cloned()
    }

    /// Returns the offset of the next batch.
    pub(super) fn end(&self) -> u64 {
        u64::from(self.header.offset) + round_up(self.header.bytes as usize) as u64
    }
}

fn parse_record<'a>(header: &RecordHeader, body: &'a [u8]) -> Option<LogRecord<'a>> {
    let plain = header.index == 0 && header.term == 0 && header.entry_kind == 0;
    match header.kind {
        KIND_STATE if body.len() == STATE_BODY && plain && header.context == 0 => {
            Some(LogRecord::State(State::decode(body)?))
        }
        KIND_ENTRY if (1..u64::MAX).contains(&header.index) => {
            let data = body.len().checked_sub(header.context as usize)?;
            let (data, context) = body.split_at_checked(data)?;
            Some(LogRecord::Entry(EntryRef {
                index: header.index,
                term: header.term,
                kind: header.entry_kind,
                data,
                context,
            }))
        }
        _ => None,
    }
}

/// Decodes the batch at `offset` of a segment, from the bytes that begin there. If it is not valid,
/// returns the reason and the exact offset.
pub(super) fn decode_batch(
    checksum: SeededChecksum,
    rest: &[u8],
    offset: u64,
) -> Result<VerifiedBatch<'_>, (StopReason, u64)> {
    if rest.len() < BLOCK_SIZE {
        return Err((StopReason::Full, offset));
    }
    let header = match BatchHeader::decode(checksum, rest) {
        BatchStart::Zeros => return Err((StopReason::Zeros, offset)),
        BatchStart::Stale => return Err((StopReason::Stale, offset)),
        BatchStart::Damaged => return Err((StopReason::NoBatch, offset)),
        BatchStart::Valid(header) => header,
    };
    if u64::from(header.offset) != offset {
        return Err((StopReason::Misplaced, offset));
    }
    let bytes = header.bytes as usize;
    if !(BATCH_HEADER..=BATCH_BYTES_MAX).contains(&bytes) || round_up(bytes) > rest.len() {
        return Err((StopReason::BadRecord, offset));
    }
    // Most batches of a light load have one record.
    let mut records = Vec::with_capacity(1);
    let mut from = BATCH_HEADER;
    while from < bytes {
        let record_offset = offset + from as u64;
        let bad = (StopReason::BadRecord, record_offset);
        let (header, body, len) = decode_record(checksum, &rest[from..bytes]).ok_or(bad)?;
        records.push((record_offset, parse_record(&header, body).ok_or(bad)?));
        from += len;
    }
    if records.len() != header.records as usize {
        return Err((StopReason::BadRecord, offset));
    }
    Ok(VerifiedBatch { header, records })
}

/// The result of reading a segment.
pub(super) struct Scan<'a> {
    pub(super) batches: Vec<VerifiedBatch<'a>>,
    /// The offset at which the next batch should be.
    pub(super) end: u64,
    pub(super) found: StopReason,
    /// The exact position of the damage, at or after `end`.
    pub(super) bad: u64,
    /// The highest watermark of the valid batches, including those after `end`.
    pub(super) watermark: Position,
    /// Offsets of blocks after `end` that start a batch of this segment.
    pub(super) later_batches: Vec<u64>,
}

/// Reads the batches of a segment up to the offset `limit`.
pub(super) fn scan<'a>(header: &SegmentHeader, image: &'a [u8], limit: u64) -> Scan<'a> {
    let checksum = header.checksum();
    let mut batches = Vec::new();
    let mut end = FIRST_BATCH;
    let mut watermark = Position::new(header.sequence, FIRST_BATCH);
    let readable = &image[..image.len().min(limit as usize)];
    let (found, bad) = loop {
        let rest = readable.get(end as usize..).unwrap_or_default();
        match decode_batch(checksum, rest, end) {
            Ok(batch) => {
                watermark = watermark.max(batch.header.watermark);
                end = batch.end();
                batches.push(batch);
            }
            Err(stop) => break stop,
        }
    };
    let mut later_batches = Vec::new();
    let mut at = end + BLOCK_SIZE as u64;
    while let Some(block) = image.get(at as usize..at as usize + BLOCK_SIZE) {
        if let BatchStart::Valid(header) = BatchHeader::decode(checksum, block)
            && u64::from(header.offset) == at
        {
            watermark = watermark.max(header.watermark);
            later_batches.push(at);
        }
        at += BLOCK_SIZE as u64;
    }
    Scan {
        batches,
        end,
        found,
        bad,
        watermark,
        later_batches,
    }
}

impl StopReason {
    pub(super) fn describe(self) -> &'static str {
        match self {
            StopReason::Full => "the end of the segment",
            StopReason::Zeros => "zeros",
            StopReason::Stale => "a batch of an earlier use of the file",
            StopReason::NoBatch => "no batch",
            StopReason::Misplaced => "a batch that belongs elsewhere",
            StopReason::BadRecord => "a damaged record",
        }
    }
}
