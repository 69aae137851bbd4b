//! The requests of the recipe `Queue`, over the native protocol.

use std::net::SocketAddr;
use std::time::Duration;

use quoin_client::recipes::prefix_end;
use quoin_protocol::api::{
    AppendRequest, ClaimAction, ClaimRequest, ClaimWaitRequest, Compare, CompareTarget,
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, Request, RequestOp,
    Response, TxnRequest,
};
use tokio::runtime::Runtime;

use super::client::{Claim, QueueClient, QueueKeys};
use super::native::NativeClient;
use crate::driver::tasks::within;
use crate::options::Options;
use crate::record::Failure;

/// What follows `items/` in the key of an item with the recipe's default priority.
const DEFAULT_PRIORITY: &[u8] = b"32768/";

const WRONG_REPLY: &str = "the response does not belong to the request";

/// A producer or consumer.
pub struct QuoinQueue {
    client: NativeClient,
    keys: QueueKeys,
    /// The lease of its marks.
    lease: i64,
}

impl QueueClient for QuoinQueue {
    fn open(
        runtime: &Runtime,
        options: &Options,
        server: SocketAddr,
        _number: usize,
    ) -> Result<QuoinQueue, Failure> {
        let opening = within(options.silence_max(), NativeClient::open(options, server));
        Ok(QuoinQueue {
            client: runtime.block_on(opening)?,
            keys: QueueKeys::of(options),
            lease: 0,
        })
    }

    async fn put(&mut self, values: &[Vec<u8>]) -> Result<(), Failure> {
        let prefix = [&self.keys.items[..], DEFAULT_PRIORITY].concat();
        if let [value] = values {
            let append = Request::Append(AppendRequest::new(&prefix, value));
            return self.client.request(&append).await.map(drop);
        }
        // The appends of one transaction need different suffixes.
        let suffixes = Vec::from_iter((0..values.len()).map(|at| format!("{at:02}")));
        let mut txn = TxnRequest::default();
        for (value, suffix) in values.iter().zip(&suffixes) {
            let append = AppendRequest::new(&prefix, value).with_suffix(suffix.as_bytes());
            txn.success.push(RequestOp::Append(append));
        }
        let request = Request::Txn(txn);
        self.client.request(&request).await.map(drop)
    }

    async fn begin_consuming(&mut self, ttl: i64) -> Result<(), Failure> {
        let grant = Request::LeaseGrant(LeaseGrantRequest { ttl, id: 0 });
        let (Response::LeaseGrant(granted), _) = self.client.request(&grant).await? else {
            return Err(WRONG_REPLY.into());
        };
        self.lease = granted.id;
        Ok(())
    }

    async fn end_consuming(&mut self) -> Result<(), Failure> {
        let revoke = Request::LeaseRevoke(LeaseRevokeRequest { id: self.lease });
        self.client.request(&revoke).await.map(drop)
    }

    async fn complete_and_claim(
        &mut self,
        done: &[Claim],
        count: usize,
    ) -> Result<Vec<Claim>, Failure> {
        let action = ClaimAction::Mark { lease: self.lease };
        let claim = ClaimRequest::new(self.keys.prefixes(), count as u32, action);
        let marks = Vec::from_iter(done.iter().map(|item| self.keys.mark_of(&item.key)));
        let request = if done.is_empty() {
            Request::Claim(claim)
        } else {
            let mut txn = completion(done, &marks);
            txn.success
                .extend((count > 0).then_some(RequestOp::Claim(claim)));
            Request::Txn(txn)
        };
        let (response, revision) = self.client.request(&request).await?;
        let last = match response {
            Response::Txn(txn) if !txn.succeeded => return Err("a claim was lost".into()),
            Response::Txn(_) if count == 0 => return Ok(Vec::new()),
            Response::Txn(mut txn) => txn.responses.pop(),
            other => Some(other),
        };
        let Some(Response::Claim(claimed)) = last else {
            return Err(WRONG_REPLY.into());
        };
        let claims = claimed.kvs.into_iter().map(|kv| Claim {
            value: kv.value,
            key: kv.key,
            revision,
        });
        Ok(claims.collect())
    }

    async fn wait_and_claim(
        &mut self,
        count: usize,
        wait: Duration,
    ) -> Result<Vec<Claim>, Failure> {
        let wait = ClaimWaitRequest::new(self.keys.prefixes(), wait.as_millis() as u32);
        let (response, _) = self.client.request(&Request::ClaimWait(wait)).await?;
        match response {
            Response::ClaimWait(waited) if waited.ready => {
                self.complete_and_claim(&[], count).await
            }
            Response::ClaimWait(_) => Ok(Vec::new()),
            _ => Err(WRONG_REPLY.into()),
        }
    }

    async fn count_items(&mut self) -> Result<u64, Failure> {
        let end = prefix_end(&self.keys.items);
        let count = Request::Range(RangeRequest {
            count_only: true,
            ..RangeRequest::new(&self.keys.items, &end)
        });
        let (Response::Range(range), _) = self.client.request(&count).await? else {
            return Err(WRONG_REPLY.into());
        };
        Ok(range.count.cast_unsigned())
    }
}

/// Returns the transaction that deletes items and their marks, if all marks are still those of the claims.
fn completion<'a>(done: &'a [Claim], marks: &'a [Vec<u8>]) -> TxnRequest<'a> {
    let mut txn = TxnRequest::default();
    for (claim, mark) in done.iter().zip(marks) {
        txn.compare
            .push(Compare::equal(mark, CompareTarget::Create(claim.revision)));
        for key in [&claim.key, mark] {
            txn.success
                .push(RequestOp::DeleteRange(DeleteRangeRequest::new(key, b"")));
        }
    }
    txn
}
