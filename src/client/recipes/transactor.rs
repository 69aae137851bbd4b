//! Transactions that read and change several keys atomically, each exactly once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::error::RecipeError;
use super::requests::{get, pairs, put, put_or_get};
use super::retry::{backoff, is_temporary, retry_for};
use super::wait_queue::QueuePosition;

use crate::{Client, ClientError, LeaseLost, Prefix};
use quoin_protocol::api::{
    Compare, CompareTarget, DeleteRangeRequest, Error, OwnedKeyValue, RangeRequest, RequestOp,
    Response, TxnRequest,
};

/// Runs transactions one after the other. Each is repeated until no key that it read has changed in
/// the meantime, and each takes effect exactly once.
///
/// A transactor owns a key, its receipt. Each transaction changes the receipt, and fails if the
/// receipt is not as the previous transaction left it. The receipt shows whether a commit without a
/// response took effect, and keeps an abandoned commit from taking effect later. Tasks that run
/// transactions concurrently need one transactor each. If somebody deletes the receipt, every later
/// commit fails with [`RecipeError::Removed`]; open another transactor.
///
/// The commit also checks that a key that was missing is still missing, but not that an empty range is
/// still empty. A transaction may read and write at most `--max-txn-ops` keys, minus one for the receipt.
///
/// ```no_run
/// # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
/// # async fn count(client: quoin::client::Client) -> Result<(), quoin::client::recipes::RecipeError> {
/// use quoin::client::recipes::{RecipeError, Transactor};
/// let mut transactor = Transactor::open(&client, "receipts", 10).await?;
/// let counted = transactor
///     .transact(|mut tx| async move {
///         let old = tx.get("hits").await?.unwrap_or_default();
///         let new = String::from_utf8_lossy(&old).parse().unwrap_or(0u64) + 1;
///         tx.put("hits", new.to_string());
///         Ok::<_, RecipeError>((new, tx))
///     })
///     .await?;
/// println!("{} at revision {}", counted.0, counted.1);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Transactor {
    position: QueuePosition,
    /// The last known revision that changed the receipt.
    last: i64,
    number: u64,
}

/// The reads and planned writes of a transaction. All reads are of one revision.
/// [`Transaction::get`] also sees the earlier writes of the same transaction.
#[derive(Debug)]
pub struct Transaction {
    client: Client,
    /// The revision of the reads; 0 before the first one.
    revision: i64,
    /// Whether that revision was compacted, so that the transaction has to start again.
    stale: Arc<AtomicBool>,
    /// Each key that was read, with the revision of its last change.
    read: BTreeMap<Vec<u8>, i64>,
    /// Each key to write, with its value and lease; `None` deletes it.
    written: BTreeMap<Vec<u8>, Option<(Vec<u8>, i64)>>,
    /// Keys that must exist with the given create revision.
    fences: Vec<(Vec<u8>, i64)>,
}

enum CommitOutcome {
    Committed(i64),
    /// The transaction did not take effect, and never will.
    NotApplied,
}

impl Transactor {
    /// Opens a transactor whose receipt is a key under `name`, on a lease of `ttl` seconds.
    pub async fn open(
        client: &Client,
        name: impl AsRef<[u8]>,
        ttl: i64,
    ) -> Result<Transactor, RecipeError> {
        let position = QueuePosition::join(client, name.as_ref(), b"", ttl).await?;
        Ok(Transactor {
            last: position.create_revision,
            position,
            number: 0,
        })
    }

