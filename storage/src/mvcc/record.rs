//! The records of the two trees.
//!
//! Both begin with a short header of variable-length integers ([`super::varint`]), so that a store
//! of small values does not consist mostly of headers. Numbers that are usually close together are
//! stored as distances: a creation or the previous event lies a few million revisions back at most,
//! while the revision itself may be any number.
//!
//! ```text
//! event    (marker 1) | flags 1 | key length | (create, version | lease) | (prev | jump | prev value length)
//!                  | key | value: the rest
//! latest   flags 1 | latest | (rank) | (create, version, value length | lease)
//!                  | digits: the rest
//! ```
//!
//! A record has exactly one valid encoding; anything else is rejected. docs/reference/formats.md describes
//! every field.

#[cfg(test)]
mod tests;

use super::error::Error;
use super::jump::{DIGIT_MAX, DIGITS_MAX, Digit, Digits};
use super::revision::Revision;
use super::value::Value;
use super::varint::{FixedBuf, VARINT_MAX, take_byte, take_u32, take_varint};
use crate::tree::TreeId;

/// The event deleted the key: creation, version and lease are not stored.
const TOMBSTONE: u8 = 1;
/// A lease is stored.
const LEASE: u8 = 2;

/// In events: there is a previous event of the same key.
const PREV: u8 = 4;
/// The previous event is not the first change of its transaction, so its number in the transaction
/// is stored.
const PREV_SUB: u8 = 8;
/// The previous value had the same length as this one; otherwise its length is stored.
const SAME_LEN: u8 = 16;
/// The jump leads to the previous event.
const JUMP_PREV: u8 = 32;
/// The jump leads further back, and is stored.
const JUMP: u8 = 64;
/// Like [`PREV_SUB`], for the jump.
const JUMP_SUB: u8 = 128;

/// Precedes an event whose value is compressed. No event has these flags, because a delete has no lease.
const COMPRESSED_MARKER: u8 = TOMBSTONE | LEASE;

/// In entries: the latest event is not the first change of its transaction.
const LATEST_SUB: u8 = 4;
/// The first tree of events ([`Digit`]) has more than one event: its rank is stored.
const RANK: u8 = 8;

/// Maximum length of an event without its key and value, in bytes.
pub(super) const EVENT_HEAD_MAX: usize = 2 + 6 * VARINT_MAX + 4 * 5;
/// Maximum length of an entry in bytes.
const LATEST_MAX: usize = 2 + 5 * VARINT_MAX + 5 + DIGITS_MAX * DIGIT_MAX;

/// All fields of an event except the key and the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EventFields {
    pub create: i64,
    pub version: i64,
    pub lease: i64,
    pub prev: Revision,
    pub jump: Revision,
    pub prev_value_len: u32,
    pub tombstone: bool,
}

/// Returns how far `to` lies before `from`; defined for any two numbers.
#[inline]
fn distance(from: i64, to: i64) -> u64 {
    from.wrapping_sub(to) as u64
}

#[inline]
fn revision_before(from: i64, distance: u64) -> i64 {
    from.wrapping_sub(distance as i64)
}

impl EventFields {
    /// Encodes the header that precedes the key and value of the event at `at`.
    #[inline(always)]
    pub fn head(&self, at: Revision, key_len: usize, value: Value<'_>) -> FixedBuf<EVENT_HEAD_MAX> {
        debug_assert!(self.prev < at && self.jump <= self.prev);
        debug_assert!(!self.tombstone || (self.create, self.version, self.lease) == (0, 0, 0));
        debug_assert!(!self.prev.is_none() || self.prev_value_len == 0);
        let has_prev = !self.prev.is_none();
        let same_len = has_prev && self.prev_value_len as usize == value.len();
        let jumps = !self.jump.is_none();
        let jumps_past = jumps && self.jump != self.prev;
        let mut flags = 0;
        for (flag, set) in [
            (TOMBSTONE, self.tombstone),
            (LEASE, self.lease != 0),
            (PREV, has_prev),
            (PREV_SUB, self.prev.sub != 0),
            (SAME_LEN, same_len),
            (JUMP_PREV, jumps && !jumps_past),
            (JUMP, jumps_past),
            (JUMP_SUB, jumps_past && self.jump.sub != 0),
        ] {
            flags |= if set { flag } else { 0 };
        }
        let mut head = FixedBuf::new();
        if value.is_compressed() {
            head.byte(COMPRESSED_MARKER);
        }
        head.byte(flags);
        head.varint(key_len as u64);
        if !self.tombstone {
            head.varint(distance(at.main, self.create));
            head.varint(self.version as u64);
            if self.lease != 0 {
                head.varint(self.lease as u64);
            }
        }
        if has_prev {
            head.varint(distance(at.main, self.prev.main));
            if self.prev.sub != 0 {
                head.varint(self.prev.sub.into());
            }
            if jumps_past {
                head.varint(distance(self.prev.main, self.jump.main));
                if self.jump.sub != 0 {
                    head.varint(self.jump.sub.into());
                }
            }
            if !same_len {
                head.varint(self.prev_value_len.into());
            }
        }
        head
    }
}

