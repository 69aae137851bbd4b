//! Which pairs a range returns, and in which form.

use quoin_protocol::api::{self, RangeRequest};
use quoin_storage::mvcc::{self, KeyMetadata, ScanItem};

/// Returns the size of a pair in a response, given the pair without its value, and the value's
/// length.
pub type PairSize = fn(&api::KeyValue<'_>, usize) -> u64;

pub fn passes(request: &RangeRequest<'_>, latest: &KeyMetadata) -> bool {
    passes_filters(request, latest.revision.main, latest.create_revision)
}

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

/// Converts a pair of the store to the API's type.
pub fn api_pair(kv: quoin_storage::mvcc::KeyValue<'_>) -> api::KeyValue<'_> {
    api::KeyValue {
        key: kv.key,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: kv.value,
        lease: kv.lease,
    }
}

/// Returns the maximum number of pairs or keys for the limit in a request: 0 or less means all.
pub fn limit(requested: i64) -> usize {
    match usize::try_from(requested) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(limit) => limit,
    }
}

/// Returns the pair of an item, without its value if only keys are requested.
pub fn pair<'i>(keys_only: bool, item: &ScanItem<'i>) -> Result<api::KeyValue<'i>, mvcc::Error> {
    Ok(if keys_only {
        key_only(item.key, &item.latest)
    } else {
        api_pair(item.key_value()?)
    })
}
