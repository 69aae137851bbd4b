//! The keys of a queue, and the requests that change them.
//!
//! An item is `NAME/items/PRIORITY/REVISION`, and its mark has the same rest after `NAME/claims/`. The producers
//! of release 0.10.0 put the revision that they have read before, and a suffix. That key still sorts after the
//! items that were put earlier, and before those that are put later.
//!
//! The client's session makes each write take effect once. If its outcome is unknown all the same, a completion
//! is repeated, because it depends on its marks. A claim may have left *stray* marks, for which no consumer has a
//! [`Claim`]; they are released.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::claim::Claim;
use crate::recipes::error::RecipeError;
use crate::recipes::retry::{backoff, may_resend};
use crate::recipes::session::Session;
use crate::shared::content;
use crate::{Client, ClientError, ClientResponse, LeaseLost, Prefix};
use quoin_protocol::api::{
    AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, ClaimWaitRequest, Compare,
    CompareTarget, DeleteRangeRequest, Error, OwnedKeyValue, RangeRequest, Request, RequestOp,
    Response, TxnRequest, TxnResponse,
};

/// The most claims that one transaction completes. Their deletes and a new claim fit into the default of
/// `--max-txn-ops`.
const BATCH_MAX: usize = 63;

/// A consumer claims again after this time, in case its member has fallen behind.
const WAIT_MS: u32 = 30_000;

/// A claim fails if this many results are lost in a row. Its item may be too long for the client.
const LOST_RESULTS_MAX: u32 = 8;

/// The requests of one queue handle.
#[derive(Debug)]
pub(super) struct Store {
    pub session: Session,
    /// The client for writes. Its deadline outlasts the lease, so that it finds out the outcome of a write after
    /// any outage that the lease survives.
    writer: Client,
    items: Vec<u8>,
    marks: Vec<u8>,
    /// The marks of this lease that were created after this revision are stray.
    last_fence: i64,
    /// Set before each claim is sent, so that it also covers a future that is dropped.
    may_have_strays: bool,
    /// Whether the last claim has found no item.
    was_empty: bool,
    /// [`BATCH_MAX`], or less if the server has refused that many operations.
    batch_max: usize,
}

/// The response to a transaction that was repeated until it had one.
pub(super) struct Committed {
    pub response: ClientResponse<TxnResponse>,
    /// The error of an earlier attempt that may have taken effect.
    doubt: Option<ClientError>,
}

impl Committed {
    /// Returns the error for a transaction whose mark is gone, which an earlier attempt may have deleted.
    pub fn loss(&self) -> RecipeError {
        self.doubt
            .clone()
            .map_or(RecipeError::Removed, RecipeError::Client)
    }
}

impl Store {
    pub fn new(session: Session, name: &[u8]) -> Store {
        let ttl = session
            .valid_until()
            .saturating_duration_since(Instant::now());
        let client = session.client();
        let writer = client.with_deadline(client.deadline().saturating_add(ttl));
        Store {
            session,
            writer,
            items: [name, b"/items/"].concat(),
            marks: [name, b"/claims/"].concat(),
            last_fence: 0,
            may_have_strays: false,
            was_empty: false,
            batch_max: BATCH_MAX,
        }
    }

    /// Adds an item; returns the revision.
    pub async fn append(&self, priority: u16, value: &[u8]) -> Result<i64, RecipeError> {
        let prefix = [&self.items[..], format!("{priority:05}/").as_bytes()].concat();
        let request = Request::Append(AppendRequest::new(&prefix, value));
        Ok(self.write(&request).await?.header.revision)
    }

    /// If the last claim has found no item, waits until another one may.
    pub async fn wait_if_empty(&self) -> Result<(), RecipeError> {
        if !self.was_empty {
            return Ok(());
        }
        let (client, began) = (self.session.client(), Instant::now());
        let wait = ClaimWaitRequest::new(self.prefixes(), WAIT_MS);
        let is_ready = self.session.retry(|| client.claim_wait(wait)).await?.body;
        // A server that ends waits early must not get a stream of empty claims instead.
        if !is_ready && began.elapsed() < Duration::from_millis(WAIT_MS.into()) {
            sleep(backoff(4)).await;
        }
        Ok(())
    }