/// Decodes the distance to an earlier revision from the front; returns `None` if it is missing or
/// does not lead to a valid revision.
#[inline(always)]
fn take_revision(from: i64, has_sub: bool, bytes: &mut &[u8]) -> Option<Revision> {
    let main = revision_before(from, take_varint(bytes)?);
    let sub = if has_sub { take_u32(bytes)? } else { 0 };
    (main > 0 && has_sub == (sub != 0)).then_some(Revision { main, sub })
}

/// An event, read in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EventView<'v> {
    pub fields: EventFields,
    pub key: &'v [u8],
    pub value: Value<'v>,
}

impl<'v> EventView<'v> {
    /// Decodes the event at `at`.
    #[inline(always)]
    pub fn decode(at: Revision, bytes: &'v [u8]) -> Result<EventView<'v>, Error> {
        Self::read(at, bytes).ok_or_else(|| {
            Error::corrupt(TreeId::Revision, &at.to_key(), "not the record of an event")
        })
    }

    #[inline(always)]
    fn read(at: Revision, bytes: &'v [u8]) -> Option<EventView<'v>> {
        let is_compressed = bytes.first() == Some(&COMPRESSED_MARKER);
        let mut rest = &bytes[usize::from(is_compressed)..];
        let flags = take_byte(&mut rest)?;
        let has = |flag| flags & flag != 0;
        let tombstone = has(TOMBSTONE);
        let has_prev = has(PREV);
        let fits = !(tombstone && (has(LEASE) || is_compressed))
            && (has_prev || flags & (PREV_SUB | SAME_LEN | JUMP_PREV | JUMP) == 0)
            && !(has(JUMP_PREV) && has(JUMP))
            && (has(JUMP) || !has(JUMP_SUB));
        if !fits {
            return None;
        }
        let key_len = usize::try_from(take_varint(&mut rest)?).ok()?;
        let mut create = 0;
        let mut version = 0;
        let mut lease = 0;
        if !tombstone {
            create = revision_before(at.main, take_varint(&mut rest)?);
            version = take_varint(&mut rest)? as i64;
            if has(LEASE) {
                lease = take_varint(&mut rest)? as i64;
            }
        }
        let mut prev = Revision::NONE;
        let mut jump = Revision::NONE;
        let mut stored_len = None;
        if has_prev {
            prev = take_revision(at.main, has(PREV_SUB), &mut rest)?;
            if has(JUMP_PREV) {
                jump = prev;
            } else if has(JUMP) {
                jump = take_revision(prev.main, has(JUMP_SUB), &mut rest)?;
            }
            if !has(SAME_LEN) {
                stored_len = Some(take_u32(&mut rest)?);
            }
        }
        let (key, stored) = rest.split_at_checked(key_len)?;
        let value = if is_compressed {
            Value::of_frame(stored)?
        } else {
            Value::from(stored)
        };
        let value_len = u32::try_from(value.len()).ok()?;
        let prev_value_len = match stored_len {
            Some(len) => len,
            None if has_prev => value_len,
            None => 0,
        };
        let is_canonical = has(LEASE) == (lease != 0)
            && stored_len != Some(value_len)
            && prev < at
            && (!has(JUMP) || jump < prev);
        let fields = EventFields {
            create,
            version,
            lease,
            prev,
            jump,
            prev_value_len,
            tombstone,
        };
        is_canonical.then_some(EventView { fields, key, value })
    }

    /// Returns the state of the key after this event, which is at `at`.
    pub fn latest_fields(&self, at: Revision) -> LatestFields {
        LatestFields {
            latest: at,
            create: self.fields.create,
            version: self.fields.version,
            lease: self.fields.lease,
            // `EventView::read` has checked that the length fits.
            value_len: self.value.len() as u32,
            tombstone: self.fields.tombstone,
        }
    }

    /// Returns whether the event created a key that did not exist before.
    pub fn creates(&self) -> bool {
        !self.fields.tombstone && self.fields.version == 1
    }
}

/// The fixed part of a key's entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LatestFields {
    pub latest: Revision,
    pub create: i64,
    pub version: i64,
    pub lease: i64,
    pub value_len: u32,
    pub tombstone: bool,
}

impl LatestFields {
    /// Appends the whole entry. To return the buffer would copy all of it, although little is used.
    pub fn encode(&self, digits: &Digits, entry: &mut FixedBuf<LATEST_MAX>) {
        let first = digits.first().expect("the latest event is in a tree");
        assert_eq!(
            first.root, self.latest,
            "the first tree's root is the latest event"
        );
        debug_assert!(
            !self.tombstone
                || (self.create, self.version, self.lease, self.value_len) == (0, 0, 0, 0)
        );
        let mut flags = 0;
        for (flag, set) in [
            (TOMBSTONE, self.tombstone),
            (LEASE, self.lease != 0),
            (LATEST_SUB, self.latest.sub != 0),
            (RANK, first.rank != 0),
        ] {
            flags |= if set { flag } else { 0 };
        }
        entry.byte(flags);
        entry.varint(self.latest.main as u64);
        if self.latest.sub != 0 {
            entry.varint(self.latest.sub.into());
        }
        if first.rank != 0 {
            entry.byte(first.rank);
        }
        if !self.tombstone {
            entry.varint(distance(self.latest.main, self.create));
            entry.varint(self.version as u64);
            entry.varint(self.value_len.into());
            if self.lease != 0 {
                entry.varint(self.lease as u64);
            }
        }
        let mut last = first;
        for &digit in digits.older() {
            digit.encode_after(last, entry);
            last = digit;
        }
    }
}

/// A key's entry, read in place.
#[derive(Debug, Clone, Copy)]
pub(super) struct LatestView<'v> {
    pub fields: LatestFields,
    first: Digit,
    /// The digits after the first, as stored. They are checked only when they are needed: reads of
    /// the newest state would otherwise spend more time on them than on the rest of the entry.
    older: &'v [u8],
}

