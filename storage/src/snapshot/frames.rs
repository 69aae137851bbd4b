//! Compresses a snapshot as a stream: each part is a frame of Zstandard, so `unzstd` decompresses the whole.

use super::format::{FORMAT_UNPADDED, SnapshotHeader};
use crate::mvcc::{ZSTD_LEVEL, ZSTD_MAGIC};
use std::io::{self, BufRead, Cursor, Read};
use zstd::bulk::{Compressor, Decompressor};

/// The level for [`FORMAT_UNPADDED`]. Negative levels have no entropy coding of literals, and search few
/// positions. So they pass quickly over the values that are compressed already, and still shrink short ones.
const FAST_LEVEL: i32 = -5;

/// Compresses one part of a stream after another, and reuses its memory for them.
pub struct PartCompressor {
    compressor: Compressor<'static>,
    decompressor: Decompressor<'static>,
    decompressed: Vec<u8>,
}

impl PartCompressor {
    /// Creates a compressor for the parts of the backup with this header.
    pub fn for_backup(header: &SnapshotHeader) -> io::Result<PartCompressor> {
        PartCompressor::with_level(match header.format {
            FORMAT_UNPADDED => FAST_LEVEL,
            _ => ZSTD_LEVEL,
        })
    }

    fn with_level(level: i32) -> io::Result<PartCompressor> {
        let mut compressor = Compressor::new(level)?;
        // This is the only checksum that `unzstd` verifies.
        compressor.include_checksum(true)?;
        Ok(PartCompressor {
            compressor,
            decompressor: Decompressor::new()?,
            decompressed: Vec::new(),
        })
    }

    /// Replaces `frame` with the frame for `part`. Checksums within the part would show a spoiled frame
    /// only when it is needed, so it is decompressed and compared here.
    pub fn compress(&mut self, part: &[u8], frame: &mut Vec<u8>) -> io::Result<()> {
        frame.clear();
        frame.reserve(zstd::zstd_safe::compress_bound(part.len()));
        self.compressor.compress_to_buffer(part, frame)?;
        let decompressed = &mut self.decompressed;
        decompressed.clear();
        decompressed.reserve(part.len());
        match self.decompressor.decompress_to_buffer(frame, decompressed) {
            Ok(_) if decompressed[..] == *part => Ok(()),
            _ => Err(io::Error::other(
                "compressed bytes differ from their source; test the memory of this machine",
            )),
        }
    }
}

/// Returns the frame for the next part of a stream; see [`PartCompressor::compress`].
pub fn compress_part(part: &[u8]) -> io::Result<Vec<u8>> {
    let mut frame = Vec::new();
    PartCompressor::with_level(ZSTD_LEVEL)?.compress(part, &mut frame)?;
    Ok(frame)
}

/// Reads a stream that may be compressed. Damaged frames are errors of the kind `InvalidData`.
pub struct Decompressing<R: BufRead>(Form<io::Chain<Cursor<Vec<u8>>, R>>);

enum Form<R> {
    Plain(R),
    Compressed(zstd::Decoder<'static, R>),
}

impl<R: BufRead> Decompressing<R> {
    /// Reads the first bytes, which show the form.
    pub fn new(mut input: R) -> io::Result<Decompressing<R>> {
        let mut magic = Vec::new();
        input
            .by_ref()
            .take(ZSTD_MAGIC.len() as u64)
            .read_to_end(&mut magic)?;
        let is_compressed = magic == ZSTD_MAGIC;
        let whole = Cursor::new(magic).chain(input);
        Ok(Decompressing(if is_compressed {
            Form::Compressed(zstd::Decoder::with_buffer(whole)?)
        } else {
            Form::Plain(whole)
        }))
    }

    /// Returns whether the input is compressed.
    pub fn is_compressed(&self) -> bool {
        matches!(self.0, Form::Compressed(_))
    }
}

impl<R: BufRead> Read for Decompressing<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            Form::Plain(input) => input.read(into),
            // The library's own errors have the kind that the system never returns.
            Form::Compressed(input) => input.read(into).map_err(|error| match error.kind() {
                io::ErrorKind::Other => io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("the compressed snapshot is damaged: {error}"),
                ),
                _ => error,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(stream: &[u8]) -> io::Result<Vec<u8>> {
        let mut all = Vec::new();
        Decompressing::new(stream)?
            .read_to_end(&mut all)
            .map(|_| all)
    }

    #[test]
    fn no_flipped_bit_changes_a_part_unnoticed() {
        let part: Vec<u8> = (0..100).cycle().take(1_000).collect();
        let frame = compress_part(&part).unwrap();
        for bit in 0..8 * frame.len() {
            let mut damaged = frame.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            if let Ok(read) = zstd::decode_all(&damaged[..]) {
                assert!(read == part, "bit {bit}");
            }
        }
    }

    #[test]
    fn both_forms_are_read_alike() {
        let parts = [&b"quoinsnp"[..], &[7; 300_000], b"", b"end"];
        let frames = parts.map(|part| compress_part(part).unwrap()).concat();
        assert!(frames.len() < 200);
        assert_eq!(read(&frames).unwrap(), parts.concat());
        assert_eq!(read(&parts.concat()).unwrap(), parts.concat());
        assert_eq!(read(b"q").unwrap(), b"q");

        let cut_off = read(&frames[..frames.len() - 1]).unwrap_err();
        assert_eq!(cut_off.kind(), io::ErrorKind::UnexpectedEof);
        let continued = read(&[&frames[..], b"something else"].concat()).unwrap_err();
        assert_eq!(continued.kind(), io::ErrorKind::InvalidData);
    }
}
