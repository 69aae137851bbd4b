//! The integers and strings of HPACK (RFC 7541, section 5).

use super::huffman;
use std::borrow::Cow;

/// A string as it was sent.
#[derive(Clone, Copy)]
pub struct Text<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> Text<'a> {
    pub fn plain(bytes: &'a [u8]) -> Text<'a> {
        Text {
            bytes,
            is_huffman: false,
        }
    }

    /// Removes a string from the beginning of `input`.
    pub fn take(input: &mut &'a [u8]) -> Option<Text<'a>> {
        let is_huffman = input.first()? & 0x80 != 0;
        let length = take_number(input, 7)?;
        Some(Text {
            bytes: input.split_off(..length)?,
            is_huffman,
        })
    }

    pub fn put(self, out: &mut Vec<u8>) {
        put_number(out, u8::from(self.is_huffman) << 7, 7, self.bytes.len());
        out.extend_from_slice(self.bytes);
    }

    pub fn decode(self) -> Option<Cow<'a, [u8]>> {
        if self.is_huffman {
            huffman::decode(self.bytes).map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(self.bytes))
        }
    }
}

/// Removes an integer that begins in the last `prefix_bits` of the first byte.
#[inline]
pub fn take_number(input: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let prefix_max = (1 << prefix_bits) - 1;
    let mut value = u64::from(*input.split_off_first()?) & prefix_max;
    if value < prefix_max {
        return Some(value as usize);
    }
    // Go's decoder accepts this many bytes, even if they are zeros.
    for shift in (0..63).step_by(7) {
        let byte = u64::from(*input.split_off_first()?);
        value += (byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return value.try_into().ok();
        }
    }
    None
}

/// Appends an integer whose first byte begins with `pattern`.
#[inline]
pub fn put_number(out: &mut Vec<u8>, pattern: u8, prefix_bits: u32, value: usize) {
    let prefix_max = (1 << prefix_bits) - 1;
    out.push(pattern | value.min(prefix_max) as u8);
    if let Some(mut rest) = value.checked_sub(prefix_max) {
        while rest >= 0x80 {
            out.push(0x80 | rest as u8);
            rest >>= 7;
        }
        out.push(rest as u8);
    }
}
