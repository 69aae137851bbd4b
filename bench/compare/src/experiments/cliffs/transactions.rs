//! Read-only transactions with large responses.

use quoin_protocol::api::RangeRequest;

use super::failures::{CALL_TIMEOUT, Failures};
use super::fixture::Fixture;
use super::keys;
use crate::figure::Sample;
use crate::setup::Setup;
use quoin_bench::content::Content;
use quoin_bench::grpc::{Request, response};
use quoin_bench::options::Target;

const VALUE_BYTES: usize = 10_000;

/// Counts the failures when one client reads 40 MB.
pub fn large(setup: &Setup, target: Target) -> Result<Sample, String> {
    read(&Fixture::start(setup, target)?, 1, 40)
}

/// Counts the failures when 100 clients each read 5 MB at once.
pub fn many(setup: &Setup, target: Target) -> Result<Sample, String> {
    read(&Fixture::start(setup, target)?, 100, 5)
}

fn read(fixture: &Fixture, clients: usize, megabytes: usize) -> Result<Sample, String> {
    let count = megabytes * 1_000_000 / VALUE_BYTES;
    let value = Content::Random.bytes(VALUE_BYTES, 1);
    fixture.prepare_all(64, keys::puts(0..count, &value))?;

    let calls = fixture
        .connect_many(clients)?
        .into_iter()
        .map(|client| async move {
            let range = Request::range(&RangeRequest::new(keys::PREFIX, keys::END));
            Ok(client.call(&Request::batch(&[range])).await?)
        });
    let mut failures = Failures::default();
    for message in fixture
        .runtime
        .block_on(failures.call_all(CALL_TIMEOUT, calls))
    {
        keys::check(&response::only_range(&message)?.kvs, 0..count, &value)?;
    }
    Ok(failures.into_sample(format!(
        "read-only transactions, {clients} x {megabytes} MB"
    )))
}
