//! A small executor that runs submitted requests on the application's thread.

use std::collections::VecDeque;
use std::mem::MaybeUninit;
use std::os::fd::BorrowedFd;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::thread::{self, JoinHandle};

use quoin_transport::sync::lock;
use slab::Slab;

use crate::error::{Fallible, quoin_error};
use crate::ready_list::{ReadyList, Signal};
use crate::result::quoin_result;
use crate::task::{Outcome, Task};

/// The end of a submitted request. Exactly one of its pointers is NULL, and the caller must free the other.
#[repr(C)]
pub struct quoin_completion {
    /// The argument of `quoin_submit`.
    pub tag: u64,
    pub result: Option<Box<quoin_result>>,
    pub error: Option<Box<quoin_error>>,
}

/// Wakers lock only the ready list, so the background thread never waits for a poll.
pub struct EventLoop {
    tasks: Mutex<Tasks>,
    ready: Arc<ReadyList>,
}

#[derive(Default)]
struct Tasks {
    entries: Slab<Entry>,
    /// One for each index that an entry has ever had.
    wakers: Vec<(Arc<Signal>, Waker)>,
    /// The indexes that have left the ready list, but did not fit into the last poll.
    woken: VecDeque<usize>,
    /// The threads that drop the clients whose last owner was a task.
    closers: Vec<JoinHandle<()>>,
}

enum Entry {
    Running { tag: u64, task: Task },
    Ended(quoin_completion),
}

impl EventLoop {
    pub fn new() -> Fallible<EventLoop> {
        let ready = ReadyList::new();
        Ok(EventLoop {
            tasks: Mutex::default(),
            ready: ready.map_err(|error| quoin_error::of_system("create a loop", error))?,
        })
    }

    pub fn descriptor(&self) -> BorrowedFd<'_> {
        self.ready.descriptor()
    }

    /// Adds a task and polls it, which usually queues its request on a connection.
    pub fn submit(&self, task: Task, tag: u64) {
        let tasks = &mut *lock(&self.tasks);
        let index = tasks.entries.insert(Entry::Running { tag, task });
        if index == tasks.wakers.len() {
            let signal = Signal::new(&self.ready, index);
            tasks.wakers.push((Arc::clone(&signal), signal.into()));
        }
        if tasks.advance(index) {
            tasks.wakers[index].1.wake_by_ref();
        }
    }

    /// Polls the tasks that were woken, and returns how many completions it has written.
    pub fn poll(&self, completions: &mut [MaybeUninit<quoin_completion>]) -> usize {
        let tasks = &mut *lock(&self.tasks);
        // Tasks that are woken later wait for the next poll, so that this one ends.
        self.ready.take(&mut tasks.woken);
        let mut count = 0;
        while count < completions.len()
            && let Some(index) = tasks.woken.pop_front()
        {
            tasks.wakers[index].0.rearm();
            if tasks.advance(index)
                && let Entry::Ended(completion) = tasks.entries.remove(index)
            {
                completions[count].write(completion);
                count += 1;
            }
        }
        if tasks.woken.is_empty() {
            self.ready.settle();
        }
        count
    }

    /// Drops the running tasks with this tag. The next poll delivers their errors.
    pub fn cancel(&self, cancelled_tag: u64) {
        let tasks = &mut *lock(&self.tasks);
        for index in 0..tasks.wakers.len() {
            if let Some(Entry::Running { tag, task }) = tasks.entries.get(index)
                && *tag == cancelled_tag
            {
                let error = task.cancellation();
                tasks.end(index, cancelled_tag, Err(error));
                tasks.wakers[index].1.wake_by_ref();
            }
        }
    }
}

impl Tasks {
    /// Polls the task with this index, if there is one. Returns whether the index has a completion.
    fn advance(&mut self, index: usize) -> bool {
        match self.entries.get_mut(index) {
            Some(Entry::Running { tag, task }) => {
                let tag = *tag;
                let Poll::Ready(outcome) = task.poll(&self.wakers[index].1) else {
                    return false;
                };
                self.end(index, tag, outcome);
                true
            }
            Some(Entry::Ended(_)) => true,
            None => false,
        }
    }

