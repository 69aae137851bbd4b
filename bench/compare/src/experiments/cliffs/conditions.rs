//! How long a put with many conditions on a range of large, compressible values delays another writer.

use std::cell::Cell;
use std::time::{Duration, Instant};

use quoin_protocol::api::CompareResult;
use tokio::time::sleep;

use super::failures::{CALL_TIMEOUT, Failures, within};
use super::fixture::{Fixture, TXN_OPS_MAX};
use super::keys;
use crate::figure::{Figure, Sample};
use crate::setup::Setup;
use quoin_bench::content::Content;
use quoin_bench::grpc::{Client, Condition, Request, response};
use quoin_bench::options::Target;

const VALUES: usize = 190;
const VALUE_BYTES: usize = 128 << 10;

/// The length of the prefix that all values share. With operands of 335 bytes or more, the
/// transaction would exceed quoin's bound on the reads of a write.
const SHARED_BYTES: usize = 330;

/// A comparison of each value with an operand.
type Comparison = (CompareResult, Vec<u8>);

/// Measures the longest put beside conditions that are all `value > ""`.
pub fn empty_operands(setup: &Setup, target: Target) -> Result<Sample, String> {
    let comparisons = vec![(CompareResult::Greater, Vec::new()); TXN_OPS_MAX];
    measure(&Fixture::start(setup, target)?, &comparisons, "empty")
}

/// Measures the longest put beside different conditions, which the first bytes of a value do not decide.
pub fn long_operands(setup: &Setup, target: Target) -> Result<Sample, String> {
    let shared = shared_prefix();
    let comparisons = Vec::from_iter((0..TXN_OPS_MAX).map(|number| {
        // The values are printable text, so all of these hold.
        let (result, next) = match number % 4 {
            0 => (CompareResult::Greater, 0),
            1 => (CompareResult::Less, 0xff),
            2 => (CompareResult::NotEqual, 0),
            _ => (CompareResult::NotEqual, 0xff),
        };
        (result, [&shared[..], &[next, number as u8]].concat())
    }));
    measure(&Fixture::start(setup, target)?, &comparisons, "long")
}

fn shared_prefix() -> Vec<u8> {
    Content::Objects.bytes(SHARED_BYTES, 0)
}

fn value(number: usize) -> Vec<u8> {
    let rest = Content::Objects.bytes(VALUE_BYTES - SHARED_BYTES, number as u64 + 1);
    [shared_prefix(), rest].concat()
}

fn put_if(comparisons: &[Comparison]) -> Request {
    let conditions = comparisons
        .iter()
        .map(|(result, operand)| Condition::Values {
            key: keys::PREFIX,
            range_end: keys::END,
            result: *result,
            operand,
        });
    Request::put(b"/conditional", b"", 0).only_if(&Vec::from_iter(conditions))
}

fn measure(fixture: &Fixture, comparisons: &[Comparison], kind: &str) -> Result<Sample, String> {
    let puts = (0..VALUES).map(|number| Request::put(&keys::key(number), &value(number), 0));
    fixture.prepare_all(8, puts)?;
    // The measured conditions all hold, so they would not expose a server that skips values.
    let unmet = [
        comparisons[0].clone(),
        (CompareResult::NotEqual, value(VALUES - 1)),
    ];
    if response::has_succeeded(&fixture.prepare(&put_if(&unmet))?)? {
        return Err("a transaction succeeded although a condition is false".into());
    }

    let (request, writer) = (put_if(comparisons), fixture.connect()?);
    let mut failures = Failures::default();
    let has_ended = Cell::new(false);
    let transaction = async {
        let result = within(CALL_TIMEOUT, fixture.client.call(&request)).await;
        has_ended.set(true);
        result
    };
    let puts = longest_put(&writer, &has_ended, &mut failures);
    let (longest, result) = fixture
        .runtime
        .block_on(async { tokio::join!(puts, transaction) });
    if let Some(message) = failures.record(result)
        && !response::has_succeeded(&message)?
    {
        return Err("a transaction failed although all conditions are true".into());
    }
    let load = format!(
        "the longest put beside {TXN_OPS_MAX} conditions with {kind} operands on {VALUES} values"
    );
    Ok(failures.into_timed_sample(load, Figure::Max, longest.as_secs_f64() * 1e6))
}

async fn longest_put(client: &Client, has_ended: &Cell<bool>, failures: &mut Failures) -> Duration {
    let put = Request::put(keys::OTHER, b"", 0);
    let mut longest = Duration::ZERO;
    while !has_ended.get() {
        let begin = Instant::now();
        failures.call(client, &put).await;
        longest = longest.max(begin.elapsed());
        sleep(Duration::from_millis(1)).await;
    }
    longest
}
