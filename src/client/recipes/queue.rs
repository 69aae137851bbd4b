//! A queue with any number of producers and consumers.

use std::future::ready;

use super::error::RecipeError;
use super::key_monitor::KeyMonitor;
use super::key_watcher::{deleted, put, wait_for};
use super::lock::Lock;
use super::requests::prefix_end;
use super::retry::retry_for;
use super::transactor::{Transaction, Transactor};
use crate::{Client, ClientError, LeaseLost};
use quoin_protocol::api::OwnedKeyValue;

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
/// If several consumers wait for items, only the first of them watches the queue; the others wait
/// until it is their turn. A consumer that arrives while an item is available gets it at once, even
/// if others are waiting.
#[derive(Debug)]
pub struct Queue {
    transactor: Transactor,
    items: Vec<u8>,
    claims: Vec<u8>,
    wait_queue: Lock,
    put: u64,
}

/// An item claimed from a queue. Dropping this does not give the item back.
#[derive(Debug)]
#[must_use = "the item is delivered again only after `release`, or when the queue handle is closed"]
pub struct Claim {
    delivery: Delivery,
    monitor: KeyMonitor,
}

/// An item that was taken or claimed.
#[derive(Debug)]
struct Delivery {
    value: Vec<u8>,
    item: Vec<u8>,
    /// The key of the item's claim.
    key: Vec<u8>,
    fence: i64,
}

impl Claim {
    /// The value of the item.
    pub fn value(&self) -> &[u8] {
        &self.delivery.value
    }

    /// Returns the fence, which grows from claim to claim. If two consumers work on the same item
    /// because the first lost its claim, the second has the larger fence.
    pub fn fence(&self) -> i64 {
        self.delivery.fence
    }

    /// Returns why the claim was lost, or `None` if no loss has been detected. Sends no request.
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        self.monitor.loss_reason()
    }

    /// Waits until the claim is lost, because the lease of its queue handle may have ended or its key was
    /// deleted, as [`Queue::done`] also does. Another consumer may then get the item.
    pub async fn lost(&self) -> LeaseLost {
        self.monitor.lost().await
    }
}

/// How an item leaves the queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ConsumeMode {
    Take,
    Claim,
}

/// The priority that [`Queue::put`] uses.
const DEFAULT_PRIORITY: u16 = 0x8000;

