//! The reliable queue of Redis' manual: `LMOVE` moves an item to the consumer's own list, and `LREM` completes it.
//!
//! The commands that complete items and claim the next are one pipeline, so they take one round trip, as on quoin.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::runtime::Runtime;

use super::client::{Claim, QueueClient, QueueKeys};
use crate::driver::tasks::within;
use crate::options::Options;
use crate::record::Failure;
use crate::redis_connection::RedisConnection;
use crate::workload::decimal;

/// A producer or consumer.
pub struct RedisQueue {
    connection: RedisConnection,
    /// The list of all waiting items.
    items: Vec<u8>,
    /// The list of the items that this consumer has claimed.
    claims: Vec<u8>,
}

impl QueueClient for RedisQueue {
    fn open(
        runtime: &Runtime,
        options: &Options,
        server: SocketAddr,
        number: usize,
    ) -> Result<RedisQueue, Failure> {
        let opening = RedisConnection::open(&options.dialer, server);
        let QueueKeys { items, mut claims } = QueueKeys::of(options);
        claims.extend(number.to_string().bytes());
        Ok(RedisQueue {
            connection: runtime.block_on(within(options.silence_max(), opening))?,
            items,
            claims,
        })
    }

    async fn put(&mut self, values: &[Vec<u8>]) -> Result<(), Failure> {
        let mut words: Vec<&[u8]> = vec![b"RPUSH", &self.items];
        words.extend(values.iter().map(Vec::as_slice));
        self.connection.call(&words).await.map(drop)
    }

    async fn complete_and_claim(
        &mut self,
        done: &[Claim],
        count: usize,
    ) -> Result<Vec<Claim>, Failure> {
        for claim in done {
            self.connection
                .queue(&[b"LREM", &self.claims, b"1", &claim.value]);
        }
        for _ in 0..count {
            self.connection
                .queue(&[b"LMOVE", &self.items, &self.claims, b"LEFT", b"RIGHT"]);
        }
        let mut replies = self.connection.send().await?.into_iter();
        for removed in replies.by_ref().take(done.len()) {
            if decimal(removed.as_deref())? != 1 {
                return Err("a claim was lost".into());
            }
        }
        Ok(replies.flatten().map(claim_of).collect())
    }

    /// No command waits for several items, so this claims one.
    async fn wait_and_claim(
        &mut self,
        _count: usize,
        wait: Duration,
    ) -> Result<Vec<Claim>, Failure> {
        let seconds = format!("{:.3}", wait.as_secs_f64()).into_bytes();
        let words: [&[u8]; 6] = [
            b"BLMOVE",
            &self.items,
            &self.claims,
            b"LEFT",
            b"RIGHT",
            &seconds,
        ];
        let moved = self.connection.call(&words).await?;
        Ok(Vec::from_iter(moved.map(claim_of)))
    }

    async fn count_items(&mut self) -> Result<u64, Failure> {
        let length = self.connection.call(&[b"LLEN", &self.items]).await?;
        Ok(decimal(length.as_deref())?)
    }
}

fn claim_of(value: Vec<u8>) -> Claim {
    Claim {
        value,
        ..Claim::default()
    }
}
