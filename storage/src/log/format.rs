//! The binary format of the log. `docs/reference/formats.md` describes it in prose; a test compares encoded
//! records with fixed bytes.
//!
//! All numbers are little-endian.
//!
//! ```text
//! segment   block 0        block 1             block 2 ...
//!           header copy A  header copy B       batch | batch | ... | (free)      last block: reserve
//! batch     batch header 40 | record | record | ... | padding to a whole block
//! record    record header 40 | data | context | padding to 8 bytes
//! ```

use super::api::{EntryId, HardState, SegmentNumber, VERSION};
use crate::disk::BLOCK_SIZE;

/// Maximum length of a batch in bytes, padding included; one write carries one batch.
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// Maximum payload of an entry (data and context together), if the segment is large enough.
pub const ENTRY_BYTES_MAX: usize =
    BATCH_BYTES_MAX - BATCH_HEADER - 2 * (RECORD_HEADER + STATE_BODY) - RECORD_HEADER - 8;
/// Maximum length of a segment in bytes, so that offsets in it fit in 32 bits.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// Minimum length of a segment: the header copies, one batch, and a last block. The last block is
/// kept free, so that the log can be truncated when the disk is full.
pub(super) const SEGMENT_BYTES_MIN: u64 = 4 * BLOCK_SIZE as u64;

const _: () = assert!(SEGMENT_BYTES_MAX < u32::MAX as u64);
const _: () = assert!(BATCH_BYTES_MAX.is_multiple_of(BLOCK_SIZE));

/// Number of copies of the segment header; each takes one block.
pub(super) const HEADER_COPIES: usize = 2;
/// Offset of the first batch in a segment.
pub(super) const FIRST_BATCH: u64 = (HEADER_COPIES * BLOCK_SIZE) as u64;
/// Length of the used part of a segment header.
pub(super) const SEGMENT_HEADER: usize = 128;
pub(super) const BATCH_HEADER: usize = 40;
pub(super) const RECORD_HEADER: usize = 40;
pub(super) const STATE_BODY: usize = 56;

const SEGMENT_MAGIC: [u8; 8] = *b"QUOINLOG";
const BATCH_MAGIC: [u8; 4] = *b"QBAT";

/// Record kinds.
pub(super) const KIND_STATE: u8 = 1;
pub(super) const KIND_ENTRY: u8 = 2;

// Offsets in the segment header: each follows from the field before it.
const H_MAGIC: usize = 0;
const H_VERSION: usize = H_MAGIC + 8;
const H_CRC: usize = H_VERSION + 4;
const H_LOG_ID: usize = H_CRC + 4;
const H_BYTES: usize = H_LOG_ID + 8;
const H_SEQUENCE: usize = H_BYTES + 8;
const H_OLDEST: usize = H_SEQUENCE + 8;
const H_SALT: usize = H_OLDEST + 8;
const H_SLOT: usize = H_SALT + 8;
const H_PREVIOUS_END: usize = H_SLOT + 4;
const H_LAST_INDEX: usize = H_PREVIOUS_END + 4;
const H_LAST_TERM: usize = H_LAST_INDEX + 8;
const H_TERM: usize = H_LAST_TERM + 8;
const H_VOTE: usize = H_TERM + 8;
const H_COMMIT: usize = H_VOTE + 8;
const H_TRUNCATION_INDEX: usize = H_COMMIT + 8;
const H_TRUNCATION_TERM: usize = H_TRUNCATION_INDEX + 8;
const H_RESERVED: usize = H_TRUNCATION_TERM + 8;
const _: () = assert!(H_RESERVED + 8 == SEGMENT_HEADER);

// Offsets in the batch header.
const B_MAGIC: usize = 0;
const B_CRC: usize = B_MAGIC + 4;
const B_EPOCH: usize = B_CRC + 4;
const B_OFFSET: usize = B_EPOCH + 8;
const B_BYTES: usize = B_OFFSET + 4;
const B_WATERMARK: usize = B_BYTES + 4;
const B_RECORDS: usize = B_WATERMARK + 8;
const B_RESERVED: usize = B_RECORDS + 4;
const _: () = assert!(B_RESERVED + 4 == BATCH_HEADER);

// Offsets in the record header.
const R_CRC: usize = 0;
const R_BODY_CRC: usize = R_CRC + 4;
const R_EPOCH: usize = R_BODY_CRC + 4;
const R_BYTES: usize = R_EPOCH + 4;
const R_INDEX: usize = R_BYTES + 4;
const R_TERM: usize = R_INDEX + 8;
const R_KIND: usize = R_TERM + 8;
const R_ENTRY_KIND: usize = R_KIND + 1;
const R_RESERVED: usize = R_ENTRY_KIND + 1;
const R_CONTEXT: usize = R_RESERVED + 2;
const _: () = assert!(R_CONTEXT + 4 == RECORD_HEADER);

