//! Values in the two forms in which a store keeps them: as they were put, or compressed.
//!
//! The form is a matter of one member. The output of the compressor differs between versions of its
//! library, so no hash, limit and result may depend on it: all of them see the value as it was put.

use super::error::Error;
use crate::page::VALUE_INLINE_MAX;
use crate::tree::TreeId;
use std::borrow::Cow;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::io::{Cursor, Read as _};
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe;

/// The first bytes of a frame of Zstandard.
pub const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The level of Zstandard, for values and for streams. Lower ones are hardly faster, and higher ones
/// hardly smaller.
pub const ZSTD_LEVEL: i32 = 1;

/// The longest value that a frame may declare. Requests are limited far below this.
const DECOMPRESSED_BYTES_MAX: u32 = 1 << 26;
/// Compression must save one of this many parts, or it is not worth the time of each read.
const SAVED_SHARE: usize = 8;
/// Two checksums follow the frame of a value: the CRC-32C of the value, and that of all stored bytes before
/// the second.
const CRC_BYTES: usize = 4;
const TRAILER_BYTES: usize = 2 * CRC_BYTES;
/// Zstandard decompresses this many bytes at a time, even if fewer are needed.
const ZSTD_BLOCK_BYTES: usize = 128 << 10;

/// A value is sampled in this many pieces of this many bytes.
const SAMPLE_PIECES: usize = 16;
const SAMPLE_PIECE_BYTES: usize = 32;
/// A sample of random bytes has about 221 different ones, and one of text or protobuf fewer than 130.
const RANDOM_DISTINCT_BYTES: usize = 200;

thread_local! {
    // To set up a context takes longer than to use it. It keeps nothing of earlier values.
    static COMPRESSOR: RefCell<Compressor<'static>> =
        RefCell::new(Compressor::new(ZSTD_LEVEL).expect("the level exists"));
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// The value of a key, in either form. Values are equal only if their forms are, too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Value<'v> {
    /// Invariant: one frame of Zstandard and its trailer if this is shorter than `len`, and otherwise the
    /// value itself.
    stored: &'v [u8],
    len: usize,
}

impl<'v, B: AsRef<[u8]> + ?Sized> From<&'v B> for Value<'v> {
    /// Returns the value that consists of these bytes.
    #[inline]
    fn from(bytes: &'v B) -> Value<'v> {
        let stored = bytes.as_ref();
        Value {
            stored,
            len: stored.len(),
        }
    }
}

impl<'v> Value<'v> {
    /// Returns the value that a frame with its trailer holds; `None` unless the bytes begin like the result of
    /// [`CompressedValue::of`].
    pub fn of_frame(frame: &'v [u8]) -> Option<Value<'v>> {
        if !frame.starts_with(&ZSTD_MAGIC) {
            return None;
        }
        let len = zstd_safe::get_frame_content_size(frame).ok()??;
        let is_possible = frame.len() > TRAILER_BYTES
            && (frame.len() as u64) < len
            && len <= u64::from(DECOMPRESSED_BYTES_MAX);
        is_possible.then_some(Value {
            stored: frame,
            len: len as usize,
        })
    }

    /// Like [`Value::of_frame`], for a frame that zeros follow up to the length of its value.
    pub(crate) fn of_padded_frame(bytes: &'v [u8]) -> Option<Value<'v>> {
        let end = zstd_safe::find_frame_compressed_size(bytes).ok()?;
        Value::of_frame(bytes.get(..end + TRAILER_BYTES)?).filter(|value| value.len == bytes.len())
    }

    /// Returns the length of the value as it was put.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the value has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns whether [`Value::decompress`] takes time and memory.
    #[inline]
    pub fn is_compressed(&self) -> bool {
        self.stored.len() != self.len
    }

    /// Returns the bytes that the store keeps.
    #[inline]
    pub fn stored(&self) -> &'v [u8] {
        self.stored
    }

    /// Returns the value as it was put. An error names `key`.
    #[inline]
    pub fn decompress(&self, key: &[u8]) -> Result<Cow<'v, [u8]>, Error> {
        if !self.is_compressed() {
            return Ok(Cow::Borrowed(self.stored));
        }
        self.decode_frame()
            .map(Cow::Owned)
            .ok_or_else(|| damaged(key))
    }

    /// Appends the value as it was put, without a copy in between. An error names `key`, and may leave bytes in `out`.
    #[inline]
    pub fn decompress_into(&self, key: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        if !self.is_compressed() {
            out.extend_from_slice(self.stored);
        } else if !self.decode_frame_into(out) {
            return Err(damaged(key));
        }
        Ok(())
    }

