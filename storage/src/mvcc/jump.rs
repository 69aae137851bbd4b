//! Pointers that make finding an old event of a key logarithmic.
//!
//! The events of a key, newest first, are divided into complete binary trees, as in Okasaki's
//! random access list and Myers' applicative stack. A tree has 2^(rank+1) - 1 events. The sizes
//! ascend, and only the first two may be equal. They are the digits of the number of events in
//! skew-binary notation, so the code calls a tree a digit.
//!
//! The newest event is the root of the first tree. Its jump leads to the root of the second tree,
//! and so skips all other events of the first.
//!
//! The key's entry in the key tree lists the roots. If the first two trees are equally large, a new
//! event becomes the root of a tree that merges them; otherwise it starts a new tree. So its jump
//! is found without reading any older event. In the entry each digit is stored as its difference
//! from the previous one.

use super::revision::Revision;
use super::varint::{FixedBuf, take_byte, take_u32, take_varint};
use arrayvec::ArrayVec;

/// The largest rank of a tree of events ([`Digit`]): a key has fewer than 2^63 events.
pub(super) const RANK_MAX: u8 = 62;

/// The maximum number of trees into which the events of a key are divided: each rank occurs once,
/// except that the first two trees may have the same.
pub(super) const DIGITS_MAX: usize = RANK_MAX as usize + 2;

/// A complete binary tree of successive events of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Digit {
    /// The newest event of the tree.
    pub root: Revision,
    /// The tree has 2^(rank+1) - 1 events.
    pub rank: u8,
}

/// The maximum length of an encoded [`Digit`] in bytes.
pub(super) const DIGIT_MAX: usize = 16;

impl Digit {
    /// Returns the number of events in the tree.
    pub fn weight(self) -> u64 {
        (2u64 << self.rank.min(RANK_MAX)) - 1
    }

    /// Encodes this tree of events relative to `newer`, the tree of the next newer events. Appends
    /// the difference of the ranks, whether the root's number inside its transaction is stored, and
    /// the distance of the roots.
    #[inline(always)]
    pub fn encode_after<const N: usize>(self, newer: Digit, out: &mut FixedBuf<N>) {
        debug_assert!(self.rank >= newer.rank && self.root < newer.root);
        let has_sub = self.root.sub != 0;
        out.byte((self.rank - newer.rank) << 1 | u8::from(has_sub));
        out.varint((newer.root.main - self.root.main) as u64);
        if has_sub {
            out.varint(self.root.sub.into());
        }
    }
}

#[inline(always)]
fn take_digit(newer: Digit, bytes: &mut &[u8]) -> Option<Digit> {
    let head = take_byte(bytes)?;
    let distance = i64::try_from(take_varint(bytes)?).ok()?;
    let has_sub = head & 1 != 0;
    let sub = if has_sub { take_u32(bytes)? } else { 0 };
    let root = Revision {
        main: newer.root.main.checked_sub(distance)?,
        sub,
    };
    let rank = newer.rank.checked_add(head >> 1)?;
    (has_sub == (sub != 0)).then_some(Digit { root, rank })
}

/// All trees of events of one key, newest first.
///
/// The array is filled and changed in place: moving it would copy all of it, although only a few
/// elements are used.
#[derive(Debug)]
pub(super) struct Digits(ArrayVec<Digit, DIGITS_MAX>);

impl Digits {
    #[inline(always)]
    pub fn new() -> Digits {
        Digits(ArrayVec::new())
    }

    /// Replaces the trees with those of a key's entry: `first`, and the older ones that are encoded
    /// in `stored`. Returns `None` if they are not valid. From tree to tree, the root must be older
    /// and the size larger; only the first two trees may be equally large.
    pub fn decode(&mut self, first: Digit, mut stored: &[u8]) -> Option<()> {
        self.0.clear();
        let mut digit = first;
        while digit.rank <= RANK_MAX {
            // The ranks ascend, so there are at most `DIGITS_MAX`.
            self.0.push(digit);
            if stored.is_empty() {
                return Some(());
            }
            let newer = digit;
            digit = take_digit(newer, &mut stored)?;
            let grows = digit.rank > newer.rank || self.0.len() == 1;
            if !grows || digit.root >= newer.root || digit.root.main <= 0 {
                break;
            }
        }
        None
    }

    /// Returns all trees.
    #[inline]
    pub fn all(&self) -> &[Digit] {
        &self.0
    }

    /// Returns the tree whose root is the key's newest event.
    #[inline]
    pub fn first(&self) -> Option<Digit> {
        self.all().first().copied()
    }

    /// Returns all trees except the one with the key's newest event.
    #[inline]
    pub fn older(&self) -> &[Digit] {
        self.all().get(1..).unwrap_or(&[])
    }

    /// Adds the key's newest event. Returns its jump: the revision of an older event to which reads
    /// of old revisions can skip. `kept` is the revision that the purge has reached. Trees without
    /// an event after `kept` are dropped, because no read needs them any more.
    pub fn push(&mut self, event: Revision, kept: i64) -> Revision {
        let readable = |digit: &&Digit| digit.root.main > kept;
        self.0.truncate(self.0.iter().take_while(readable).count());
        match self.0[..] {
            [first, second, ..] if first.rank == second.rank => {
                // The new event becomes the root of a tree that contains the first two trees.
                self.0.remove(0);
                self.0[0] = Digit {
                    root: event,
                    rank: first.rank + 1,
                };
            }
            _ => self.0.insert(
                0,
                Digit {
                    root: event,
                    rank: 0,
                },
            ),
        }
        match self.older() {
            [next, ..] => next.root,
            [] => Revision::NONE,
        }
    }
}