    /// Runs a transaction until it has taken effect. `body` receives an empty transaction and
    /// returns it together with a result. The call returns that result and a revision: that of the
    /// commit, or that of the reads if nothing was written. An error from `body` ends the
    /// transaction without any effect.
    ///
    /// `body` runs again whenever a key that it read has changed before the commit. The error
    /// [`ClientError::OutcomeUnknown`] means that the lease was lost before the outcome could be
    /// determined. If the future is dropped, the transaction may or may not take effect.
    pub async fn transact<T, E, F>(
        &mut self,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<(T, i64), E>
    where
        E: From<RecipeError>,
        F: Future<Output = Result<(T, Transaction), E>>,
    {
        let mut attempts = 0;
        loop {
            let client = self.position.session.client();
            let (made, transaction) =
                Transaction::prepare(client, &mut attempts, &mut body).await?;
            if transaction.written.is_empty() && transaction.fences.is_empty() {
                return Ok((made, transaction.revision));
            }
            if let CommitOutcome::Committed(revision) = self.commit(&transaction).await? {
                return Ok((made, revision));
            }
        }
    }

    /// Replaces the value of one key by what `change` returns for the old one; `None` stands for a
    /// missing key. Returns the revision.
    pub async fn update(
        &mut self,
        key: impl AsRef<[u8]>,
        mut change: impl FnMut(Option<Vec<u8>>) -> Option<Vec<u8>>,
    ) -> Result<i64, RecipeError> {
        let mut conflicts = 0;
        loop {
            let mut transaction = Transaction::new(self.position.session.client(), Arc::default());
            let old = transaction.get(&key).await?;
            match change(old) {
                Some(new) => transaction.put(&key, new),
                None => transaction.delete(&key),
            }
            if let CommitOutcome::Committed(revision) = self.commit(&transaction).await? {
                return Ok(revision);
            }
            conflicts += 1;
            yield_to_others(conflicts).await;
        }
    }

    /// Closes the transactor and deletes the receipt.
    pub async fn close(self) -> Result<(), ClientError> {
        self.position.session.close().await
    }

    /// Returns the session that holds the receipt.
    pub fn session(&self) -> &super::Session {
        &self.position.session
    }

    async fn commit(&mut self, transaction: &Transaction) -> Result<CommitOutcome, RecipeError> {
        self.number += 1;
        let receipt = self.number.to_string();
        let mut failures = 0;
        loop {
            if let Some(lost) = self.position.session.loss_reason() {
                return Err(lost.into());
            }
            let request = self.request(transaction, receipt.as_bytes());
            let error = match self.position.session.client().txn(request).await {
                Ok(response) if response.body.succeeded => {
                    self.last = response.header.revision;
                    return Ok(CommitOutcome::Committed(self.last));
                }
                Ok(response) => {
                    let mut responses = response.body.responses;
                    let own = self.position.own(pairs(responses.pop())?);
                    // The receipt may be newer than expected: the caller may have dropped the
                    // future of an earlier transaction that took effect.
                    self.last = own.ok_or(RecipeError::Removed)?.mod_revision;
                    if !transaction.has_its_fences(responses)? {
                        return Err(RecipeError::Removed);
                    }
                    return Ok(CommitOutcome::NotApplied);
                }
                Err(error) => error,
            };
            match error {
                ClientError::OutcomeUnknown { .. } => {
                    return self.resolve_outcome(&receipt, error).await;
                }
                ClientError::Refused(Error::LeaseNotFound) => return Err(LeaseLost::Gone.into()),
                // The server did not execute the transaction.
                error if is_temporary(&error) => {
                    failures += 1;
                    tokio::time::sleep(backoff(failures)).await;
                }
                error => return Err(error.into()),
            }
        }
    }

    fn request<'a>(&'a self, transaction: &'a Transaction, receipt: &'a [u8]) -> TxnRequest<'a> {
        let key = &self.position.key[..];
        let lease = self.position.session.lease();
        let mut request = transaction.request();
        request
            .compare
            .push(Compare::equal(key, CompareTarget::Mod(self.last)));
        request.success.insert(0, put(key, receipt, lease));
        request.failure.push(get(key));
        request
    }

    /// Determines the outcome of a commit that had no response, and makes it final: either the
    /// commit's receipt is found, or another receipt is written, after which the commit can no
    /// longer take effect.
    async fn resolve_outcome(
        &mut self,
        receipt: &str,
        error: ClientError,
    ) -> Result<CommitOutcome, RecipeError> {
        let void = format!("{receipt} is void");
        let (session, key) = (&self.position.session, &self.position.key);
        let resolve_outcome = || async {
            let unchanged = Compare::equal(key, CompareTarget::Mod(self.last));
            let voided = put_or_get(unchanged, key, void.as_bytes(), session.lease());
            let response = session.client().txn(voided).await?;
            if response.body.succeeded {
                return Ok(Some((response.header.revision, false)));
            }
            let found = pairs(response.body.responses.into_iter().next())?;
            let own = self.position.own(found);
            Ok(own.map(|kv| (kv.mod_revision, kv.value == receipt.as_bytes())))
        };
        // If the receipt is gone, the outcome cannot be determined.
        let settled = session.retry(resolve_outcome).await.ok().flatten();
        let (last, committed) = settled.ok_or(RecipeError::Client(error))?;
        self.last = last;
        Ok(if committed {
            CommitOutcome::Committed(last)
        } else {
            CommitOutcome::NotApplied
        })
    }
}

/// Pauses after conflicts with other transactions; the first retry is immediate.
async fn yield_to_others(conflicts: u32) {
    if conflicts > 1 {
        let longest = Duration::from_millis(100);
        tokio::time::sleep(backoff(conflicts - 1).min(longest)).await;
    }
}

impl Transaction {
    fn new(client: &Client, stale: Arc<AtomicBool>) -> Transaction {
        Transaction {
            client: client.clone(),
            revision: 0,
            stale,
            read: BTreeMap::new(),
            written: BTreeMap::new(),
            fences: Vec::new(),
        }
    }