    /// Returns the CRC-32C of the value as it was put, without decompressing it. Returns `None` if the value is
    /// not compressed, or if its stored bytes are damaged.
    #[inline]
    pub fn known_crc(&self) -> Option<u32> {
        if !self.is_compressed() {
            return None;
        }
        let (covered, seal) = self.stored.split_last_chunk::<CRC_BYTES>()?;
        let is_intact = crc32c::crc32c(covered) == u32::from_le_bytes(*seal);
        is_intact.then_some(u32::from_le_bytes(*covered.last_chunk()?))
    }

    /// Fails if the value is compressed, and its stored bytes are damaged. An error names `key`.
    pub fn check_stored(&self, key: &[u8]) -> Result<(), Error> {
        if self.is_compressed() && self.known_crc().is_none() {
            return Err(damaged(key));
        }
        Ok(())
    }

    /// Like [`Value::check_stored`], but also decompresses the value, and compares it with its checksum.
    pub fn check_contents(&self, key: &[u8]) -> Result<(), Error> {
        if self.is_compressed() && self.known_crc() != Some(crc32c::crc32c(&self.decompress(key)?))
        {
            return Err(damaged(key));
        }
        Ok(())
    }

    /// Returns the frame of a compressed value.
    fn frame(&self) -> &'v [u8] {
        &self.stored[..self.stored.len() - TRAILER_BYTES]
    }

    fn decode_frame(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        self.decode_frame_into(&mut bytes).then_some(bytes)
    }

    fn decode_frame_into(&self, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        out.reserve(self.len);
        let mut rest = Cursor::new(out);
        rest.set_position(start as u64);
        let len =
            DECOMPRESSOR.with_borrow_mut(|it| it.decompress_to_buffer(self.frame(), &mut rest));
        len.is_ok_and(|len| len == self.len)
    }

    /// Returns about how many bytes [`Value::comparable`] decompresses.
    pub fn decompressed_to_compare(&self, other_len: usize) -> usize {
        if self.is_compressed() {
            self.len.min(other_len + ZSTD_BLOCK_BYTES)
        } else {
            0
        }
    }

    /// Returns enough of the value as it was put to compare it with up to `other_len` bytes. An error names `key`.
    pub fn comparable(&self, key: &[u8], other_len: usize) -> Result<Cow<'v, [u8]>, Error> {
        if !self.is_compressed() || self.len <= other_len + ZSTD_BLOCK_BYTES {
            return self.decompress(key);
        }
        let mut beginning = vec![0; other_len + 1];
        zstd::Decoder::with_buffer(self.frame())
            .and_then(|mut decoder| decoder.read_exact(&mut beginning))
            .map_err(|_| damaged(key))?;
        Ok(Cow::Owned(beginning))
    }

    /// Compares the value as it was put with other bytes. An error names `key`.
    pub fn compare(&self, key: &[u8], other: &[u8]) -> Result<Ordering, Error> {
        Ok(self.comparable(key, other.len())?.as_ref().cmp(other))
    }
}

fn damaged(key: &[u8]) -> Error {
    Error::corrupt(TreeId::Revision, key, "a value that cannot be decompressed")
}

/// A value that was compressed, and is known to decompress to what was put.
#[derive(Debug)]
pub struct CompressedValue {
    frame: Vec<u8>,
    len: usize,
}

impl CompressedValue {
    /// Returns whether it is worth trying to compress a value: it is too long for a leaf, and does not look
    /// encrypted or compressed. Reads only a few hundred bytes.
    #[inline]
    pub fn is_promising(value: &[u8]) -> bool {
        value.len() > VALUE_INLINE_MAX && !looks_random(value)
    }

    /// Compresses a value; `None` if it should stay as it is.
    pub fn of(value: &[u8]) -> Option<CompressedValue> {
        if !CompressedValue::is_promising(value) {
            return None;
        }
        let mut frame = COMPRESSOR.with_borrow_mut(|it| it.compress(value)).ok()?;
        frame.extend(crc32c::crc32c(value).to_le_bytes());
        frame.extend(crc32c::crc32c(&frame).to_le_bytes());
        CompressedValue::checked(frame, value)
    }

    /// Checksums cover only the stored bytes. A frame that the library or bad memory has spoiled would be
    /// acknowledged and replicated with good ones, so it is decompressed and compared first.
    fn checked(frame: Vec<u8>, value: &[u8]) -> Option<CompressedValue> {
        let len = value.len();
        let saves_enough = frame.len() <= len - len / SAVED_SHARE;
        let stored = Value::of_frame(&frame).filter(|_| saves_enough)?;
        let is_right =
            stored.decode_frame()? == value && stored.known_crc()? == crc32c::crc32c(value);
        is_right.then_some(CompressedValue { frame, len })
    }

    /// Returns the value.
    pub fn value(&self) -> Value<'_> {
        Value {
            stored: &self.frame,
            len: self.len,
        }
    }
}

