//! The journal, which makes the write buffer durable.
//!
//! Records are appended to a *tail* in the meta page. A full tail becomes the next entry of the journal's
//! tree. So a checkpoint needs no transaction of its own, and a single put changes no page of this tree.
//!
//! ```text
//! record   u8 flags | u8 key length | u8 value length | (u16 key length, if the first is 255) | key | value
//! ```
//!
//! Each record names the pass of the flush that reaches its key next, so recovery can tell which records
//! are flushed already. docs/reference/formats.md describes every field.

use super::editor::BufferEditor;
use super::record::{Flags, KEY_BYTES_MAX, NewRecord, VALUE_BYTES_MAX};
use super::state::KeyTreeVersion;
use crate::page::{JOURNAL_TAIL_MAX, JournalHead, Page, PageId, PagePointer, Root};
use crate::tree::api::{LOOKUP_BATCH_KEYS, TreeError};
use crate::tree::memory::{Frames, Medium, Stored, as_page};
use crate::tree::page_source::wrong_level;

/// The record says that the key has no buffered change any more: a newer one is in the key tree.
const WITHDRAWN: u8 = 8;
/// The upper four bits of the flags are the lowest ones of the pass.
const PASS_SHIFT: u32 = 4;
const PASS_MASK: u8 = u8::MAX << PASS_SHIFT;
const HEADER: usize = 3;
/// As the length of a key, says that the real length follows the header.
const LONG_KEY: u8 = u8::MAX;
const LONG_LENGTH_BYTES: usize = size_of::<u16>();
/// In format 3, the key and the value of a record have at most this many bytes together.
const SHORT_RECORD_BYTES_MAX: usize = 192;
/// No server has a write buffer of this size.
const BUFFER_BYTES_MAX: u64 = 1 << 30;

const _: () =
    assert!(HEADER + LONG_LENGTH_BYTES + KEY_BYTES_MAX + VALUE_BYTES_MAX <= JOURNAL_TAIL_MAX);

/// One record of the journal, in the format above.
#[derive(Debug, Clone, Copy)]
pub struct JournalRecord<'r> {
    flags: u8,
    key: &'r [u8],
    value: &'r [u8],
}

fn pass_bits(pass: u64) -> u8 {
    (pass as u8) << PASS_SHIFT
}

impl<'r> JournalRecord<'r> {
    /// Returns the record of a buffered change, which this `pass` will flush.
    pub fn change(flags: Flags, pass: u64, key: &'r [u8], value: &'r [u8]) -> JournalRecord<'r> {
        let flags = flags.0 | pass_bits(pass);
        JournalRecord { flags, key, value }
    }

    /// Returns the record that withdraws the buffered change of a key.
    pub fn withdrawal(pass: u64, key: &'r [u8]) -> JournalRecord<'r> {
        JournalRecord {
            flags: WITHDRAWN | pass_bits(pass),
            key,
            value: &[],
        }
    }

    /// Returns whether the record needs format 4; see [`JournalHead::has_long_records`].
    pub fn is_long(self) -> bool {
        self.key.len() + self.value.len() > SHORT_RECORD_BYTES_MAX
    }

    fn has_long_key(self) -> bool {
        self.key.len() >= LONG_KEY.into()
    }

    pub fn len(self) -> usize {
        let length_bytes = if self.has_long_key() {
            LONG_LENGTH_BYTES
        } else {
            0
        };
        HEADER + length_bytes + self.key.len() + self.value.len()
    }

    #[inline(always)]
    pub fn encode(self, out: &mut Vec<u8>) {
        let value_len = self.value.len() as u8;
        if self.has_long_key() {
            out.extend_from_slice(&[self.flags, LONG_KEY, value_len]);
            out.extend_from_slice(&(self.key.len() as u16).to_le_bytes());
        } else {
            out.extend_from_slice(&[self.flags, self.key.len() as u8, value_len]);
        }
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.value);
    }

    /// Decodes the first record of `bytes`, and advances past it; `None` if it is invalid.
    fn take(bytes: &mut &'r [u8]) -> Option<JournalRecord<'r>> {
        let &[flags, key_len, value_len] = bytes.split_off(..HEADER)?.first_chunk()?;
        let key_len = match key_len {
            LONG_KEY => u16::from_le_bytes(*bytes.split_off(..LONG_LENGTH_BYTES)?.first_chunk()?),
            short => short.into(),
        };
        let key = bytes.split_off(..usize::from(key_len))?;
        let value = bytes.split_off(..usize::from(value_len))?;
        let is_valid = key.len() <= KEY_BYTES_MAX && value.len() <= VALUE_BYTES_MAX;
        is_valid.then_some(JournalRecord { flags, key, value })
    }
}