/// A position in the log: the number of a segment and an offset in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(u64);

impl Position {
    pub(super) fn new(sequence: SegmentNumber, offset: u64) -> Position {
        assert!(
            sequence.0 <= u32::MAX.into() && offset <= SEGMENT_BYTES_MAX,
            "segment {sequence}, offset {offset} is no position"
        );
        Position(sequence.0 << 32 | offset)
    }
}

/// The header of a segment: written once, when the segment comes into use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) log_id: u64,
    /// The length of the file.
    pub(super) bytes: u64,
    /// The number of the segment. Its batches and records contain it as their epoch.
    pub(super) sequence: SegmentNumber,
    /// The oldest segment that the log still needed when this one came into use.
    pub(super) oldest: SegmentNumber,
    /// Seeds the checksums of batches and records.
    pub(super) salt: u64,
    /// The number in the name of the file.
    pub(super) slot: u32,
    /// The offset at which the batches of the previous segment end; all of them are durable. 0 if
    /// there is no previous segment.
    pub(super) previous_end: u32,
    /// The last entry before this segment.
    pub(super) last: EntryId,
    pub(super) hard_state: HardState,
    /// The last entry that was truncated.
    pub(super) truncation: EntryId,
}

/// The result of reading a header copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HeaderCopy {
    /// Never written.
    Zeros,
    /// Not readable.
    Damaged,
    /// Complete, but of an unknown version.
    Version(u32),
    /// Complete.
    Valid(SegmentHeader),
}

impl SegmentHeader {
    /// Encodes the header at the start of a block.
    pub(super) fn encode(&self, block: &mut [u8]) {
        let to = &mut block[..SEGMENT_HEADER];
        to.fill(0);
        to[H_MAGIC..][..8].copy_from_slice(&SEGMENT_MAGIC);
        put_u32(to, H_VERSION, VERSION);
        put_u64(to, H_LOG_ID, self.log_id);
        put_u64(to, H_BYTES, self.bytes);
        put_u64(to, H_SEQUENCE, self.sequence.0);
        put_u64(to, H_OLDEST, self.oldest.0);
        put_u64(to, H_SALT, self.salt);
        put_u32(to, H_SLOT, self.slot);
        put_u32(to, H_PREVIOUS_END, self.previous_end);
        put_u64(to, H_LAST_INDEX, self.last.index);
        put_u64(to, H_LAST_TERM, self.last.term);
        put_u64(to, H_TERM, self.hard_state.term);
        put_u64(to, H_VOTE, self.hard_state.vote);
        put_u64(to, H_COMMIT, self.hard_state.commit);
        put_u64(to, H_TRUNCATION_INDEX, self.truncation.index);
        put_u64(to, H_TRUNCATION_TERM, self.truncation.term);
        let crc = header_crc(to);
        put_u32(to, H_CRC, crc);
    }

    /// Decodes a block that should hold a header.
    pub(super) fn decode(block: &[u8]) -> HeaderCopy {
        let Some(from) = block.get(..SEGMENT_HEADER) else {
            return HeaderCopy::Damaged;
        };
        if from.iter().all(|byte| *byte == 0) {
            return HeaderCopy::Zeros;
        }
        if from[H_MAGIC..][..8] != SEGMENT_MAGIC || u32_at(from, H_CRC) != header_crc(from) {
            return HeaderCopy::Damaged;
        }
        let version = u32_at(from, H_VERSION);
        if version != VERSION {
            return HeaderCopy::Version(version);
        }
        let header = SegmentHeader {
            log_id: u64_at(from, H_LOG_ID),
            bytes: u64_at(from, H_BYTES),
            sequence: SegmentNumber(u64_at(from, H_SEQUENCE)),
            oldest: SegmentNumber(u64_at(from, H_OLDEST)),
            salt: u64_at(from, H_SALT),
            slot: u32_at(from, H_SLOT),
            previous_end: u32_at(from, H_PREVIOUS_END),
            last: EntryId {
                index: u64_at(from, H_LAST_INDEX),
                term: u64_at(from, H_LAST_TERM),
            },
            hard_state: HardState {
                term: u64_at(from, H_TERM),
                vote: u64_at(from, H_VOTE),
                commit: u64_at(from, H_COMMIT),
            },
            truncation: EntryId {
                index: u64_at(from, H_TRUNCATION_INDEX),
                term: u64_at(from, H_TRUNCATION_TERM),
            },
        };
        if header.is_sane() {
            HeaderCopy::Valid(header)
        } else {
            HeaderCopy::Damaged
        }
    }

