//! The kinds of bulk work. Pages, gets and puts use the server's own protocol, the others gRPC.

use std::ops::Range;
use std::time::{Duration, Instant};

use crate::load::DataSet;
use crate::servers::Server;
use crate::tools::ours;
use quoin_bench::dialer::Dialer;
use quoin_bench::grpc::{self, Client, Request, WatchOptions, response};
use quoin_bench::options::{Options, Stop, Workload};

/// The keys of [`Bulk::Delete`], which are separate from the probe's.
const DELETED: DataSet = DataSet::new(1_000_000, 8);
const DELETED_PREFIX: &str = "deleted/";
const DELETED_END: &str = "deleted0";

/// The longest wait for a call that has begun within the measured time.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A server and its contents.
pub struct Store {
    pub server: Server,
    pub data: DataSet,
    /// The revisions that have overwritten one key each.
    pub overwrites: Range<u64>,
}

/// Bulk work, in the order in which it runs. Writes come last, so that reads find the same store on
/// each side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bulk {
    Pages,
    Gets,
    Replay,
    HashKv,
    Snapshot,
    Puts,
    Delete,
}

impl Bulk {
    /// Describes the work, and what its throughput counts.
    pub fn describe(self) -> &'static str {
        match self {
            Bulk::Pages => "pages of 500 keys 4x1",
            Bulk::Gets => "gets 4x256",
            Bulk::Replay => "a watch that replays history, counted in events",
            Bulk::HashKv => "HashKV, counted in versions of keys",
            Bulk::Snapshot => "snapshots, counted in versions of keys",
            Bulk::Puts => "puts 4x256",
            Bulk::Delete => "a delete of a million keys, counted in keys",
        }
    }

    /// Writes what the next run uses up.
    pub fn prepare(self, store: &Store) -> Result<(), String> {
        if self != Bulk::Delete {
            return Ok(());
        }
        quoin_bench::sustained::fill(&Options {
            prefix: DELETED_PREFIX.into(),
            ..store.server.puts(DELETED, 1, 32)
        })
    }

    /// Works for `span`, and finishes the last call; a delete runs once. Returns the throughput.
    pub fn run(self, store: &Store, span: Duration) -> Result<f64, String> {
        let load = |workload, in_flight| {
            let options = Options {
                workload,
                range_keys: 500,
                stop: Stop::After(span),
                ..store.server.puts(store.data, 4, in_flight)
            };
            ours::run(&options).map(|found| found.rate())
        };
        let scan = |request: Request| {
            let versions = store.data.keys + store.server.revision()? + 1 - store.overwrites.start;
            repeat(store, span, async |client, _| {
                let mut stream = client.stream(&request).await?;
                while stream.receive().await?.is_some() {}
                Ok(versions)
            })
        };
        match self {
            Bulk::Pages => load(Workload::Range, 1),
            Bulk::Gets => load(Workload::Get, 256),
            Bulk::Puts => load(Workload::Put, 256),
            Bulk::HashKv => scan(Request::hash_kv()),
            Bulk::Snapshot => scan(Request::snapshot()),
            Bulk::Replay => repeat(store, span, async |client, end| {
                replay(client, &store.overwrites, end).await
            }),
            Bulk::Delete => repeat(store, Duration::ZERO, async |client, _| {
                delete(client).await
            }),
        }
    }
}

/// Makes a call, and repeats it until `span` has passed. The call receives the end of that time, and
/// returns a count. Returns the sum of the counts per second.
fn repeat(
    store: &Store,
    span: Duration,
    call: impl AsyncFn(&Client, Instant) -> Result<u64, String>,
) -> Result<f64, String> {
    let runtime = grpc::runtime()?;
    let client = Client::open(&runtime, &Dialer::default(), store.server.address())?;
    let began = Instant::now();
    runtime.block_on(async {
        let mut count = 0;
        loop {
            let counted = tokio::time::timeout(span + TIMEOUT, call(&client, began + span)).await;
            count += counted.map_err(|_| "the bulk work timed out")??;
            if began.elapsed() >= span {
                return Ok(count as f64 / began.elapsed().as_secs_f64());
            }
        }
    })
}

/// Receives the events of some revisions, at most until `end`; returns their number.
async fn replay(client: &Client, revisions: &Range<u64>, end: Instant) -> Result<u64, String> {
    let options = WatchOptions {
        start_revision: revisions.start.cast_signed(),
        ..WatchOptions::default()
    };
    let mut stream = client
        .stream(&Request::watch(b"\0", b"\0", options))
        .await?;
    stream.receive_created().await?;
    let mut events = 0;
    while events < revisions.end - revisions.start && Instant::now() < end {
        let message = stream
            .receive()
            .await?
            .ok_or("the server ended the watch")?;
        let count = response::event_count(&message)?;
        if count == 0
            && let Some(reason) = response::Watch::decode(&message)?.cancel_reason
        {
            return Err(format!("the server cancelled the watch: {reason}"));
        }
        events += count as u64;
    }
    Ok(events)
}

/// Deletes the keys of [`DELETED`] with one call; returns their number.
async fn delete(client: &Client) -> Result<u64, String> {
    let request = Request::delete_range(DELETED_PREFIX.as_bytes(), DELETED_END.as_bytes());
    match response::deleted(&client.call(&request).await?)? {
        count if count == DELETED.keys => Ok(count),
        count => Err(format!("{count} of {} keys were deleted", DELETED.keys)),
    }
}
