//! The bytes of a segment: a header, records and a trailer.

use super::storage::{Draft, LocalFile, Location};
use super::time::Time;
use crate::error::{CommandError, failed};
use quoin_storage::mvcc::{CompressedValue, REVISION_MAX, Value};
use std::fmt::Display;
use std::io::{self, BufReader, Read, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// The magic bytes and the version of the format.
const HEADER: &[u8; 12] = b"quoinarc\x02\0\0\0";
/// The same for format 1, which is only read. It differs only in that it has no compressed records.
const HEADER_OF_FORMAT_1: &[u8; 12] = b"quoinarc\x01\0\0\0";
/// The kind of a record that holds other records, compressed.
const COMPRESSED: u8 = 3;
const TRAILER_BYTES: usize = 68;
/// The longest record, which is the longest message that is accepted from a server.
const RECORD_BYTES_MAX: u32 = 256 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Reads a part of a file.
pub type ReadRange<'r> = dyn Fn(Range<u64>) -> Result<Vec<u8>, CommandError> + 'r;

/// What a record contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A response of a watch.
    Changes = 1,
    Mark = 2,
}

/// The state of a chain at the end of a segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trailer {
    pub number: u64,
    pub cluster_id: u64,
    /// The number of the newest complete snapshot; 0 if there is none yet.
    pub snapshot: u64,
    /// The chain has all changes up to this revision.
    pub revision: i64,
    /// The revision of the newest mark.
    pub marked: i64,
    /// The time of the newest mark.
    pub time: Time,
    /// The time of the first mark with the revision `marked`.
    pub changed: Time,
    /// The [`Trailer::checksum`] of the segment before.
    pub previous: u32,
    /// The CRC-32 of the records.
    pub records: u32,
}

impl Trailer {
    fn fields(&self) -> Vec<u8> {
        let unsigned = [self.number, self.cluster_id, self.snapshot].map(u64::to_le_bytes);
        let signed =
            [self.revision, self.marked, self.time.0, self.changed.0].map(i64::to_le_bytes);
        let sums = [self.previous, self.records].map(u32::to_le_bytes);
        [
            unsigned.as_flattened(),
            signed.as_flattened(),
            sums.as_flattened(),
        ]
        .concat()
    }

    /// Returns the checksum of the trailer, and so of the whole chain up to it.
    pub fn checksum(&self) -> u32 {
        crc32fast::hash(&self.fields())
    }

    /// Checks the ends of the segment with this number, which takes `range` of its file.
    pub fn read(
        location: &Location,
        range: &Range<u64>,
        number: u64,
        read: &ReadRange<'_>,
    ) -> Result<Trailer, CommandError> {
        if range.end - range.start < (HEADER.len() + TRAILER_BYTES) as u64 {
            return Err(damaged(location, "the file is truncated"));
        }
        let header = read(range.start..range.start + HEADER.len() as u64)?;
        let what = match read(range.end - TRAILER_BYTES as u64..range.end)?
            .first_chunk()
            .and_then(Trailer::decode)
        {
            _ if !header.starts_with(&HEADER[..8]) => "this is not an archive segment",
            _ if header != HEADER && header != HEADER_OF_FORMAT_1 => {
                "the format is unknown; a newer quoinctl may read it"
            }
            None => "the file is truncated, or its end is damaged",
            Some(trailer) if trailer.number != number => "the file has the name of another segment",
            Some(trailer) => return Ok(trailer),
        };
        Err(damaged(location, what))
    }

    fn decode(bytes: &[u8; TRAILER_BYTES]) -> Option<Trailer> {
        let long = |at: usize| i64::from_le_bytes(bytes.as_chunks().0[at / 8]);
        let sum = |at: usize| u32::from_le_bytes(bytes.as_chunks().0[at / 4]);
        let trailer = Trailer {
            number: long(0) as u64,
            cluster_id: long(8) as u64,
            snapshot: long(16) as u64,
            revision: long(24),
            marked: long(32),
            time: Time(long(40)),
            changed: Time(long(48)),
            previous: sum(56),
            records: sum(60),
        };
        let is_possible =
            (1..REVISION_MAX).contains(&trailer.revision) && trailer.snapshot < trailer.number;
        (trailer.checksum() == sum(64) && is_possible).then_some(trailer)
    }
}

/// Returns the error for a local file or directory that could not be read or written.
pub fn file_error(path: &Path, error: impl Display) -> CommandError {
    failed(format_args!("{}: {error}", path.display()))
}

/// Returns the error for a file whose bytes are wrong.
pub fn damaged(location: &Location, what: impl Display) -> CommandError {
    CommandError::Damaged(format!("{location}: {what}"))
}

/// Writes a segment.
pub struct SegmentWriter {
    part: Draft,
    compresses: bool,
    /// The header, until it is written.
    header: &'static [u8],
    /// Whole records that are not written yet.
    records: Vec<u8>,
    crc: crc32fast::Hasher,
}

