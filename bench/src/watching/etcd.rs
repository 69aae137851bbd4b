//! Watches of etcd through its client library, with one connection and one stream per task.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use etcd_client::{Client, EventType, WatchOptions, WatchResponse, WatchStream};
use tokio::runtime::Runtime;
use tokio::task::LocalSet;

use super::event_checker::{EventChecker, KeyVersion};
use super::options::WatchPlan;
use super::watcher::{StopCondition, Watcher};

/// The watch streams; the id of a watch is its index on the stream.
pub struct Etcd {
    runtime: Runtime,
    /// Dropping a connection closes it.
    streams: Vec<(Client, WatchStream)>,
    watches: u64,
}

impl Etcd {
    /// Connects, and opens all watches.
    pub fn open(plan: &WatchPlan) -> Result<Etcd, String> {
        let runtime = crate::driver::etcd::runtime()?;
        let mut streams = Vec::with_capacity(plan.connections);
        for number in 0..plan.connections {
            let server = plan.writes.endpoints[number % plan.writes.endpoints.len()];
            let mut client = crate::driver::etcd::open(&runtime, &plan.writes.dialer, server)?;
            let first = number as u64 * plan.watches;
            let opened = async {
                let limit = plan.writes.timeout + Duration::from_secs(60);
                let opening = begin(&mut client, plan, first);
                let opened = tokio::time::timeout(limit, opening).await;
                opened.map_err(|_| "the server did not confirm all watches in time".to_string())?
            };
            let stream = runtime.block_on(opened)?;
            streams.push((client, stream));
        }
        Ok(Etcd {
            runtime,
            streams,
            watches: plan.watches,
        })
    }
}

/// Opens the watches of a connection on one stream.
async fn begin(client: &mut Client, plan: &WatchPlan, first: u64) -> Result<WatchStream, String> {
    let layout = plan.layout();
    let describe = |error: etcd_client::Error| format!("a watch cannot be opened: {error}");
    let watch_args = |watch: u64| {
        let (key, end) = layout.key_range(watch);
        let mut options = WatchOptions::new().with_range(end);
        if layout.previous_values {
            options = options.with_prev_key();
        }
        (key, Some(options))
    };
    let (key, options) = watch_args(first);
    // As in etcd's Go client, a response may have any size.
    let mut client = client.watch_client().max_decoding_message_size(usize::MAX);
    let mut stream = client.watch(key, options).await.map_err(describe)?;
    expect_created(&mut stream, 0).await?;
    // The number of watches requested at once. The library's queue holds a hundred requests.
    const BATCH: u64 = 64;
    let mut watch = 1;
    while watch < plan.watches {
        let some = (plan.watches - watch).min(BATCH);
        for next in watch..watch + some {
            let (key, options) = watch_args(first + next);
            stream.watch(key, options).await.map_err(describe)?;
        }
        for next in watch..watch + some {
            expect_created(&mut stream, next).await?;
        }
        watch += some;
    }
    Ok(stream)
}

async fn expect_created(stream: &mut WatchStream, watch: u64) -> Result<(), String> {
    match stream.message().await {
        Ok(Some(response)) if response.created() && response.watch_id() == watch as i64 => Ok(()),
        other => Err(format!(
            "the server did not confirm watch {watch}: {other:?}"
        )),
    }
}

impl Watcher for Etcd {
    fn run(
        &mut self,
        event_checker: EventChecker,
        until: &StopCondition,
    ) -> Result<EventChecker, String> {
        let shared = Rc::new(RefCell::new(Shared {
            event_checker,
            until: until.clone(),
            failed: None,
        }));
        let local = LocalSet::new();
        let mut first = 0;
        for (client, stream) in std::mem::take(&mut self.streams) {
            let shared = shared.clone();
            let base = first;
            first += self.watches;
            local.spawn_local(async move {
                let failed = listen(stream, base, &shared).await;
                shared.borrow_mut().failed.get_or_insert(failed);
                drop(client);
            });
        }
        let watched = shared.clone();
        local.block_on(&self.runtime, async move {
            while watched.borrow_mut().go_on() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
        // This also drops the tasks and their references to shared data.
        drop(local);
        let shared = Rc::into_inner(shared).ok_or("a watching task did not end")?;
        let shared = shared.into_inner();
        match shared.failed {
            Some(failed) => Err(failed),
            None => Ok(shared.event_checker),
        }
    }
}

struct Shared {
    event_checker: EventChecker,
    until: StopCondition,
    failed: Option<String>,
}

impl Shared {
    fn go_on(&mut self) -> bool {
        let now = self.until.now();
        self.event_checker.advance(now);
        self.failed.is_none() && !self.until.is_finished(&self.event_checker, now)
    }

    fn take(&mut self, first: u64, response: &WatchResponse) -> Result<(), String> {
        if response.compact_revision() > 0 {
            return Err("a watch fell behind a compaction".into());
        }
        if response.created() || response.canceled() {
            return Err(format!(
                "the server cancelled a watch or sent an unknown response: {response:?}"
            ));
        }
        let now = self.until.now();
        let watch = first.wrapping_add(response.watch_id() as u64);
        for event in response.events() {
            let Some(kv) = event.kv() else {
                return Err("an event has no key".into());
            };
            let key_version = KeyVersion {
                version: kv.version(),
                revision: kv.mod_revision(),
            };
            self.event_checker
                .check_previous(now, event.prev_kv().is_some());
            let value = (event.event_type() == EventType::Put).then_some(kv.value());
            match self.event_checker.read(kv.key(), key_version, value) {
                Ok(observed) => {
                    self.event_checker
                        .record_event([watch].into_iter(), &observed, now)
                }
                Err(wrong) => self.event_checker.wrong(now, wrong),
            }
        }
        Ok(())
    }
}

/// Receives the messages of a stream until it ends; returns why it ended.
async fn listen(mut stream: WatchStream, first: u64, shared: &RefCell<Shared>) -> String {
    loop {
        match stream.message().await {
            Ok(Some(response)) => {
                if let Err(wrong) = shared.borrow_mut().take(first, &response) {
                    return wrong;
                }
            }
            Ok(None) => return "the server ended a stream of watches".into(),
            Err(error) => return format!("a stream of watches ended: {error}"),
        }
    }
}
