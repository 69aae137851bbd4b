//! A queue with any number of producers and consumers.

mod claim;
mod store;

use super::error::RecipeError;
use super::session::Session;
use super::transactor::Transaction;
use crate::{Client, ClientError};
pub use claim::Claim;
use claim::MonitorStarter;
use quoin_protocol::api::Error;
use store::Store;

/// A queue by name. Within a priority, items are delivered in the order of their `put` calls,
/// whatever happens to connections and servers; items of overlapping calls may be delivered in
/// either order.
///
/// A consumer can *take* or *claim* an item:
/// - [`Queue::take`] deletes the item: it is delivered at most once, and is lost if the consumer
///   dies.
/// - [`Queue::claim`] reserves the item until [`Queue::done`] or [`Queue::release`]. If the
///   consumer dies or is away for longer than its lease, the item is delivered again to another
///   consumer, before later items. So it is delivered at least once. To process an item exactly
///   once, with effects in the store, use [`Queue::done_with`].
///
/// Consumers wait for items at the server, which wakes one of them for each item. A consumer that
/// arrives while an item is available may get it, even if others are waiting.
///
/// A put or a completion fails with [`ClientError::OutcomeUnknown`] if its reply is lost, and so is the lease or
/// the client's session. It has then taken effect at most once.
///
/// The servers need cluster version 8. Before that, puts and claims have no effect, and fail with
/// [`ClusterVersionTooLow`](Error::ClusterVersionTooLow).
#[derive(Debug)]
pub struct Queue {
    store: Store,
    monitors: MonitorStarter,
}

/// The priority that [`Queue::put`] uses.
const DEFAULT_PRIORITY: u16 = 0x8000;

impl Queue {
    /// Opens the queue of that name for one producer or consumer. The handle has a lease of `ttl`
    /// seconds, on which its claims depend. Once that is lost, every call fails; open another handle.
    pub async fn open(
        client: &Client,
        name: impl AsRef<[u8]>,
        ttl: i64,
    ) -> Result<Queue, RecipeError> {
        let session = Session::open(client, ttl).await?;
        Ok(Queue {
            store: Store::new(session, name.as_ref()),
            monitors: MonitorStarter::spawn(client.clone()),
        })
    }

    /// Adds an item; returns the revision at which it was added.
    pub async fn put(&mut self, value: impl AsRef<[u8]>) -> Result<i64, RecipeError> {
        self.put_with_priority(DEFAULT_PRIORITY, value).await
    }

    /// Adds an item with a priority. Smaller priorities are delivered first; [`Queue::put`] uses
    /// 32,768.
    pub async fn put_with_priority(
        &mut self,
        priority: u16,
        value: impl AsRef<[u8]>,
    ) -> Result<i64, RecipeError> {
        self.store.append(priority, value.as_ref()).await
    }

