//! Serves range requests in one go.

use super::pairs::{passes, passes_filters, push_pair};
use super::reader::RangeReader;
use super::walk::StopReason;
use crate::apply::failure::Failure;
use quoin_protocol::api::{self, KvSink, RangeRequest, RangeSummary};
use quoin_storage::mvcc::{KeyValue, Value, View};
use quoin_storage::tree::TreeRead;

/// Serves a range request from a view, which may be a front's snapshot or a transaction in
/// progress.
///
/// The request has passed [`crate::apply::validate::admit`]. The sink receives the pairs in the
/// requested order; if an error is returned, it may have received some already.
///
/// With `keys_only` the response still contains the lease, as in etcd 3.6. That etcd 3.7 omits it
/// is a reported bug of etcd.
pub fn range<T: TreeRead>(
    view: &View<'_, T>,
    request: &RangeRequest<'_>,
    sink: &mut dyn KvSink,
) -> Result<RangeSummary, Failure> {
    let revision = view.resolve(request.revision)?;
    if request.range_end.is_empty() {
        return single(view, request, revision, sink);
    }
    let Some(mut reader) = RangeReader::new(view, request, |_, _| 0)? else {
        return Ok(RangeSummary::default());
    };
    loop {
        let stop = reader.read_pairs(view, usize::MAX, &mut |kv| push_pair(sink, kv))?;
        match stop {
            StopReason::Pause => {}
            StopReason::Full => return Err(Failure::Refused(api::Error::ResponseTooLarge)),
            StopReason::End | StopReason::Limit => break,
        }
    }
    loop {
        if let Some(summary) = reader.summary(view, u64::MAX)? {
            return Ok(summary);
        }
    }
}

/// Serves the common case of a single key.
fn single<T: TreeRead>(
    view: &View<'_, T>,
    request: &RangeRequest<'_>,
    revision: i64,
    sink: &mut dyn KvSink,
) -> Result<RangeSummary, Failure> {
    let newest = revision == view.horizon().revision;
    if newest && (request.keys_only || request.count_only) {
        // The key tree alone contains everything except the value.
        let Some(latest) = view.latest(request.key)? else {
            return Ok(RangeSummary::default());
        };
        if !request.count_only && passes(request, &latest) {
            push(sink, &latest.pair(request.key, Value::default()))?;
        }
    } else {
        let Some(mut kv) = view.get_at(request.key, revision)? else {
            return Ok(RangeSummary::default());
        };
        let passes = passes_filters(request, kv.mod_revision, kv.create_revision);
        if !request.count_only && passes {
            if request.keys_only {
                kv.value = Value::default();
            }
            push(sink, &kv)?;
        }
    }
    Ok(RangeSummary {
        more: false,
        count: 1,
    })
}

#[inline]
fn push(sink: &mut dyn KvSink, kv: &KeyValue<'_>) -> Result<(), Failure> {
    if push_pair(sink, kv)? {
        Ok(())
    } else {
        Err(Failure::Refused(api::Error::ResponseTooLarge))
    }
}
