//! Watches over gRPC, with one connection and one stream per task.

use std::cell::RefCell;
use std::time::Duration;

use tokio::runtime::Runtime;

use super::event_checker::EventChecker;
use super::listeners::{self, Shared};
use super::options::WatchPlan;
use super::watcher::{StopCondition, Watcher};
use crate::grpc::{Client, Request, Stream, WatchOptions, response, runtime};

/// The number of watches that are requested before their confirmations are read.
const WATCHES_PER_BATCH: u64 = 64;

/// The watch streams; the id of a watch is its index on the stream.
pub struct Etcd {
    runtime: Runtime,
    streams: Vec<Stream>,
    watches: u64,
}

impl Etcd {
    /// Connects, and opens all watches.
    pub fn open(plan: &WatchPlan) -> Result<Etcd, String> {
        let runtime = runtime()?;
        let mut streams = Vec::with_capacity(plan.connections);
        for number in 0..plan.connections {
            let server = plan.writes.endpoints[number % plan.writes.endpoints.len()];
            let client = Client::open(&runtime, &plan.writes.dialer, server)?;
            let first = number as u64 * plan.watches;
            let opened = async {
                let limit = plan.writes.timeout + Duration::from_secs(60);
                let opening = begin(&client, plan, first);
                let opened = tokio::time::timeout(limit, opening).await;
                opened.map_err(|_| "the server did not confirm all watches in time".to_string())?
            };
            let stream = runtime.block_on(opened);
            streams.push(stream.map_err(|why| format!("a watch cannot be opened: {why}"))?);
        }
        Ok(Etcd {
            runtime,
            streams,
            watches: plan.watches,
        })
    }
}

/// Opens the watches of a connection on one stream.
async fn begin(client: &Client, plan: &WatchPlan, first: u64) -> Result<Stream, String> {
    let layout = plan.layout();
    let options = WatchOptions {
        start_revision: 0,
        prev_kv: layout.previous_values,
        progress_notify: false,
    };
    let request = |watch: u64| {
        let (key, end) = layout.key_range(first + watch);
        Request::watch(&key, &end, options)
    };
    let mut stream = client.stream(&request(0)).await?;
    expect_created(&mut stream, 0).await?;
    for start in (1..plan.watches).step_by(WATCHES_PER_BATCH as usize) {
        let batch = start..plan.watches.min(start + WATCHES_PER_BATCH);
        for watch in batch.clone() {
            stream.send(&request(watch));
        }
        for watch in batch {
            expect_created(&mut stream, watch).await?;
        }
    }
    Ok(stream)
}

async fn expect_created(stream: &mut Stream, watch: u64) -> Result<(), String> {
    match stream.receive_created().await? {
        id if id == watch as i64 => Ok(()),
        id => Err(format!("the server gave watch {watch} the id {id}")),
    }
}

impl Watcher for Etcd {
    fn run(
        &mut self,
        event_checker: EventChecker,
        until: &StopCondition,
    ) -> Result<EventChecker, String> {
        let firsts = (0..).map(|number: u64| number * self.watches);
        let streams = std::mem::take(&mut self.streams).into_iter().zip(firsts);
        listeners::run(&self.runtime, streams, listen, event_checker, until)
    }
}

/// Receives the messages of a stream, whose first watch has the number `first`, until it ends; returns why
/// it ended.
async fn listen((mut stream, first): (Stream, u64), shared: &RefCell<Shared>) -> String {
    loop {
        match stream.receive().await {
            Ok(Some(response)) => {
                if let Err(wrong) = take(&mut shared.borrow_mut(), first, &response) {
                    return wrong;
                }
            }
            Ok(None) => return "the server ended a stream of watches".into(),
            Err(error) => return format!("a stream of watches ended: {error}"),
        }
    }
}

fn take(shared: &mut Shared, first: u64, message: &[u8]) -> Result<(), String> {
    let response = response::Watch::decode(message)?;
    if let Some(reason) = response.cancel_reason {
        return Err(format!("a watch was cancelled: {reason}"));
    }
    if response.created {
        return Err("the server confirmed a watch that was not requested".into());
    }
    let watch = first.wrapping_add(response.watch_id as u64);
    shared.record(&[watch], response.events);
    Ok(())
}
