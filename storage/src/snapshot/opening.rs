//! The beginning of a compressed file: the snapshot's header in a frame of its own, and then a frame that
//! Zstandard decoders skip, with the length of the file. So the first bytes show what a file has, and
//! whether it is cut off.
//!
//! For [`FORMAT_UNPADDED`], the second frame also has a checksum of the file. Zstandard's own checksums
//! cover only the decompressed bytes, which some damage does not change.

use super::format::{FORMAT_UNPADDED, HEADER_BYTES, SnapshotHeader};
use super::frames::compress_part;
use std::io::{self, Cursor, Read};

/// Begins a skippable frame with the length of the file.
const LENGTH_FRAME: [u8; 8] = [0x51, 0x2a, 0x4d, 0x18, 8, 0, 0, 0];
/// Begins a skippable frame with the length and the checksum of the file.
const CHECKSUM_FRAME: [u8; 8] = [0x51, 0x2a, 0x4d, 0x18, 12, 0, 0, 0];
/// The most bytes that [`Opening::encode`] returns.
pub const OPENING_BYTES_MAX: usize = 2 * HEADER_BYTES;

/// The opening of a file that is being written.
#[derive(Debug)]
pub struct Opening {
    header: SnapshotHeader,
    /// The length and the checksum of the frames that follow.
    rest_bytes: u64,
    rest_crc: crc32fast::Hasher,
}

impl Opening {
    /// Creates the opening for the snapshot with this header.
    pub fn new(header: SnapshotHeader) -> Opening {
        Opening {
            header,
            rest_bytes: 0,
            rest_crc: crc32fast::Hasher::new(),
        }
    }

    /// Returns the snapshot's metadata.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Counts the next frame of the file.
    pub fn add_frame(&mut self, frame: &[u8]) {
        self.rest_bytes += frame.len() as u64;
        self.rest_crc.update(frame);
    }

    /// Returns the opening for the frames counted so far. Its length does not depend on them.
    pub fn encode(&self) -> io::Result<Vec<u8>> {
        let has_crc = self.header.format == FORMAT_UNPADDED;
        let (frame, frame_bytes) = if has_crc {
            (CHECKSUM_FRAME, size_of::<u64>() + size_of::<u32>())
        } else {
            (LENGTH_FRAME, size_of::<u64>())
        };
        let mut opening = compress_part(&self.header.encode())?;
        opening.extend(frame);
        let file_bytes = (opening.len() + frame_bytes) as u64 + self.rest_bytes;
        opening.extend(file_bytes.to_le_bytes());
        if has_crc {
            let mut crc = crc32fast::Hasher::new();
            crc.update(&opening);
            crc.combine(&self.rest_crc);
            opening.extend(crc.finalize().to_le_bytes());
        }
        assert!(opening.len() <= OPENING_BYTES_MAX);
        Ok(opening)
    }
}

/// Returns the rest of `head` from the contents of its second frame on, if that begins like `frame`.
fn second_frame(head: &[u8], frame: [u8; 8]) -> Option<&[u8]> {
    let header_end = zstd::zstd_safe::find_frame_compressed_size(head).ok()?;
    // Decoders skip a frame whatever the low bits of its first byte are. So these do not count, or
    // their damage would turn the checksum off.
    head.get(header_end + 1..)?.strip_prefix(&frame[1..])
}

/// Returns the length that a file states in its first bytes; `None` if quoin has not compressed it.
pub fn stated_file_bytes(head: &[u8]) -> Option<u64> {
    let length = second_frame(head, LENGTH_FRAME).or_else(|| second_frame(head, CHECKSUM_FRAME))?;
    length.first_chunk().copied().map(u64::from_le_bytes)
}

/// Returns the checksum that a file states in its first bytes, and the CRC of the others of these.
fn stated_crc(head: &[u8]) -> Option<(u32, crc32fast::Hasher)> {
    let from_crc = second_frame(head, CHECKSUM_FRAME)?.get(size_of::<u64>()..)?;
    let (stated, after) = from_crc.split_first_chunk()?;
    let mut crc = crc32fast::Hasher::new();
    crc.update(&head[..head.len() - from_crc.len()]);
    crc.update(after);
    Some((u32::from_le_bytes(*stated), crc))
}

/// Reads the bytes of a file as they are. If its opening has a checksum that does not match, the end of
/// the file is an error of the kind `InvalidData`.
pub struct CheckedFile<R> {
    head: Cursor<Vec<u8>>,
    rest: R,
    /// The checksum in the opening, and that of the head and of what has been read after it.
    crcs: Option<(u32, crc32fast::Hasher)>,
}

impl<R: Read> CheckedFile<R> {
    /// `head` has the first [`OPENING_BYTES_MAX`] bytes of the file, or all of a shorter one.
    pub fn new(head: Vec<u8>, rest: R) -> CheckedFile<R> {
        CheckedFile {
            crcs: stated_crc(&head),
            head: Cursor::new(head),
            rest,
        }
    }
}

impl<R: Read> Read for CheckedFile<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = match self.head.read(into)? {
            0 if !into.is_empty() => self.rest.read(into)?,
            count => return Ok(count),
        };
        if let Some((stated, crc)) = &mut self.crcs {
            crc.update(&into[..count]);
            if count == 0 && crc.clone().finalize() != *stated {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the compressed snapshot is truncated or damaged: its checksum does not match",
                ));
            }
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::format::FORMAT;

    /// Returns the first frame and the rest of the opening of a file in which `rest` follows it.
    fn opening(format: u32, rest: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let header = SnapshotHeader {
            format,
            ..SnapshotHeader::default()
        };
        let mut opening = Opening::new(header);
        opening.add_frame(rest);
        let mut bytes = opening.encode().unwrap();
        assert_eq!(zstd::decode_all(&bytes[..]).unwrap(), header.encode());
        let file_bytes = (bytes.len() + rest.len()) as u64;
        assert_eq!(stated_file_bytes(&bytes), Some(file_bytes));
        let second = bytes.split_off(zstd::zstd_safe::find_frame_compressed_size(&bytes).unwrap());
        (bytes, second)
    }

    #[test]
    fn the_opening_states_the_length_and_is_skipped() {
        let (first, second) = opening(FORMAT, b"rest");
        let length = (first.len() as u64 + 20).to_le_bytes();
        assert_eq!(second, [*b"\x51\x2a\x4d\x18\x08\0\0\0", length].concat());
        assert_eq!(stated_file_bytes(&first), None);
    }

    #[test]
    fn the_opening_of_format_5_also_states_the_checksum() {
        let (first, second) = opening(FORMAT_UNPADDED, b"rest");
        let length = (first.len() as u64 + 24).to_le_bytes();
        let before = [*b"\x51\x2a\x4d\x18\x0c\0\0\0", length].concat();
        let crc = crc32fast::hash(&[&first[..], &before, b"rest"].concat());
        assert_eq!(second, [&before[..], &crc.to_le_bytes()].concat());
    }
}
