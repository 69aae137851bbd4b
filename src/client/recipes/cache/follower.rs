//! The only writer of a cache: it applies changes and confirmations, and publishes each new state.

use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::clock::uptime;
use super::shared::{Confirmation, Shared, pause_after};
use super::snapshot::State;
use crate::recipes::range_mirror::RangeMirror;
use crate::recipes::retry::is_temporary;
use crate::{Client, ClientError};
use quoin_protocol::api::OwnedKeyValue;

pub(super) type Decoder<T> = Box<dyn FnMut(&OwnedKeyValue) -> T + Send>;

pub(super) struct Follower<T> {
    pub shared: Arc<Shared<T>>,
    /// Sends the revision of the published state, and the revision of its last change.
    pub revisions: watch::Sender<(i64, i64)>,
    mirror: RangeMirror,
    decode: Decoder<T>,
    state: State<T>,
    incoming: mpsc::UnboundedReceiver<Confirmation>,
    waiting: Vec<Confirmation>,
}

impl<T> Follower<T> {
    /// Reads the range, and publishes the first state.
    pub async fn open(
        client: Client,
        key: Vec<u8>,
        range_end: Vec<u8>,
        decode: Decoder<T>,
    ) -> Result<Follower<T>, ClientError> {
        let (confirmations, incoming) = mpsc::unbounded_channel();
        let mirror = RangeMirror::new(&client, &key, range_end);
        let mut follower = Follower {
            shared: Arc::new(Shared::new(client, key, confirmations)),
            revisions: watch::Sender::new((0, 0)),
            mirror,
            decode,
            state: State::new(),
            incoming,
            waiting: Vec::new(),
        };
        // The watch's connection may take longer than a call's deadline, and another cache would have to dial again.
        let give_up_at = uptime().saturating_add(follower.shared.client.connect_timeout());
        while follower.state.range.revision == 0 {
            match follower.step().await {
                Err(error) if is_temporary(&error) && uptime() < give_up_at => {
                    sleep(pause_after(&error, 1)).await;
                }
                result => result?,
            }
        }
        Ok(follower)
    }

    /// Keeps the state up to date for ever.
    pub async fn run(mut self) {
        let mut failures = 0;
        loop {
            let Err(error) = self.step().await else {
                failures = 0;
                continue;
            };
            failures += 1;
            self.report(&error);
            sleep(pause_after(&error, failures)).await;
        }
    }

    async fn step(&mut self) -> Result<(), ClientError> {
        let began_at = uptime();
        if let Some(update) = self.mirror.step(self.shared.wake.notified()).await? {
            let range = self.mirror.state();
            self.state.advance(range, update.changes, &mut self.decode);
            if update.listed {
                // A list is a linearizable read, too.
                self.state.confirmed_at = began_at;
            }
        }
        let mut replies = Vec::new();
        for it in self.take_confirmations() {
            if it.sent_at < self.state.confirmed_at
                || self.mirror.verify(&it.header, it.revision_before)
            {
                self.state.confirmed_at = self.state.confirmed_at.max(it.sent_at);
                replies.push(it.reply);
            } else {
                self.waiting.push(it);
            }
        }
        self.state.update_error = None;
        self.publish();
        for reply in replies {
            // The caller may have given up.
            let _ = reply.send(Ok(()));
        }
        if self.shared.wanted_revision.swap(0, Ordering::Relaxed) > self.state.range.revision {
            self.mirror.request_progress();
        }
        Ok(())
    }

    /// Publishes an error, and fails the confirmations that should wait no longer.
    fn report(&mut self, error: &ClientError) {
        self.state.update_error = Some(error.clone());
        self.publish();
        for it in self.take_confirmations() {
            if is_temporary(error) && uptime() - it.sent_at < self.shared.client.deadline() {
                self.waiting.push(it);
            } else {
                let _ = it.reply.send(Err(error.clone()));
            }
        }
    }

    /// Returns all confirmations whose callers still wait.
    fn take_confirmations(&mut self) -> Vec<Confirmation> {
        let mut all = take(&mut self.waiting);
        while let Ok(confirmation) = self.incoming.try_recv() {
            all.push(confirmation);
        }
        all.retain(|it| !it.reply.is_closed());
        all
    }

    fn publish(&self) {
        self.shared.state.store(Arc::new(self.state.clone()));
        let now = (self.state.range.revision, self.state.range.changed_at);
        if *self.revisions.borrow() != now {
            self.revisions.send_replace(now);
        }
    }
}
