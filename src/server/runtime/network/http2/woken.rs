//! The requests of a connection that can make progress. Each has a waker of its own, so that a turn polls only those.

use crate::runtime::async_io::task::store_waker;
use quoin_http2::StreamId;
use quoin_transport::sync::lock;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};

/// The streams that were woken, in that order. The thread that converts long JSON texts wakes streams, too.
#[derive(Default)]
pub struct WokenStreams(Arc<Mutex<Queue>>);

#[derive(Default)]
struct Queue {
    streams: VecDeque<StreamId>,
    /// Wakes the connection's task; `None` while that will look at the queue anyway.
    task: Option<Waker>,
}

/// Adds a stream to [`WokenStreams`], unless it is there.
pub struct StreamWaker {
    stream: StreamId,
    is_queued: AtomicBool,
    queue: Arc<Mutex<Queue>>,
}

impl WokenStreams {
    pub fn waker(&self, stream: StreamId) -> Arc<StreamWaker> {
        Arc::new(StreamWaker {
            stream,
            is_queued: AtomicBool::new(false),
            queue: Arc::clone(&self.0),
        })
    }

    /// Takes the next stream, which may have ended. Its waker needs [`StreamWaker::rearm`].
    pub fn pop(&self) -> Option<StreamId> {
        lock(&self.0).streams.pop_front()
    }

    /// Returns whether no stream is woken. If so, the next one will wake `task`.
    pub fn is_empty_or_wake(&self, task: &Waker) -> bool {
        let mut queue = lock(&self.0);
        let is_empty = queue.streams.is_empty();
        if is_empty {
            store_waker(&mut queue.task, task);
        }
        is_empty
    }

    /// Records that the connection's task runs, and will call [`WokenStreams::is_empty_or_wake`].
    pub fn begin_turn(&self) {
        lock(&self.0).task = None;
    }
}

impl StreamWaker {
    /// Allows the stream to be woken again.
    pub fn rearm(&self) {
        self.is_queued.swap(false, Ordering::AcqRel);
    }
}

impl Wake for StreamWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            let mut queue = lock(&self.queue);
            queue.streams.push_back(self.stream);
            queue.task.iter().for_each(Waker::wake_by_ref);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    #[derive(Default)]
    struct Counter(AtomicUsize);

    impl Wake for Counter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_stream_is_queued_once_and_wakes_its_task_unless_that_runs() {
        let counter = Arc::new(Counter::default());
        let (task, woken) = (Waker::from(Arc::clone(&counter)), WokenStreams::default());
        let stream = woken.waker(StreamId(3));
        let wake = || Arc::clone(&stream).wake();
        woken.begin_turn();
        wake();
        wake();
        assert!(!woken.is_empty_or_wake(&task));
        assert_eq!([woken.pop(), woken.pop()], [Some(StreamId(3)), None]);
        stream.rearm();
        assert!(woken.is_empty_or_wake(&task));
        assert_eq!(counter.0.load(Ordering::Relaxed), 0);
        wake();
        assert_eq!(counter.0.load(Ordering::Relaxed), 1);
    }
}
