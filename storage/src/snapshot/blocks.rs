//! Reads the header and the blocks of a snapshot, and verifies their checksums.

use super::error::SnapshotError;
use super::format::{
    BLOCK_BYTES, BLOCK_HEADER, FORMAT_UNPADDED, HEADER_BYTES, SnapshotHeader, block_crc, end_block,
};
use std::io::{self, Read};

/// Verifies all checksums of a snapshot and reads it to its end, without decoding its records.
pub fn check_blocks(input: impl Read) -> Result<(), SnapshotError> {
    let mut blocks = BlockReader::open(input)?;
    let mut payload = vec![0; BLOCK_BYTES];
    while blocks.read(&mut payload)? > 0 {}
    Ok(())
}

pub(super) struct BlockReader<R> {
    pub input: R,
    pub header: SnapshotHeader,
    /// Number of bytes read from the file.
    pub at: u64,
    /// The header's bytes of records, less those in the blocks read so far.
    pub left: u64,
    /// The checksum of the lengths and checksums of all blocks read so far.
    pub heads_crc: crc32fast::Hasher,
    number: u64,
    has_ended: bool,
}

impl<R: Read> BlockReader<R> {
    /// Reads the header.
    pub fn open(mut input: R) -> Result<BlockReader<R>, SnapshotError> {
        let mut bytes = [0; HEADER_BYTES];
        read_exact(&mut input, &mut bytes, 0)?;
        let header = SnapshotHeader::decode(&bytes)
            .map_err(|what| SnapshotError::Damaged { at: 0, what })?;
        Ok(BlockReader {
            input,
            header,
            at: HEADER_BYTES as u64,
            left: header.record_bytes,
            heads_crc: crc32fast::Hasher::new(),
            number: 0,
            has_ended: false,
        })
    }

    /// Returns an error that reports damage at the current position.
    pub fn damaged(&self, what: impl Into<String>) -> SnapshotError {
        SnapshotError::Damaged {
            at: self.at,
            what: what.into(),
        }
    }

    /// Reads the next block into the first [`BLOCK_BYTES`] of `into`, and returns its length. After the
    /// last block, checks the end of the snapshot and returns 0.
    pub fn read(&mut self, into: &mut [u8]) -> Result<usize, SnapshotError> {
        if self.has_ended {
            return Ok(0);
        }
        let is_unpadded = self.header.format == FORMAT_UNPADDED;
        if !is_unpadded && self.left == 0 {
            return self.read_padding().map(|()| 0);
        }
        let mut head = [0; BLOCK_HEADER];
        read_exact(&mut self.input, &mut head, self.at)?;
        let length = word(&head, 0) as usize;
        if is_unpadded && length == 0 {
            return self.check_end(head).map(|()| 0);
        }
        let number = self.number;
        let length_max = self.left.min(BLOCK_BYTES as u64) as usize;
        if length > length_max || length < length_max && !is_unpadded {
            return Err(self.damaged(format!("block {number} has an impossible length")));
        }
        let payload = &mut into[..length];
        read_exact(&mut self.input, payload, self.at + BLOCK_HEADER as u64)?;
        if block_crc(number, payload) != word(&head, 4) {
            return Err(self.damaged(format!("the checksum of block {number} does not match")));
        }
        self.heads_crc.update(&head);
        self.at += (BLOCK_HEADER + length) as u64;
        self.left -= length as u64;
        self.number += 1;
        Ok(length)
    }

    fn read_padding(&mut self) -> Result<(), SnapshotError> {
        let mut padding = vec![0; (self.header.file_bytes() - self.at) as usize];
        read_exact(&mut self.input, &mut padding, self.at)?;
        if padding.iter().any(|byte| *byte != 0) {
            return Err(self.damaged("the padding at the end of the file is not zero"));
        }
        self.at = self.header.file_bytes();
        self.has_ended = true;
        Ok(())
    }

    /// Checks the empty block that ends [`FORMAT_UNPADDED`].
    fn check_end(&mut self, head: [u8; BLOCK_HEADER]) -> Result<(), SnapshotError> {
        if head != end_block(&self.header, &self.heads_crc) {
            return Err(self.damaged("the checksum of the whole snapshot does not match"));
        }
        self.at += BLOCK_HEADER as u64;
        // Only this read makes a compressed input verify its last checksums.
        let following = io::copy(&mut self.input.by_ref().take(1), &mut io::sink());
        if following.map_err(|error| read_error(error, self.at))? > 0 {
            return Err(self.damaged("the file continues after the end of the snapshot"));
        }
        self.has_ended = true;
        Ok(())
    }
}

fn read_exact(input: &mut impl Read, into: &mut [u8], at: u64) -> Result<(), SnapshotError> {
    input
        .read_exact(into)
        .map_err(|error| read_error(error, at))
}

fn read_error(error: io::Error, at: u64) -> SnapshotError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => SnapshotError::Damaged {
            at,
            what: "the file ends too early".to_owned(),
        },
        _ => SnapshotError::Io(error),
    }
}

pub(super) fn word(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}
