//! Where the calls that were queued on a connection get their results.
//!
//! Each call has an entry with its waker and its result, so it needs no channel. One task wakes the calls that are
//! *late*, so only those need a timer. The table outlives the connection, because a write moves with its session.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use slab::Slab;
use tokio::runtime::{self, Handle};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use crate::ClientError;
use crate::shared::{ClientResponse, ReceivedReply, ResponseBody, TICK, Waiter};
use quoin_transport::sync::lock;

/// The shortest time between two searches for late calls.
const SEARCH_PAUSE: Duration = Duration::from_millis(5);

/// How a request has ended; `None` if it was dropped without a result, as when a runtime shuts down.
pub type Outcome = Option<Result<ReceivedReply, ClientError>>;

#[derive(Debug)]
pub struct CallTable {
    state: Mutex<State>,
    /// One for each further request that may be in flight.
    pub permits: Semaphore,
    wake_timer: Notify,
    /// The runtime of the timer's task.
    runtime: runtime::Id,
}

#[derive(Debug, Default)]
struct State {
    entries: Slab<Entry>,
    timer: Timer,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Timer {
    #[default]
    Idle,
    Running,
    Ended,
}

/// Of the call and its request, the one that ends last removes the entry.
#[derive(Debug)]
enum Entry {
    Waiting {
        waker: Option<Waker>,
        /// `None` once the call is late.
        late_at: Option<Instant>,
    },
    Ended(Outcome),
    Abandoned,
}

impl CallTable {
    /// Creates a table, and the task of its timer, which the caller has to spawn on the current runtime.
    pub fn new(in_flight_max: usize) -> (Arc<CallTable>, impl Future<Output = ()>) {
        let table = Arc::new(CallTable {
            state: Mutex::default(),
            permits: Semaphore::new(in_flight_max.min(Semaphore::MAX_PERMITS)),
            wake_timer: Notify::new(),
            runtime: Handle::current().id(),
        });
        (Arc::clone(&table), TimerTask(table).run())
    }

    /// Adds a call, which is late after a [`TICK`]. The end of its request returns the permit.
    pub fn add(
        self: &Arc<Self>,
        permit: SemaphorePermit<'_>,
        now: Instant,
    ) -> (CallEntry, OutcomeSlot) {
        permit.forget();
        let mut state = lock(&self.state);
        let late_at = (state.timer != Timer::Ended).then(|| now + TICK);
        let index = state.entries.insert(Entry::Waiting {
            waker: None,
            late_at,
        });
        if state.timer == Timer::Idle {
            state.timer = Timer::Running;
            drop(state);
            self.wake_timer.notify_one();
        }
        let table = || Some(Arc::clone(self));
        (
            CallEntry {
                table: table(),
                index,
            },
            OutcomeSlot {
                table: table(),
                index,
            },
        )
    }

    /// Returns whether the current task can rely on the timer. Another runtime may not be running.
    pub fn has_timer_for(&self, timeout: Duration) -> bool {
        timeout > TICK + SEARCH_PAUSE
            && Handle::try_current().is_ok_and(|current| current.id() == self.runtime)
    }

    /// Wakes the calls that have become late; returns when the next one does. Without a timer, all are late.
    fn wake_late_calls(&self, now: Instant) -> Option<Instant> {
        let (mut late, mut next) = (Vec::new(), None::<Instant>);
        let mut state = lock(&self.state);
        let has_timer = state.timer != Timer::Ended;
        for (_, entry) in &mut state.entries {
            if let Entry::Waiting { waker, late_at } = entry {
                if late_at.take_if(|at| *at <= now || !has_timer).is_some() {
                    late.extend(waker.take());
                }
                next = next.into_iter().chain(*late_at).min();
            }
        }
        if has_timer && next.is_none() {
            state.timer = Timer::Idle;
        }
        drop(state);
        late.into_iter().for_each(Waker::wake);
        next
    }

    /// Records that the call or the request has ended. Returns what the entry was, so that no waker runs under the lock.
    fn end(&self, index: usize, ended: Entry) -> Entry {
        let entries = &mut lock(&self.state).entries;
        match &mut entries[index] {
            waiting @ Entry::Waiting { .. } => std::mem::replace(waiting, ended),
            Entry::Ended(_) | Entry::Abandoned => entries.remove(index),
        }
    }
}

struct TimerTask(Arc<CallTable>);

impl TimerTask {
    async fn run(self) {
        loop {
            self.0.wake_timer.notified().await;
            let mut next = Some(Instant::now());
            while let Some(at) = next {
                tokio::time::sleep_until(at.max(Instant::now() + SEARCH_PAUSE).into()).await;
                next = self.0.wake_late_calls(Instant::now());
            }
        }
    }
}

impl Drop for TimerTask {
    fn drop(&mut self) {
        lock(&self.0.state).timer = Timer::Ended;
        self.0.wake_late_calls(Instant::now());
    }
}

/// An entry, as its request holds it.
#[derive(Debug)]
pub struct CallEntry {
    /// `None` once the request has ended.
    table: Option<Arc<CallTable>>,
    index: usize,
}

impl CallEntry {
    fn end(&mut self, outcome: Outcome) {
        if let Some(table) = self.table.take() {
            table.permits.add_permits(1);
            if let Entry::Waiting {
                waker: Some(waker), ..
            } = table.end(self.index, Entry::Ended(outcome))
            {
                waker.wake();
            }
        }
    }
}

impl Waiter for CallEntry {
    fn resolve(mut self, result: Result<ReceivedReply, ClientError>) {
        self.end(Some(result));
    }

