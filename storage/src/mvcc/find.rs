//! Finding records in the trees.

use super::error::Error;
use super::jump::Digits;
use super::record::{EventFields, EventView, LatestFields, LatestView};
use super::revision::Revision;
use crate::page::keys_equal;
use crate::tree::{Interval, ScanMode, TreeId, TreeRead, TreeWrite};

/// Scans with a fallible callback; `visit` stops the scan by returning `false` or an error.
pub(super) fn try_scan<'v, T: TreeRead>(
    tree: &'v T,
    id: TreeId,
    interval: Interval<'_>,
    mode: ScanMode,
    mut visit: impl FnMut(&'v [u8], &'v [u8]) -> Result<bool, Error>,
) -> Result<(), Error> {
    let mut end = Ok(());
    tree.scan_with(id, interval, mode, &mut |key, value| {
        visit(key, value).unwrap_or_else(|e| {
            end = Err(e);
            false
        })
    })?;
    end
}

/// Visits the events from `from` up to `end`, which is not included, in order. `visit` stops the scan
/// by returning `false` or an error.
pub(super) fn scan_events<'v, T: TreeRead>(
    tree: &'v T,
    from: Revision,
    end: Revision,
    mut visit: impl FnMut(Revision, EventView<'v>) -> Result<bool, Error>,
) -> Result<(), Error> {
    let first = from.to_key();
    let beyond = end.to_key();
    let events = Interval::new(&first, &beyond);
    let mut last = None;
    try_scan(
        tree,
        TreeId::Revision,
        events,
        ScanMode::default(),
        |key, event| {
            let at = Revision::from_key(key)?;
            // Watches keep this position, so damage to a page that is read in place must not move it.
            if !(from..end).contains(&at) || last.replace(at) >= Some(at) {
                return Err(Error::corrupt(TreeId::Revision, key, "it is out of order"));
            }
            visit(at, EventView::decode(at, event)?)
        },
    )
}

/// Returns a key's entry.
#[inline(always)]
pub(super) fn entry<'a, T: TreeRead + ?Sized>(
    tree: &'a T,
    key: &[u8],
) -> Result<Option<LatestView<'a>>, Error> {
    match tree.get(TreeId::Key, key)? {
        Some(entry) => LatestView::decode(key, entry).map(Some),
        None => Ok(None),
    }
}

/// Like [`entry`], for a caller that is about to change the entry.
#[inline(always)]
pub(super) fn entry_for_update<'a, T: TreeWrite>(
    tree: &'a mut T,
    key: &[u8],
) -> Result<Option<LatestView<'a>>, Error> {
    match tree.get_for_update(TreeId::Key, key)? {
        Some(entry) => LatestView::decode(key, entry).map(Some),
        None => Ok(None),
    }
}

/// Decodes the event at `at`. Fails if it is missing or belongs to another key.
#[inline(always)]
fn decode_key_event<'a>(
    key: &[u8],
    at: Revision,
    event: Option<&'a [u8]>,
) -> Result<EventView<'a>, Error> {
    let wrong = |what| Error::corrupt(TreeId::Revision, &at.to_key(), what);
    let event = event.ok_or_else(|| wrong("an event is missing"))?;
    let event = EventView::decode(at, event)?;
    if !keys_equal(event.key, key) {
        return Err(wrong("an event of another key"));
    }
    Ok(event)
}

/// Like `decode_key_event`, but also fails if the event is a delete.
#[inline(always)]
pub(super) fn decode_key_put<'a>(
    key: &[u8],
    at: Revision,
    event: Option<&'a [u8]>,
) -> Result<EventView<'a>, Error> {
    let event = decode_key_event(key, at, event)?;
    if event.fields.tombstone {
        return Err(Error::corrupt(
            TreeId::Revision,
            &at.to_key(),
            "a delete in a put's place",
        ));
    }
    Ok(event)
}

/// Returns the put at `at`. Fails if it is missing, belongs to another key, or is a delete.
pub(super) fn read_key_put<'a, T: TreeRead + ?Sized>(
    tree: &'a T,
    key: &[u8],
    at: Revision,
) -> Result<EventView<'a>, Error> {
    decode_key_put(key, at, tree.get(TreeId::Revision, &at.to_key())?)
}

/// Returns the put that determines the key's state at `revision`; `None` if the key did not exist
/// then. Adds the number of events read to `steps`.
///
/// `revision` must be readable, or at least not purged. Then every event after it still exists, and
/// so does the last event of each key up to it, unless that is a delete.
pub(super) fn event_at<'a, T: TreeRead + ?Sized>(
    tree: &'a T,
    key: &[u8],
    entry: &LatestView<'_>,
    revision: i64,
    steps: &mut u64,
) -> Result<Option<(Revision, EventView<'a>)>, Error> {
    let LatestFields {
        latest,
        create,
        version,
        tombstone,
        ..
    } = entry.fields;
    if latest.main <= revision {
        if tombstone {
            return Ok(None);
        }
        *steps += 1;
        return Ok(Some((latest, read_key_put(tree, key, latest)?)));
    }
    let mut digits = Digits::new();
    entry.read_digits(key, &mut digits)?;
    if !tombstone && create > revision {
        // The trees of events that the key's entry lists (see `jump`) contain every event of the
        // key that the purge has not reached. If all these events follow the key's last creation,
        // the key was not deleted after `revision`. So it did not exist at `revision`.
        let known = digits
            .all()
            .iter()
            .fold(0u64, |sum, digit| sum.saturating_add(digit.weight()));
        if u64::try_from(version) == Ok(known) {
            return Ok(None);
        }
    }
    let roots = digits.all().iter().map(|digit| digit.root);
    let mut at = roots
        .take_while(|root| root.main > revision)
        .last()
        .unwrap_or(latest);
    loop {
        *steps += 1;
        let event = tree.get_near(TreeId::Revision, &at.to_key())?;
        let event = decode_key_event(key, at, event)?;
        let EventFields { prev, jump, .. } = event.fields;
        let next = if jump.main > revision { jump } else { prev };
        if next >= at {
            let what = "an event that names a later one as its predecessor";
            return Err(Error::corrupt(TreeId::Revision, &at.to_key(), what));
        }
        if next.main > revision {
            at = next;
            continue;
        }
        // `event` is the key's first one after `revision`, and `prev` its last one before that. If
        // `event` created the key, the key did not exist at `revision`.
        if event.creates() || prev.is_none() {
            return Ok(None);
        }
        *steps += 1;
        let put = tree.get_near(TreeId::Revision, &prev.to_key())?;
        return Ok(Some((prev, decode_key_put(key, prev, put)?)));
    }
}
