//! The fuzz target of the log: reads arbitrary bytes as a segment.

use super::api::SegmentNumber;
use super::format::{FIRST_BATCH, HeaderCopy, SeededChecksum, SegmentHeader};
use super::scan::{LogRecord, decode_batch, scan};
use crate::disk::BLOCK_SIZE;

/// Reads arbitrary bytes as a segment and as a single batch: this must not panic, or use more
/// memory than their size.
pub fn fuzz_record(bytes: &[u8]) {
    let header = match SegmentHeader::decode(bytes) {
        HeaderCopy::Valid(header) => header,
        // Random bytes rarely begin with a valid header. This header makes the scan read the bytes
        // after it anyway.
        HeaderCopy::Zeros | HeaderCopy::Damaged | HeaderCopy::Version(_) => SegmentHeader {
            log_id: 1,
            bytes: 4 * BLOCK_SIZE as u64,
            sequence: SegmentNumber(1),
            oldest: SegmentNumber(1),
            salt: 0,
            slot: 1,
            previous_end: 0,
            last: Default::default(),
            hard_state: Default::default(),
            truncation: Default::default(),
        },
    };
    let found = scan(&header, bytes, bytes.len() as u64);
    let mut records = 0;
    for batch in &found.batches {
        let mut in_batch = 0;
        for (offset, record) in batch.records() {
            assert!(offset < bytes.len() as u64, "a record lies in the image");
            if let LogRecord::Entry(entry) = record {
                assert!(entry.data.len() + entry.context.len() < bytes.len());
            }
            in_batch += 1;
        }
        assert_eq!(
            in_batch, batch.header.records,
            "every record of a batch is readable"
        );
        records += in_batch;
    }
    assert!(records as usize * super::format::RECORD_HEADER <= bytes.len());
    assert!(found.end >= FIRST_BATCH && found.bad >= found.end);
    let _ = decode_batch(SeededChecksum::new(0, SegmentNumber(1)), bytes, 0);
}