impl SegmentWriter {
    /// Begins the file that is to appear at a location.
    pub fn create(location: &Location, compresses: bool) -> io::Result<SegmentWriter> {
        Ok(SegmentWriter {
            part: location.draft()?,
            compresses,
            header: HEADER,
            records: Vec::new(),
            crc: crc32fast::Hasher::new(),
        })
    }

    /// Appends a record. After an error the writer must be dropped.
    pub fn add(&mut self, kind: Kind, bytes: &[u8]) -> io::Result<()> {
        put_record(kind as u8, bytes, &mut self.records)?;
        if self.records.len() >= BUFFER_BYTES {
            self.write_records()?;
        }
        Ok(())
    }

    fn write_records(&mut self) -> io::Result<()> {
        let compressed = self.compresses.then(|| CompressedValue::of(&self.records));
        if let Some(compressed) = compressed.flatten() {
            self.records.clear();
            put_record(COMPRESSED, compressed.value().stored(), &mut self.records)?;
        }
        self.crc.update(&self.records);
        self.part
            .file()
            .write_all(std::mem::take(&mut self.header))?;
        self.part.file().write_all(&self.records)?;
        self.records.clear();
        Ok(())
    }

    /// Sets the checksum of the records in the trailer, and appends it.
    pub fn finish(mut self, trailer: &mut Trailer) -> io::Result<Draft> {
        self.write_records()?;
        trailer.records = self.crc.finalize();
        let mut end = trailer.fields();
        end.extend(trailer.checksum().to_le_bytes());
        self.part.file().write_all(&end)?;
        Ok(self.part)
    }
}

fn put_record(kind: u8, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    let length = u32::try_from(bytes.len())
        .ok()
        .filter(|it| *it <= RECORD_BYTES_MAX);
    out.push(kind);
    out.extend(length.ok_or(io::ErrorKind::FileTooLarge)?.to_le_bytes());
    out.extend_from_slice(bytes);
    Ok(())
}

/// Removes the first of the records in a compressed one, and returns its kind and its bytes.
fn take_record<'r>(records: &mut &'r [u8]) -> Option<(u8, &'r [u8])> {
    let (&[kind, length @ ..], rest) = records.split_first_chunk::<5>()?;
    let (record, rest) = rest.split_at_checked(u32::from_le_bytes(length) as usize)?;
    *records = rest;
    matches!(kind, 1 | 2).then_some((kind, record))
}

/// A segment whose header and trailer have been checked.
pub struct Segment {
    pub trailer: Trailer,
    pub location: Location,
    pub file: Arc<LocalFile>,
    /// The part of the file that it takes.
    pub range: Range<u64>,
}

impl Segment {
    /// Returns the length of the segment.
    fn bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// Returns the bytes of the segment, without some at its start and its end.
    pub fn input(&self, start: usize, end: usize) -> io::Result<io::Take<impl Read>> {
        let mut file = &self.file.file;
        let bytes = self.bytes() - (start + end) as u64;
        file.seek(SeekFrom::Start(self.range.start + start as u64))?;
        Ok(BufReader::with_capacity(BUFFER_BYTES.min(bytes as usize), file).take(bytes))
    }

    /// Checks the records.
    pub fn verify(&self) -> Result<(), CommandError> {
        self.read(Kind::Mark, |_| Ok(()))
    }

    /// Like [`Segment::verify`], but decompresses nothing. For a caller that reads the records next.
    pub fn verify_checksum(&self) -> Result<(), CommandError> {
        self.each_stored_record(|_, _| Ok(()))
    }

    /// Returns about the length of the records before their compression. Decompresses nothing.
    pub fn uncompressed_bytes(&self) -> Result<u64, CommandError> {
        let mut bytes = 0;
        self.each_stored_record(|kind, record| {
            let compressed = Value::of_frame(record).filter(|_| kind == COMPRESSED);
            bytes += compressed.map_or(record.len(), |it| it.len()) as u64;
            Ok(())
        })?;
        Ok(bytes)
    }