    /// Marks up to `count` items. Their marks count as stray until [`Store::keep`] is called.
    pub async fn mark(&mut self, count: usize) -> Result<Vec<Claim>, RecipeError> {
        let mut lost_results = 0;
        loop {
            self.release_strays().await?;
            if lost_results > 0 {
                sleep(backoff(lost_results)).await;
            }
            (self.may_have_strays, self.was_empty) = (true, false);
            let written = self.write(&Request::Claim(self.claim_request(count))).await;
            match written {
                Ok(response) => {
                    let claimed = response.convert(content!(Response::Claim))?;
                    return Ok(self.claims_of(claimed.body.kvs, claimed.header.revision));
                }
                Err(error) if is_unknown(&error) => {
                    lost_results += 1;
                    if lost_results == LOST_RESULTS_MAX {
                        self.release_strays().await?;
                        return Err(error);
                    }
                }
                Err(error) => {
                    self.may_have_strays = false;
                    return Err(error);
                }
            }
        }
    }

    /// Deletes the next item without marking it first, and returns its value.
    pub async fn delete_next(&mut self) -> Result<Option<Vec<u8>>, RecipeError> {
        let claim = ClaimRequest::new(self.prefixes(), 1, ClaimAction::Delete);
        let response = self.write(&Request::Claim(claim)).await?;
        let item = response.convert(content!(Response::Claim))?.body.kvs.pop();
        self.was_empty = item.is_none();
        Ok(item.map(|item| item.value))
    }

    /// Records that the consumer gets these claims, the last that were made.
    pub fn keep(&mut self, claims: &[Claim]) {
        if let Some(claim) = claims.first() {
            self.last_fence = claim.fence();
        }
        self.may_have_strays = false;
    }

    /// Completes claims, and marks up to `count` items with the same request. Returns `None` if it has completed
    /// them without that.
    pub async fn complete_and_mark(
        &mut self,
        claims: &[Claim],
        count: usize,
    ) -> Result<Option<Vec<Claim>>, RecipeError> {
        self.release_strays().await?;
        let mut doubt = None;
        if claims.len() <= self.batch_max {
            (self.may_have_strays, self.was_empty) = (true, false);
            let mut txn = completion(claims);
            txn.success
                .push(RequestOp::Claim(self.claim_request(count)));
            let written = self.write(&Request::Txn(txn)).await;
            match written {
                Ok(response) => {
                    let mut txn = response.convert(content!(Response::Txn))?;
                    if let Some(Response::Claim(claimed)) = txn.body.responses.pop() {
                        return Ok(Some(self.claims_of(claimed.kvs, txn.header.revision)));
                    }
                }
                Err(error) if is_unknown(&error) => match self.release_strays().await {
                    // New marks prove that the transaction has succeeded.
                    Ok(true) => return Ok(None),
                    Ok(false) => doubt = Some(error),
                    Err(_) => return Err(error),
                },
                // Without the claim, the completion may succeed, and free what the claim has lacked.
                Err(_) => {}
            }
            self.may_have_strays = false;
        }
        match self.complete_all(claims).await {
            Ok(()) => Ok(None),
            Err(error) => Err(doubt.unwrap_or(error)),
        }
    }

