//! The calls of the Rust driver that leave something for later calls: a watch, a cache, a lease or a lock.

use quoin::api::WatchCreate;
use quoin::client::recipes::{
    BlockingRecipes, Cache, Election, Leadership, Lock, LockGuard, RecipeError,
};
use quoin::client::{
    BlockingClient, BlockingLeaseKeeper, BlockingWatchStream, Client, ClientError, LeaseKeeper,
    WatchMessage, WatchStream,
};
use quoin_transport::sync::lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The client's own deadline, and the TTL of locks and elections. No scenario waits this long.
pub const LONG_SECONDS: i64 = 600;

/// The calls that this module makes.
pub const VERBS: &[&str] = &[
    "watch", "event", "keep", "lock", "campaign", "lost", "cache", "sync", "cached",
];

const DONE: &str = "done";

#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub verb: &'a str,
    pub key: &'a [u8],
    pub seconds: i64,
    pub deadline: Duration,
}

impl<'a> Call<'a> {
    fn watch(self) -> WatchCreate<'a> {
        WatchCreate {
            key: self.key,
            ..WatchCreate::default()
        }
    }
}

#[derive(Clone)]
enum Held {
    Lease(Arc<LeaseKeeper>),
    BlockingLease(Arc<BlockingLeaseKeeper>),
    Lock(Arc<LockGuard>),
    Leadership(Arc<Leadership>),
}

#[derive(Default)]
pub struct State {
    stream: tokio::sync::Mutex<Option<WatchStream>>,
    blocking_stream: Mutex<Option<BlockingWatchStream>>,
    cache: Mutex<Option<Arc<Cache>>>,
    held: Mutex<Option<Held>>,
}

impl State {
    /// Makes a call as a threaded application does, and returns the text of its result.
    pub fn call_blocking(
        &self,
        client: &BlockingClient,
        recipes: &BlockingRecipes,
        call: Call<'_>,
    ) -> Result<String, RecipeError> {
        match call.verb {
            "watch" => {
                let mut stream = client.watch_stream();
                stream.watch(&call.watch());
                *lock(&self.blocking_stream) = Some(stream);
                self.next_message_blocking(call.deadline)
            }
            "event" => self.next_message_blocking(call.deadline),
            "keep" => {
                let lease = client.lease_grant(call.seconds)?.body.id;
                self.hold(Held::BlockingLease(Arc::new(client.keep_lease(lease)?)));
                Ok(DONE.into())
            }
            _ => recipes.wait(self.call(recipes.client(), call)),
        }
    }

    /// Makes a call on tokio, and returns the text of its result.
    pub async fn call(&self, client: &Client, call: Call<'_>) -> Result<String, RecipeError> {
        let result = tokio::time::timeout(call.deadline, self.perform(client, call)).await;
        result.map_err(|_| ClientError::Deadline)?
    }

    async fn perform(&self, client: &Client, call: Call<'_>) -> Result<String, RecipeError> {
        match call.verb {
            "watch" => {
                let mut stream = client.watch_stream();
                stream.watch(&call.watch());
                *self.stream.lock().await = Some(stream);
                return self.next_message().await;
            }
            "event" => return self.next_message().await,
            "keep" => {
                let lease = client.lease_grant(call.seconds).await?.body.id;
                self.hold(Held::Lease(Arc::new(client.keep_lease(lease).await?)));
            }
            "lock" => {
                let guard = Lock::new(client, call.key, LONG_SECONDS).acquire().await?;
                self.hold(Held::Lock(Arc::new(guard)));
            }
            "campaign" => {
                let election = Election::new(client, call.key, LONG_SECONDS);
                self.hold(Held::Leadership(Arc::new(election.campaign("").await?)));
            }
            "lost" => return self.wait_for_loss(call.deadline).await,
            "cache" => {
                let cache = Cache::prefix(client, call.key).await?;
                *lock(&self.cache) = Some(Arc::new(cache));
            }
            "sync" => self.cache().sync().await?,
            "cached" => {
                let version = self.cache().get(call.key).map_or(0, |it| it.version);
                return Ok(format!("version={version}"));
            }
            verb => panic!("no call is named {verb}"),
        }
        Ok(DONE.into())
    }

    fn next_message_blocking(&self, deadline: Duration) -> Result<String, RecipeError> {
        let mut stream = lock(&self.blocking_stream);
        let stream = stream.as_mut().expect("'watch' comes first");
        loop {
            if let Some(text) = describe(stream.next(deadline)?.ok_or(ClientError::Deadline)?) {
                return Ok(text);
            }
        }
    }

    async fn next_message(&self) -> Result<String, RecipeError> {
        let mut stream = self.stream.lock().await;
        let stream = stream.as_mut().expect("'watch' comes first");
        loop {
            if let Some(text) = describe(stream.next().await?) {
                return Ok(text);
            }
        }
    }

    fn hold(&self, held: Held) {
        *lock(&self.held) = Some(held);
    }

    async fn wait_for_loss(&self, deadline: Duration) -> Result<String, RecipeError> {
        let held = lock(&self.held).clone().expect("something is held");
        let reason = match held {
            Held::Lease(keeper) => keeper.lost().await.to_string(),
            // This blocks only the thread of its call.
            Held::BlockingLease(keeper) => keeper
                .lost(deadline)
                .ok_or(ClientError::Deadline)?
                .to_string(),
            Held::Lock(guard) => guard.lost().await.to_string(),
            Held::Leadership(leadership) => leadership.lost().await.to_string(),
        };
        Ok(format!("lost: {reason}"))
    }

    fn cache(&self) -> Arc<Cache> {
        lock(&self.cache).clone().expect("'cache' comes first")
    }
}

/// Returns the result of `watch` or `event`; `None` if the message does not end the call.
fn describe(message: WatchMessage) -> Option<String> {
    match message {
        WatchMessage::Created { .. } => Some(DONE.into()),
        WatchMessage::Events { events, .. } => Some(format!("version={}", events[0].kv.version)),
        WatchMessage::Ended { reason, .. } => Some(format!("unknown: {reason:?}")),
        _ => None,
    }
}
