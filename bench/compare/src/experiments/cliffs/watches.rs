//! Many streams with one watch each, which must receive exactly the one change of its key.

use std::slice;
use std::time::Duration;

use super::failures::{CALL_TIMEOUT, Failures, within};
use super::fixture::Fixture;
use super::keys;
use crate::figure::{Figure, Sample};
use crate::setup::Setup;
use quoin_bench::grpc::{Client, Request, Stream, WatchOptions, response};
use quoin_bench::options::Target;

const RESUMED_STREAMS: usize = 1000;
const RESUMED_CONNECTIONS: usize = 10;
const MISSED_REVISIONS: usize = 100_000;
const SHARING_STREAMS: usize = 5000;
const VALUE: &[u8] = &[b'v'; 100];

/// The time after which a call that needs no work counts as hung.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Measures the server's CPU time until watches from an old revision have caught up.
pub fn resume(setup: &Setup, target: Target) -> Result<Sample, String> {
    let fixture = Fixture::start(setup, target)?;
    let start_revision = fixture.revision()? + 1;
    let unwatched = RESUMED_STREAMS..RESUMED_STREAMS + MISSED_REVISIONS;
    fixture.prepare_all(256, keys::puts(unwatched, VALUE))?;
    // An event at the end of the history shows that its watch has caught up.
    fixture.prepare_all(1, keys::batched_puts(0..RESUMED_STREAMS, VALUE))?;

    let clients = fixture.connect_many(RESUMED_CONNECTIONS)?;
    let mut failures = Failures::default();
    let seconds = fixture.cpu_seconds(async {
        let opening = open_all(&clients, RESUMED_STREAMS, start_revision);
        let watches = failures.call_all(CALL_TIMEOUT, opening).await;
        check_events(watches, &mut failures).await
    })?;
    let load = format!(
        "CPU time for {RESUMED_STREAMS} streams that resume {MISSED_REVISIONS} revisions behind"
    );
    Ok(failures.into_timed_sample(load, Figure::Seconds, seconds))
}

/// Counts the failures among the watch streams of one connection, and a put beside them.
pub fn share_connection(setup: &Setup, target: Target) -> Result<Sample, String> {
    let fixture = Fixture::start(setup, target)?;
    let shared = fixture.connect()?;
    let mut failures = Failures::default();
    let watches = fixture.runtime.block_on(async {
        let opening = open_all(slice::from_ref(&shared), SHARING_STREAMS, 0);
        let watches = failures.call_all(SHORT_TIMEOUT, opening).await;
        let put = Request::put(keys::OTHER, VALUE, 0);
        failures.record(within(SHORT_TIMEOUT, shared.call(&put)).await);
        watches
    });
    fixture.prepare_all(1, keys::batched_puts(0..SHARING_STREAMS, VALUE))?;
    fixture
        .runtime
        .block_on(check_events(watches, &mut failures))?;
    Ok(failures.into_sample(format!(
        "{SHARING_STREAMS} watch streams and a put on one connection"
    )))
}

/// A confirmed watch of the key with this number.
struct Watch {
    number: usize,
    stream: Stream,
}

/// Returns the calls that watch the first `count` keys.
fn open_all(
    clients: &[Client],
    count: usize,
    start_revision: i64,
) -> impl Iterator<Item = impl Future<Output = Result<Watch, String>> + use<>> {
    (0..count).map(move |number| {
        open(
            clients[number % clients.len()].clone(),
            number,
            start_revision,
        )
    })
}

async fn open(client: Client, number: usize, start_revision: i64) -> Result<Watch, String> {
    // Servers index the watches of keys and of ranges separately.
    let end = match number % 2 {
        0 => Vec::new(),
        _ => keys::key(number + 1),
    };
    let options = WatchOptions {
        start_revision,
        ..WatchOptions::default()
    };
    let mut stream = client
        .stream(&Request::watch(&keys::key(number), &end, options))
        .await?;
    stream.receive_created().await?;
    Ok(Watch { number, stream })
}

async fn check_events(watches: Vec<Watch>, failures: &mut Failures) -> Result<(), String> {
    let receiving = watches.into_iter().map(|mut watch| async move {
        let message = watch.stream.receive().await?;
        Ok((watch, message.ok_or("the server ended the stream")?))
    });
    for (Watch { number, .. }, message) in failures.call_all(CALL_TIMEOUT, receiving).await {
        let response = response::Watch::decode(&message)?;
        if let Some(reason) = response.cancel_reason {
            failures.record::<()>(Err(format!("the watch was cancelled: {reason}")));
            continue;
        }
        let changed = Vec::from_iter(response.events.iter().map(|event| event.kv));
        keys::check(&changed, number..number + 1, VALUE)?;
    }
    Ok(())
}
