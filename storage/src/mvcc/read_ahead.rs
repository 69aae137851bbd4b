//! Looks up the values of a scan's next keys together.
//!
//! Values lie in the order in which they were written. After random overwrites each is in another page, and
//! look-ups that run one after the other spend most of their time waiting for memory.

use super::error::Error;
use super::read::{ScanItem, ValueSource};
use crate::page::VALUE_INLINE_MAX;
use crate::tree::{LOOKUP_BATCH_KEYS, TreeId, TreeRead};
use arrayvec::ArrayVec;

/// The most bytes of values that are looked up beyond the last visited key.
pub const READ_AHEAD_BYTES: usize = LOOKUP_BATCH_KEYS * VALUE_INLINE_MAX;

/// A value that is at most this many revisions from the previous one probably lies in the same leaf.
const NEAR_REVISIONS: u64 = 4;

type Visit<'f, 'a> = &'f mut dyn FnMut(&ScanItem<'a>) -> Result<bool, Error>;

/// Stands between a scan and a visitor that reads the values. It holds a few items back, and passes them on
/// in the same order.
pub struct ReadAhead<'f, 'a, T> {
    tree: &'a T,
    visit: Visit<'f, 'a>,
    /// How many more values the visitor reads at most.
    wanted: usize,
    held: ArrayVec<ScanItem<'a>, LOOKUP_BATCH_KEYS>,
    last_revision: i64,
    /// The key for which the visitor has returned `false`.
    refused: Option<&'a [u8]>,
}

impl<'f, 'a, T: TreeRead> ReadAhead<'f, 'a, T> {
    /// Reads ahead for a visitor that needs at most the first `wanted` values.
    pub fn new(tree: &'a T, wanted: usize, visit: Visit<'f, 'a>) -> Self {
        ReadAhead {
            tree,
            visit,
            wanted,
            held: ArrayVec::new(),
            last_revision: 0,
            refused: None,
        }
    }

    /// Takes the next item of the scan; returns whether the scan continues.
    #[inline]
    pub fn push(&mut self, item: &ScanItem<'a>) -> Result<bool, Error> {
        let revision = item.latest.revision.main;
        let is_near =
            self.held.is_empty() && revision.abs_diff(self.last_revision) <= NEAR_REVISIONS;
        self.last_revision = revision;
        let is_held = self.wanted > 0
            && !is_near
            && item.latest.value_len as usize <= VALUE_INLINE_MAX
            && matches!(item.source, ValueSource::Tree(_));
        self.wanted = self.wanted.saturating_sub(1);
        if is_held {
            self.held.push(*item);
            return Ok(!self.held.is_full() || self.visit_held()?);
        }
        Ok((self.held.is_empty() || self.visit_held()?) && self.pass_on(item)?)
    }

    /// Takes the result of [`super::View::scan_part`], and returns what that would have returned to the
    /// visitor itself. So damage beyond the key at which the visitor stops is no error.
    pub fn finish(
        mut self,
        scanned: Result<Option<Vec<u8>>, Error>,
    ) -> Result<Option<Vec<u8>>, Error> {
        self.visit_held()?;
        self.refused.map_or(scanned, |key| Ok(Some(key.to_vec())))
    }

    fn visit_held(&mut self) -> Result<bool, Error> {
        let mut held = self.held.take();
        let revisions: ArrayVec<_, LOOKUP_BATCH_KEYS> = held
            .iter()
            .map(|item| item.latest.revision.to_key())
            .collect();
        let keys: ArrayVec<_, LOOKUP_BATCH_KEYS> = revisions.iter().map(|key| &key[..]).collect();
        for (item, event) in held
            .iter_mut()
            .zip(self.tree.get_together(TreeId::Revision, &keys))
        {
            if let Some(event) = event {
                item.source = ValueSource::Event(event);
            }
            if !self.pass_on(item)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    #[inline]
    fn pass_on(&mut self, item: &ScanItem<'a>) -> Result<bool, Error> {
        let is_taken = (self.visit)(item)?;
        if !is_taken {
            self.refused = Some(item.key);
        }
        Ok(is_taken)
    }
}
