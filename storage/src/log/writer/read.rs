//! Reads old entries again, for members of the cluster that are behind.

use super::LogWriter;
use crate::disk::{AlignedBuf, BLOCK_SIZE, Disk, LogFile};
use crate::log::api::{Entry, LogError};
use crate::log::format::{FIRST_BATCH, HeaderCopy, SegmentHeader};
use crate::log::scan::{LogRecord, decode_batch};
use crate::log::segments::{Part, read_image};
use crate::log::terms::Terms;
use std::sync::Arc;

/// A segment to read.
struct SegmentToRead {
    name: String,
    header: SegmentHeader,
    /// The parts that may contain the first entry or later ones.
    parts: Vec<Part>,
}

/// The job of reading entries; it may run on any thread, while the log is written and truncated.
pub struct ReadJob {
    disk: Arc<dyn Disk>,
    first: u64,
    bytes_max: usize,
    /// The files may still contain replaced entries: their term differs.
    terms: Terms,
    /// The segments that may contain the first entry, oldest first.
    segments: Vec<SegmentToRead>,
}

impl LogWriter {
    /// Returns a job that reads the durable entries from `first` on: as many as one segment contains,
    /// with at most `bytes_max` bytes of data, but at least one.
    pub fn read(&self, first: u64, bytes_max: usize) -> ReadJob {
        let segments = self.sealed.iter().chain([&self.active]);
        let segments = segments.filter(|segment| segment.max_index >= first);
        let segments = segments.map(|segment| SegmentToRead {
            name: segment.file.name.clone(),
            header: segment.header.clone(),
            parts: segment
                .parts
                .iter()
                .copied()
                .filter(|part| part.max_index >= first)
                .collect(),
        });
        ReadJob {
            disk: Arc::clone(&self.disk),
            first,
            bytes_max,
            terms: self.terms.clone(),
            segments: segments.collect(),
        }
    }
}

impl ReadJob {
    /// Reads the entries. Returns an empty list if the first entry has been truncated in the
    /// meantime. Reports damage only if no entry before the damage can be returned.
    pub fn run(self) -> Result<Vec<Entry>, LogError> {
        if self.first <= self.terms.base().index {
            // It was truncated before this job was created. All segments would be searched for it.
            return Ok(Vec::new());
        }
        for segment in &self.segments {
            match self.read_segment(segment)? {
                Some(found) if found.is_empty() => {}
                found => return Ok(found.unwrap_or_default()),
            }
        }
        Ok(Vec::new())
    }

    /// Returns the entries that a segment contains; `None` if the log has freed the segment. A
    /// segment is freed only when all its entries are truncated, so then the first entry no longer
    /// exists.
    fn read_segment(&self, segment: &SegmentToRead) -> Result<Option<Vec<Entry>>, LogError> {
        // The file may have been removed, or reused for a later segment. That segment has other
        // checksums, so none of its entries are returned.
        let file = match self.disk.open_log(&segment.name) {
            Err(error) if error.is_not_found() => return Ok(None),
            opened => opened?,
        };
        let mut found = Found::default();
        for part in &segment.parts {
            let mut image = AlignedBuf::new((part.end - part.start) as usize / BLOCK_SIZE);
            file.read(part.start, &mut image)?;
            match self.collect(&segment.header, part, &image, &mut found) {
                PartEnd::Complete => {}
                PartEnd::Enough => break,
                PartEnd::Invalid { .. } if !found.entries.is_empty() => break,
                PartEnd::Invalid { byte } if has_segment(&*file, &segment.header)? => {
                    return Err(LogError::Corrupt {
                        file: segment.name.clone(),
                        byte,
                        what: "an acknowledged batch cannot be read",
                    });
                }
                PartEnd::Invalid { .. } => return Ok(None),
            }
        }
        Ok(Some(found.entries))
    }

    /// Adds the entries of a part that continue those found so far. `image` has the bytes of the part.
    fn collect(
        &self,
        header: &SegmentHeader,
        part: &Part,
        image: &[u8],
        found: &mut Found,
    ) -> PartEnd {
        let mut offset = part.start;
        while offset < part.end {
            let rest = &image[(offset - part.start) as usize..];
            let batch = match decode_batch(header.checksum(), rest, offset) {
                Ok(batch) => batch,
                Err((_, byte)) => return PartEnd::Invalid { byte },
            };
            for (_, record) in batch.records() {
                let LogRecord::Entry(entry) = record else {
                    continue;
                };
                let next = self.first + found.entries.len() as u64;
                if entry.index != next || Some(entry.term) != self.terms.term(next) {
                    continue;
                }
                found.bytes += entry.data.len() + entry.context.len();
                if found.bytes > self.bytes_max && !found.entries.is_empty() {
                    return PartEnd::Enough;
                }
                found.entries.push(entry.to_entry());
            }
            offset = batch.end();
        }
        PartEnd::Complete
    }
}

/// The entries that a job has read so far, and their size.
#[derive(Default)]
struct Found {
    entries: Vec<Entry>,
    bytes: usize,
}

/// How the search of a part has ended.
enum PartEnd {
    /// At the end of the part.
    Complete,
    /// At an entry that would exceed the size of the job.
    Enough,
    /// At this byte of the segment, where a batch is invalid.
    Invalid { byte: u64 },
}

/// Returns whether a file still contains this segment. A reused file has another header, which is
/// written before its first batch.
fn has_segment(file: &dyn LogFile, header: &SegmentHeader) -> Result<bool, LogError> {
    let head = read_image(file, FIRST_BATCH)?;
    let (blocks, _) = head.as_chunks::<BLOCK_SIZE>();
    let mut copies = blocks.iter().map(|block| SegmentHeader::decode(block));
    Ok(copies.any(|copy| copy == HeaderCopy::Valid(header.clone())))
}
