//! Writes changes from another store.

use super::error::Error;
use super::event::Event;
use super::jump::Digits;
use super::key_history::check_follows;
use super::meta::Meta;
use super::record::LatestFields;
use super::write::{append_event, read_entry, update_key, value_len};
use crate::tree::{TreeId, TreeWrite};

/// Writes a change from another store at its original position, which must lie after all existing
/// ones. The creation revision and the version of the key are those of the change, because earlier
/// history may be missing.
///
/// A change that cannot follow the existing ones is refused with [`Error::Corrupt`].
pub fn restore_event<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    event: &Event<'_>,
) -> Result<(), Error> {
    let mut digits = Digits::new();
    let before = read_entry(tree, event.key, &mut digits)?;
    let after = append_restored(tree, meta, event, before, &mut digits)?;
    update_key(tree, event.key, before, after, &digits)
}

/// Checks a change of a key that has the state `before` and these `digits`, and writes its event.
/// Returns the state after it; the caller writes the key's entry.
#[inline]
pub(super) fn append_restored(
    tree: &mut impl TreeWrite,
    meta: &mut Meta,
    event: &Event<'_>,
    before: Option<LatestFields>,
    digits: &mut Digits,
) -> Result<LatestFields, Error> {
    let corrupt = |what| Error::corrupt(TreeId::Revision, &event.revision.to_key(), what);
    if event.revision.main < meta.revision {
        return Err(corrupt("it lies before the newest change"));
    }
    let after = LatestFields {
        latest: event.revision,
        create: event.create_revision,
        version: event.version,
        lease: event.lease,
        value_len: value_len(event.value),
        tombstone: event.tombstone,
    };
    check_follows(before, after, meta.compacted).map_err(corrupt)?;
    append_event(tree, meta, event.key, event.value, before, after, digits)?;
    meta.revision = event.revision.main;
    Ok(after)
}
