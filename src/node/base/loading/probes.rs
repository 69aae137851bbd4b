//! The look-ups with which each kind of work begins.
//!
//! They ignore errors, and go on with the next key wherever they can, so that one load reads many
//! pages.

use quoin_protocol::api::{
    ClaimRequest, CompareTarget, RangeRequest, Request, RequestOp, TxnRequest,
};
use quoin_state::apply::{BYTES_PER_STEP, Entry, RangeReader, RangeWalk, RemainingKeys};
use quoin_state::limits;
use quoin_storage::mvcc::state::prefix_end;
use quoin_storage::mvcc::{READ_AHEAD_BYTES, Revision, Value, View, lease};
use quoin_storage::tree::{Interval, Probe};

type ProbeView<'v, 's> = View<'v, Probe<'s>>;

/// The most keys of a delete whose pages are loaded together, and the one after them. They last for many turns,
/// because each load waits for the disk.
const DELETED_KEYS: usize = 4_096 + 1;
/// The same in bytes of keys and values.
const DELETED_BYTES: usize = 16 * limits::MIB;
/// The most keys of a delete that a sample looks at: a few leaves. More would slow a delete of keys in memory.
const SAMPLED_KEYS: usize = 512;
/// The most old versions of a range that are loaded together. Their sizes are not known before.
const OLD_VERSIONS: usize = 128;
/// The fewest items of a claim whose pages are loaded. The claims of one batch take successive items, but each probe
/// sees the same state.
const CLAIMED_ITEMS_MIN: u64 = 32;
/// What the search of a claim costs beyond the pages that it visits, so that many claims share one budget.
const CLAIM_VISITS: u64 = 16;

