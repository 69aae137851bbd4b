//! Electing a leader, and observing who leads.

use std::sync::Arc;

use super::cache::Cache;
use super::error::RecipeError;
use super::key_monitor::KeyMonitor;
use super::loss_view::LossView;
use super::requests::{key_prefix, prefix_end};
use super::wait_queue::QueuePosition;
use crate::{Client, ClientError, LeaseLost};
use quoin_protocol::api::{Compare, OwnedKeyValue, RangeRequest, SortOrder, SortTarget};

/// An election by name. The candidate that has waited longest leads.
///
/// As with a [`super::Lock`], a leader may have lost the leadership without noticing, so its writes
/// need fencing. The keys are those of etcd's clients, so both kinds of client can take part in one
/// election.
#[derive(Debug, Clone)]
pub struct Election {
    client: Client,
    name: Vec<u8>,
    ttl: i64,
}

/// Represents the leadership of a candidate, until it resigns or the leadership is lost. Dropping
/// this value resigns in the background.
#[derive(Debug)]
#[must_use = "the leadership ends when this value is dropped"]
pub struct Leadership {
    position: QueuePosition,
    monitor: KeyMonitor,
}

/// Follows the current leader.
#[derive(Debug)]
pub struct Observer {
    cache: Cache,
    /// The revisions at which the last reported leader created its key and last changed it. The
    /// inner `None` means that there was no leader.
    last_reported: Option<Option<(i64, i64)>>,
}

impl Election {
    /// Creates the handle of an election by name. Each candidate has a lease of `ttl` seconds: if
    /// the leader dies, the next candidate takes over after this time.
    pub fn new(client: &Client, name: impl AsRef<[u8]>, ttl: i64) -> Election {
        Election {
            client: client.clone(),
            name: name.as_ref().to_vec(),
            ttl,
        }
    }

    /// Joins the election and waits until it is won. The value, an address for example, is what
    /// observers see. Dropping the future withdraws the candidate.
    pub async fn campaign(&self, value: impl AsRef<[u8]>) -> Result<Leadership, RecipeError> {
        let position =
            QueuePosition::join(&self.client, &self.name, value.as_ref(), self.ttl).await?;
        let monitor = position.wait().await?;
        Ok(Leadership { position, monitor })
    }

    /// Returns the leader's key and value, if there is a leader. `create_revision` is its fence.
    pub async fn leader(&self) -> Result<Option<OwnedKeyValue>, ClientError> {
        let key_prefix = key_prefix(&self.name);
        let first = RangeRequest {
            key: &key_prefix,
            range_end: &prefix_end(&key_prefix),
            limit: 1,
            sort_order: SortOrder::Ascend,
            sort_target: SortTarget::Create,
            ..RangeRequest::default()
        };
        Ok(self.client.range(first).await?.body.kvs.pop())
    }

    /// Follows who leads, and the values that the leader proclaims.
    pub async fn observe(&self) -> Result<Observer, ClientError> {
        let cache = Cache::prefix(&self.client, key_prefix(&self.name)).await?;
        Ok(Observer {
            cache,
            last_reported: None,
        })
    }
}

impl Leadership {
    /// Returns the fence, which grows from leader to leader.
    pub fn fence(&self) -> i64 {
        self.position.create_revision
    }

    /// Returns the key of this leadership; it is deleted the moment the leadership ends.
    pub fn key(&self) -> &[u8] {
        &self.position.key
    }

    /// A comparison for transactions: the transaction succeeds only while this leadership lasts.
    pub fn held(&self) -> Compare<'_> {
        self.position.held()
    }

    /// Changes the value that observers see; returns the revision of the change.
    pub async fn proclaim(&mut self, value: impl AsRef<[u8]>) -> Result<i64, RecipeError> {
        let proclaimed = self.position.set_value(value.as_ref());
        self.monitor.while_held(proclaimed).await
    }

    /// Returns why the leadership was lost, or `None` if no loss has been detected. Sends no
    /// request.
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        self.monitor.loss_reason()
    }

    /// Waits until the leadership is lost, because its lease may have ended or its key was deleted.
    pub async fn lost(&self) -> LeaseLost {
        self.monitor.lost().await
    }

    /// For the C library: reports the loss without borrowing this value.
    #[doc(hidden)]
    pub fn loss_view(&self) -> LossView {
        self.monitor.view()
    }

    /// Gives up the leadership; returns when it has ended.
    pub async fn resign(self) -> Result<(), ClientError> {
        self.position.session.close().await
    }
}

impl Observer {
    /// Returns the last known leader. Sends no request.
    pub fn leader(&self) -> Option<Arc<OwnedKeyValue>> {
        let all = self.cache.pairs();
        all.into_iter().min_by_key(|kv| kv.create_revision)
    }

    /// Returns the current leader on the first call, and then waits each time for a new leader or a
    /// new proclamation; `None` while there is no leader. Changes in quick succession may be
    /// reported as one.
    pub async fn next(&mut self) -> Result<Option<Arc<OwnedKeyValue>>, RecipeError> {
        loop {
            let seen = self.cache.changed_at();
            let leader = self.leader();
            let now = leader
                .as_ref()
                .map(|kv| (kv.create_revision, kv.mod_revision));
            if self.last_reported != Some(now) {
                self.last_reported = Some(now);
                return Ok(leader);
            }
            self.cache.changed(seen).await?;
        }
    }
}