    /// Takes the next item; `None` if the queue is empty.
    ///
    /// This also works while the NOSPACE alarm is raised. It then deletes the item with a single request, so a
    /// failover can lose the item together with the reply; the error is [`ClientError::OutcomeUnknown`].
    pub async fn try_take(&mut self) -> Result<Option<Vec<u8>>, RecipeError> {
        loop {
            // A claim that deletes would lose its item together with its result, and no client knows in advance
            // whether a result will be kept.
            let marked = self.store.mark(1).await;
            // A full store refuses marks, and taking items is the way to free its space.
            if let Err(RecipeError::Client(ClientError::Refused(Error::NoSpace))) = marked {
                return self.store.delete_next().await;
            }
            let Some(claim) = marked?.pop() else {
                return Ok(None);
            };
            let claims = std::slice::from_ref(&claim);
            match self.store.complete(claims).await {
                Ok(_) => {
                    self.store.keep(claims);
                    return Ok(Some(claim.item.value));
                }
                Err(RecipeError::Removed) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Like [`Queue::try_take`], but waits for an item if the queue is empty. If the future is dropped, an
    /// item may have been taken, or stay claimed as after [`Queue::claim`].
    pub async fn take(&mut self) -> Result<Vec<u8>, RecipeError> {
        loop {
            self.store.wait_if_empty().await?;
            if let Some(value) = self.try_take().await? {
                return Ok(value);
            }
        }
    }

    /// Claims the next unclaimed item; `None` if there is none.
    pub async fn try_claim(&mut self) -> Result<Option<Claim>, RecipeError> {
        Ok(self.try_claim_many(1).await?.pop())
    }

    /// Claims the next unclaimed item, and waits for one if there is none.
    ///
    /// If the future is dropped, an item may stay claimed until this handle claims or takes again. If the
    /// client has several [connections](crate::ClientOptions::connections), it may stay so until the handle is
    /// closed.
    pub async fn claim(&mut self) -> Result<Claim, RecipeError> {
        Ok(self.claim_many(1).await?.swap_remove(0))
    }

    /// Claims up to `count` items with one request, and returns them in their order. There are fewer if the
    /// queue has no more, or if they would exceed 256 KiB. A `count` of 0 is refused.
    pub async fn try_claim_many(&mut self, count: usize) -> Result<Vec<Claim>, RecipeError> {
        let claims = self.store.mark(count).await?;
        Ok(self.hand_out(claims))
    }

    /// Like [`Queue::try_claim_many`], but waits for at least one item, as [`Queue::claim`] does.
    pub async fn claim_many(&mut self, count: usize) -> Result<Vec<Claim>, RecipeError> {
        loop {
            self.store.wait_if_empty().await?;
            let claims = self.try_claim_many(count).await?;
            if !claims.is_empty() {
                return Ok(claims);
            }
        }
    }

    fn hand_out(&mut self, claims: Vec<Claim>) -> Vec<Claim> {
        self.store.keep(&claims);
        self.monitors.add(&claims);
        claims
    }

    /// Completes a claimed item, so that it is never delivered again; returns the revision. If the
    /// claim was lost, the error is [`RecipeError::Lost`] or [`RecipeError::Removed`].
    pub async fn done(&mut self, claim: &Claim) -> Result<i64, RecipeError> {
        self.store.complete(std::slice::from_ref(claim)).await
    }

    /// Completes claimed items, with one request for every 63 of them. If a claim was lost, the others are
    /// completed nevertheless, and the error is that of [`Queue::done`].
    ///
    /// After any other error, or if the future is dropped, items may stay claimed; call this again with the same
    /// claims. Those that the first call has completed then count as lost.
    pub async fn complete_many(&mut self, claims: &[Claim]) -> Result<(), RecipeError> {
        self.store.complete_all(claims).await
    }

    /// Does [`Queue::complete_many`] and then [`Queue::try_claim_many`], with one request for up to 63
    /// `claims`. It does not wait, so the result may be empty.
    ///
    /// An error is that of the completion, and no item is claimed then. If only the new claim is refused, as in
    /// a full store, the result is empty; a call that completes nothing returns that error.
    ///
    /// If the future is dropped, call either method again with the same claims. New items may stay claimed as
    /// after [`Queue::claim`].
    pub async fn complete_and_claim(
        &mut self,
        claims: &[Claim],
        count: usize,
    ) -> Result<Vec<Claim>, RecipeError> {
        if claims.is_empty() {
            return self.try_claim_many(count).await;
        }
        let marked = self.store.complete_and_mark(claims, count).await?;
        match marked {
            Some(next) => Ok(self.hand_out(next)),
            None => Ok(self.try_claim_many(count).await.unwrap_or_default()),
        }
    }

    /// Completes a claimed item in one transaction with the results of its processing, see
    /// [`Transactor::transact`](super::Transactor::transact). However many consumers have claimed the item,
    /// at most one of their transactions takes effect.
    pub async fn done_with<T, E, F>(
        &mut self,
        claim: &Claim,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<(T, i64), E>
    where
        E: From<RecipeError>,
        F: Future<Output = Result<(T, Transaction), E>>,
    {
        let (client, mut attempts) = (self.store.session.client(), 0);
        loop {
            let (made, mut transaction) =
                Transaction::prepare(client, &mut attempts, &mut body).await?;
            transaction.while_held(&claim.mark.key, claim.fence());
            transaction.delete(&claim.mark.key);
            transaction.delete(&claim.item.key);
            let committed = self.store.commit(transaction.request()).await?;
            if committed.response.body.succeeded {
                return Ok((made, committed.response.header.revision));
            }
            let loss = committed.loss();
            if !transaction.has_its_fences(committed.response.body.responses)? {
                return Err(loss.into());
            }
        }
    }

    /// Gives a claimed item back to the queue. After an error, or if the future is dropped, the item may stay
    /// claimed until this handle is closed.
    pub async fn release(&mut self, claim: Claim) -> Result<(), RecipeError> {
        if !self.store.release(&claim.mark.key, claim.fence()).await? {
            return Err(RecipeError::Removed);
        }
        Ok(())
    }

    /// Closes this handle. The items stay in the queue, and those that it claimed are delivered
    /// again.
    pub async fn close(self) -> Result<(), ClientError> {
        self.store.session.close().await
    }
}
