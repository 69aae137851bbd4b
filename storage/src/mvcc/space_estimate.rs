//! Estimates the disk space of changes that can be far larger than the command that makes them.
//!
//! A delete frees no space before the next compaction: it adds an event with its key to the
//! history, and rewrites the key's entry. A put that keeps the value of its key writes this value
//! again.

use super::error::Error;
use super::find::{entry, try_scan};
use super::lease;
use super::record::{EVENT_HEAD_MAX, LatestView};
use super::revision::KEY_LEN;
use crate::tree::{Interval, ScanMode, TreeId, TreeRead, entry_bytes, leaf_bytes};

/// Bytes by which the entry of a key grows at most when the key is deleted.
const ENTRY_GROWTH: usize = 32;
/// Maximum size of the pages that are copied when a leaf changes: the leaf itself, and at most one
/// page above it on average.
const LEAF_COPY_BYTES: u64 = 2 * 4096;

/// Returns an upper bound for the bytes of new pages that a delete of the keys of an interval
/// creates. Reads at most `steps` entries, and subtracts the number read from `steps`. Also returns
/// the key at which to continue; `None` at the end of the interval.
///
/// Begins with the first key that exists, because a delete changes nothing before it. There may be
/// millions of deleted keys that are not purged yet.
pub fn interval_delete_bytes<T: TreeRead>(
    tree: &T,
    interval: Interval<'_>,
    steps: &mut u64,
) -> Result<(u64, Option<Vec<u8>>), Error> {
    let Some(start) = first_live_key(tree, interval)? else {
        return Ok((0, None));
    };
    let rest = Interval {
        start,
        end: interval.end,
    };
    let mut bytes = 0;
    let mut next = None;
    try_scan(
        tree,
        TreeId::Key,
        rest,
        ScanMode::WITH_REMOVED,
        |key, value| {
            if *steps == 0 {
                next = Some(key.to_vec());
                return Ok(false);
            }
            *steps -= 1;
            // Includes deleted keys, because a change of a leaf copies all its entries.
            bytes += leaf_bytes(key.len(), value.len() + ENTRY_GROWTH);
            if value.is_empty() {
                // The removal of this key is still in the write buffer.
                return Ok(true);
            }
            let latest = LatestView::decode(key, value)?.fields;
            if !latest.tombstone {
                bytes += event_bytes(key);
            }
            if latest.lease != 0 {
                bytes += detach_bytes(key);
            }
            Ok(true)
        },
    )?;
    Ok((bytes, next))
}

/// Like [`interval_delete_bytes`], for the keys of a lease that follow `after`. Also returns the last
/// key that was read, if there may be more. May read about a hundred entries more than `steps`.
pub fn lease_delete_bytes<T: TreeRead>(
    tree: &T,
    id: i64,
    after: &[u8],
    steps: &mut u64,
) -> Result<(u64, Option<Vec<u8>>), Error> {
    let mut bytes = 0;
    let mut last = after.to_vec();
    let mut failed = Ok(());
    lease::keys(tree, id, after, &mut |key| {
        if *steps == 0 {
            return false;
        }
        match copied_bytes(tree, &last[..], key, steps) {
            Ok(copied) => bytes += copied + event_bytes(key) + detach_bytes(key),
            Err(error) => failed = Err(error),
        }
        last.clear();
        last.extend_from_slice(key);
        failed.is_ok()
    })?;
    failed?;
    Ok((bytes, (*steps == 0).then_some(last)))
}

/// Returns the share of `key` in the pages that are copied when the entries of several keys change.
/// `last` is the key before `key`, or empty if `key` is the first. Only the sum for all keys is an
/// upper bound: neighbours are usually in the same leaf, which is copied once.
fn copied_bytes<T: TreeRead>(
    tree: &T,
    last: &[u8],
    key: &[u8],
    steps: &mut u64,
) -> Result<u64, Error> {
    *steps = steps.saturating_sub(1);
    if last.is_empty() {
        return Ok(LEAF_COPY_BYTES);
    }
    let mut bytes = 0;
    let between = Interval::new(last, key);
    tree.scan_with(
        TreeId::Key,
        between,
        ScanMode::WITH_REMOVED,
        &mut |name, value| {
            *steps = steps.saturating_sub(1);
            bytes += leaf_bytes(name.len(), value.len() + ENTRY_GROWTH);
            bytes < LEAF_COPY_BYTES
        },
    )?;
    Ok(bytes.min(LEAF_COPY_BYTES))
}

/// Returns an upper bound for the bytes of new pages that a put creates for its event if it keeps
/// the value of its key. Before that, other puts may give the key a value of up to `pending_len`
/// bytes.
pub fn kept_value_bytes<T: TreeRead>(
    tree: &T,
    key: &[u8],
    pending_len: usize,
) -> Result<u64, Error> {
    let stored_len = entry(tree, key)?.map_or(0, |latest| latest.fields.value_len as usize);
    let event_len = EVENT_HEAD_MAX + key.len() + stored_len.max(pending_len);
    Ok(entry_bytes(KEY_LEN, event_len))
}

/// Returns the first key of an interval that exists.
fn first_live_key<'a, T: TreeRead>(
    tree: &'a T,
    interval: Interval<'_>,
) -> Result<Option<&'a [u8]>, Error> {
    let mut first = None;
    // Skips pages that contain only deleted keys.
    let mode = ScanMode {
        only_counted: true,
        ..ScanMode::default()
    };
    try_scan(tree, TreeId::Key, interval, mode, |key, value| {
        let is_live = !LatestView::decode(key, value)?.fields.tombstone;
        first = is_live.then_some(key);
        Ok(!is_live)
    })?;
    Ok(first)
}

/// Returns the bytes that the event of a key's delete takes in pages. Events fill their leaves,
/// so half of this is left for a record in the journal.
fn event_bytes(key: &[u8]) -> u64 {
    entry_bytes(KEY_LEN, EVENT_HEAD_MAX + key.len())
}

/// Returns the bytes of pages that are copied when a key is detached from its lease.
fn detach_bytes(key: &[u8]) -> u64 {
    leaf_bytes(1 + size_of::<i64>() + key.len(), 0)
}