    fn is_sane(&self) -> bool {
        (1..=u32::MAX.into()).contains(&self.sequence.0)
            && (1..=self.sequence.0).contains(&self.oldest.0)
            && is_segment_size(self.bytes)
            && u64::from(self.previous_end).is_multiple_of(BLOCK_SIZE as u64)
            && u64::from(self.previous_end) <= SEGMENT_BYTES_MAX
            && self.last.index < u64::MAX
            && self.truncation.index < u64::MAX
    }

    /// Returns the seeded checksums for this segment's batches and records.
    pub(super) fn checksum(&self) -> SeededChecksum {
        SeededChecksum::new(self.salt, self.sequence)
    }
}

/// Rounds `bytes` up to whole blocks.
pub(super) fn round_up(bytes: usize) -> usize {
    bytes.next_multiple_of(BLOCK_SIZE)
}

/// Returns whether a segment file may have this length.
pub(super) fn is_segment_size(bytes: u64) -> bool {
    bytes.is_multiple_of(BLOCK_SIZE as u64)
        && (SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&bytes)
}

/// Returns the CRC of a segment header, computed with zeros in the field of the CRC.
fn header_crc(header: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&header[..H_CRC]);
    crc.update(&[0; 4]);
    crc.update(&header[H_LOG_ID..]);
    crc.finalize()
}

/// Computes the checksums of one segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct SeededChecksum {
    initial: u32,
    epoch: SegmentNumber,
}

impl SeededChecksum {
    pub(super) fn new(salt: u64, epoch: SegmentNumber) -> SeededChecksum {
        SeededChecksum {
            initial: crc32fast::hash(&salt.to_le_bytes()),
            epoch,
        }
    }

    /// Returns the CRC32 of the salt followed by the bytes.
    fn crc(&self, bytes: &[u8]) -> u32 {
        let mut crc = crc32fast::Hasher::new_with_initial(self.initial);
        crc.update(bytes);
        crc.finalize()
    }
}

/// The header of a batch. A batch contains everything that one write made durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BatchHeader {
    /// The offset of the batch in its segment.
    pub(super) offset: u32,
    /// The length of the batch without padding, this header included.
    pub(super) bytes: u32,
    /// Number of records that follow.
    pub(super) records: u32,
    /// Everything before this position was durable when the batch was written.
    pub(super) watermark: Position,
}

/// The result of reading a block that should start a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BatchStart {
    Zeros,
    /// A batch from an earlier use of the file.
    Stale,
    /// Not readable.
    Damaged,
    Valid(BatchHeader),
}

impl BatchHeader {
    pub(super) fn encode(&self, checksum: SeededChecksum, to: &mut [u8]) {
        let to = &mut to[..BATCH_HEADER];
        to.fill(0);
        to[B_MAGIC..][..4].copy_from_slice(&BATCH_MAGIC);
        put_u64(to, B_EPOCH, checksum.epoch.0);
        put_u32(to, B_OFFSET, self.offset);
        put_u32(to, B_BYTES, self.bytes);
        put_u64(to, B_WATERMARK, self.watermark.0);
        put_u32(to, B_RECORDS, self.records);
        let crc = checksum.crc(&to[B_EPOCH..]);
        put_u32(to, B_CRC, crc);
    }

    pub(super) fn decode(checksum: SeededChecksum, from: &[u8]) -> BatchStart {
        let Some(from) = from.get(..BATCH_HEADER) else {
            return BatchStart::Damaged;
        };
        if from.iter().all(|byte| *byte == 0) {
            return BatchStart::Zeros;
        }
        match batch_epoch(from) {
            Some(epoch) if epoch < checksum.epoch => return BatchStart::Stale,
            Some(epoch) if epoch == checksum.epoch => {}
            _ => return BatchStart::Damaged,
        }
        if u32_at(from, B_CRC) != checksum.crc(&from[B_EPOCH..]) {
            return BatchStart::Damaged;
        }
        BatchStart::Valid(BatchHeader {
            offset: u32_at(from, B_OFFSET),
            bytes: u32_at(from, B_BYTES),
            records: u32_at(from, B_RECORDS),
            watermark: Position(u64_at(from, B_WATERMARK)),
        })
    }
}

/// Returns the epoch of a block that looks like the start of a batch, without verifying it.
pub(super) fn batch_epoch(from: &[u8]) -> Option<SegmentNumber> {
    let from = from.get(..BATCH_HEADER)?;
    (from[B_MAGIC..][..4] == BATCH_MAGIC).then(|| SegmentNumber(u64_at(from, B_EPOCH)))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RecordHeader {
    pub(super) kind: u8,
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) entry_kind: u8,
    /// Length of the body: data, then context.
    pub(super) bytes: u32,
    /// Length of the context, in bytes.
    pub(super) context: u32,
}

