//! A barrier at which several parties start together and finish together.

use super::error::RecipeError;
use super::key_monitor::KeyMonitor;
use super::key_watcher::{changed, deleted, wait_for};
use super::requests::{get, pairs, prefix_end, put};
use super::retry::retry_for;
use super::wait_queue::QueuePosition;
use crate::{Client, ClientError, LeaseLost};
use quoin_protocol::api::{
    Compare, CompareTarget, DeleteRangeRequest, OwnedKeyValue, RangeRequest, RequestOp, SortOrder,
    SortTarget, TxnRequest,
};

/// A double barrier for a number of parties. Each waits until all have entered, and later until all
/// have left. This is one *round*; any number of rounds can follow each other.
///
/// A party that dies before the round begins does not count as entered; one that dies later counts
/// as having left. Every party that has entered when a round begins takes part in it, even if there
/// are more than required; a party that enters later waits for the next round.
#[derive(Debug, Clone)]
pub struct DoubleBarrier {
    client: Client,
    name: Vec<u8>,
    parties: u32,
    ttl: i64,
}

/// Represents a party that takes part in a round. The party leaves the round with
/// [`DoubleBarrierGuard::leave`], when this value is dropped, or when its lease or its key is lost.
#[derive(Debug)]
#[must_use = "the other parties wait until this one has left"]
pub struct DoubleBarrierGuard {
    position: QueuePosition,
    monitor: KeyMonitor,
    ready: Vec<u8>,
    /// The revision at which the round began; the parties that entered before it take part.
    begun: i64,
}

/// The state of the barrier as a party that has entered sees it.
struct BarrierState {
    ready: Option<OwnedKeyValue>,
    /// The number of parties that have entered, counted up to the number required.
    entered: usize,
    revision: i64,
}

impl DoubleBarrier {
    /// Creates the handle of a barrier by name. Each party has a lease of `ttl` seconds.
    pub fn new(client: &Client, name: impl AsRef<[u8]>, parties: u32, ttl: i64) -> DoubleBarrier {
        DoubleBarrier {
            client: client.clone(),
            name: name.as_ref().to_vec(),
            parties: parties.max(1),
            ttl,
        }
    }

    /// Enters, and waits until all parties have entered. Dropping the future withdraws the party.
    pub async fn enter(&self) -> Result<DoubleBarrierGuard, RecipeError> {
        let parties = [&self.name[..], b"/parties"].concat();
        let ready = [&self.name[..], b"/ready"].concat();
        let position = QueuePosition::join(&self.client, &parties, b"", self.ttl).await?;
        let monitor = position.monitor();
        loop {
            let state = monitor.while_held(self.look(&position, &ready)).await?;
            let from = state.revision + 1;
            match state.ready.map(|kv| kv.create_revision) {
                Some(begun) if begun > position.create_revision => {
                    return Ok(DoubleBarrierGuard {
                        position,
                        monitor,
                        ready,
                        begun,
                    });
                }
                // The round began before this party entered: wait until all parties of that round
                // have left.
                Some(begun) => {
                    let end = end(&self.client, &position.key_prefix, &ready, begun);
                    monitor.while_held(end).await?;
                }
                None if state.entered >= self.parties as usize => {
                    let begin = || async {
                        self.client
                            .txn(TxnRequest {
                                compare: vec![
                                    Compare::equal(&ready, CompareTarget::Create(0)),
                                    position.held(),
                                ],
                                success: vec![put(&ready, b"", 0)],
                                failure: Vec::new(),
                            })
                            .await
                    };
                    position.session.retry(begin).await?;
                }
                None => {
                    let begun = wait_for(&self.client, changed(&ready, &[], from));
                    monitor.while_held(begun).await?;
                }
            }
        }
    }

    async fn look(
        &self,
        position: &QueuePosition,
        ready: &[u8],
    ) -> Result<BarrierState, RecipeError> {
        let all = prefix_end(&position.key_prefix);
        let look = || async {
            let entered = RangeRequest {
                key: &position.key_prefix,
                range_end: &all,
                limit: i64::from(self.parties),
                keys_only: true,
                ..RangeRequest::default()
            };
            let look = TxnRequest {
                compare: vec![position.held()],
                success: vec![get(ready), RequestOp::Range(entered)],
                failure: Vec::new(),
            };
            let response = self.client.txn(look).await?;
            if !response.body.succeeded {
                return Ok(None);
            }
            let mut responses = response.body.responses.into_iter();
            Ok(Some(BarrierState {
                ready: pairs(responses.next())?.pop(),
                entered: pairs(responses.next())?.len(),
                revision: response.header.revision,
            }))
        };
        let state = position.session.retry(look).await?;
        state.ok_or(RecipeError::Removed)
    }
}

/// Waits until all parties of the round that began at revision `begun` have left, then ends the
/// round unless another party has already done so.
async fn end(
    client: &Client,
    key_prefix: &[u8],
    ready: &[u8],
    begun: i64,
) -> Result<(), RecipeError> {
    let all = prefix_end(key_prefix);
    loop {
        let left = || async {
            let left = RangeRequest {
                key: key_prefix,
                range_end: &all,
                limit: 1,
                sort_order: SortOrder::Descend,
                sort_target: SortTarget::Create,
                max_create_revision: begun - 1,
                keys_only: true,
                ..RangeRequest::default()
            };
            client.range(left).await
        };
        let mut left = retry_for(client.deadline(), left).await?;
        match left.body.kvs.pop() {
            Some(party) => {
                let from = left.header.revision + 1;
                wait_for(client, deleted(&party.key, &[], from)).await?;
            }
            None => {
                // If the next round has begun, the key has another create revision and is kept.
                let over = || async {
                    let delete = DeleteRangeRequest::new(ready, b"");
                    client
                        .txn(TxnRequest {
                            compare: vec![Compare::equal(ready, CompareTarget::Create(begun))],
                            success: vec![RequestOp::DeleteRange(delete)],
                            failure: Vec::new(),
                        })
                        .await
                };
                retry_for(client.deadline(), over).await?;
                return Ok(());
            }
        }
    }
}

impl DoubleBarrierGuard {
    /// Returns the revision at which the round began; it is the same for all parties.
    pub fn round(&self) -> i64 {
        self.begun
    }

    /// Returns why this party has lost its place in the round, or `None` if no loss has been detected.
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        self.monitor.loss_reason()
    }

    /// Waits until this party has lost its place, because its lease may have ended or its key was deleted.
    /// The others then no longer wait for it.
    pub async fn lost(&self) -> LeaseLost {
        self.monitor.lost().await
    }

    /// Leaves, and waits until all parties have left.
    pub async fn leave(self) -> Result<(), RecipeError> {
        drop(self.monitor);
        let client = self.position.session.client().clone();
        let key_prefix = self.position.key_prefix;
        let closed: Result<(), ClientError> = self.position.session.close().await;
        closed?;
        end(&client, &key_prefix, &self.ready, self.begun).await
    }
}
