//! The streams of a connection that can make progress. The codec wakes each stream separately, so
//! that a turn checks only those, not all open streams.

use crate::runtime::async_io::task::store_waker;
use quoin_transport::sync::lock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

/// The streams that were woken since the last check.
#[derive(Default)]
pub struct ReadyStreams {
    shared: Arc<Shared>,
}

// The thread that converts long JSON texts wakes streams, too.
#[derive(Default)]
struct Shared {
    keys: Mutex<Vec<usize>>,
    task: Mutex<Option<Waker>>,
    /// Whether the connection's task is running. If so, it need not be woken, because it checks the
    /// woken streams before it ends its turn.
    running: AtomicBool,
}

struct StreamWaker {
    key: usize,
    listed: AtomicBool,
    shared: Arc<Shared>,
}

impl ReadyStreams {
    /// Begins a turn of the connection's task, which `task` wakes.
    pub fn begin(&self, task: &Waker) {
        store_waker(&mut lock(&self.shared.task), task);
        self.shared.running.store(true, Ordering::Relaxed);
    }

    /// Ends a turn of the connection's task.
    pub fn end(&self) {
        self.shared.running.store(false, Ordering::Relaxed);
        if !self.is_empty() {
            self.shared.wake();
        }
    }

    /// Whether no stream was woken.
    pub fn is_empty(&self) -> bool {
        lock(&self.shared.keys).is_empty()
    }

    /// Moves the keys of the woken streams to the end of `into`.
    pub fn take(&self, into: &mut Vec<usize>) {
        into.append(&mut lock(&self.shared.keys));
    }

    /// Returns the waker with which the codec reports that the stream `key` can make progress.
    /// `slot` belongs to the stream, and keeps the waker for the next time.
    pub fn waker<'s>(&self, slot: &'s mut Option<StreamWakerHandle>, key: usize) -> &'s Waker {
        &slot.get_or_insert_with(|| self.stream_waker(key)).waker
    }

    /// Returns a new waker for the stream `key`.
    pub fn stream_waker(&self, key: usize) -> StreamWakerHandle {
        let stream_waker = Arc::new(StreamWaker {
            key,
            listed: AtomicBool::new(false),
            shared: Arc::clone(&self.shared),
        });
        StreamWakerHandle {
            waker: Waker::from(Arc::clone(&stream_waker)),
            stream_waker,
        }
    }
}

/// A stream that can be woken.
pub struct StreamWakerHandle {
    waker: Waker,
    stream_waker: Arc<StreamWaker>,
}

impl StreamWakerHandle {
    /// Allows the stream to be woken again; called before it is checked.
    pub fn rearm(&self) {
        self.stream_waker.listed.swap(false, Ordering::AcqRel);
    }

    pub fn waker(&self) -> &Waker {
        &self.waker
    }
}

impl Shared {
    fn wake(&self) {
        if let Some(task) = &*lock(&self.task) {
            task.wake_by_ref();
        }
    }
}

impl Wake for StreamWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.listed.swap(true, Ordering::AcqRel) {
            return;
        }
        lock(&self.shared.keys).push(self.key);
        if !self.shared.running.load(Ordering::Relaxed) {
            self.shared.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Counter(std::sync::atomic::AtomicUsize);

    impl Wake for Counter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_stream_is_listed_once_and_its_task_woken_unless_it_runs() {
        let counter = Arc::new(Counter::default());
        let woken = || counter.0.load(Ordering::Relaxed);
        let task = Waker::from(Arc::clone(&counter));
        let ready = ReadyStreams::default();
        let (a, b) = (ready.stream_waker(3), ready.stream_waker(5));
        ready.begin(&task);
        a.waker.wake_by_ref();
        a.waker.wake_by_ref();
        assert_eq!(woken(), 0);
        let mut keys = Vec::new();
        ready.take(&mut keys);
        assert_eq!(keys, [3]);
        assert!(ready.is_empty());
        ready.end();
        assert_eq!(woken(), 0);
        a.waker.wake_by_ref();
        assert!(ready.is_empty(), "it was not looked at");
        a.rearm();
        a.waker.wake_by_ref();
        b.waker.wake_by_ref();
        assert_eq!(woken(), 2);
        // A stream that is woken during the turn and not checked wakes the task at the end.
        ready.take(&mut keys);
        a.rearm();
        ready.begin(&task);
        a.waker.wake_by_ref();
        ready.end();
        assert_eq!(woken(), 3);
    }
}
