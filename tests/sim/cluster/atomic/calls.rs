//! The calls of the clients, and their requests.

use crate::values::value;
use quoin_protocol::api::{
    AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, Compare, CompareTarget,
    DeleteRangeRequest, OwnedKeyValue, PutRequest, Request, RequestOp, Response, TxnRequest,
};

/// The prefix of all keys below. No other client writes there.
pub const SHARED: &str = "shared/";
/// The last id that was handed out.
pub const IDS: &str = "shared/ids";
/// A counter from 0 to [`STOCK_MAX`].
pub const STOCK: &str = "shared/stock";
pub const STOCK_MAX: i64 = 20;
/// The number of completed items.
pub const COMPLETED: &str = "shared/completed";
pub const ITEMS: &str = "shared/items/";
pub const MARKS: &str = "shared/marks/";

#[derive(Debug, Clone)]
pub enum Call {
    /// Takes a block of [`block_len`] ids.
    Allocate,
    /// Changes the stock within its bounds.
    Adjust { delta: i64 },
    /// Appends an item whose value names the call.
    Append,
    /// Puts such an item before all appended ones, and so before a cursor.
    Prepend,
    /// Claims items, and deletes them.
    Take { limit: u32 },
    /// Claims items, and marks them.
    Mark { limit: u32, lease: i64 },
    /// One transaction: if the claim still holds, deletes the item and its mark, counts it, and marks the next.
    Complete(Claim),
}

/// An item that a client has marked.
#[derive(Debug, Clone)]
pub struct Claim {
    pub item: String,
    /// The lease and the revision of the mark.
    pub lease: i64,
    pub revision: i64,
}

/// One call. Beginnings and ends have numbers in the order in which they happened.
#[derive(Debug)]
pub struct Operation {
    pub call: Call,
    pub begun: u64,
    pub outcome: Outcome,
}

/// The result of a call from its client's point of view.
#[derive(Debug)]
pub enum Outcome {
    /// The call may take effect at any time after it began, or never.
    Unknown,
    /// The call has not taken effect, and never will.
    Refused,
    Done(Answer),
}

#[derive(Debug)]
pub struct Answer {
    pub ended: u64,
    /// The store's revision after the call.
    pub revision: i64,
    pub response: Response,
}

impl Operation {
    pub fn answer(&self) -> Option<&Answer> {
        match &self.outcome {
            Outcome::Done(answer) => Some(answer),
            Outcome::Unknown | Outcome::Refused => None,
        }
    }
}

impl Answer {
    /// Returns whether the response says that the call has created its revision.
    pub fn has_written(&self) -> bool {
        match &self.response {
            Response::OutOfBounds(_) => false,
            Response::Claim(claim) => !claim.kvs.is_empty(),
            Response::Txn(txn) => txn.succeeded,
            _ => true,
        }
    }
}

/// Returns how many ids the call `number` takes. The lengths differ, so that a call that is executed twice cannot
/// pass for another one whose outcome is unknown.
pub fn block_len(number: usize) -> i64 {
    number as i64 + 1
}

/// Returns the key that the call `number` prepends. A hyphen sorts before all digits.
pub fn prepended_key(number: usize) -> String {
    format!("{ITEMS}-{number}")
}

pub fn mark_of(item: &str) -> String {
    item.replacen(ITEMS, MARKS, 1)
}

pub fn text(key: &[u8]) -> String {
    String::from_utf8(key.to_vec()).expect("these keys are text")
}

fn claim_request(limit: u32, action: ClaimAction) -> ClaimRequest<'static> {
    let prefixes = ClaimPrefixes::new(ITEMS.as_bytes(), MARKS.as_bytes());
    ClaimRequest::new(prefixes, limit, action)
}

fn completion<'a>(claim: &'a Claim, mark: &'a str) -> TxnRequest<'a> {
    let delete =
        |key: &'a str| RequestOp::DeleteRange(DeleteRangeRequest::new(key.as_bytes(), b""));
    let is_held = Compare::equal(mark.as_bytes(), CompareTarget::Mod(claim.revision));
    let lease = claim.lease;
    TxnRequest {
        compare: vec![is_held],
        success: vec![
            delete(claim.item.as_str()),
            delete(mark),
            RequestOp::Add(AddRequest::new(COMPLETED.as_bytes(), 1)),
            RequestOp::Claim(claim_request(1, ClaimAction::Mark { lease })),
        ],
        failure: Vec::new(),
    }
}

impl Call {
    /// Passes the request of the call `number` to `send`.
    pub fn with_request<T>(&self, number: usize, send: impl FnOnce(&Request<'_>) -> T) -> T {
        let (key, new);
        let request = match self {
            Call::Allocate => Request::Add(AddRequest::new(IDS.as_bytes(), block_len(number))),
            Call::Adjust { delta } => {
                let add = AddRequest::new(STOCK.as_bytes(), *delta);
                Request::Add(add.with_floor(0).with_ceiling(STOCK_MAX))
            }
            Call::Append => {
                new = value(number);
                Request::Append(AppendRequest::new(ITEMS.as_bytes(), &new))
            }
            Call::Prepend => {
                key = prepended_key(number);
                new = value(number);
                // Without the previous pair, a replica would send no response.
                Request::Put(PutRequest {
                    prev_kv: true,
                    ..PutRequest::new(key.as_bytes(), &new)
                })
            }
            Call::Take { limit } => Request::Claim(claim_request(*limit, ClaimAction::Delete)),
            Call::Mark { limit, lease } => {
                Request::Claim(claim_request(*limit, ClaimAction::Mark { lease: *lease }))
            }
            Call::Complete(claim) => {
                key = mark_of(&claim.item);
                Request::Txn(completion(claim, &key))
            }
        };
        send(&request)
    }

    /// Returns the items that the call has marked, according to its answer.
    pub fn claims(&self, answer: &Answer) -> Vec<Claim> {
        let (lease, response) = match (self, &answer.response) {
            (Call::Mark { lease, .. }, response) => (*lease, Some(response)),
            (Call::Complete(claim), Response::Txn(txn)) => (claim.lease, txn.responses.last()),
            _ => return Vec::new(),
        };
        let Some(Response::Claim(chosen)) = response else {
            return Vec::new();
        };
        let claim = |item: &OwnedKeyValue| Claim {
            item: text(&item.key),
            lease,
            revision: answer.revision,
        };
        chosen.kvs.iter().map(claim).collect()
    }
}