    /// Visits the records of one kind. Damage may show only after the last of them.
    pub fn read(
        &self,
        kind: Kind,
        mut visit: impl FnMut(&[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let wrong = || self.damaged_records();
        self.each_stored_record(|found, record| {
            if found == kind as u8 {
                visit(record)?;
            } else if found == COMPRESSED {
                let decompressed = Value::of_frame(record).and_then(|it| it.decompress(b"").ok());
                let mut records = &*decompressed.ok_or_else(wrong)?;
                while !records.is_empty() {
                    let (found, record) = take_record(&mut records).ok_or_else(wrong)?;
                    if found == kind as u8 {
                        visit(record)?;
                    }
                }
            }
            Ok(())
        })
    }

    fn damaged_records(&self) -> CommandError {
        damaged(&self.location, "its records are damaged")
    }

    /// Visits the kind and the bytes of each record as the file has it, and then compares their checksum.
    fn each_stored_record(
        &self,
        mut visit: impl FnMut(u8, &[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let wrong = || self.damaged_records();
        let unreadable = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => wrong(),
            _ => self.location.error(error),
        };
        let mut input = self
            .input(HEADER.len(), TRAILER_BYTES)
            .map_err(unreadable)?;
        let mut crc = crc32fast::Hasher::new();
        let mut head = [0; 5];
        let mut record = Vec::new();
        while input.limit() > 0 {
            input.read_exact(&mut head).map_err(unreadable)?;
            let [found, length @ ..] = head;
            let length = u32::from_le_bytes(length);
            if !matches!(found, 1 | 2 | COMPRESSED)
                || u64::from(length) > input.limit().min(RECORD_BYTES_MAX.into())
            {
                return Err(wrong());
            }
            record.resize(length as usize, 0);
            input.read_exact(&mut record).map_err(unreadable)?;
            crc.update(&head);
            crc.update(&record);
            visit(found, &record)?;
        }
        (crc.finalize() == self.trailer.records)
            .then_some(())
            .ok_or_else(wrong)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::mark::Mark;
    use std::fs;

    const GOLDEN: &[u8] = include_bytes!(
        "../../tests/commands/archive/format-1/chain-0001-0123abcd/000000000004.segment"
    );

    fn open(dir: &Path, bytes: &[u8]) -> Result<Segment, CommandError> {
        fs::write(dir.join("read"), bytes).unwrap();
        let (location, range) = (Location::open(&dir.join("read"))?, 0..bytes.len() as u64);
        let trailer = Trailer::read(&location, &range, 4, &|part| location.read(part))?;
        let file = location.fetch(range.end, range.end)?.into();
        let segment = Segment {
            trailer,
            location,
            file,
            range,
        };
        segment.verify().map(|()| segment)
    }

    #[test]
    fn the_golden_records_are_written_again_in_format_2() {
        let dir = tempfile::tempdir().unwrap();
        let mut trailer = open(dir.path(), GOLDEN).unwrap().trailer;
        assert_eq!(
            (trailer.snapshot, trailer.revision, trailer.marked),
            (1, 5, 5)
        );
        let mut writer =
            SegmentWriter::create(&Location::open(&dir.path().join("written")).unwrap(), false)
                .unwrap();
        let mut rest = &GOLDEN[12..GOLDEN.len() - 68];
        while let Some((&[kind, length @ ..], after)) = rest.split_first_chunk::<5>() {
            let record;
            (record, rest) = after.split_at(u32::from_le_bytes(length) as usize);
            match kind {
                1 => writer.add(Kind::Changes, record).unwrap(),
                _ => writer
                    .add(Kind::Mark, &Mark::decode(record).unwrap().encode())
                    .unwrap(),
            }
        }
        assert_eq!(
            fs::read(writer.finish(&mut trailer).unwrap().path()).unwrap(),
            [&b"quoinarc\x02"[..], &GOLDEN[9..]].concat()
        );
    }

    #[test]
    fn compressed_records_are_read_as_they_were_added_and_their_damage_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let mut trailer = open(dir.path(), GOLDEN).unwrap().trailer;
        let location = Location::open(&dir.path().join("written")).unwrap();
        let mut writer = SegmentWriter::create(&location, true).unwrap();
        let changes = [vec![1; 2000], vec![2; BUFFER_BYTES], vec![3; 10]];
        for record in &changes {
            writer.add(Kind::Mark, b"mark").unwrap();
            writer.add(Kind::Changes, record).unwrap();
        }
        let bytes = fs::read(writer.finish(&mut trailer).unwrap().path()).unwrap();
        assert!(bytes.starts_with(b"quoinarc\x02\0\0\0\x03") && bytes.len() < 300);
        let mut found = Vec::new();
        let collect = |record: &[u8]| {
            found.push(record.to_vec());
            Ok(())
        };
        open(dir.path(), &bytes)
            .unwrap()
            .read(Kind::Changes, collect)
            .unwrap();
        assert_eq!(found, changes);
        for at in 0..bytes.len() {
            let changed = [&bytes[..at], &[bytes[at] ^ 1], &bytes[at + 1..]].concat();
            assert!(
                matches!(open(dir.path(), &changed), Err(CommandError::Damaged(_))),
                "{at}"
            );
        }
    }

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        for at in 0..GOLDEN.len() {
            let changed = [&GOLDEN[..at], &[GOLDEN[at] ^ 5], &GOLDEN[at + 1..]].concat();
            for bytes in [&changed, &GOLDEN[..at]] {
                assert!(
                    matches!(open(dir.path(), bytes), Err(CommandError::Damaged(_))),
                    "{at}"
                );
            }
        }
    }
}