impl Queue {
    /// Opens the queue of that name for one producer or consumer. The handle uses leases of `ttl`
    /// seconds, for the receipt of its [`Transactor`] and for its place among the waiting
    /// consumers.
    pub async fn open(
        client: &Client,
        name: impl AsRef<[u8]>,
        ttl: i64,
    ) -> Result<Queue, RecipeError> {
        let name = name.as_ref();
        let receipts = [name, b"/receipts"].concat();
        Ok(Queue {
            transactor: Transactor::open(client, receipts, ttl).await?,
            items: [name, b"/items/"].concat(),
            claims: [name, b"/claims/"].concat(),
            wait_queue: Lock::new(client, [name, b"/line"].concat(), ttl),
            put: 0,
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
        self.put += 1;
        let client = self.transactor.session().client().clone();
        // The item's key contains the current revision. An item whose `put` ended before this call
        // has an earlier revision in its key, and therefore comes first within its priority.
        let read = retry_for(client.deadline(), || client.get(&self.items)).await?;
        let now = read.header.revision;
        let lease = self.transactor.session().lease();
        let put = self.put;
        let order = format!("{priority:05}/{now:016x}/{put:016x}-{lease:x}");
        let key = [&self.items[..], order.as_bytes()].concat();
        let put = |mut transaction: Transaction| {
            transaction.put(&key, &value);
            ready(Ok::<_, RecipeError>(((), transaction)))
        };
        Ok(self.transactor.transact(put).await?.1)
    }

    /// Takes the next item; `None` if the queue is empty.
    pub async fn try_take(&mut self) -> Result<Option<Vec<u8>>, RecipeError> {
        let next = self.try_next(ConsumeMode::Take).await?.ok();
        Ok(next.map(|delivery| delivery.value))
    }

    /// Takes the next item, and waits for one if the queue is empty. If the future is dropped, an
    /// item may or may not have been taken.
    pub async fn take(&mut self) -> Result<Vec<u8>, RecipeError> {
        Ok(self.next(ConsumeMode::Take).await?.value)
    }

    /// Claims the next unclaimed item; `None` if there is none.
    pub async fn try_claim(&mut self) -> Result<Option<Claim>, RecipeError> {
        let next = self.try_next(ConsumeMode::Claim).await?.ok();
        Ok(next.map(|delivery| self.monitored(delivery)))
    }

    /// Claims the next unclaimed item, and waits for one if there is none. If the future is
    /// dropped, an item may stay claimed until this queue handle is closed.
    pub async fn claim(&mut self) -> Result<Claim, RecipeError> {
        let delivery = self.next(ConsumeMode::Claim).await?;
        Ok(self.monitored(delivery))
    }

    fn monitored(&self, delivery: Delivery) -> Claim {
        let monitor = KeyMonitor::start(self.transactor.session(), &delivery.key, delivery.fence);
        Claim { delivery, monitor }
    }

    /// Completes a claimed item, so that it is never delivered again; returns the revision. If the
    /// claim was lost, the error is [`RecipeError::Lost`] or [`RecipeError::Removed`].
    pub async fn done(&mut self, claim: &Claim) -> Result<i64, RecipeError> {
        let nothing = |transaction| ready(Ok::<_, RecipeError>(((), transaction)));
        Ok(self.done_with(claim, nothing).await?.1)
    }

    /// Completes a claimed item in one transaction with the results of its processing, see
    /// [`Transactor::transact`]. However many consumers have claimed the item, at most one of their
    /// transactions takes effect.
    pub async fn done_with<T, E, F>(
        &mut self,
        claim: &Claim,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<(T, i64), E>
    where
        E: From<RecipeError>,
        F: Future<Output = Result<(T, Transaction), E>>,
    {
        let claim = &claim.delivery;
        let end = |transaction| {
            let made = body(transaction);
            async {
                let (made, mut transaction) = made.await?;
                transaction.while_held(&claim.key, claim.fence);
                transaction.delete(&claim.key);
                transaction.delete(&claim.item);
                Ok((made, transaction))
            }
        };
        self.transactor.transact(end).await
    }

    /// Gives a claimed item back to the queue.
    pub async fn release(&mut self, claim: Claim) -> Result<(), RecipeError> {
        let claim = claim.delivery;
        let give = |mut transaction: Transaction| {
            transaction.while_held(&claim.key, claim.fence);
            transaction.delete(&claim.key);
            ready(Ok::<_, RecipeError>(((), transaction)))
        };
        self.transactor.transact(give).await.map(|_| ())
    }

    async fn next(&mut self, mode: ConsumeMode) -> Result<Delivery, RecipeError> {
        if let Ok(next) = self.try_next(mode).await? {
            return Ok(next);
        }
        let client = self.transactor.session().client().clone();
        let items = prefix_end(&self.items);
        let claims = prefix_end(&self.claims);
        loop {
            // Correctness does not depend on this position in the wait queue: a consumer that has
            // lost its position joins again.
            let first = match self.wait_queue.acquire().await {
                Err(RecipeError::Removed) => continue,
                first => first?,
            };
            while first.loss_reason().is_none() {
                let from = match self.try_next(mode).await? {
                    Ok(next) => return Ok(next),
                    Err(revision) => revision + 1,
                };
                tokio::select! {
                    woken = wait_for(&client, put(&self.items, &items, from)) => woken?,
                    woken = wait_for(&client, deleted(&self.claims, &claims, from)) => woken?,
                    _ = first.lost() => {}
                }
            }
        }
    }

    /// Takes or claims the next item, or returns the revision at which there was none.
    async fn try_next(&mut self, mode: ConsumeMode) -> Result<Result<Delivery, i64>, RecipeError> {
        let items = &self.items;
        let claims = &self.claims;
        let lease = self.transactor.session().lease();
        let next = |mut transaction: Transaction| async move {
            let Some((item, claim)) = first_unclaimed(&mut transaction, items, claims).await?
            else {
                return Ok::<_, RecipeError>((None, transaction));
            };
            match mode {
                ConsumeMode::Take => transaction.delete(&item.key),
                ConsumeMode::Claim => transaction.put_with_lease(&claim, b"", lease),
            }
            Ok((Some((item, claim)), transaction))
        };
        let (next, revision) = self.transactor.transact(next).await?;
        let next = next.map(|(item, key)| Delivery {
            value: item.value,
            item: item.key,
            key,
            fence: revision,
        });
        Ok(next.ok_or(revision))
    }

    /// Closes this handle. The items stay in the queue, and those that it claimed are delivered
    /// again.
    pub async fn close(self) -> Result<(), ClientError> {
        self.transactor.close().await
    }
}

/// The number of pairs examined per read.
const PAGE: i64 = 32;

/// Returns the first unclaimed item, and the key for its claim. The commit checks that the item has
/// not changed and is still unclaimed.
async fn first_unclaimed(
    transaction: &mut Transaction,
    items: &[u8],
    claims: &[u8],
) -> Result<Option<(OwnedKeyValue, Vec<u8>)>, RecipeError> {
    let claim_of = |item: &[u8]| [claims, &item[items.len()..]].concat();
    let end = prefix_end(items);
    // Usually the first item is unclaimed, so the first read requests only one.
    let mut from = items.to_vec();
    let mut limit = 1;
    loop {
        let page = transaction.range(&from, &end, limit).await?;
        let (Some(first), Some(last)) = (page.first(), page.last()) else {
            return Ok(None);
        };
        let begin = claim_of(&first.key);
        from = [&last.key[..], b"\0"].concat();
        let taken = transaction.range(&begin, &claim_of(&from), limit).await?;
        let is_free = |item: &OwnedKeyValue| {
            let claim = claim_of(&item.key);
            taken.iter().all(|kv| kv.key != claim)
        };
        if let Some(item) = page.into_iter().find(is_free) {
            let claim = claim_of(&item.key);
            transaction.expect(&item.key, item.mod_revision);
            transaction.expect(&claim, 0);
            return Ok(Some((item, claim)));
        }
        limit = PAGE;
    }
}