    /// Completes any number of claims, even if some are lost; returns the first error.
    pub async fn complete_all(&mut self, mut claims: &[Claim]) -> Result<(), RecipeError> {
        let mut first_error = None;
        while !claims.is_empty() {
            let (batch, rest) = claims.split_at(claims.len().min(self.batch_max));
            let completed = self.complete(batch).await;
            match completed {
                Ok(_) => {}
                Err(RecipeError::Client(ClientError::Refused(Error::TooManyOps)))
                    if batch.len() > 1 =>
                {
                    self.batch_max = batch.len() / 2;
                    continue;
                }
                Err(error) => {
                    first_error.get_or_insert(error);
                    // One lost claim fails its whole batch.
                    for claim in batch {
                        let _ = self.complete(std::slice::from_ref(claim)).await;
                    }
                }
            }
            claims = rest;
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Completes all of these claims or none, in one transaction; returns its revision.
    pub async fn complete(&self, claims: &[Claim]) -> Result<i64, RecipeError> {
        let committed = self.commit(completion(claims)).await?;
        if !committed.response.body.succeeded {
            return Err(committed.loss());
        }
        Ok(committed.response.header.revision)
    }

    /// Deletes a mark; returns false if it was lost before.
    pub async fn release(&self, mark: &[u8], fence: i64) -> Result<bool, RecipeError> {
        let release = TxnRequest {
            compare: vec![Compare::equal(mark, CompareTarget::Create(fence))],
            success: vec![delete(mark)],
            failure: Vec::new(),
        };
        let committed = self.commit(release).await?;
        Ok(committed.response.body.succeeded || committed.doubt.is_some())
    }

    /// Releases the marks that the last claim may have left; returns whether there were any.
    async fn release_strays(&mut self) -> Result<bool, RecipeError> {
        if !self.may_have_strays {
            return Ok(false);
        }
        let (session, client) = (&self.session, self.session.client());
        // The claim cannot take effect after a later write of its session. This one changes nothing.
        session.retry(|| client.delete(&self.marks)).await?;
        let marks = Prefix::new(&self.marks);
        let newer = RangeRequest {
            min_create_revision: self.last_fence + 1,
            ..marks.range_request()
        };
        let mut strays = session
            .retry(|| client.range(newer.clone()))
            .await?
            .body
            .kvs;
        strays.retain(|mark| mark.lease == session.lease());
        for mark in &strays {
            self.release(&mark.key, mark.create_revision).await?;
        }
        self.may_have_strays = false;
        Ok(!strays.is_empty())
    }

    /// Sends a transaction until it has a response. It must depend on a mark and delete it, so that it takes
    /// effect at most once.
    pub async fn commit(&self, txn: TxnRequest<'_>) -> Result<Committed, RecipeError> {
        let request = Request::Txn(txn);
        let mut doubt = None;
        loop {
            match self.write(&request).await {
                Ok(response) => {
                    let response = response.convert(content!(Response::Txn))?;
                    return Ok(Committed { response, doubt });
                }
                Err(RecipeError::Client(error @ ClientError::OutcomeUnknown { .. })) => {
                    doubt = Some(error);
                }
                Err(error) => return Err(doubt.map_or(error, RecipeError::Client)),
            }
            sleep(backoff(1)).await;
        }
    }

    /// Sends a write. While the lease lives, repeats it after temporary errors that had no effect.
    async fn write(&self, request: &Request<'_>) -> Result<ClientResponse<Response>, RecipeError> {
        let mut failures = 0;
        loop {
            if let Some(lost) = self.session.loss_reason() {
                return Err(lost.into());
            }
            match self.writer.request(request).await {
                Err(ClientError::Refused(Error::LeaseNotFound)) => {
                    return Err(LeaseLost::Gone.into());
                }
                Err(error) if may_resend(&error) => failures += 1,
                result => return Ok(result?),
            }
            sleep(backoff(failures)).await;
        }
    }

    fn prefixes(&self) -> ClaimPrefixes<'_> {
        ClaimPrefixes::new(&self.items, &self.marks)
    }

    fn claim_request(&self, count: usize) -> ClaimRequest<'_> {
        let limit = u32::try_from(count).unwrap_or(u32::MAX);
        let lease = self.session.lease();
        ClaimRequest::new(self.prefixes(), limit, ClaimAction::Mark { lease })
    }

    /// Returns the claims of the items that a request has marked at this revision.
    fn claims_of(&mut self, items: Vec<OwnedKeyValue>, revision: i64) -> Vec<Claim> {
        self.was_empty = items.is_empty();
        self.may_have_strays = !items.is_empty();
        let prefixes = self.prefixes();
        let claim = |item: OwnedKeyValue| {
            let mark = prefixes.mark_of(&item.key)?;
            Some(Claim::new(item, mark, revision, self.session.lease_view()))
        };
        items.into_iter().filter_map(claim).collect()
    }
}

fn is_unknown(error: &RecipeError) -> bool {
    matches!(
        error,
        RecipeError::Client(ClientError::OutcomeUnknown { .. })
    )
}

fn delete(key: &[u8]) -> RequestOp<'_> {
    RequestOp::DeleteRange(DeleteRangeRequest::new(key, b""))
}

/// Returns the transaction that deletes the items and the marks of claims, if none of these is lost.
fn completion(claims: &[Claim]) -> TxnRequest<'_> {
    let mut txn = TxnRequest {
        compare: Vec::with_capacity(claims.len()),
        success: Vec::with_capacity(2 * claims.len() + 1),
        failure: Vec::new(),
    };
    for claim in claims {
        let is_held = Compare::equal(&claim.mark.key, CompareTarget::Create(claim.fence()));
        txn.compare.push(is_held);
        txn.success
            .extend([delete(&claim.item.key), delete(&claim.mark.key)]);
    }
    txn
}
