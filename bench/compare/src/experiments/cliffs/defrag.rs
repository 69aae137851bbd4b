//! A watcher stops reading inside a revision that is sent in pieces. It may delay one purge, but not
//! the next.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::failures::{CALL_TIMEOUT, Failures, within};
use super::fixture::Fixture;
use super::keys;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::setup::Setup;
use quoin_bench::grpc::{Client, Request, WatchOptions, response};
use quoin_bench::options::Target;

/// quoin sends a revision in pieces only if it exceeds an eighth of the memory, but not 256 MiB.
const MEMORY_BYTES: u64 = 1 << 30;

/// The number of values of 1 MB in that revision.
const VALUES: usize = 150;

/// The time for the server to begin the delivery, which the watcher cannot see without reading.
const DELIVERY_PAUSE: Duration = Duration::from_secs(3);

/// Measures the time of the second compaction with a defragmentation.
pub fn beside_stalled_watch(setup: &Setup, target: Target) -> Result<Sample, String> {
    let fixture = Fixture::of(setup.start(target, Mode::Memory(MEMORY_BYTES))?)?;
    fixture.prepare_all(4, keys::puts(0..VALUES, &vec![b'v'; 1_000_000]))?;
    let watcher = fixture.connect()?;
    let options = WatchOptions {
        prev_kv: true,
        ..WatchOptions::default()
    };
    let watch = Request::watch(keys::PREFIX, keys::END, options);
    let _unread = fixture.runtime.block_on(within(CALL_TIMEOUT, async {
        let mut stream = watcher.stream(&watch).await?;
        stream.receive_created().await.map(|_| stream)
    }))?;
    let deleted =
        response::deleted(&fixture.prepare(&Request::delete_range(keys::PREFIX, keys::END))?)?;
    if deleted != VALUES as u64 {
        return Err(format!("{deleted} of {VALUES} keys were deleted"));
    }

    fixture.runtime.block_on(async {
        sleep(DELIVERY_PAUSE).await;
        let mut failures = Failures::default();
        let first = free_history(&fixture.client, &mut failures).await?;
        let second = free_history(&fixture.client, &mut failures).await?;
        let load = format!(
            "the second compact and defrag beside a stalled watch; the first took {first:.0} s"
        );
        Ok(failures.into_timed_sample(load, Figure::Seconds, second))
    })
}

/// Compacts at a new revision, and defragments; returns the time in seconds.
async fn free_history(client: &Client, failures: &mut Failures) -> Result<f64, String> {
    let begin = Instant::now();
    if let Some(put) = failures
        .call(client, &Request::put(keys::OTHER, b"", 0))
        .await
    {
        failures
            .call(client, &Request::compact(response::revision(&put)?))
            .await;
        failures.call(client, &Request::defragment()).await;
    }
    Ok(begin.elapsed().as_secs_f64())
}
