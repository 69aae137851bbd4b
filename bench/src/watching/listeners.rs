//! What the watchers with one tokio task for each stream share.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quoin_protocol::api::{Event, EventKind};
use tokio::runtime::Runtime;
use tokio::task::LocalSet;

use super::event_checker::{EventChecker, KeyVersion};
use super::watcher::StopCondition;

/// The state that the tasks share; they run on one thread.
pub struct Shared {
    event_checker: EventChecker,
    until: StopCondition,
    failed: Option<String>,
}

impl Shared {
    /// Records that each of these watches has received the events.
    pub fn record<'e>(&mut self, watches: &[u64], events: impl IntoIterator<Item = Event<'e>>) {
        let (now, checker) = (self.until.now(), &mut self.event_checker);
        for event in events {
            let kv = event.kv;
            let key_version = KeyVersion {
                version: kv.version,
                revision: kv.mod_revision,
            };
            checker.check_previous(now, event.prev_kv.is_some());
            let value = (event.kind == EventKind::Put).then_some(kv.value);
            match checker.read(kv.key, key_version, value) {
                Ok(observed) => checker.record_event(watches.iter().copied(), &observed, now),
                Err(wrong) => checker.wrong(now, wrong),
            }
        }
    }

    fn go_on(&mut self) -> bool {
        let now = self.until.now();
        self.event_checker.advance(now);
        self.failed.is_none() && !self.until.is_finished(&self.event_checker, now)
    }
}

/// Runs `listen` for each stream until the watchers may stop, or until one returns why its stream has failed.
pub fn run<S: 'static>(
    runtime: &Runtime,
    streams: impl IntoIterator<Item = S>,
    listen: impl AsyncFn(S, &RefCell<Shared>) -> String + Copy + 'static,
    event_checker: EventChecker,
    until: &StopCondition,
) -> Result<EventChecker, String> {
    let shared = Rc::new(RefCell::new(Shared {
        event_checker,
        until: until.clone(),
        failed: None,
    }));
    let local = LocalSet::new();
    for stream in streams {
        let shared = shared.clone();
        local.spawn_local(async move {
            let failed = listen(stream, &shared).await;
            shared.borrow_mut().failed.get_or_insert(failed);
        });
    }
    let watched = shared.clone();
    local.block_on(runtime, async move {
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