/// Rebuilds the buffer from the journal of a checkpoint.
pub struct Replay<'a> {
    pub frames: &'a Frames,
    pub buffer: &'a mut BufferEditor,
    pub version: &'a KeyTreeVersion,
    pub head: &'a JournalHead,
}

impl Replay<'_> {
    pub fn run(mut self, root: &Root) -> Result<(), TreeError> {
        let mut next = self.head.start;
        if let Some(top) = root.page
            && next < self.head.end
        {
            self.replay_subtree(top, root.level, &mut next)?;
        }
        let meta = PageId::META[0];
        if next != self.head.end {
            return Err(TreeError::corrupt(meta, "the journal lacks entries"));
        }
        self.replay_records(meta, &self.head.tail)
    }

    /// Replays the entries from the number `next` on. Recursion is bounded by the level.
    fn replay_subtree(
        &mut self,
        pointer: PagePointer,
        level: u8,
        next: &mut u64,
    ) -> Result<(), TreeError> {
        let copy = self.frames.copy(Stored::page(pointer)?, Medium::Cache)?;
        let page: &Page = as_page(&copy);
        if page.level() != level {
            return Err(wrong_level(pointer.id));
        }
        if page.is_leaf() {
            for index in 0..page.count() {
                if page.stored_key(index) == next.to_be_bytes() && *next < self.head.end {
                    self.replay_records(pointer.id, page.stored_value(index))?;
                    *next += 1;
                }
            }
            return Ok(());
        }
        let is_passed = |index: &usize| page.stored_key(*index) <= &next.to_be_bytes()[..];
        let first = (1..page.count()).take_while(is_passed).count();
        let mut children = (first..page.count()).map(|index| page.child(index).page);
        let mut ids: Vec<PageId> = children.clone().map(|child| child.id).collect();
        self.frames.will_need(&mut ids);
        children.try_for_each(|child| self.replay_subtree(child, level - 1, next))
    }

    /// Adds the records in `bytes` to the buffer, except those that are flushed already.
    fn replay_records(&mut self, page: PageId, mut bytes: &[u8]) -> Result<(), TreeError> {
        let invalid = || TreeError::corrupt(page, "it has an invalid record of the journal");
        let mut unflushed = Vec::with_capacity(2 * LOOKUP_BATCH_KEYS);
        while !bytes.is_empty() {
            let record = JournalRecord::take(&mut bytes).ok_or_else(invalid)?;
            if record.flags & PASS_MASK == pass_bits(self.version.pass_of(record.key)) {
                unflushed.push(record);
            }
        }
        for records in unflushed.chunks(LOOKUP_BATCH_KEYS) {
            let keys: Vec<&[u8]> = records.iter().map(|record| record.key).collect();
            self.buffer.prepare(&keys);
            for &JournalRecord { flags, key, value } in records {
                if flags & WITHDRAWN != 0 {
                    self.buffer.remove_key(key);
                } else if self.buffer.has_capacity(BUFFER_BYTES_MAX) {
                    let flags = Flags(flags & Flags::ALL);
                    self.buffer
                        .set(self.buffer.find(key), NewRecord { flags, key, value });
                } else {
                    return Err(invalid());
                }
            }
        }
        Ok(())
    }
}