impl RecordHeader {
    /// Encodes everything except the checksums and the epoch, which [`seal_record`] adds.
    pub(super) fn encode(&self, to: &mut [u8]) {
        let to = &mut to[..RECORD_HEADER];
        to.fill(0);
        put_u32(to, R_BYTES, self.bytes);
        put_u64(to, R_INDEX, self.index);
        put_u64(to, R_TERM, self.term);
        to[R_KIND] = self.kind;
        to[R_ENTRY_KIND] = self.entry_kind;
        put_u32(to, R_CONTEXT, self.context);
    }
}

/// Returns the length of a record with a body of this length, padding included.
pub(super) fn record_bytes(body: usize) -> usize {
    RECORD_HEADER + body.next_multiple_of(8)
}

/// Adds epoch and checksums to the record at the front of `bytes`; returns its length with padding.
pub(super) fn seal_record(checksum: SeededChecksum, bytes: &mut [u8]) -> usize {
    let body = u32_at(bytes, R_BYTES) as usize;
    let crc = checksum.crc(&bytes[RECORD_HEADER..RECORD_HEADER + body]);
    put_u32(bytes, R_BODY_CRC, crc);
    put_u32(bytes, R_EPOCH, checksum.epoch.0 as u32);
    let crc = checksum.crc(&bytes[R_BODY_CRC..RECORD_HEADER]);
    put_u32(bytes, R_CRC, crc);
    record_bytes(body)
}

/// Decodes the record at the front of `bytes`: its header, its body and its length with padding.
/// Returns `None` if it is incomplete or not of this segment.
pub(super) fn decode_record(
    checksum: SeededChecksum,
    bytes: &[u8],
) -> Option<(RecordHeader, &[u8], usize)> {
    let head = bytes.get(..RECORD_HEADER)?;
    if u32_at(head, R_CRC) != checksum.crc(&head[R_BODY_CRC..])
        || u32_at(head, R_EPOCH) != checksum.epoch.0 as u32
    {
        return None;
    }
    let header = RecordHeader {
        kind: head[R_KIND],
        index: u64_at(head, R_INDEX),
        term: u64_at(head, R_TERM),
        entry_kind: head[R_ENTRY_KIND],
        bytes: u32_at(head, R_BYTES),
        context: u32_at(head, R_CONTEXT),
    };
    let len = record_bytes(header.bytes as usize);
    let body = &bytes.get(..len)?[RECORD_HEADER..RECORD_HEADER + header.bytes as usize];
    let complete = u32_at(head, R_BODY_CRC) == checksum.crc(body) && header.context <= header.bytes;
    complete.then_some((header, body, len))
}

/// The body of a state record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct State {
    pub(super) hard_state: HardState,
    pub(super) truncation: EntryId,
    /// The oldest segment that is still needed.
    pub(super) oldest: SegmentNumber,
    /// Whether entries after the truncation point are dropped as well, because a snapshot replaced
    /// the log.
    pub(super) reset: bool,
}

impl State {
    pub(super) fn encode(&self) -> [u8; STATE_BODY] {
        let mut to = [0; STATE_BODY];
        let fields = [
            self.hard_state.term,
            self.hard_state.vote,
            self.hard_state.commit,
            self.truncation.index,
            self.truncation.term,
            self.oldest.0,
            u64::from(self.reset),
        ];
        for (number, field) in fields.into_iter().enumerate() {
            put_u64(&mut to, number * 8, field);
        }
        to
    }

    /// Changes the truncation point in an encoded state.
    pub(super) fn set_truncation(body: &mut [u8], truncation: EntryId, oldest: SegmentNumber) {
        put_u64(body, 24, truncation.index);
        put_u64(body, 32, truncation.term);
        put_u64(body, 40, oldest.0);
    }

    pub(super) fn decode(body: &[u8]) -> Option<State> {
        let from: &[u8; STATE_BODY] = body.try_into().ok()?;
        let reset = match u64_at(from, 48) {
            0 => false,
            1 => true,
            _ => return None,
        };
        let state = State {
            hard_state: HardState {
                term: u64_at(from, 0),
                vote: u64_at(from, 8),
                commit: u64_at(from, 16),
            },
            truncation: EntryId {
                index: u64_at(from, 24),
                term: u64_at(from, 32),
            },
            oldest: SegmentNumber(u64_at(from, 40)),
            reset,
        };
        (state.truncation.index < u64::MAX).then_some(state)
    }
}

// The callers have checked that `from` contains the field.
fn u32_at(from: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(from[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(from: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(from[at..at + 8].try_into().expect("eight bytes"))
}

fn put_u32(to: &mut [u8], at: usize, value: u32) {
    to[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

fn put_u64(to: &mut [u8], at: usize, value: u64) {
    to[at..at + 8].copy_from_slice(&value.to_le_bytes());
}
