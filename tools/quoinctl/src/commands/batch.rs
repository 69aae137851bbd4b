//! Writes many pairs, a few in each transaction.

use crate::error::CommandError;
use crate::go_text::quote;
use crate::remote::Remote;
use crate::sizes;
use quoin_client::{BlockingClient, ClientError, PendingRequest};
use quoin_protocol::api::{DeleteRangeRequest, PutRequest, Request, RequestOp, TxnRequest};
use std::collections::{BTreeMap, VecDeque};

/// The most bytes in one transaction. By default, quoin and etcd accept 1.5 MiB. It is also the limit for all that are
/// under way, because on a slow network each has to wait for the earlier ones within its own timeout.
const BATCH_BYTES: usize = 1 << 20;

/// The most transactions that are under way. The server syncs several of them at once.
const IN_FLIGHT_MAX: usize = 8;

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
    bytes: usize,
}

/// Collects changes into transactions, and writes them.
///
/// While the keys ascend, as those of an export or a range do, a full transaction does not wait for the earlier ones.
/// These then have no key in common, so one that has to be sent again overwrites no later change.
pub struct Batch {
    to: Destination,
    /// The most changes of a transaction.
    changes_max: usize,
    /// Whether a transaction that is too large for the destination is sent again in parts.
    pub may_split: bool,
    changes: BTreeMap<Vec<u8>, Change>,
    bytes: usize,
    /// The oldest is first.
    in_flight: VecDeque<Submitted>,
    /// None of them has a greater key.
    last_key: Vec<u8>,
}

impl Batch {
    pub fn new(to: Destination, changes_max: usize) -> Batch {
        Batch {
            to,
            changes_max: changes_max.max(1),
            may_split: true,
            changes: BTreeMap::new(),
            bytes: 0,
            in_flight: VecDeque::new(),
            last_key: Vec::new(),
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
            self.submit().map_err(|error| self.with_user(error))?;
        }
        self.bytes += bytes;
        self.changes.insert(key, Change { value, line });
        Ok(())
    }

    /// Writes the changes that are left, and waits for all transactions.
    pub fn flush(&mut self) -> Result<(), CommandError> {
        self.settle()?;
        let changes = self.take_changes();
        self.write(&changes).map_err(|error| self.with_user(error))
    }

    /// Waits for the transactions that are under way, and sends no other.
    pub fn settle(&mut self) -> Result<(), CommandError> {
        self.wait(0).map_err(|error| self.with_user(error))
    }

    fn with_user(&self, error: CommandError) -> CommandError {
        error.with_user(|| self.to.user.clone())
    }

    fn take_changes(&mut self) -> Changes {
        let mut changes = Vec::from_iter(std::mem::take(&mut self.changes));
        self.bytes = 0;
        changes.sort_by_key(|(_, change)| change.line);
        changes
    }

    /// Sends the current transaction without waiting for its response.
    fn submit(&mut self) -> Result<(), CommandError> {
        let mut keys = self.changes.keys();
        let Some(first) = keys.next() else {
            return Ok(());
        };
        let ascends = *first > self.last_key;
        self.last_key = keys.next_back().unwrap_or(first).clone();
        self.wait(if ascends { IN_FLIGHT_MAX - 1 } else { 0 })?;
        let bytes = self.bytes;
        while !self.in_flight.is_empty() && self.bytes_in_flight() + bytes > BATCH_BYTES {
            self.wait(self.in_flight.len() - 1)?;
        }
        let changes = self.take_changes();
        let submitted = self.to.client.submit(&Request::Txn(transaction(&changes)));
        let Ok(pending) = submitted else {
            // The write below explains the failure, or splits the transaction.
            self.wait(0)?;
            return self.write(&changes);
        };
        pending.flush();
        self.in_flight.push_back(Submitted {
            pending,
            changes,
            bytes,
        });
        Ok(())
    }

    fn bytes_in_flight(&self) -> usize {
        self.in_flight.iter().map(|it| it.bytes).sum()
    }

    /// Waits until at most `left` transactions are under way; after an error, until none is.
    fn wait(&mut self, left: usize) -> Result<(), CommandError> {
        while self.in_flight.len() > left
            && let Some(oldest) = self.in_flight.pop_front()
        {
            let written = match oldest.pending.wait() {
                Ok(_) => Ok(()),
                Err(error @ ClientError::OutcomeUnknown { .. }) => Err(error.into()),
                // It has had no effect, and may need a new token, another server, or a split.
                Err(_) => self.write(&oldest.changes),
            };
            if written.is_err() {
                // Otherwise they could overwrite what the user writes after the command has ended.
                for later in self.in_flight.drain(..) {
                    drop(later.pending.wait());
                }
                return written;
            }
        }
        Ok(())
    }

    /// Writes a transaction, in parts if necessary, and waits for the result.
    fn write(&self, changes: &[(Vec<u8>, Change)]) -> Result<(), CommandError> {
        if changes.is_empty() {
            return Ok(());
        }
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
                let later = if self.in_flight.is_empty() {
                    ""
                } else {
                    ", and some after it may be; it is safe to import those again"
                };
                format!("the error is at line {line}; the pairs before it are imported{later}")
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
