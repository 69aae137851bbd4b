//! What the drivers with one tokio task for each request in flight share.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::Mutex;
use tokio::task::LocalSet;

use super::timer::Timer;
use super::worker::Task;
use crate::pacer::Pacer;
use crate::record::Failure;

/// The longest time that a waiting loop sleeps.
const MAX_SLEEP: Duration = Duration::from_millis(50);

/// What the tasks of a phase share; they run on one thread.
pub struct Context {
    pub shared: RefCell<Shared>,
    send_lock: Mutex<Timer>,
}

/// The state of a phase.
pub struct Shared {
    pub task: Task,
    pub in_flight: u64,
    /// When the last response arrived.
    pub last_response: u64,
    /// The number of tasks that have not ended.
    running: usize,
}

impl Context {
    /// See [`next_start()`].
    pub async fn next_start(&self) -> Option<u64> {
        let clock = || self.shared.borrow().task.now();
        let pacer = || RefMut::map(self.shared.borrow_mut(), |shared| &mut shared.task.pacer);
        next_start(&self.send_lock, clock, pacer).await
    }
}

impl Shared {
    /// Records the outcome of a call that contained the requests with these start times.
    pub fn record_outcome(&mut self, starts: &[u64], outcome: Result<(), Failure>) {
        let now = self.task.now();
        self.in_flight -= starts.len() as u64;
        self.last_response = now;
        for start in starts {
            self.task.recorder.record(*start, now, outcome.clone());
        }
    }
}

/// Runs `send` in `depth` tasks for each client, until all have ended or the server no longer responds.
pub fn run<C: Clone + 'static>(
    runtime: &Runtime,
    task: Task,
    clients: &[C],
    depth: usize,
    send: impl AsyncFn(&C, &Context) + Copy + 'static,
) {
    let timeout = task.options.silence_max().as_nanos() as u64;
    let last_response = task.now();
    let context = Rc::new(Context {
        shared: RefCell::new(Shared {
            task,
            in_flight: 0,
            last_response,
            running: clients.len() * depth,
        }),
        send_lock: Mutex::default(),
    });
    let local = LocalSet::new();
    for client in clients {
        for _ in 0..depth {
            let (client, context) = (client.clone(), context.clone());
            local.spawn_local(async move {
                send(&client, &context).await;
                context.shared.borrow_mut().running -= 1;
            });
        }
    }
    // Returning drops the tasks, including those that still wait for a response.
    local.block_on(runtime, async {
        while check_progress(&context.shared, timeout) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    context.shared.borrow_mut().task.finish();
}

/// Keeps the records up to date; returns false once all tasks have ended or the server no longer
/// responds.
fn check_progress(shared: &RefCell<Shared>, timeout: u64) -> bool {
    let mut shared = shared.borrow_mut();
    let now = shared.task.now();
    shared.task.recorder.advance(now);
    if shared.in_flight == 0 {
        shared.last_response = now;
    }
    if now.saturating_sub(shared.last_response) > timeout {
        for _ in 0..shared.in_flight {
            shared.task.recorder.record_failure(now, "timed out".into());
        }
        return false;
    }
    shared.running > 0
}

/// Waits until a request may be sent, and returns its intended start; `None` if there are no more.
///
/// Of the tasks with the same schedule, the one that holds the lock waits for the next intended
/// time; the others wait for the lock.
pub async fn next_start<'a>(
    send_lock: &Mutex<Timer>,
    clock: impl Fn() -> u64,
    pacer: impl Fn() -> RefMut<'a, Pacer>,
) -> Option<u64> {
    let mut timer = send_lock.lock().await;
    loop {
        let now = clock();
        let due = {
            let mut pacer = pacer();
            if let Some(start) = pacer.take(now) {
                return Some(start);
            }
            if pacer.is_finished(now) {
                return None;
            }
            pacer.next_due(now)?
        };
        let wait = Duration::from_nanos(due.saturating_sub(now));
        timer.sleep(wait.min(MAX_SLEEP)).await;
    }
}

/// Fails a call that takes longer than `limit`.
pub async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let result = tokio::time::timeout(limit, call).await;
    result.map_err(|_| Failure::from("timed out"))?
}

/// Returns the failure of a call whose socket has failed.
pub fn connection_lost(error: std::io::Error) -> Failure {
    format!("connection lost: {}", error.kind()).into()
}
