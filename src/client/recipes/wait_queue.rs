//! A wait queue: clients are served in the order in which they joined.
//!
//! Each client puts a key of its own under the queue's name, attached to a lease of its own. The
//! revision that created the key is its position. Keys and positions are those of etcd's clients,
//! so both kinds of client can wait in one queue.

use super::error::RecipeError;
use super::key_monitor::KeyMonitor;
use super::key_watcher::{deleted, wait_for};
use super::requests::{key_prefix, pairs, prefix_end, put_or_get};
use super::session::Session;
use crate::{Client, ClientError};
use quoin_protocol::api::{
    Compare, CompareTarget, OwnedKeyValue, RangeRequest, RequestOp, SortOrder, SortTarget,
    TxnRequest,
};

/// A position in the wait queue, kept for as long as its session lives.
#[derive(Debug)]
pub(super) struct QueuePosition {
    pub session: Session,
    /// The prefix of all keys of the queue.
    pub key_prefix: Vec<u8>,
    pub key: Vec<u8>,
    /// The revision that created the key; later positions have larger ones.
    pub create_revision: i64,
    /// The last known revision that changed the key.
    changed: i64,
}

/// The clients ahead of a position.
#[derive(Debug)]
pub(super) struct Ahead {
    /// The first clients of the queue, up to the number requested.
    pub first: Vec<OwnedKeyValue>,
    /// The client directly ahead.
    pub last: Option<OwnedKeyValue>,
    /// The revision at which the queue was read.
    pub revision: i64,
}

impl QueuePosition {
    /// Joins the queue at its end.
    pub async fn join(
        client: &Client,
        name: &[u8],
        value: &[u8],
        ttl: i64,
    ) -> Result<QueuePosition, RecipeError> {
        let session = Session::open(client, ttl).await?;
        let key_prefix = key_prefix(name);
        let key = [&key_prefix[..], format!("{:x}", session.lease()).as_bytes()].concat();
        let lease = session.lease();
        // Only this session uses the key, so repeating the request merely finds out whether it
        // succeeded. A request that is still under way when the session ends fails, because its
        // lease is gone.
        let join = || async {
            let absent = Compare::equal(&key, CompareTarget::Create(0));
            let response = client.txn(put_or_get(absent, &key, value, lease)).await?;
            if response.body.succeeded {
                return Ok(response.header.revision);
            }
            let found = pairs(response.body.responses.into_iter().next())?;
            let own = found.first().filter(|kv| kv.lease == lease);
            own.map(|kv| kv.create_revision)
                .ok_or(ClientError::WrongReply)
        };
        let create_revision = session.retry(join).await?;
        Ok(QueuePosition {
            session,
            key_prefix,
            key,
            create_revision,
            changed: create_revision,
        })
    }

    /// A comparison for transactions: the transaction succeeds only while this position is held.
    pub fn held(&self) -> Compare<'_> {
        Compare::equal(&self.key, CompareTarget::Create(self.create_revision))
    }

    /// Returns the pair of this position from a read of its key; `None` if the key was deleted, even if it
    /// has been created again.
    pub fn own(&self, mut found: Vec<OwnedKeyValue>) -> Option<OwnedKeyValue> {
        found.pop_if(|kv| kv.create_revision == self.create_revision)
    }

    /// Returns the first `most` clients ahead of this position, and the one directly ahead.
    pub async fn ahead(&self, most: i64) -> Result<Ahead, RecipeError> {
        let end = prefix_end(&self.key_prefix);
        let range = |sort_order, limit| {
            RequestOp::Range(RangeRequest {
                key: &self.key_prefix,
                range_end: &end,
                limit,
                sort_order,
                sort_target: SortTarget::Create,
                max_create_revision: self.create_revision - 1,
                keys_only: true,
                ..RangeRequest::default()
            })
        };
        let ask = || async {
            let ask = TxnRequest {
                compare: vec![self.held()],
                success: vec![range(SortOrder::Ascend, most), range(SortOrder::Descend, 1)],
                failure: Vec::new(),
            };
            let response = self.session.client().txn(ask).await?;
            if !response.body.succeeded {
                return Ok(None);
            }
            let mut responses = response.body.responses.into_iter();
            let first = pairs(responses.next())?;
            let last = pairs(responses.next())?.pop();
            let revision = response.header.revision;
            Ok(Some(Ahead {
                first,
                last,
                revision,
            }))
        };
        let ahead = self.session.retry(ask).await?;
        ahead.ok_or(RecipeError::Removed)
    }

    /// Begins to monitor the key of this position.
    pub fn monitor(&self) -> KeyMonitor {
        KeyMonitor::start(&self.session, &self.key, self.create_revision)
    }

    /// Waits until no client is ahead, and returns the monitor of this position. Watches only the
    /// client directly ahead.
    pub async fn wait(&self) -> Result<KeyMonitor, RecipeError> {
        let monitor = self.monitor();
        loop {
            let ahead = monitor.while_held(self.ahead(1)).await?;
            let Some(last) = ahead.last else {
                return Ok(monitor);
            };
            let gone = deleted(&last.key, &[], ahead.revision + 1);
            let gone = wait_for(self.session.client(), gone);
            monitor.while_held(gone).await?;
        }
    }

    /// Changes the value of this client's key.
    pub async fn set_value(&mut self, value: &[u8]) -> Result<i64, RecipeError> {
        let lease = self.session.lease();
        loop {
            let set_value = || async {
                let unchanged = Compare::equal(&self.key, CompareTarget::Mod(self.changed));
                let written = put_or_get(unchanged, &self.key, value, lease);
                let response = self.session.client().txn(written).await?;
                let revision = response.header.revision;
                if response.body.succeeded {
                    Ok((Some(revision), None))
                } else {
                    let found = pairs(response.body.responses.into_iter().next())?;
                    Ok((None, self.own(found)))
                }
            };
            let (written, own) = self.session.retry(set_value).await?;
            if let Some(revision) = written {
                self.changed = revision;
                return Ok(revision);
            }
            let own = own.ok_or(RecipeError::Removed)?;
            // Nobody else writes this key, so an earlier attempt has succeeded without a response.
            self.changed = own.mod_revision;
            if own.value == value {
                return Ok(self.changed);
            }
        }
    }
}
