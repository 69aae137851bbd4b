//! Writes many pairs, a few in each transaction.

use crate::error::CommandError;
use crate::go_text::quote;
use crate::remote::Remote;
use crate::sizes;
use quoin_client::{BlockingClient, ClientError, PendingRequest};
use quoin_protocol::api::{DeleteRangeRequest, PutRequest, Request, RequestOp, TxnRequest};
use std::collections::BTreeMap;

/// The most bytes in one transaction. By default, quoin and etcd accept 1.5 MiB.
const BATCH_BYTES: usize = 1 << 20;

/// The most bytes of a key that an error shows.
const SHOWN_KEY_BYTES: usize = 200;

/// Where changes are written.
pub struct Destination {
    pub client: BlockingClient,
    /// The servers of the client, which an error asks for their limits.
    pub servers: Vec<Remote>,
    /// As which user the client writes.
    pub user: String,
}

/// What happens to a key.
struct Change {
    /// The new value; `None` deletes the key.
    value: Option<Vec<u8>>,
    /// The line of the input that it comes from, if there is one.
    line: Option<usize>,
}

/// The changes of a transaction, each with its key.
type Changes = Vec<(Vec<u8>, Change)>;

/// A transaction whose response is not read yet.
struct Submitted {
    pending: PendingRequest,
    changes: Changes,
}

/// Collects changes into transactions, and writes them.
///
/// The next transaction is collected while the last one is under way. It is sent only after that one has succeeded,
/// so no change is written after one that has failed.
pub struct Batch {
    to: Destination,
    /// The most changes of a transaction.
    changes_max: usize,
    /// Whether a transaction that is too large for the destination is sent again in parts.
    pub may_split: bool,
    changes: BTreeMap<Vec<u8>, Change>,
    bytes: usize,
    submitted: Option<Submitted>,
}

impl Batch {
    pub fn new(to: Destination, changes_max: usize) -> Batch {
        Batch {
            to,
            changes_max: changes_max.max(1),
            may_split: true,
            changes: BTreeMap::new(),
            bytes: 0,
            submitted: None,
        }
    }

    /// Adds a change, which is a deletion without a `value`. If it does not fit into the current
    /// transaction, that transaction is sent first.
    pub fn add(
        &mut self,
        key: Vec<u8>,
        value: Option<Vec<u8>>,
        line: Option<usize>,
    ) -> Result<(), CommandError> {
        let bytes = key.len() + value.as_ref().map_or(0, Vec::len);
        let is_full = self.changes.len() >= self.changes_max || self.bytes + bytes > BATCH_BYTES;
        // A transaction may change a key only once.
        if is_full || self.changes.contains_key(&key) {
            self.submit()?;
        }
        self.bytes += bytes;
        self.changes.insert(key, Change { value, line });
        Ok(())
    }

    /// Writes the changes that are left, and waits until all are written.
    pub fn flush(&mut self) -> Result<(), CommandError> {
        self.submit()?;
        self.settle()
    }

    /// Waits for the transaction that is under way, and sends no other.
    pub fn settle(&mut self) -> Result<(), CommandError> {
        let Some(Submitted { pending, changes }) = self.submitted.take() else {
            return Ok(());
        };
        match pending.wait() {
            Ok(_) => Ok(()),
            Err(error @ ClientError::OutcomeUnknown { .. }) => Err(error.into()),
            Err(_) => self.write_again(&changes),
        }
    }

    /// Sends the current transaction without waiting for its response.
    fn submit(&mut self) -> Result<(), CommandError> {
        let mut changes = Vec::from_iter(std::mem::take(&mut self.changes));
        self.bytes = 0;
        changes.sort_by_key(|(_, change)| change.line);
        let request = Request::Txn(transaction(&changes));
        self.settle()?;
        if changes.is_empty() {
            return Ok(());
        }
        let Ok(pending) = self.to.client.submit(&request) else {
            return self.write_again(&changes);
        };
        pending.flush();
        self.submitted = Some(Submitted { pending, changes });
        Ok(())
    }

    /// Writes a transaction whose first attempt has had no effect. It may need a new token, another server, or a split.
    fn write_again(&self, changes: &Changes) -> Result<(), CommandError> {
        let written = self.write(changes);
        written.map_err(|error| error.with_user(|| self.to.user.clone()))
    }

    /// Writes a transaction, in parts if necessary, and waits for the result.
    fn write(&self, changes: &[(Vec<u8>, Change)]) -> Result<(), CommandError> {
        let error = match self.to.client.txn(transaction(changes)) {
            Err(error) if sizes::is_too_large(&error) => error,
            result => return Ok(result.map(drop)?),
        };
        let note = match changes {
            [
                (
                    _,
                    Change {
                        line: Some(line), ..
                    },
                ),
            ] => {
                format!("the error is at line {line}; the pairs before it are imported")
            }
            [(key, _)] => {
                let shown = &key[..key.len().min(SHOWN_KEY_BYTES)];
                format!("the error is at key {}", quote(shown))
            }
            _ if self.may_split => {
                let (first, second) = changes.split_at(changes.len() / 2);
                return self.write(first).and_then(|()| self.write(second));
            }
            _ => "with a lower --max-txn-ops, make-mirror splits the changes of a revision".into(),
        };
        let request = Request::Txn(transaction(changes));
        Err(sizes::explain(error, &request, &self.to.servers).with_note(note))
    }
}

fn transaction(changes: &[(Vec<u8>, Change)]) -> TxnRequest<'_> {
    TxnRequest {
        success: changes.iter().map(request).collect(),
        ..TxnRequest::default()
    }
}

/// Returns the request for one change.
fn request((key, change): &(Vec<u8>, Change)) -> RequestOp<'_> {
    match &change.value {
        Some(value) => RequestOp::Put(PutRequest::new(key, value)),
        None => RequestOp::DeleteRange(DeleteRangeRequest::new(key, b"")),
    }
}
