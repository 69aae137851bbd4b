//! The requests with which the recipe `Queue` of release 0.10.0 claims and completes an item, and its pauses.
//!
//! A consumer reads the first item without a mark, and puts the mark unless another one was faster. Each of its
//! transactions also changes its receipt. The renewals of its lease, and the watch of its receipt, are left out.

use std::net::SocketAddr;
use std::time::Duration;

use quoin_bench::driver::client_failure;
use quoin_bench::keys::Rng;
use quoin_bench::options::Options;
use quoin_bench::queue::{Claim, QueueClient, QueueKeys};
use quoin_bench::record::Failure;
use quoin_client::recipes::prefix_end;
use quoin_client::{Client, ClientResponse};
use quoin_protocol::api::{
    Compare, CompareTarget, DeleteRangeRequest, OwnedKeyValue, PutRequest, RangeRequest,
    RangeResponse, RequestOp, TxnRequest,
};
use tokio::runtime::Runtime;

/// The pairs of each read after the first.
const PAGE: i64 = 32;

/// The limits of the pause after conflicts.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(100);

/// A producer or consumer.
pub struct OldQueue {
    client: Client,
    keys: QueueKeys,
    number: usize,
    /// The number of its puts, or of its transactions.
    writes: u64,
    lease: i64,
    receipt: Vec<u8>,
    /// The revision that has last changed the receipt.
    receipt_revision: i64,
    /// The attempts to claim that have lost in a row.
    conflicts: u32,
    random: Rng,
}

impl QueueClient for OldQueue {
    fn open(
        runtime: &Runtime,
        options: &Options,
        server: SocketAddr,
        number: usize,
    ) -> Result<OldQueue, Failure> {
        let _entered = runtime.enter();
        Ok(OldQueue {
            client: options.client(server),
            keys: QueueKeys::of(options),
            number,
            writes: 0,
            lease: 0,
            receipt: format!("{}receipts/{number:x}", options.prefix).into_bytes(),
            receipt_revision: 0,
            conflicts: 0,
            random: Rng::new(number as u64),
        })
    }

    /// Only fills the queue, with keys of the recipe's shape.
    async fn put(&mut self, values: &[Vec<u8>]) -> Result<(), Failure> {
        let keys = Vec::from_iter(values.iter().map(|_| {
            self.writes += 1;
            let rest = format!("32768/{:016x}/{:016x}-{:x}", 1, self.writes, self.number);
            [&self.keys.items[..], rest.as_bytes()].concat()
        }));
        let puts = keys
            .iter()
            .zip(values)
            .map(|(key, value)| put(key, value, 0));
        let txn = TxnRequest {
            success: puts.collect(),
            ..TxnRequest::default()
        };
        self.client.txn(txn).await.map(drop).map_err(client_failure)
    }

    async fn begin_consuming(&mut self, ttl: i64) -> Result<(), Failure> {
        self.lease = self
            .client
            .lease_grant(ttl)
            .await
            .map_err(client_failure)?
            .body
            .id;
        let created = self
            .client
            .put_with_lease(&self.receipt, "", self.lease)
            .await;
        self.receipt_revision = created.map_err(client_failure)?.header.revision;
        Ok(())
    }

    async fn end_consuming(&mut self) -> Result<(), Failure> {
        let revoked = self.client.lease_revoke(self.lease).await;
        revoked.map(drop).map_err(client_failure)
    }

    async fn complete_and_claim(
        &mut self,
        done: &[Claim],
        count: usize,
    ) -> Result<Vec<Claim>, Failure> {
        for claim in done {
            self.complete(claim).await?;
        }
        if count == 0 {
            return Ok(Vec::new());
        }
        Ok(Vec::from_iter(self.try_claim().await?))
    }

    async fn wait_and_claim(&mut self, _: usize, _: Duration) -> Result<Vec<Claim>, Failure> {
        Err("the queue of 0.10.0 is measured only when it is full".into())
    }

    async fn count_items(&mut self) -> Result<u64, Failure> {
        let end = prefix_end(&self.keys.items);
        let first = self.range(&self.keys.items, &end, 1, 0).await?;
        Ok(first.body.count.cast_unsigned())
    }
}

