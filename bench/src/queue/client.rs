//! What the load needs of a server's queue.

use std::future::ready;
use std::net::SocketAddr;
use std::time::Duration;

use quoin_protocol::api::ClaimPrefixes;
use tokio::runtime::Runtime;

use crate::options::Options;
use crate::record::Failure;

/// The prefixes of a queue's keys.
#[derive(Debug)]
pub struct QueueKeys {
    /// The prefix of the items.
    pub items: Vec<u8>,
    /// The prefix of their marks.
    pub claims: Vec<u8>,
}

impl QueueKeys {
    /// Returns the keys of the queue that is named after the prefix of a load.
    pub fn of(options: &Options) -> QueueKeys {
        QueueKeys {
            items: format!("{}items/", options.prefix).into_bytes(),
            claims: format!("{}claims/", options.prefix).into_bytes(),
        }
    }

    /// Returns the prefixes for a request.
    pub fn prefixes(&self) -> ClaimPrefixes<'_> {
        ClaimPrefixes::new(&self.items, &self.claims)
    }

    /// Returns the key of an item's mark; an empty key, which the server refuses, for any other key.
    pub fn mark_of(&self, item: &[u8]) -> Vec<u8> {
        self.prefixes().mark_of(item).unwrap_or_default()
    }
}

/// An item that a consumer has claimed.
#[derive(Debug, Default)]
pub struct Claim {
    /// The value that was put.
    pub value: Vec<u8>,
    /// The key of the item, if the client needs it to complete the claim.
    pub key: Vec<u8>,
    /// The revision of the claim, likewise.
    pub revision: i64,
}

/// One producer or consumer, which makes one call at a time. It is not used again after an error.
pub trait QueueClient: Sized + 'static {
    /// Connects to a server; `number` differs between the clients of a run.
    fn open(
        runtime: &Runtime,
        options: &Options,
        server: SocketAddr,
        number: usize,
    ) -> Result<Self, Failure>;

    /// Adds items. Only a call with a single item is measured.
    fn put(&mut self, values: &[Vec<u8>]) -> impl Future<Output = Result<(), Failure>>;

    /// Prepares for claims that last for at most `_ttl` seconds from now.
    fn begin_consuming(&mut self, _ttl: i64) -> impl Future<Output = Result<(), Failure>> {
        ready(Ok(()))
    }

    /// Removes what [`QueueClient::begin_consuming`] has created.
    fn end_consuming(&mut self) -> impl Future<Output = Result<(), Failure>> {
        ready(Ok(()))
    }

    /// Completes the items in `done`, and tries once to claim up to `count` others. One of the two may be nothing.
    /// The result is empty if the queue is, or if another consumer was faster.
    fn complete_and_claim(
        &mut self,
        done: &[Claim],
        count: usize,
    ) -> impl Future<Output = Result<Vec<Claim>, Failure>>;

    /// Waits for an item for at most `wait`, and then tries once to claim up to `count`.
    fn wait_and_claim(
        &mut self,
        count: usize,
        wait: Duration,
    ) -> impl Future<Output = Result<Vec<Claim>, Failure>>;

    /// Returns the number of items in the queue, at a time when none is claimed.
    fn count_items(&mut self) -> impl Future<Output = Result<u64, Failure>>;
}
