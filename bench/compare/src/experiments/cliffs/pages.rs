//! A list in pages at a revision after which each key was updated. Each page counts the remaining keys.

use quoin_protocol::api::RangeRequest;

use super::failures::Failures;
use super::fixture::Fixture;
use super::keys;
use crate::figure::{Figure, Sample};
use crate::setup::Setup;
use quoin_bench::content::Content;
use quoin_bench::grpc::{Request, response};
use quoin_bench::options::Target;

const KEYS: usize = 50_000;
const PAGE: usize = 500;
const VALUE_BYTES: usize = 256;

/// Measures the server's CPU time for the list.
pub fn list(setup: &Setup, target: Target) -> Result<Sample, String> {
    let fixture = Fixture::start(setup, target)?;
    let [old, new] = [1, 2].map(|seed| Content::Random.bytes(VALUE_BYTES, seed));
    fixture.prepare_all(8, keys::batched_puts(0..KEYS, &old))?;
    let revision = fixture.revision()?;
    fixture.prepare_all(8, keys::batched_puts(0..KEYS, &new))?;

    let mut failures = Failures::default();
    let seconds = fixture.cpu_seconds(async {
        let mut from = keys::PREFIX.to_vec();
        for first in (0..KEYS).step_by(PAGE) {
            let request = Request::range(&RangeRequest {
                limit: PAGE as i64,
                revision,
                ..RangeRequest::new(&from, keys::END)
            });
            let Some(message) = failures.call(&fixture.client, &request).await else {
                break;
            };
            let page = response::Range::decode(&message)?;
            keys::check(&page.kvs, first..first + PAGE, &old)?;
            let left = KEYS - first;
            if page.count != left as i64 || page.more != (left > PAGE) {
                return Err(format!(
                    "with {left} keys left, a page has count={} and more={}",
                    page.count, page.more
                ));
            }
            from = [page.kvs[PAGE - 1].key, b"\0"].concat();
        }
        Ok(())
    })?;
    let load = format!("CPU time for {KEYS} keys in pages of {PAGE}, at an old revision");
    Ok(failures.into_timed_sample(load, Figure::Seconds, seconds))
}
