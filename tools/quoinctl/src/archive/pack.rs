//! The bytes of a pack: an index, and then whole segments, unchanged.
//!
//! Each segment keeps its checksums and its link to the one before, and damage costs only the segments that
//! it hits. A reader that began with individual segments can continue in their pack. The cost is 88 bytes for
//! each segment.

use super::listing::SegmentFile;
use std::ops::Range;

/// The magic bytes and the version of the format.
const HEADER: &[u8; 12] = b"quoinpak\x01\0\0\0";

/// Returns the length of the index with which a pack begins.
pub fn index_bytes(pack: &SegmentFile) -> u64 {
    HEADER.len() as u64 + 8 * (pack.last - pack.first + 1) + 4
}

/// Returns the index for segments with these lengths.
pub fn index(lengths: &[u64]) -> Vec<u8> {
    let mut index = HEADER.to_vec();
    index.extend(lengths.iter().flat_map(|it| it.to_le_bytes()));
    index.extend(crc32fast::hash(&index).to_le_bytes());
    index
}

/// Returns where a pack with this index has a segment, or what is wrong with it.
pub fn locate(pack: &SegmentFile, index: &[u8], number: u64) -> Result<Range<u64>, &'static str> {
    let (body, crc) = index.split_last_chunk().ok_or("the file is truncated")?;
    let lengths = match body.strip_prefix(HEADER) {
        None if body.starts_with(&HEADER[..8]) => {
            return Err("the format is unknown; a newer quoinctl may read it");
        }
        Some(lengths) if crc32fast::hash(body) == u32::from_le_bytes(*crc) => lengths.as_chunks().0,
        _ => return Err("its index is damaged"),
    };
    let mut location = 0..index_bytes(pack);
    for (length, _) in lengths.iter().zip(pack.first..=number) {
        location = location.end..location.end.saturating_add(u64::from_le_bytes(*length));
    }
    match location.end {
        end if end > pack.bytes => Err("the file is truncated"),
        end if end < pack.bytes && number == pack.last => {
            Err("the file has extra data after its last segment")
        }
        _ => Ok(location),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &[u8] =
        b"quoinpak\x01\0\0\0\x50\0\0\0\0\0\0\0\x00\x01\0\0\0\0\0\0\x95\xf9\xdd\x15";
    const PACK: SegmentFile = SegmentFile {
        first: 4,
        last: 5,
        bytes: 368,
    };

    #[test]
    fn an_index_has_these_bytes() {
        assert_eq!(index(&[80, 256]), GOLDEN);
        assert_eq!(
            [4, 5].map(|number| locate(&PACK, GOLDEN, number)),
            [Ok(32..112), Ok(112..368)]
        );
    }

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        for at in 0..GOLDEN.len() {
            let changed = [&GOLDEN[..at], &[GOLDEN[at] ^ 3], &GOLDEN[at + 1..]].concat();
            assert!(
                locate(&PACK, &changed, 4).is_err() && locate(&PACK, &GOLDEN[..at], 4).is_err()
            );
        }
        for bytes in [367, 369] {
            assert!(locate(&SegmentFile { bytes, ..PACK }, GOLDEN, 5).is_err());
        }
    }
}
