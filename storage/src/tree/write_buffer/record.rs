//! One version of a key in a leaf of the write buffer.
//!
//! ```text
//! u8 flags | u8 value length | u16 key length | key | value | if appended: u16 stamp | u16 link
//! ```
//!
//! The *stamp* is the record's transaction, counted from the one that has built the leaf. The *link* is the
//! distance to the key's previous record in the leaf, or 0.

use crate::page::KEY_INLINE_MAX;
use crate::tree::plan::Change;

/// The longest key whose changes are buffered. The flush builds leaves only for keys that lie inside them.
pub const KEY_BYTES_MAX: usize = KEY_INLINE_MAX;
/// The longest value of a buffered change.
pub const VALUE_BYTES_MAX: usize = 192;

const HEADER_BYTES: usize = 4;
const TRAILER_BYTES: usize = 4;
/// Beside the [`Flags`]: the record was appended after its leaf was built, and has a stamp and a link.
const APPENDED: u8 = 0x80;

const _: () = assert!(VALUE_BYTES_MAX <= u8::MAX as usize);

/// What a buffered change does. The bits are part of the journal's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flags(pub u8);

impl Flags {
    const COUNTED: u8 = 1;
    /// The key tree has a counted entry for the key.
    const WAS_COUNTED: u8 = 2;
    const REMOVED: u8 = 4;
    pub const ALL: u8 = Flags::COUNTED | Flags::WAS_COUNTED | Flags::REMOVED;

    #[inline]
    pub fn new(change: Change<'_>, was_counted: bool) -> Flags {
        let bit = |bit, is_set| if is_set { bit } else { 0 };
        Flags(
            bit(Flags::COUNTED, change.counted)
                | bit(Flags::WAS_COUNTED, was_counted)
                | bit(Flags::REMOVED, change.value.is_none()),
        )
    }

    #[inline]
    pub fn was_counted(self) -> bool {
        self.0 & Flags::WAS_COUNTED != 0
    }

    /// Returns what the change adds to the number of counted entries.
    #[inline]
    pub fn growth(self) -> i32 {
        i32::from(self.0 & Flags::COUNTED) - i32::from(self.was_counted())
    }
}

/// A change that is about to be appended to a leaf.
#[derive(Clone, Copy)]
pub struct NewRecord<'a> {
    pub flags: Flags,
    pub key: &'a [u8],
    pub value: &'a [u8],
}

impl NewRecord<'_> {
    /// The highest result of [`NewRecord::len`].
    pub const BYTES_MAX: usize = HEADER_BYTES + KEY_BYTES_MAX + VALUE_BYTES_MAX + TRAILER_BYTES;

    #[inline(always)]
    pub fn len(self) -> usize {
        HEADER_BYTES + self.key.len() + self.value.len() + TRAILER_BYTES
    }

    /// Fills `out`, which has [`NewRecord::len`] bytes.
    #[inline(always)]
    pub fn encode(self, stamp: u16, link: u16, out: &mut [u8]) {
        let (header, rest) = out.split_at_mut(HEADER_BYTES);
        let (key, rest) = rest.split_at_mut(self.key.len());
        let (value, trailer) = rest.split_at_mut(self.value.len());
        header[0] = self.flags.0 | APPENDED;
        header[1] = self.value.len() as u8;
        header[2..].copy_from_slice(&(self.key.len() as u16).to_le_bytes());
        key.copy_from_slice(self.key);
        value.copy_from_slice(self.value);
        trailer[..2].copy_from_slice(&stamp.to_le_bytes());
        trailer[2..].copy_from_slice(&link.to_le_bytes());
    }
}

/// A record: the bytes from its start to the end of its leaf, which include all earlier records.
#[derive(Clone, Copy)]
pub struct Record<'a>(pub &'a [u8]);

impl<'a> Record<'a> {
    #[inline(always)]
    fn u16_at(self, at: usize) -> u16 {
        u16::from_le_bytes(*self.0[at..].first_chunk().expect("a record is whole"))
    }

    #[inline(always)]
    fn key_end(self) -> usize {
        HEADER_BYTES + usize::from(self.u16_at(2))
    }

    /// Returns the length without the stamp and the link, which a copy in a new leaf has.
    #[inline(always)]
    pub fn copy_len(self) -> usize {
        self.key_end() + usize::from(self.0[1])
    }

    /// Fills `out`, which has [`Record::copy_len`] bytes.
    #[inline(always)]
    pub fn copy_to(self, out: &mut [u8]) {
        out.copy_from_slice(&self.0[..self.copy_len()]);
        out[0] = self.flags().0;
    }

    #[inline(always)]
    pub fn flags(self) -> Flags {
        Flags(self.0[0] & Flags::ALL)
    }

    #[inline(always)]
    pub fn key(self) -> &'a [u8] {
        &self.0[HEADER_BYTES..self.key_end()]
    }

    #[inline(always)]
    pub fn change(self) -> Change<'a> {
        let Flags(flags) = self.flags();
        let value = &self.0[self.key_end()..self.copy_len()];
        Change {
            key: self.key(),
            value: (flags & Flags::REMOVED == 0).then_some(value),
            counted: flags & Flags::COUNTED != 0,
        }
    }

    /// Returns the stamp; 0 if the leaf was built with the record.
    #[inline(always)]
    pub fn stamp(self) -> u64 {
        match self.0[0] & APPENDED {
            0 => 0,
            _ => self.u16_at(self.copy_len()).into(),
        }
    }

    /// Returns the newest of this record and the key's earlier ones whose stamp is at most `stamp_max`.
    /// All lie in one leaf, which bounds the search.
    #[inline(always)]
    pub fn as_of(mut self, stamp_max: u64) -> Option<Record<'a>> {
        while self.stamp() > stamp_max {
            match self.u16_at(self.copy_len() + 2) {
                0 => return None,
                link => self = Record(&self.0[link.into()..]),
            }
        }
        Some(self)
    }
}
