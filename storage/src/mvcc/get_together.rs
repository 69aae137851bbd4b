//! Finding the newest pairs of several keys at once.
//!
//! A key's [hint](crate::tree::Hints) is the revision of its newest put, so a key that has one needs no search in
//! the key tree. The event at that revision decides whether the hint is right: it must be a put of this key.

use super::event::{Event, KeyValue};
use super::find::decode_key_put;
use super::read::View;
use super::record::LatestView;
use super::revision::Revision;
use crate::tree::{HintSlot, LOOKUP_BATCH_KEYS, TreeId, TreeRead};
use arrayvec::ArrayVec;

type Group<T> = ArrayVec<T, LOOKUP_BATCH_KEYS>;

impl<'a, T: TreeRead> View<'a, T> {
    /// Finds the newest pair of each key, faster than separate calls of [`View::get`]. A pair becomes `None` if
    /// its key is missing, its value long, its hint wrong, or its data damaged; then only [`View::get`] has the result.
    pub fn get_together(
        &self,
        keys: &[&[u8]],
        pairs: &mut [Option<KeyValue<'a>>; LOOKUP_BATCH_KEYS],
    ) {
        assert!(keys.len() <= LOOKUP_BATCH_KEYS, "each key needs a pair");
        pairs[..keys.len()].fill(None);
        let mut puts = Group::new();
        self.find_puts(keys, |at, revision| {
            puts.push((at, revision, revision.to_key()))
        });
        let revisions: Group<_> = puts.iter().map(|(.., key)| &key[..]).collect();
        let events = self.tree.get_together(TreeId::Revision, &revisions);
        for (&(at, revision, _), &event) in puts.iter().zip(&events) {
            if event.is_some()
                && let Ok(event) = decode_key_put(keys[at], revision, event)
            {
                pairs[at] = Some(Event::of(revision, &event).key_value());
            }
        }
    }

    /// Calls `found` with the index of a key, and the revision of its newest put or of its hint.
    #[inline]
    fn find_puts(&self, keys: &[&[u8]], mut found: impl FnMut(usize, Revision)) {
        let is_visible = |revision: &Revision| revision.main <= self.horizon().revision;
        let hints = self.tree.hints();
        let slots: Group<_> = keys.iter().map(|key| Some(hints?.slot(key))).collect();
        slots.iter().flatten().for_each(HintSlot::prefetch);
        let mut unhinted = Group::new();
        for (at, slot) in slots.iter().enumerate() {
            let hint = slot.as_ref().and_then(|slot| slot.load());
            match hint.map(Revision::from_hint).filter(is_visible) {
                Some(revision) => found(at, revision),
                None => unhinted.push(at),
            }
        }
        if unhinted.is_empty() {
            return;
        }
        let searched: Group<_> = unhinted.iter().map(|&at| keys[at]).collect();
        let entries = self.tree.get_together(TreeId::Key, &searched);
        for (&at, entry) in unhinted.iter().zip(&entries) {
            if let Some(revision) = newest_put(keys[at], *entry).filter(is_visible) {
                found(at, revision);
                if let Some(slot) = slots[at].as_ref().filter(|_| revision.to_hint().is_some()) {
                    slot.fill(|| self.checked_hint(keys[at]));
                }
            }
        }
    }

    /// Reads a key's hint from checked copies. The table keeps it for long, and damage could name an older put.
    #[cold]
    fn checked_hint(&self, key: &[u8]) -> Option<u64> {
        let entry = self.tree.get_checked(TreeId::Key, key).ok()?;
        newest_put(key, entry)?.to_hint()
    }
}

/// Returns the revision in an entry of the key tree, if the key exists.
#[inline]
fn newest_put(key: &[u8], entry: Option<&[u8]>) -> Option<Revision> {
    let LatestView { fields, .. } = LatestView::decode(key, entry?).ok()?;
    (!fields.tombstone).then_some(fields.latest)
}