    fn is_abandoned(&self) -> bool {
        self.table
            .as_ref()
            .is_none_or(|table| matches!(lock(&table.state).entries[self.index], Entry::Abandoned))
    }
}

impl Drop for CallEntry {
    fn drop(&mut self) {
        self.end(None);
    }
}

/// An entry, as its call holds it.
#[derive(Debug)]
pub struct OutcomeSlot {
    /// `None` once the outcome was taken.
    table: Option<Arc<CallTable>>,
    index: usize,
}

impl OutcomeSlot {
    /// Takes the outcome if it is a success. Returns `None` if it is a failure, or if the call is late.
    pub fn poll_prompt_success(
        &mut self,
        cx: &Context<'_>,
    ) -> Poll<Option<ClientResponse<ResponseBody>>> {
        let is_prompt = |entry: &Entry| match entry {
            Entry::Waiting { late_at, .. } => late_at.is_some(),
            Entry::Ended(Some(Ok(reply))) => reply.error().is_none(),
            Entry::Ended(_) | Entry::Abandoned => false,
        };
        match self.poll_if(is_prompt, cx) {
            Some(Poll::Pending) => Poll::Pending,
            Some(Poll::Ready(Some(Ok(reply)))) => Poll::Ready(reply.result(false).ok()),
            _ => Poll::Ready(None),
        }
    }

    /// Takes the outcome, however late it is.
    pub fn poll(&mut self, cx: &Context<'_>) -> Poll<Outcome> {
        self.poll_if(|_| true, cx).expect("the condition holds")
    }

    /// Takes the outcome, or else stores the waker. Does nothing unless the entry meets the condition.
    fn poll_if(
        &mut self,
        condition: impl FnOnce(&Entry) -> bool,
        cx: &Context<'_>,
    ) -> Option<Poll<Outcome>> {
        let table = self.table.as_ref().expect("the outcome is taken once");
        let mut state = lock(&table.state);
        let entry = &mut state.entries[self.index];
        if !condition(entry) {
            return None;
        }
        if let Entry::Waiting { waker, .. } = entry {
            let _earlier = waker.replace(cx.waker().clone());
            drop(state);
            return Some(Poll::Pending);
        }
        let Entry::Ended(outcome) = state.entries.remove(self.index) else {
            unreachable!("only the call abandons its entry");
        };
        drop(state);
        self.table = None;
        Some(Poll::Ready(outcome))
    }
}

impl Drop for OutcomeSlot {
    fn drop(&mut self) {
        if let Some(table) = self.table.take() {
            table.end(self.index, Entry::Abandoned);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    fn add(table: &Arc<CallTable>) -> (CallEntry, OutcomeSlot) {
        table.add(table.permits.try_acquire().unwrap(), Instant::now())
    }

    fn success() -> Result<ReceivedReply, ClientError> {
        Ok(ReceivedReply::of_session(Default::default(), 1))
    }

    #[tokio::test]
    async fn an_entry_lives_until_its_call_and_its_request_have_ended() {
        let (table, _timer) = CallTable::new(1);
        let (request, call) = add(&table);
        drop(call);
        assert!(request.is_abandoned());
        assert_eq!(
            table.permits.available_permits(),
            0,
            "the server still has the request"
        );
        request.resolve(success());

        let (request, mut failed) = add(&table);
        request.resolve(Err(ClientError::WrongReply));
        let (request, mut served) = add(&table);
        request.resolve(success());
        assert!(poll_fn(|cx| served.poll_prompt_success(cx)).await.is_some());
        assert!(poll_fn(|cx| failed.poll_prompt_success(cx)).await.is_none());
        assert!(matches!(
            poll_fn(|cx| failed.poll(cx)).await,
            Some(Err(ClientError::WrongReply))
        ));
        assert!(lock(&table.state).entries.is_empty());
    }

    #[tokio::test]
    async fn a_late_call_is_woken_and_still_gets_its_result_even_after_the_timer_has_ended() {
        let (table, timer) = CallTable::new(1);
        let timer = tokio::spawn(timer);
        for ends_timer in [false, false, true, false] {
            let (request, mut call) = add(&table);
            if ends_timer {
                timer.abort();
            }
            assert!(poll_fn(|cx| call.poll_prompt_success(cx)).await.is_none());
            request.resolve(success());
            assert!(matches!(poll_fn(|cx| call.poll(cx)).await, Some(Ok(_))));
        }
    }
}