    /// Replaces a task by its completion.
    fn end(&mut self, index: usize, tag: u64, outcome: Outcome) {
        let (result, error) = match outcome {
            Ok(result) => (Some(Box::new(result)), None),
            Err(error) => (None, Some(Box::new(error))),
        };
        let ended = Entry::Ended(quoin_completion { tag, result, error });
        if let Entry::Running { task, .. } = std::mem::replace(&mut self.entries[index], ended)
            && let Some(client) = task.end()
        {
            // Dropping a client waits for the server, which a poll must not do. If no thread can be started, the
            // client is dropped here all the same.
            self.closers.retain(|closer| !closer.is_finished());
            let closer = thread::Builder::new().name("quoin-close".to_owned());
            self.closers.extend(closer.spawn(move || drop(client)).ok());
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        for closer in self.closers.drain(..) {
            // The panic hook has printed the message.
            let _ = closer.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Client;
    use crate::error::quoin_code::{QUOIN_CANCELLED, QUOIN_INTERNAL};
    use crate::error::quoin_effect::{QUOIN_NO_EFFECT, QUOIN_OUTCOME_UNKNOWN};
    use crate::options::Settings;
    use rustix::event::{PollFd, PollFlags, Timespec};
    use std::future::{pending, ready};
    use tokio::sync::oneshot;

    /// No test here makes it connect.
    fn client() -> Arc<Client> {
        Arc::new(Client::new("127.0.0.1:1", Settings::default()).unwrap())
    }

    fn is_readable(event_loop: &EventLoop) -> bool {
        let descriptor = PollFd::from_borrowed_fd(event_loop.descriptor(), PollFlags::IN);
        rustix::event::poll(&mut [descriptor], Some(&Timespec::default())).unwrap() == 1
    }

    #[expect(unsafe_code, reason = "a caller in C provides uninitialized memory")]
    fn poll_one(event_loop: &EventLoop) -> Option<quoin_completion> {
        let mut completions = [MaybeUninit::uninit()];
        let count = event_loop.poll(&mut completions);
        let [completion] = completions;
        // SAFETY: the poll has written as many completions as it has counted.
        (count == 1).then(|| unsafe { completion.assume_init() })
    }

    #[test]
    fn the_descriptor_is_readable_until_the_last_completion_is_taken() {
        let (event_loop, client) = (EventLoop::new().unwrap(), client());
        let mut senders = Vec::new();
        for tag in 0..3 {
            let (sender, receiver) = oneshot::channel();
            let future = async move { Ok(quoin_result::at(receiver.await.unwrap())) };
            event_loop.submit(Task::of_future(client.clone(), None, future), tag);
            senders.push(sender);
        }
        assert!(!is_readable(&event_loop) && poll_one(&event_loop).is_none());
        for sender in senders.into_iter().rev() {
            sender.send(7).unwrap();
        }
        for tag in [2, 1, 0] {
            assert!(is_readable(&event_loop));
            let completion = poll_one(&event_loop).unwrap();
            assert_eq!(
                (completion.tag, completion.result.unwrap().revision),
                (tag, 7)
            );
        }
        assert!(!is_readable(&event_loop) && poll_one(&event_loop).is_none());
    }

    #[test]
    fn a_cancellation_ends_only_the_running_requests_with_its_tag() {
        let (event_loop, client) = (EventLoop::new().unwrap(), client());
        let done = ready(Ok(quoin_result::at(7)));
        event_loop.submit(Task::of_future(client.clone(), None, done), 1);
        for (has_begun, tag) in [(None, 1), (Some(false), 1), (Some(true), 1), (None, 2)] {
            event_loop.submit(Task::of_future(client.clone(), has_begun, pending()), tag);
        }
        event_loop.cancel(1);
        assert_eq!(poll_one(&event_loop).unwrap().result.unwrap().revision, 7);
        for effect in [QUOIN_NO_EFFECT, QUOIN_NO_EFFECT, QUOIN_OUTCOME_UNKNOWN] {
            let error = poll_one(&event_loop).unwrap().error.unwrap();
            assert_eq!((error.code, error.effect), (QUOIN_CANCELLED, effect));
        }
        assert!(poll_one(&event_loop).is_none());
    }

    #[test]
    fn a_panic_fails_its_request_and_the_loop_goes_on() {
        let (event_loop, client) = (EventLoop::new().unwrap(), client());
        let broken = async { panic!("a bug") };
        event_loop.submit(Task::of_future(client.clone(), Some(false), broken), 1);
        let done = ready(Ok(quoin_result::default()));
        event_loop.submit(Task::of_future(client.clone(), None, done), 2);
        let error = poll_one(&event_loop).unwrap().error.unwrap();
        assert_eq!(
            (error.code, error.effect),
            (QUOIN_INTERNAL, QUOIN_OUTCOME_UNKNOWN)
        );
        assert!(poll_one(&event_loop).unwrap().result.is_some());
    }

    #[test]
    fn another_thread_ends_a_client_whose_last_owner_was_a_request() {
        let (event_loop, client) = (EventLoop::new().unwrap(), client());
        // This task blocks the background thread, and with it the end of the client.
        let (unblock, blocked) = std::sync::mpsc::channel::<()>();
        let (report, has_ended) = std::sync::mpsc::channel();
        let blocking = async move { report.send(blocked.recv()).unwrap() };
        client.background().unwrap().runtime.spawn(blocking);
        event_loop.submit(Task::of_future(client, None, pending()), 1);
        event_loop.cancel(1);
        assert!(poll_one(&event_loop).is_some());
        unblock.send(()).unwrap();
        drop(event_loop);
        assert_eq!(has_ended.try_recv(), Ok(Ok(())));
    }
}
