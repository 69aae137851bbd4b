//! Variable-length integers.
//!
//! Each byte holds seven bits, the lowest first; its highest bit is set if more bytes follow. Each
//! number has exactly one valid encoding: the shortest.

use arrayvec::ArrayVec;

/// Maximum length of an encoded number in bytes.
pub(super) const VARINT_MAX: usize = 10;

/// Bytes of a small record, filled from front to back; the capacity is `N`.
#[derive(Debug)]
pub(super) struct FixedBuf<const N: usize>(ArrayVec<u8, N>);

impl<const N: usize> FixedBuf<N> {
    #[inline(always)]
    pub fn new() -> Self {
        FixedBuf(ArrayVec::new())
    }

    #[inline(always)]
    pub fn byte(&mut self, byte: u8) {
        self.0.push(byte);
    }

    #[inline(always)]
    pub fn varint(&mut self, mut varint: u64) {
        while varint > 0x7f {
            self.byte(varint as u8 | 0x80);
            varint >>= 7;
        }
        self.byte(varint as u8);
    }

    pub fn as_slice(&self) -> &[u8] {
        &self.0
    }
}

/// Removes a byte from the front.
#[inline]
pub(super) fn take_byte(bytes: &mut &[u8]) -> Option<u8> {
    let (first, rest) = bytes.split_first()?;
    *bytes = rest;
    Some(*first)
}

/// Decodes a number from the front; returns `None` if there is none, or if it is not in its
/// shortest form.
#[inline(always)]
pub(super) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let first = take_byte(bytes)?;
    if first < 0x80 {
        return Some(first.into());
    }
    let mut varint = u64::from(first & 0x7f);
    for shift in (7..64).step_by(7) {
        let byte = take_byte(bytes)?;
        varint |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            // The tenth byte has only the highest bit of the number.
            let overflows = shift == u64::BITS - 1 && byte > 1;
            return (byte != 0 && !overflows).then_some(varint);
        }
    }
    None
}

/// Like [`take_varint`], for a number of at most 32 bits.
#[inline]
pub(super) fn take_u32(bytes: &mut &[u8]) -> Option<u32> {
    take_varint(bytes)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(varint: u64) -> Vec<u8> {
        let mut out = FixedBuf::<VARINT_MAX>::new();
        out.varint(varint);
        out.as_slice().to_vec()
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(encoded(0), [0]);
        assert_eq!(encoded(127), [0x7f]);
        assert_eq!(encoded(128), [0x80, 0x01]);
        assert_eq!(encoded(300), [0xac, 0x02]);
        assert_eq!(encoded(u64::MAX).len(), VARINT_MAX);
    }

    #[test]
    fn longer_forms_and_larger_numbers_are_refused() {
        for bytes in [
            &[][..],
            &[0x80],
            &[0x80, 0],
            &[0xff, 0x80, 0],
            &[0xff; 10],
            &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2],
            &[
                0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x81, 0,
            ],
        ] {
            assert_eq!(take_varint(&mut &*bytes), None, "{bytes:?}");
        }
        assert_eq!(take_u32(&mut &encoded(1 << 32)[..]), None);
    }

    proptest! {
        #[test]
        fn what_was_written_is_read(varint: u64, shift in 0..64u32, tail: u8) {
            let varint = varint >> shift;
            let mut bytes = encoded(varint);
            bytes.push(tail);
            let mut rest = &bytes[..];
            prop_assert_eq!(take_varint(&mut rest), Some(varint));
            prop_assert_eq!(rest, &[tail]);
        }

        #[test]
        fn what_is_read_has_one_form(bytes in prop::collection::vec(any::<u8>(), 0..12)) {
            let mut rest = &bytes[..];
            if let Some(varint) = take_varint(&mut rest) {
                prop_assert_eq!(&encoded(varint)[..], &bytes[..bytes.len() - rest.len()]);
            }
        }
    }
}
