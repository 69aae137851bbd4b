//! Which pairs a range returns, and in which form.

use quoin_protocol::api::{self, KvSink, RangeRequest};
use quoin_storage::mvcc::{self, KeyMetadata, ScanItem, Value};

/// Returns the size of a pair in a response, given the pair without its value, and the value's
/// length.
pub type PairSize = fn(&api::KeyValue<'_>, usize) -> u64;

#[inline]
pub fn passes(request: &RangeRequest<'_>, latest: &KeyMetadata) -> bool {
    passes_filters(request, latest.revision.main, latest.create_revision)
}

#[inline]
pub fn passes_filters(r: &RangeRequest<'_>, modified: i64, created: i64) -> bool {
    let within = |min: i64, at: i64, max: i64| (min == 0 || min <= at) && (max == 0 || at <= max);
    within(r.min_mod_revision, modified, r.max_mod_revision)
        && within(r.min_create_revision, created, r.max_create_revision)
}

/// Returns a pair without its value.
pub fn key_only<'k>(key: &'k [u8], latest: &KeyMetadata) -> api::KeyValue<'k> {
    api::KeyValue {
        key,
        create_revision: latest.create_revision,
        mod_revision: latest.revision.main,
        version: latest.version,
        value: b"",
        lease: latest.lease,
    }
}

/// Passes a pair of the store to `read`, with its value as it was put.
#[inline]
pub fn with_api_pair<R>(
    kv: &mvcc::KeyValue<'_>,
    read: impl FnOnce(api::KeyValue<'_>) -> R,
) -> Result<R, mvcc::Error> {
    Ok(read(api::KeyValue {
        key: kv.key,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: &kv.value.decompress(kv.key)?,
        lease: kv.lease,
    }))
}

/// Passes a pair of the store to a sink; returns whether the sink has taken it. A value for which it has no
/// space is not decompressed.
#[inline]
pub fn push_pair(
    sink: &mut (impl KvSink + ?Sized),
    kv: &mvcc::KeyValue<'_>,
) -> Result<bool, mvcc::Error> {
    if !kv.value.is_compressed() || sink.expects(kv.key.len(), kv.value.len()) {
        with_api_pair(kv, |kv| sink.push(kv))?;
    }
    Ok(!sink.is_full())
}

/// Receives the next pair of a range, and returns whether it has taken it.
pub type VisitPair<'v> = dyn FnMut(&mvcc::KeyValue<'_>) -> Result<bool, mvcc::Error> + 'v;

/// Returns the maximum number of pairs or keys for the limit in a request: 0 or less means all.
pub fn limit(requested: i64) -> usize {
    match usize::try_from(requested) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(limit) => limit,
    }
}

/// Returns the pair of an item, without its value if only keys are requested.
#[inline]
pub fn pair<'i>(keys_only: bool, item: &ScanItem<'i>) -> Result<mvcc::KeyValue<'i>, mvcc::Error> {
    if keys_only {
        Ok(item.latest.pair(item.key, Value::default()))
    } else {
        item.key_value()
    }
}
