//! The requests that wait, need several steps, or concern a handle. They always need the background thread.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quoin_client::recipes::{Cache, Election, Lock, Session};
use quoin_protocol::api::{ClaimPrefixes, ClaimWaitRequest, WatchCreate};
use quoin_transport::sync::lock;

use crate::cache::PrefixCache;
use crate::client::{Attached, Client};
use crate::error::Fallible;
use crate::hold::{Guard, Hold};
use crate::operation::Keys;
use crate::result::{quoin_cache, quoin_hold, quoin_result, quoin_watch};
use crate::watch::Watch;

/// The variants are named after the constructors in the header.
pub enum Recipe {
    ClaimWait {
        items: Vec<u8>,
        marks: Vec<u8>,
        wait_ms: u32,
    },
    Watch {
        keys: Keys,
        /// All fields but the keys.
        options: WatchCreate<'static>,
    },
    WatchNext(Arc<Attached<Watch>>),
    KeepLease {
        ttl: i64,
    },
    Lock {
        name: Vec<u8>,
        ttl: i64,
    },
    TryLock {
        name: Vec<u8>,
        ttl: i64,
    },
    Campaign {
        name: Vec<u8>,
        value: Vec<u8>,
        ttl: i64,
    },
    Leader {
        name: Vec<u8>,
    },
    LeaderChange {
        name: Vec<u8>,
        known: i64,
    },
    Proclaim(Arc<Attached<Hold>>, Vec<u8>),
    WaitForLoss(Arc<Attached<Hold>>),
    Release(Arc<Attached<Hold>>),
    CachePrefix {
        prefix: Vec<u8>,
        bound: Duration,
    },
    CacheSync(Arc<Attached<PrefixCache>>),
}

impl Recipe {
    /// Returns the client of the handle that the request concerns.
    pub fn client(&self) -> Option<&Arc<Client>> {
        match self {
            Recipe::WatchNext(watch) => Some(watch.client()),
            Recipe::Proclaim(hold, _) | Recipe::WaitForLoss(hold) | Recipe::Release(hold) => {
                Some(hold.client())
            }
            Recipe::CacheSync(cache) => Some(cache.client()),
            _ => None,
        }
    }

    /// Returns whether the request waits for other clients, and so has no deadline by default.
    pub fn is_wait(&self) -> bool {
        matches!(
            self,
            Recipe::ClaimWait { .. }
                | Recipe::WatchNext(_)
                | Recipe::Lock { .. }
                | Recipe::Campaign { .. }
                | Recipe::LeaderChange { .. }
                | Recipe::WaitForLoss(_)
        )
    }

    /// Runs the request in the context of the client's runtime. It sets `has_begun` before a write that outlasts a
    /// failure. The lease and the key of a hold that was not acquired do not: dropping the future revokes them.
    pub async fn run(self, owner: &Arc<Client>, has_begun: &AtomicBool) -> Fallible<quoin_result> {
        let client = owner.background()?.recipes.client();
        Ok(match self {
            Recipe::ClaimWait {
                items,
                marks,
                wait_ms,
            } => {
                let wait = ClaimWaitRequest::new(ClaimPrefixes::new(&items, &marks), wait_ms);
                let ended = client.claim_wait(wait).await?;
                quoin_result {
                    succeeded: ended.body,
                    ..quoin_result::at(ended.header.revision)
                }
            }
            Recipe::Watch { keys, options } => open_watch(owner, keys, options).await?,
            Recipe::WatchNext(watch) => next_events(watch.get()?).await?,
            Recipe::KeepLease { ttl } => {
                held(owner, Guard::Lease(Session::open(client, ttl).await?))
            }
            Recipe::Lock { name, ttl } => {
                let guard = Lock::new(client, name, ttl).acquire().await?;
                held(owner, Guard::Lock(guard))
            }
            Recipe::TryLock { name, ttl } => {
                let guard = Lock::new(client, name, ttl).try_acquire().await?;
                guard.map_or_else(quoin_result::default, |it| held(owner, Guard::Lock(it)))
            }
            Recipe::Campaign { name, value, ttl } => {
                let leadership = Election::new(client, name, ttl).campaign(value).await?;
                held(owner, Guard::Leadership(leadership))
            }
            // Only a candidate needs the time to live.
            Recipe::Leader { name } => {
                let leader = Election::new(client, name, 0).leader().await?;
                quoin_result::of_pairs(0, leader)
            }
            Recipe::LeaderChange { name, known } => {
                leader_change(Election::new(client, name, 0), known).await?
            }
            Recipe::Proclaim(hold, value) => {
                let hold = hold.get()?;
                quoin_result::at(hold.proclaim(value, has_begun).await?)
            }
            Recipe::WaitForLoss(hold) => {
                let hold = hold.get()?;
                return Err(hold.wait_for_loss().await);
            }
            Recipe::Release(hold) => {
                hold.get()?.release(has_begun).await?;
                quoin_result::default()
            }
            Recipe::CachePrefix { prefix, bound } => open_cache(owner, prefix, bound).await?,
            Recipe::CacheSync(cache) => {
                let cache = &cache.get()?.copy;
                cache.sync().await?;
                quoin_result::at(cache.revision())
            }
        })
    }
}

fn held(owner: &Arc<Client>, guard: Guard) -> quoin_result {
    let hold = Hold::new(guard);
    let result = quoin_result {
        succeeded: true,
        lease: hold.lease,
        ..quoin_result::default()
    };
    lock(&result.handles).hold = Some(Box::new(quoin_hold(Attached::new(hold, owner))));
    result
}

async fn open_watch(
    owner: &Arc<Client>,
    keys: Keys,
    options: WatchCreate<'static>,
) -> Fallible<quoin_result> {
    let client = owner.background()?.recipes.client();
    let create = WatchCreate {
        key: &keys.key,
        range_end: &keys.end,
        ..options
    };
    let (watch, revision) = Watch::open(client, &create).await?;
    let result = quoin_result::at(revision);
    lock(&result.handles).watch = Some(Box::new(quoin_watch(Attached::new(watch, owner))));
    Ok(result)
}

async fn next_events(watch: &Watch) -> Fallible<quoin_result> {
    let events = watch.next().await?;
    let revision = events.last().map_or(0, |event| event.kv.mod_revision);
    Ok(quoin_result {
        events,
        ..quoin_result::at(revision)
    })
}

async fn leader_change(election: Election, known: i64) -> Fallible<quoin_result> {
    let mut observer = election.observe().await?;
    loop {
        let leader = observer.next().await?;
        if leader.as_ref().map_or(0, |pair| pair.mod_revision) != known {
            return Ok(quoin_result::of_pairs(0, leader.map(Arc::unwrap_or_clone)));
        }
    }
}

async fn open_cache(
    owner: &Arc<Client>,
    prefix: Vec<u8>,
    bound: Duration,
) -> Fallible<quoin_result> {
    let client = owner.background()?.recipes.client();
    let builder = Cache::builder(client).max_staleness(bound);
    let copy = builder.prefix(prefix.clone()).await?;
    let result = quoin_result::at(copy.revision());
    let cache = Attached::new(PrefixCache { prefix, copy }, owner);
    lock(&result.handles).cache = Some(Box::new(quoin_cache(cache)));
    Ok(result)
}