fn looks_random(value: &[u8]) -> bool {
    let mut is_seen = [false; 256];
    for part in value.chunks_exact(value.len() / SAMPLE_PIECES) {
        for byte in &part[..SAMPLE_PIECE_BYTES] {
            is_seen[usize::from(*byte)] = true;
        }
    }
    is_seen.iter().filter(|is_seen| **is_seen).count() >= RANDOM_DISTINCT_BYTES
}

const _: () = assert!(SAMPLE_PIECES * SAMPLE_PIECE_BYTES <= VALUE_INLINE_MAX);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::Rng;

    fn bytes_below(bound: u64, len: usize, rng: &mut Rng) -> Vec<u8> {
        (0..len).map(|_| rng.below(bound) as u8).collect()
    }

    #[test]
    fn only_long_values_that_shrink_are_compressed() {
        let rng = &mut Rng::new(1);
        assert!(CompressedValue::of(&[7; VALUE_INLINE_MAX]).is_none());
        for len in [VALUE_INLINE_MAX + 1, 10_000, 1 << 20] {
            assert!(!CompressedValue::is_promising(&bytes_below(256, len, rng)));
            let hardly_shrinking = bytes_below(170, len, rng);
            assert!(CompressedValue::is_promising(&hardly_shrinking));
            assert!(CompressedValue::of(&hardly_shrinking).is_none());

            let text = bytes_below(16, len, rng);
            let compressed = CompressedValue::of(&text).unwrap();
            let value = compressed.value();
            assert!(value.is_compressed() && value.stored().len() < len * 2 / 3);
            assert_eq!(Value::of_frame(value.stored()), Some(value));
            let mut out = b"before".to_vec();
            value.decompress_into(b"", &mut out).unwrap();
            assert_eq!(out, [b"before", &text[..]].concat());
            assert_eq!(value.known_crc(), Some(crc32c::crc32c(&text)));
            assert_eq!(
                (value.len(), value.decompress(b"").unwrap()),
                (len, text.into())
            );
        }
    }

    #[test]
    fn a_spoiled_frame_is_not_accepted_and_causes_no_panic() {
        let text = bytes_below(4, 2_000, &mut Rng::new(2));
        let frame = CompressedValue::of(&text).unwrap().frame;
        for bit in 0..8 * frame.len() {
            let mut spoiled = frame.clone();
            spoiled[bit / 8] ^= 1 << (bit % 8);
            if let Some(value) = Value::of_frame(&spoiled) {
                assert_eq!(value.known_crc(), None);
                drop(value.decompress(b""));
            }
            assert!(CompressedValue::checked(spoiled, &text).is_none());
        }
        let cut_off = Value::of_frame(&frame[..frame.len() - 1]).unwrap();
        let error = cut_off.decompress(b"pod").unwrap_err().to_string();
        assert!(error.contains("\"pod\": a value that cannot be decompressed"));
    }

    #[test]
    fn only_decompressing_shows_that_a_frame_holds_another_value() {
        let mut frame = CompressedValue::of(&[7; 2_000]).unwrap().frame;
        assert!(Value::of_frame(&frame).unwrap().check_contents(b"").is_ok());
        frame.truncate(frame.len() - TRAILER_BYTES);
        frame.extend(crc32c::crc32c(&[8; 2_000]).to_le_bytes());
        frame.extend(crc32c::crc32c(&frame).to_le_bytes());
        let value = Value::of_frame(&frame).unwrap();
        assert!(value.check_stored(b"").is_ok() && value.check_contents(b"").is_err());
    }

    #[test]
    fn a_frame_that_declares_too_much_is_no_value() {
        let declaring = |len: u32| [&ZSTD_MAGIC[..], &[0xa0], &len.to_le_bytes(), &[0; 8]].concat();
        assert!(Value::of_frame(&declaring(DECOMPRESSED_BYTES_MAX)).is_some());
        assert!(Value::of_frame(&declaring(DECOMPRESSED_BYTES_MAX + 1)).is_none());
        assert!(Value::of_frame(&declaring(17)).is_none());
    }

    #[test]
    fn a_comparison_sees_the_value_as_it_was_put() {
        for len in [2_000, 3 * ZSTD_BLOCK_BYTES] {
            let text = bytes_below(4, len, &mut Rng::new(3));
            let compressed = CompressedValue::of(&text).unwrap();
            for end in [0, 1, 1_000, len - 1, len] {
                for tail in [&b""[..], &[0], &[2], &[9]] {
                    let other = [&text[..end], tail].concat();
                    let ordering = compressed.value().compare(b"", &other).unwrap();
                    assert_eq!(ordering, text.cmp(&other), "{len} {end} {tail:?}");
                }
            }
        }
    }
}
