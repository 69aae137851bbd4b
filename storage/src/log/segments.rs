//! The files of a log: naming, opening and creating them.

use super::api::{LogError, LogOptions};
use super::format::{
    FIRST_BATCH, HEADER_COPIES, HeaderCopy, SegmentHeader, is_segment_size, round_up,
};
use crate::disk::{AlignedBuf, BLOCK_SIZE, Disk, DiskError, LogFile, at_once};
use std::sync::Arc;

/// The first characters of the names of all segment files.
pub const FILE_PREFIX: &str = "log-";
const SUFFIX: &str = ".seg";

/// An open segment file.
pub(super) struct SegmentFile {
    pub(super) slot: u32,
    pub(super) name: String,
    pub(super) bytes: u64,
    pub(super) file: Box<dyn LogFile>,
}

pub(super) fn file_name(slot: u32) -> String {
    format!("{FILE_PREFIX}{slot:06}{SUFFIX}")
}

/// Returns the slot (the number in a file name), if the name is that of a segment.
pub(super) fn slot_of(name: &str) -> Option<u32> {
    let slot = name
        .strip_prefix(FILE_PREFIX)?
        .strip_suffix(SUFFIX)?
        .parse()
        .ok()?;
    (file_name(slot) == name).then_some(slot)
}

/// A segment file as found, before recovery decides what to do with it.
pub(super) struct Candidate {
    pub(super) file: SegmentFile,
    pub(super) copies: [HeaderCopy; HEADER_COPIES],
    /// The bytes at the offset of the first batch.
    pub(super) first_batch: Vec<u8>,
}

impl Candidate {
    /// Returns the header, if a copy of it is readable: the newer one if a crash left two versions.
    pub(super) fn header(&self) -> Option<&SegmentHeader> {
        let readable = self.copies.iter().filter_map(|copy| match copy {
            HeaderCopy::Valid(header) => Some(header),
            HeaderCopy::Zeros | HeaderCopy::Damaged | HeaderCopy::Version(_) => None,
        });
        readable.max_by_key(|header| header.sequence)
    }
}

/// Opens every segment file of the log in slot order, and reads their headers. With `sync`, first
/// makes durable what an earlier process wrote.
pub(super) fn candidates(disk: &dyn Disk, sync: bool) -> Result<Vec<Candidate>, DiskError> {
    let mut candidates = Vec::new();
    for name in disk.list()? {
        let Some(slot) = slot_of(&name) else {
            continue;
        };
        let mut file = disk.open_log(&name)?;
        if sync {
            file.sync()?;
        }
        let bytes = file.len()?;
        let mut copies = [HeaderCopy::Damaged, HeaderCopy::Damaged];
        let mut first_batch = Vec::new();
        if is_segment_size(bytes) {
            let mut head = AlignedBuf::new(HEADER_COPIES + 1);
            file.read(0, &mut head)?;
            for (number, copy) in copies.iter_mut().enumerate() {
                *copy = SegmentHeader::decode(&head[number * BLOCK_SIZE..]);
            }
            first_batch.extend_from_slice(&head[FIRST_BATCH as usize..]);
        }
        candidates.push(Candidate {
            file: SegmentFile {
                slot,
                name,
                bytes,
                file,
            },
            copies,
            first_batch,
        });
    }
    Ok(candidates)
}

/// A segment that the log needs.
pub(super) struct Segment {
    pub(super) file: SegmentFile,
    pub(super) header: SegmentHeader,
    /// The offset after the last batch.
    pub(super) end: u64,
    /// The highest index of an entry in the segment; 0 if it has no entries.
    pub(super) max_index: u64,
    /// The length of the segment's batches without their padding.
    pub(super) record_bytes: u64,
    /// Its batches, in parts that can be read alone.
    pub(super) parts: Vec<Part>,
}

/// A segment has about this many parts when it is full.
const PARTS: u64 = 32;

/// Consecutive batches of a segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Part {
    /// The offset of the first batch.
    pub(super) start: u64,
    /// The offset after the last batch.
    pub(super) end: u64,
    /// The highest index of an entry in the part; 0 if it has no entries.
    pub(super) max_index: u64,
}

impl Segment {
    /// Returns a segment without batches.
    pub(super) fn new(file: SegmentFile, header: SegmentHeader) -> Segment {
        Segment {
            file,
            header,
            end: FIRST_BATCH,
            max_index: 0,
            record_bytes: 0,
            parts: Vec::new(),
        }
    }

    /// Records a batch at the end. `bytes` is its length without the padding, and `max_index` the
    /// highest index of its entries.
    pub(super) fn add_batch(&mut self, bytes: usize, max_index: u64) {
        let start = self.end;
        self.end += round_up(bytes) as u64;
        self.max_index = self.max_index.max(max_index);
        self.record_bytes += bytes as u64;
        match self.parts.last_mut() {
            Some(last) if last.end - last.start < self.file.bytes / PARTS => {
                last.end = self.end;
                last.max_index = last.max_index.max(max_index);
            }
            _ => self.parts.push(Part {
                start,
                end: self.end,
                max_index,
            }),
        }
    }
}

/// Reads a segment up to `end`, which is a multiple of the block size.
pub(super) fn read_image(file: &dyn LogFile, end: u64) -> Result<AlignedBuf, DiskError> {
    let mut image = AlignedBuf::new(end as usize / BLOCK_SIZE);
    file.read(0, &mut image)?;
    Ok(image)
}

/// The job of creating a segment; it may run on any thread.
pub struct SpareJob {
    disk: Arc<dyn Disk>,
    slot: u32,
    name: String,
    bytes: u64,
}

/// A newly created segment, ready for use.
pub struct Spare {
    pub(super) file: SegmentFile,
}

impl SpareJob {
    pub(super) fn new(disk: &Arc<dyn Disk>, options: &LogOptions, slot: u32) -> SpareJob {
        SpareJob {
            disk: Arc::clone(disk),
            slot,
            name: file_name(slot),
            bytes: options.segment_bytes,
        }
    }

    /// Returns the size of the file.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Creates the file as fast as possible: writes zeros, syncs it, and durably gives it its name.
    pub fn run(self) -> Result<Spare, LogError> {
        self.run_paced(&mut at_once)
    }

    /// Creates the file at a `pace` that [`Disk::create_log`] explains.
    pub fn run_paced(self, pace: &mut dyn FnMut(u64) -> bool) -> Result<Spare, LogError> {
        let file = self.disk.create_log(&self.name, self.bytes, pace)?;
        Ok(Spare {
            file: SegmentFile {
                slot: self.slot,
                name: self.name,
                bytes: self.bytes,
                file,
            },
        })
    }
}
