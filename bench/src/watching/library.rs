//! Watches through the Rust client library, whose streams resume on another member after a failure.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use quoin_client::{WatchId, WatchMessage, WatchStream};
use quoin_protocol::api::{OwnedEvent, WatchCreate};
use tokio::runtime::Runtime;

use super::event_checker::EventChecker;
use super::listeners::{self, Shared};
use super::options::WatchPlan;
use super::watcher::{StopCondition, Watcher};

/// The watch streams, each on a connection of its own.
pub struct LibraryWatcher {
    streams: Vec<Watches>,
    runtime: Runtime,
}

/// A stream, and the number of each of its watches.
struct Watches {
    stream: WatchStream,
    numbers: BTreeMap<WatchId, u64>,
}

impl LibraryWatcher {
    /// Connects, and opens all watches.
    pub fn open(plan: &WatchPlan) -> Result<LibraryWatcher, String> {
        let runtime = crate::grpc::runtime()?;
        let limit = plan.writes.timeout + Duration::from_secs(60);
        let mut streams = Vec::with_capacity(plan.connections);
        for number in 0..plan.connections {
            let opening = async { tokio::time::timeout(limit, begin(plan, number)).await };
            let opened = runtime.block_on(opening);
            let opened = opened.map_err(|_| "the server did not confirm all watches in time")?;
            streams.push(opened.map_err(|why| format!("a watch cannot be opened: {why}"))?);
        }
        Ok(LibraryWatcher { streams, runtime })
    }
}

/// Opens the watches of the connection with this number.
async fn begin(plan: &WatchPlan, number: usize) -> Result<Watches, String> {
    let (writes, layout) = (&plan.writes, plan.layout());
    let server = writes.endpoints[number % writes.endpoints.len()];
    let mut stream = writes.client(server).watch_stream();
    let mut numbers = BTreeMap::new();
    let first = number as u64 * plan.watches;
    for watch in first..first + plan.watches {
        let (key, range_end) = layout.key_range(watch);
        let id = stream.watch(&WatchCreate {
            key: &key,
            range_end: &range_end,
            prev_kv: layout.previous_values,
            ..WatchCreate::default()
        });
        numbers.insert(id, watch);
    }
    let mut created = 0;
    while created < plan.watches {
        match stream.next().await.map_err(|error| error.to_string())? {
            WatchMessage::Created { .. } => created += 1,
            WatchMessage::Progress { .. } => {}
            other => return Err(format!("{other:?}")),
        }
    }
    Ok(Watches { stream, numbers })
}

impl Watcher for LibraryWatcher {
    fn run(
        &mut self,
        event_checker: EventChecker,
        until: &StopCondition,
    ) -> Result<EventChecker, String> {
        let streams = std::mem::take(&mut self.streams);
        listeners::run(&self.runtime, streams, listen, event_checker, until)
    }
}

/// Receives the messages of a stream until it fails; returns why.
async fn listen(mut own: Watches, shared: &RefCell<Shared>) -> String {
    let mut numbers = Vec::new();
    loop {
        match own.stream.next().await {
            Ok(WatchMessage::Events {
                watches, events, ..
            }) => {
                numbers.clear();
                numbers.extend(watches.iter().map(|id| own.numbers[id]));
                let events = events.iter().map(OwnedEvent::borrow);
                shared.borrow_mut().record(&numbers, events);
            }
            Ok(WatchMessage::Ended { reason, .. }) => return format!("a watch ended: {reason:?}"),
            Ok(_) => {}
            Err(error) => return format!("a stream of watches is lost: {error}"),
        }
    }
}
