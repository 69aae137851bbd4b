//! One watch stream for all tasks of a client that wait for a single event, as the recipes do.
//!
//! A task reads the stream, and never waits for a caller. So, unlike the streams of an application, this one
//! can be shared: no caller leaves events unread in front of those of another.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::select;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::watch::WatchStream;
use crate::ClientError;
use crate::shared::{WatchEnd, WatchId, WatchMessage};
use quoin_protocol::api::WatchCreate;
use quoin_transport::sync::lock;

/// How long the connection stays open without watches, so that locks in succession use the same one.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// How the wait for an event has ended.
#[derive(Debug)]
pub enum WatchOutcome {
    /// An event has arrived.
    Event,
    /// The server has refused or ended the watch.
    Ended(WatchEnd),
    /// The stream has no connection. A new watch tries again.
    Failed(ClientError),
}

/// The handle of the task that reads the stream. The task starts with the first watch.
#[derive(Debug, Default)]
pub struct SharedWatches {
    /// Each caller sends two commands, so the number of callers bounds the channel.
    commands: Mutex<Option<UnboundedSender<Command>>>,
    next_caller: AtomicU64,
}

#[derive(Debug)]
enum Command {
    Watch {
        caller: u64,
        key: Vec<u8>,
        range_end: Vec<u8>,
        /// The request without `key` and `range_end`.
        options: WatchCreate<'static>,
        reply_to: oneshot::Sender<WatchOutcome>,
    },
    Cancel {
        caller: u64,
    },
}

/// Cancels the watch of a caller, however its wait ends.
struct CancelOnDrop {
    caller: u64,
    commands: UnboundedSender<Command>,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        let caller = self.caller;
        // If the task has ended, so has the watch.
        let _ = self.commands.send(Command::Cancel { caller });
    }
}

impl SharedWatches {
    /// Waits for the first event of a watch. Calls `new_stream` if no task is running.
    pub async fn first_event(
        &self,
        create: &WatchCreate<'_>,
        new_stream: impl FnOnce() -> WatchStream,
    ) -> WatchOutcome {
        let watch = CancelOnDrop {
            caller: self.next_caller.fetch_add(1, Ordering::Relaxed),
            commands: self.running_task(new_stream),
        };
        let (reply_to, reply) = oneshot::channel();
        // If the task has ended just now, or its runtime has, `reply` reports that.
        let _ = watch.commands.send(Command::Watch {
            caller: watch.caller,
            key: create.key.to_vec(),
            range_end: create.range_end.to_vec(),
            options: WatchCreate {
                key: &[],
                range_end: &[],
                ..*create
            },
            reply_to,
        });
        let aborted = |_| WatchOutcome::Failed(ClientError::io(io::ErrorKind::ConnectionAborted));
        reply.await.unwrap_or_else(aborted)
    }

    fn running_task(&self, new_stream: impl FnOnce() -> WatchStream) -> UnboundedSender<Command> {
        let mut commands = lock(&self.commands);
        if let Some(running) = commands.as_ref().filter(|it| !it.is_closed()) {
            return running.clone();
        }
        let (sender, receiver) = unbounded_channel();
        let reader = Reader {
            stream: new_stream(),
            watches: BTreeMap::new(),
            waiting: BTreeMap::new(),
            has_failed: false,
        };
        tokio::spawn(reader.run(receiver));
        *commands = Some(sender.clone());
        sender
    }
}

/// The state of the task.
struct Reader {
    stream: WatchStream,
    /// The watch of each caller.
    watches: BTreeMap<u64, WatchId>,
    /// The watches that have no outcome yet.
    waiting: BTreeMap<WatchId, oneshot::Sender<WatchOutcome>>,
    /// Whether the stream has failed since the last new watch. It is not read then, so the callers' pauses
    /// limit its attempts.
    has_failed: bool,
}

impl Reader {
    /// Serves the callers until none is left for [`IDLE_TIME`], or the client is dropped.
    async fn run(mut self, mut commands: UnboundedReceiver<Command>) {
        let mut received = Vec::new();
        loop {
            // Commands do not interrupt this. Otherwise frequent ones could keep it from ever completing.
            if !self.waiting.is_empty()
                && let Err(error) = self.stream.open().await
            {
                self.fail(&error);
            }
            select! {
                count = commands.recv_many(&mut received, usize::MAX) => {
                    if count == 0 {
                        return;
                    }
                    for command in received.drain(..) {
                        self.execute(command);
                    }
                }
                message = self.stream.next(), if !self.has_failed => match message {
                    Ok(message) => self.deliver(message),
                    Err(error) => self.fail(&error),
                },
                () = sleep(IDLE_TIME), if self.waiting.is_empty() => return,
            }
        }
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::Watch {
                caller,
                key,
                range_end,
                options,
                reply_to,
            } => {
                let watch = self.stream.watch(&WatchCreate {
                    key: &key,
                    range_end: &range_end,
                    ..options
                });
                self.watches.insert(caller, watch);
                self.waiting.insert(watch, reply_to);
                self.has_failed = false;
            }
            Command::Cancel { caller } => {
                if let Some(watch) = self.watches.remove(&caller) {
                    self.waiting.remove(&watch);
                    self.stream.cancel(watch);
                }
            }
        }
    }

    fn deliver(&mut self, message: WatchMessage) {
        match message {
            WatchMessage::Events { watches, .. } => {
                for watch in watches {
                    self.reply(watch, WatchOutcome::Event);
                }
            }
            WatchMessage::Ended { watch, reason } => self.reply(watch, WatchOutcome::Ended(reason)),
            WatchMessage::Created { .. } | WatchMessage::Progress { .. } => {}
        }
    }

    fn fail(&mut self, error: &ClientError) {
        self.has_failed = true;
        for watch in Vec::from_iter(self.waiting.keys().copied()) {
            self.reply(watch, WatchOutcome::Failed(error.clone()));
        }
    }

    fn reply(&mut self, watch: WatchId, outcome: WatchOutcome) {
        if let Some(reply_to) = self.waiting.remove(&watch) {
            // The caller may have given up.
            let _ = reply_to.send(outcome);
        }
    }
}