    /// Lets `body` fill a transaction, again if the revision of its reads is compacted. `attempts` counts the
    /// runs of `body`, so that a pause follows repeated conflicts.
    pub(super) async fn prepare<T, E, F>(
        client: &Client,
        attempts: &mut u32,
        body: &mut impl FnMut(Transaction) -> F,
    ) -> Result<(T, Transaction), E>
    where
        F: Future<Output = Result<(T, Transaction), E>>,
    {
        loop {
            yield_to_others(*attempts).await;
            *attempts += 1;
            let stale = Arc::new(AtomicBool::new(false));
            let made = body(Transaction::new(client, stale.clone())).await;
            if !stale.load(Ordering::Relaxed) {
                return made;
            }
        }
    }

    /// Returns the request that commits this transaction. If that fails, it reads the keys of the fences.
    pub(super) fn request(&self) -> TxnRequest<'_> {
        let mut request = TxnRequest::default();
        for (key, changed) in &self.read {
            request
                .compare
                .push(Compare::equal(key, CompareTarget::Mod(*changed)));
        }
        for (key, created) in &self.fences {
            request
                .compare
                .push(Compare::equal(key, CompareTarget::Create(*created)));
            request.failure.push(get(key));
        }
        for (key, written) in &self.written {
            request.success.push(match written {
                Some((value, lease)) => put(key, value, *lease),
                None => RequestOp::DeleteRange(DeleteRangeRequest::new(key, b"")),
            });
        }
        request
    }

    /// Returns whether all fences still hold, given the responses of a [`Transaction::request`] that has failed.
    pub(super) fn has_its_fences(&self, responses: Vec<Response>) -> Result<bool, RecipeError> {
        let mut responses = responses.into_iter();
        for (_, created) in &self.fences {
            let fence = pairs(responses.next())?.pop();
            if fence.is_none_or(|kv| kv.create_revision != *created) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the value of a key, or `None` if it does not exist.
    pub async fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, RecipeError> {
        let key = key.as_ref();
        if let Some(written) = self.written.get(key) {
            return Ok(written.as_ref().map(|(value, _)| value.clone()));
        }
        let found = self.read_first(key, &[]).await?;
        let changed = found.as_ref().map_or(0, |kv| kv.mod_revision);
        self.expect(key, changed);
        Ok(found.map(|kv| kv.value))
    }

    /// Returns the smallest key with a prefix, as it was before this transaction. The commit fails
    /// if this key has changed since, but not if a smaller key was added.
    pub async fn first(
        &mut self,
        prefix: impl AsRef<[u8]>,
    ) -> Result<Option<OwnedKeyValue>, RecipeError> {
        let prefix = Prefix::new(prefix);
        let found = self.read_first(prefix.key(), prefix.range_end()).await?;
        if let Some(kv) = &found {
            self.expect(&kv.key, kv.mod_revision);
        }
        Ok(found)
    }

    /// Makes the commit fail unless the last change of the key was at revision `changed`; 0 means
    /// that the key must not exist.
    fn expect(&mut self, key: &[u8], changed: i64) {
        self.read.insert(key.to_vec(), changed);
    }

    /// Writes a key when the transaction commits.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.put_with_lease(key, value, 0);
    }

    /// Writes a key and attaches it to a lease when the transaction commits.
    pub fn put_with_lease(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) {
        let written = Some((value.as_ref().to_vec(), lease));
        self.written.insert(key.as_ref().to_vec(), written);
    }

    /// Deletes a key when the transaction commits.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.written.insert(key.as_ref().to_vec(), None);
    }

    /// Makes the commit succeed only while a lock, a leadership or a permit is held, identified by
    /// its key and fence; otherwise the transaction ends with [`RecipeError::Removed`].
    pub fn while_held(&mut self, key: impl AsRef<[u8]>, fence: i64) {
        self.fences.push((key.as_ref().to_vec(), fence));
    }

    /// Reads the first key of a range at the revision of this transaction.
    async fn read_first(
        &mut self,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<Option<OwnedKeyValue>, RecipeError> {
        let revision = self.revision;
        let range = || async {
            let range = RangeRequest {
                key,
                range_end,
                limit: 1,
                revision,
                ..RangeRequest::default()
            };
            self.client.range(range).await
        };
        match retry_for(self.client.deadline(), range).await {
            Ok(mut response) => {
                if self.revision == 0 {
                    self.revision = response.header.revision;
                }
                Ok(response.body.kvs.pop())
            }
            Err(error) => {
                let stale = matches!(error, ClientError::Refused(Error::Compacted));
                self.stale.fetch_or(stale, Ordering::Relaxed);
                Err(error.into())
            }
        }
    }
}