impl OldQueue {
    async fn try_claim(&mut self) -> Result<Option<Claim>, Failure> {
        let Some(item) = self.first_unclaimed().await? else {
            return Ok(None);
        };
        let mark = self.keys.mark_of(&item.key);
        let txn = TxnRequest {
            compare: vec![
                Compare::equal(&mark, CompareTarget::Mod(0)),
                Compare::equal(&item.key, CompareTarget::Mod(item.mod_revision)),
            ],
            success: vec![put(&mark, b"", self.lease)],
            failure: Vec::new(),
        };
        if !self.commit(txn).await? {
            self.pause_after_conflict().await;
            return Ok(None);
        }
        self.conflicts = 0;
        Ok(Some(Claim {
            value: item.value,
            key: item.key,
            revision: self.receipt_revision,
        }))
    }

    /// The first repetition is immediate. Then the longest pause doubles, and half of it is random.
    async fn pause_after_conflict(&mut self) {
        self.conflicts += 1;
        if let Some(doublings) = self.conflicts.checked_sub(2) {
            let longest = BACKOFF_MIN * 2_u32.pow(doublings.min(4));
            let pause = longest.mul_f64(0.5 + self.random.unit() / 2.0);
            tokio::time::sleep(pause.min(BACKOFF_MAX)).await;
        }
    }

    async fn complete(&mut self, claim: &Claim) -> Result<(), Failure> {
        let mark = self.keys.mark_of(&claim.key);
        let txn = TxnRequest {
            compare: vec![Compare::equal(&mark, CompareTarget::Create(claim.revision))],
            success: vec![delete(&mark), delete(&claim.key)],
            failure: vec![get(&mark)],
        };
        if self.commit(txn).await? {
            Ok(())
        } else {
            Err("a claim was lost".into())
        }
    }

    /// Sends a transaction together with the receipt; returns whether it has succeeded.
    async fn commit(&mut self, own: TxnRequest<'_>) -> Result<bool, Failure> {
        self.writes += 1;
        let number = self.writes.to_string();
        let unchanged = CompareTarget::Mod(self.receipt_revision);
        let txn = TxnRequest {
            compare: [vec![Compare::equal(&self.receipt, unchanged)], own.compare].concat(),
            success: [
                vec![put(&self.receipt, number.as_bytes(), self.lease)],
                own.success,
            ]
            .concat(),
            failure: [vec![get(&self.receipt)], own.failure].concat(),
        };
        let response = self.client.txn(txn).await.map_err(client_failure)?;
        if response.body.succeeded {
            self.receipt_revision = response.header.revision;
        }
        Ok(response.body.succeeded)
    }

    /// Reads pages of items and of their marks, all at the revision of the first.
    async fn first_unclaimed(&self) -> Result<Option<OwnedKeyValue>, Failure> {
        let end = prefix_end(&self.keys.items);
        let (mut from, mut limit, mut revision) = (self.keys.items.clone(), 1, 0);
        loop {
            let page = self.range(&from, &end, limit, revision).await?;
            if revision == 0 {
                revision = page.header.revision;
            }
            let items = page.body.kvs;
            let (Some(first), Some(last)) = (items.first(), items.last()) else {
                return Ok(None);
            };
            from = [&last.key[..], &[0]].concat();
            let (begin, after) = (self.keys.mark_of(&first.key), self.keys.mark_of(&from));
            let marks = self.range(&begin, &after, limit, revision).await?.body.kvs;
            let free = items.into_iter().find(|item| {
                let mark = self.keys.mark_of(&item.key);
                marks.iter().all(|kv| kv.key != mark)
            });
            if free.is_some() {
                return Ok(free);
            }
            limit = PAGE;
        }
    }

    async fn range(
        &self,
        key: &[u8],
        range_end: &[u8],
        limit: i64,
        revision: i64,
    ) -> Result<ClientResponse<RangeResponse>, Failure> {
        let range = RangeRequest {
            limit,
            revision,
            ..RangeRequest::new(key, range_end)
        };
        self.client.range(range).await.map_err(client_failure)
    }
}

fn get(key: &[u8]) -> RequestOp<'_> {
    RequestOp::Range(RangeRequest::new(key, b""))
}

fn put<'a>(key: &'a [u8], value: &'a [u8], lease: i64) -> RequestOp<'a> {
    RequestOp::Put(PutRequest {
        lease,
        ..PutRequest::new(key, value)
    })
}

fn delete(key: &[u8]) -> RequestOp<'_> {
    RequestOp::DeleteRange(DeleteRangeRequest::new(key, b""))
}
