//! The queue in `experimental/recipes` of etcd's Go client.
//!
//! A consumer reads the oldest item, and deletes it unless another one was faster. If there is no other item, it
//! watches for the next put, and tries to delete that. So a claim already completes its item, which is lost if the
//! consumer dies.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quoin_client::recipes::prefix_end;
use quoin_protocol::api::{EventKind, KeyValue, RangeRequest};
use tokio::runtime::Runtime;

use super::client::{Claim, QueueClient, QueueKeys};
use crate::grpc::{Client, Condition, Request, Stream, WatchOptions, response};
use crate::options::Options;
use crate::record::Failure;

/// A producer or consumer.
pub struct EtcdQueue {
    client: Client,
    /// The range of the items.
    prefix: Vec<u8>,
    end: Vec<u8>,
    /// The revision at which the last attempt has found no item for this consumer.
    empty_at: Option<i64>,
    /// The stream of its watches, once it has had one.
    watches: Option<Stream>,
}

impl QueueClient for EtcdQueue {
    fn open(
        runtime: &Runtime,
        options: &Options,
        server: SocketAddr,
        _number: usize,
    ) -> Result<EtcdQueue, Failure> {
        let prefix = QueueKeys::of(options).items;
        Ok(EtcdQueue {
            client: Client::open(runtime, &options.dialer, server)?,
            end: prefix_end(&prefix),
            prefix,
            empty_at: None,
            watches: None,
        })
    }

    /// Creates keys that are named after the time, and tries again if one exists.
    async fn put(&mut self, values: &[Vec<u8>]) -> Result<(), Failure> {
        loop {
            let now = SystemTime::UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .as_nanos();
            let times = now..now + values.len() as u128;
            let key_at = |time: u128| [&self.prefix[..], time.to_string().as_bytes()].concat();
            let keys = Vec::from_iter(times.map(key_at));
            let (mut conditions, mut puts) = (Vec::new(), Vec::new());
            for (key, value) in keys.iter().zip(values) {
                conditions.push(Condition::ModRevision { key, revision: 0 });
                puts.push(Request::put(key, value, 0));
            }
            let message = self
                .client
                .call(&Request::txn(&conditions, &puts, &[]))
                .await?;
            if response::has_succeeded(&message)? {
                return Ok(());
            }
        }
    }

    async fn complete_and_claim(
        &mut self,
        _done: &[Claim],
        count: usize,
    ) -> Result<Vec<Claim>, Failure> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let message = self
            .client
            .call(&Request::oldest(&self.prefix, &self.end))
            .await?;
        let range = response::Range::decode(&message)?;
        let taken = self.take(range.kvs.first().map(candidate)).await?;
        let revision = response::revision(&message)?;
        self.empty_at = (taken.is_empty() && !range.more).then_some(revision);
        Ok(taken)
    }

    async fn wait_and_claim(
        &mut self,
        count: usize,
        wait: Duration,
    ) -> Result<Vec<Claim>, Failure> {
        let Some(revision) = self.empty_at.take() else {
            return self.complete_and_claim(&[], count).await;
        };
        let item = self.watch_for_put(revision, wait).await?;
        self.take(item).await
    }

    async fn count_items(&mut self) -> Result<u64, Failure> {
        let count = Request::range(&RangeRequest {
            count_only: true,
            ..RangeRequest::new(&self.prefix, &self.end)
        });
        let message = self.client.call(&count).await?;
        let count = response::Range::decode(&message)?.count;
        Ok(count.cast_unsigned())
    }
}

impl EtcdQueue {
    /// Deletes an item; returns it unless another consumer was faster.
    async fn take(&self, item: Option<Claim>) -> Result<Vec<Claim>, Failure> {
        let Some(item) = item else {
            return Ok(Vec::new());
        };
        let delete = Request::delete(&item.key).only_if(&[Condition::ModRevision {
            key: &item.key,
            revision: item.revision,
        }]);
        let has_won = response::has_succeeded(&self.client.call(&delete).await?)?;
        Ok(Vec::from_iter(has_won.then_some(item)))
    }

    /// Returns the first item that is put at `revision` or later, if that happens within `wait`.
    async fn watch_for_put(
        &mut self,
        revision: i64,
        wait: Duration,
    ) -> Result<Option<Claim>, Failure> {
        let options = WatchOptions {
            start_revision: revision,
            ..WatchOptions::default()
        };
        let watch = Request::watch(&self.prefix, &self.end, options);
        let mut stream = match self.watches.take() {
            Some(mut stream) => {
                stream.send(&watch);
                stream
            }
            None => self.client.stream(&watch).await?,
        };
        // The last messages of the previous watch may come first.
        let id = loop {
            let message = receive(&mut stream).await?;
            let decoded = response::Watch::decode(&message)?;
            match decoded.cancel_reason {
                _ if !decoded.created => {}
                Some(reason) => return Err(format!("a watch was refused: {reason}").into()),
                None => break decoded.watch_id,
            }
        };
        let found = tokio::time::timeout(wait, first_put(&mut stream, id)).await;
        stream.send(&Request::cancel_watch(id));
        self.watches = Some(stream);
        found.ok().transpose()
    }
}

/// Returns an item that a consumer has yet to take, with the revision of its put.
fn candidate(kv: &KeyValue<'_>) -> Claim {
    Claim {
        value: kv.value.to_vec(),
        key: kv.key.to_vec(),
        revision: kv.mod_revision,
    }
}

async fn receive(stream: &mut Stream) -> Result<Bytes, Failure> {
    Ok(stream
        .receive()
        .await?
        .ok_or("the server ended a watch stream")?)
}

async fn first_put(stream: &mut Stream, id: i64) -> Result<Claim, Failure> {
    loop {
        let message = receive(stream).await?;
        let decoded = response::Watch::decode(&message)?;
        let put = decoded
            .events
            .iter()
            .find(|event| event.kind == EventKind::Put);
        if let Some(put) = put.filter(|_| decoded.watch_id == id) {
            return Ok(candidate(&put.kv));
        }
    }
}