/// Looks up what the commands of log entries change first.
pub fn entries<W>(view: &ProbeView<'_, '_>, entries: &[Entry<'_, W>]) {
    // New events are appended here.
    let _ = view.event(Revision::first(view.horizon().revision + 1));
    let commands = entries.iter().flat_map(|entry| &entry.commands);
    let requests = commands.filter_map(|command| command.action.request());
    let requests = requests.take_while(|_| view.tree().visits_left() > 0);
    requests.for_each(|of| request(view, of));
}

/// Looks up what a request reads first, or changes first.
pub fn request(view: &ProbeView<'_, '_>, request: &Request<'_>) {
    match request {
        Request::Range(request) => range(view, request),
        Request::Put(put) => {
            keys(view, put.key, b"", put.prev_kv || put.ignore_value);
            attachment(view, put.lease, put.key);
        }
        Request::Add(add) => {
            keys(view, add.key, b"", true);
            attachment(view, add.lease, add.key);
        }
        Request::Append(append) => {
            let key = append.key_at(view.horizon().revision + 1);
            keys(view, &key, b"", false);
            attachment(view, append.lease, &key);
        }
        Request::Claim(request) => claim(view, request),
        Request::DeleteRange(delete) => {
            deletion(view, delete.key, delete.range_end, delete.prev_kv);
        }
        Request::Txn(request) => txn(view, request),
        Request::LeaseRevoke(revoke) => {
            keys_of_lease(view, revoke.id, b"");
        }
        Request::LeaseExpire(expire) => {
            for lease in &expire.leases {
                keys_of_lease(view, lease.id, b"");
            }
        }
        Request::LeaseGrant(grant) => drop(lease::get(view.tree(), grant.id)),
        Request::Compact(_)
        | Request::ClaimWait(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::Leases
        | Request::LeaseCheckpoint(_)
        | Request::Alarm(_)
        | Request::PublishMember(_) => {}
    }
}

/// Recursion is bounded by the depth to which requests may be nested.
fn txn(view: &ProbeView<'_, '_>, request: &TxnRequest<'_>) {
    for compare in &request.compare {
        let has_value = matches!(compare.target, CompareTarget::Value(_));
        keys(view, compare.key, compare.range_end, has_value);
    }
    for op in request.success.iter().chain(&request.failure) {
        match op {
            RequestOp::Range(request) => range(view, request),
            RequestOp::Put(put) => keys(view, put.key, b"", put.prev_kv || put.ignore_value),
            RequestOp::DeleteRange(delete) => {
                deletion(view, delete.key, delete.range_end, delete.prev_kv);
            }
            RequestOp::Txn(nested) => txn(view, nested),
            RequestOp::Add(add) => keys(view, add.key, b"", true),
            RequestOp::Append(append) => {
                let key = append.key_at(view.horizon().revision + 1);
                keys(view, &key, b"", false);
            }
            RequestOp::Claim(request) => claim(view, request),
        }
    }
}

/// Looks up a lease, unless its id is 0, and the place of a key among its keys.
#[inline]
fn attachment(view: &ProbeView<'_, '_>, id: i64, key: &[u8]) {
    if id != 0 {
        let _ = lease::get(view.tree(), id);
        let _ = lease::keys(view.tree(), id, key, &mut |_| false);
    }
}

/// Looks up the items that a claim will probably choose. It assumes that the marked ones come first.
fn claim(view: &ProbeView<'_, '_>, request: &ClaimRequest<'_>) {
    let prefixes = request.prefixes;
    let (items_end, marks_end) = (prefix_end(prefixes.items), prefix_end(prefixes.marks));
    let items = Interval {
        start: prefixes.items,
        end: items_end.as_deref(),
    };
    let marks = Interval {
        start: prefixes.marks,
        end: marks_end.as_deref(),
    };
    let marked = view.count_at(marks, 0).unwrap_or(0);
    let wanted = marked + u64::from(request.limit).max(CLAIMED_ITEMS_MIN);
    let (mut seen, mut bytes) = (0, 0);
    let _ = view.scan_part(items, 0, false, &mut (DELETED_KEYS as u64), &mut |item| {
        seen += 1;
        if seen > marked {
            let _ = item.value();
            let _ = prefixes.mark_of(item.key).map(|mark| view.latest(&mark));
            bytes += item.latest.value_len as usize;
        }
        Ok(seen < wanted && bytes <= limits::SLICE_BYTES && view.tree().visits_left() > 0)
    });
    attachment(view, request.lease(), prefixes.marks);
    view.tree().spend(CLAIM_VISITS);
}

fn keys(view: &ProbeView<'_, '_>, key: &[u8], range_end: &[u8], with_values: bool) {
    let request = RangeRequest {
        key,
        range_end,
        keys_only: !with_values,
        ..RangeRequest::default()
    };
    match range_end {
        [] if !with_values => drop(view.latest(key)),
        _ => range(view, &request),
    }
}

/// Looks up what a suspended command deletes next; returns the number of steps that this covers.
pub fn remaining(view: &ProbeView<'_, '_>, keys: &RemainingKeys) -> usize {
    match keys {
        RemainingKeys::Interval {
            from,
            range_end,
            with_values,
        } => deletion(view, from, range_end, *with_values),
        RemainingKeys::Lease { id, from } => {
            let _ = view.latest(from);
            keys_of_lease(view, *id, from)
        }
    }
}

/// Looks up the first keys of a delete; returns the number of steps that they take.
fn deletion(view: &ProbeView<'_, '_>, key: &[u8], range_end: &[u8], with_values: bool) -> usize {
    if range_end.is_empty() {
        keys(view, key, range_end, with_values);
        return 1;
    }
    let request = RangeRequest {
        key,
        range_end,
        ..RangeRequest::default()
    };
    let Ok(mut walk) = RangeWalk::new(view, &request) else {
        return 0;
    };
    let is_sample = view.tree().visits_left() <= limits::SAMPLE_VISITS;
    let keys_max = if is_sample {
        SAMPLED_KEYS
    } else {
        DELETED_KEYS
    };
    let mut steps = 0;
    let mut leased = Vec::new();
    let mut bytes = 0;
    let _ = walk.clone().step(view, keys_max, &mut |item| {
        steps += 1;
        // Each key costs a visit, so that many deletes share one budget. The last visits are free of
        // this cost, or a sample would end in its first leaf.
        if view.tree().visits_left() > limits::SAMPLE_VISITS {
            view.tree().spend(1);
        }
        if with_values {
            let _ = item.value();
            bytes += item.latest.value_len as usize;
            // The steps of a long value do not carry over to the next turn.
            let copy_steps = item.latest.value_len as usize / BYTES_PER_STEP;
            steps += copy_steps.min(limits::APPLY_STEPS_PER_TURN as usize / 2);
        }
        if item.latest.lease != 0 {
            leased.push((item.latest.lease, item.key.to_vec()));
            bytes += item.key.len();
        }
        Ok(bytes <= DELETED_BYTES)
    });
    lease::probe_detach(view.tree(), &leased);
    let _ = walk.count(view, limits::SLICE_ENTRIES as u64);
    steps
}

/// Looks up the first keys of a lease; returns their number.
fn keys_of_lease(view: &ProbeView<'_, '_>, id: i64, after: &[u8]) -> usize {
    let mut leased = Vec::new();
    let mut bytes = 0;
    let _ = lease::get(view.tree(), id);
    let _ = lease::keys(view.tree(), id, after, &mut |key| {
        let _ = view.latest(key);
        leased.push((id, key.to_vec()));
        bytes += key.len();
        leased.len() < DELETED_KEYS && bytes <= DELETED_BYTES
    });
    lease::probe_detach(view.tree(), &leased);
    leased.len()
}

fn range(view: &ProbeView<'_, '_>, request: &RangeRequest<'_>) {
    if request.range_end.is_empty() {
        let _ = view.get_at(request.key, request.revision);
    } else if let Ok(mut walk) = RangeWalk::new(view, request) {
        if !request.count_only {
            next_pairs(view, &walk, limits::SLICE_BYTES);
        }
        let _ = walk.count(view, limits::SLICE_ENTRIES as u64);
    }
}

/// Looks up the next slice of a range in any order; see [`next_pairs`].
pub fn next_slice(view: &ProbeView<'_, '_>, parts: &RangeReader<'_>, bytes_max: usize) {
    if !matches!(parts, RangeReader::Count(_)) {
        next_pairs(view, parts.walk(), bytes_max);
    }
}

/// Looks up the next slice of a walk, with about `bytes_max` bytes of values; 0 means only its keys.
pub fn next_pairs(view: &ProbeView<'_, '_>, walk: &RangeWalk<'_>, bytes_max: usize) {
    let with_values = bytes_max > 0 && !walk.is_keys_only();
    let mut bytes = 0;
    let entries = if with_values && walk.reads_all_values() {
        2 * limits::SLICE_VALUES
    } else {
        limits::SLICE_ENTRIES
    };
    let stop = walk.clone().step(view, entries, &mut |item| {
        if with_values {
            let _ = item.value();
            bytes += item.latest.value_len as usize;
        }
        Ok(bytes <= bytes_max.saturating_add(READ_AHEAD_BYTES))
    });
    if stop.is_err() && walk.revision() < view.horizon().revision {
        walk.probe_versions(view, limits::SLICE_ENTRIES, OLD_VERSIONS);
    }
}

/// Looks up the next slice of the history, which has at most this many changes and bytes.
pub fn history(view: &ProbeView<'_, '_>, from: Revision, events: usize, bytes_max: usize) {
    history_by(view, from, (events, bytes_max), |value| value.len());
}

/// Like [`history`], for a slice in which values count as they are stored.
pub fn stored_history(view: &ProbeView<'_, '_>, from: Revision, events: usize, bytes_max: usize) {
    history_by(view, from, (events, bytes_max), |value| {
        value.stored().len()
    });
}

fn history_by(
    view: &ProbeView<'_, '_>,
    from: Revision,
    (events, bytes_max): (usize, usize),
    length: impl Fn(Value<'_>) -> usize,
) {
    let mut bytes = 0;
    let _ = view.history_part(from, i64::MAX, events, &mut |event| {
        bytes += event.key.len() + length(event.value);
        Ok(bytes <= bytes_max)
    });
}
