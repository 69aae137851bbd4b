//! Checks the records of a whole store against each other.

#[cfg(test)]
mod tests;

use super::compact::Purger;
use super::error::Error;
use super::find::try_scan;
use super::jump::Digits;
use super::key_history::check_follows;
use super::lease::{self, LEASE_COST};
use super::meta::Meta;
use super::record::{EventView, LatestView};
use super::revision::Revision;
use super::state::{self, StateKind};
use super::write::event_bytes;
use crate::tree::{Interval, ScanMode, TreeId, TreeRead};

const ALL: Interval<'static> = Interval::ALL;

/// Reads a whole store and checks what reads and writes rely on: that the changes of each key are
/// consistent and can all be found, that counts and sizes add up, and that leases list the keys
/// that are attached to them.
///
/// While a purge is pending, the changes that it has not removed yet may be unreachable. Whether
/// the leases exist is checked by [`lease::check`].
pub fn check(tree: &impl TreeRead, meta: &Meta) -> Result<(), Error> {
    let whole = |tree, what| Error::corrupt(tree, b"", what);
    let mut bytes = lease::count(tree)?.saturating_mul(LEASE_COST);
    let history = |at: &[u8], event| {
        let event = EventView::decode(Revision::from_key(at)?, event)?;
        event.value.decompress(event.key)?;
        bytes = bytes.saturating_add(event_bytes(event.key.len(), event.value.len()));
        Ok(true)
    };
    try_scan(tree, TreeId::Revision, ALL, ScanMode::default(), history)?;
    if meta.live_bytes != bytes {
        return Err(whole(
            TreeId::Revision,
            "the sizes of the events do not add up to the recorded size",
        ));
    }
    let first = if Purger::open(tree)?.is_pending(meta) {
        Revision::first(meta.compacted + 1)
    } else {
        Revision::NONE
    };
    let mut events = 0;
    let mut live = 0;
    let mut on_leases = 0;
    let check_entry = |key: &[u8], value| {
        let latest = LatestView::decode(key, value)?;
        events += check_key(tree, meta, key, &latest, first)?;
        live += u64::from(!latest.fields.tombstone);
        if latest.fields.lease != 0 {
            on_leases += 1;
            let name = lease::key_name(latest.fields.lease, key);
            if state::get(tree, StateKind::LEASE_KEY, &name)?.is_none() {
                let what = "its lease does not list it";
                return Err(Error::corrupt(TreeId::Key, key, what));
            }
        }
        Ok(true)
    };
    try_scan(tree, TreeId::Key, ALL, ScanMode::default(), check_entry)?;
    let from_first = Interval {
        start: &first.to_key(),
        end: None,
    };
    if tree.count(TreeId::Revision, from_first)? != events {
        return Err(whole(
            TreeId::Revision,
            "it has changes that no key points to",
        ));
    }
    if tree.count(TreeId::Key, ALL)? != live {
        return Err(whole(TreeId::Key, "it does not count the keys that exist"));
    }
    if state::count(tree, StateKind::LEASE_KEY, b"")? != on_leases {
        return Err(whole(
            TreeId::State,
            "leases list keys that are not attached to them",
        ));
    }
    Ok(())
}

/// Walks through the changes of a key, newest first; returns how many there are from `first` on.
fn check_key(
    tree: &impl TreeRead,
    meta: &Meta,
    key: &[u8],
    latest: &LatestView<'_>,
    first: Revision,
) -> Result<u64, Error> {
    let compacted = meta.compacted;
    let mut digits = Digits::new();
    latest.read_digits(key, &mut digits)?;
    let mut roots = digits.all().iter();
    // Numbers of changes: `seen` are all so far, `count` those from `first` on, and `recent` those
    // after the compacted revision. `next_root` is the value of `seen` at the next root that the
    // key's entry lists.
    let mut seen = 0u64;
    let mut count = 0;
    let mut recent = 0;
    let mut next_root = 0u64;
    // Targets of jumps that the walk has not reached yet; the last is the newest.
    let mut jumps: Vec<Revision> = Vec::new();
    let mut at = latest.fields.latest;
    let mut event = latest_event(tree, meta, key, latest)?;
    loop {
        if seen == next_root
            && let Some(root) = roots.next()
        {
            next_root = next_root.saturating_add(root.weight());
            if root.root != at {
                return Err(wrong(at, "its key's entry does not point to it"));
            }
        }
        jumps.pop_if(|jump| *jump == at);
        let jump = event.fields.jump;
        match jumps.last() {
            Some(next) if *next > at || jump < *next && !jump.is_none() => {
                return Err(wrong(at, "a jump that leads past a change of its key"));
            }
            Some(next) if *next == jump => {}
            _ if jump.is_none() => {}
            _ => jumps.push(jump),
        }
        seen += 1;
        count += u64::from(at >= first);
        recent += u64::from(at.main > compacted);
        let prev = event.fields.prev;
        let before = if prev.is_none() {
            None
        } else {
            find(tree, key, prev)?
        };
        if before.is_some_and(|before| before.value.len() != event.fields.prev_value_len as usize) {
            return Err(wrong(at, "it records a wrong size of the previous value"));
        }
        let key_state = before.map(|before| before.latest_fields(prev));
        check_follows(key_state, event.latest_fields(at), compacted)
            .map_err(|what| wrong(at, what))?;
        match before {
            Some(before) => (at, event) = (prev, before),
            None => break,
        }
    }
    let missing = jumps.iter().any(|jump| jump.main > compacted)
        || roots.any(|root| root.root.main > compacted);
    if missing {
        return Err(wrong(at, "the changes before it are missing"));
    }
    // Reads rely on the key's entry to cover every change after the compacted revision.
    if recent > next_root {
        Err(wrong(at, "its key's entry leads to too few changes"))
    } else {
        Ok(count)
    }
}

/// Returns the latest event of a key, after checking that the key's entry describes it.
fn latest_event<'a>(
    tree: &'a impl TreeRead,
    meta: &Meta,
    key: &[u8],
    latest: &LatestView<'_>,
) -> Result<EventView<'a>, Error> {
    let at = latest.fields.latest;
    let event = find(tree, key, at)?.ok_or_else(|| wrong(at, "a change is missing"))?;
    if event.latest_fields(at) != latest.fields || at.main > meta.revision {
        let what = "it does not describe its latest change";
        return Err(Error::corrupt(TreeId::Key, key, what));
    }
    Ok(event)
}

fn wrong(at: Revision, what: &'static str) -> Error {
    Error::corrupt(TreeId::Revision, &at.to_key(), what)
}

/// Returns the change at `at`, if it still exists; a change of another key is an error.
fn find<'a>(
    tree: &'a impl TreeRead,
    key: &[u8],
    at: Revision,
) -> Result<Option<EventView<'a>>, Error> {
    let Some(event) = tree.get(TreeId::Revision, &at.to_key())? else {
        return Ok(None);
    };
    let event = EventView::decode(at, event)?;
    if event.key == key {
        Ok(Some(event))
    } else {
        Err(wrong(at, "a change of another key"))
    }
}