impl<'v> LatestView<'v> {
    /// Decodes the entry of `key`, except for its digits.
    #[inline(always)]
    pub fn decode(key: &[u8], bytes: &'v [u8]) -> Result<LatestView<'v>, Error> {
        Self::read(bytes)
            .ok_or_else(|| Error::corrupt(TreeId::Key, key, "not the record of a latest event"))
    }

    #[inline(always)]
    fn read(bytes: &'v [u8]) -> Option<LatestView<'v>> {
        let mut rest = bytes;
        let flags = take_byte(&mut rest)?;
        let has = |flag| flags & flag != 0;
        let tombstone = has(TOMBSTONE);
        if flags & !(TOMBSTONE | LEASE | LATEST_SUB | RANK) != 0 || (tombstone && has(LEASE)) {
            return None;
        }
        let main = i64::try_from(take_varint(&mut rest)?).ok()?;
        let sub = if has(LATEST_SUB) {
            take_u32(&mut rest)?
        } else {
            0
        };
        let latest = Revision { main, sub };
        let rank = if has(RANK) { take_byte(&mut rest)? } else { 0 };
        let mut create = 0;
        let mut version = 0;
        let mut lease = 0;
        let mut value_len = 0;
        if !tombstone {
            create = revision_before(main, take_varint(&mut rest)?);
            version = take_varint(&mut rest)? as i64;
            value_len = take_u32(&mut rest)?;
            if has(LEASE) {
                lease = take_varint(&mut rest)? as i64;
            }
        }
        let is_canonical = main > 0
            && has(LATEST_SUB) == (sub != 0)
            && has(RANK) == (rank != 0)
            && has(LEASE) == (lease != 0);
        let fields = LatestFields {
            latest,
            create,
            version,
            lease,
            value_len,
            tombstone,
        };
        let first = Digit { root: latest, rank };
        is_canonical.then_some(LatestView {
            fields,
            first,
            older: rest,
        })
    }

    /// Decodes the trees of events of `key` into `digits`; the root of the first is the latest
    /// event.
    pub fn read_digits(&self, key: &[u8], digits: &mut Digits) -> Result<(), Error> {
        let what = "an entry whose events are out of order";
        digits
            .decode(self.first, self.older)
            .ok_or_else(|| Error::corrupt(TreeId::Key, key, what))
    }
}
