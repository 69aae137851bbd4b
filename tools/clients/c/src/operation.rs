//! The requests of the protocol, with copies of the bytes that those of the Rust client only borrow.

use quoin_client::Prefix;
use quoin_protocol::api::{
    AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, Compare, CompareResult,
    CompareTarget, DeleteRangeRequest, PutRequest, RangeRequest, Request, RequestOp, TxnRequest,
};
use quoin_protocol::wire::{TXN_DEPTH_MAX, TXN_OPS_MAX, Unencodable};

/// The highest `--max-request-bytes` of any server.
pub const ARGUMENT_BYTES_MAX: usize = 16 << 20;

/// A frame may be a little longer than that, because its comparisons may repeat keys.
const TXN_BYTES_MAX: usize = ARGUMENT_BYTES_MAX + (1 << 20);

/// A key or an interval of keys, as in [`RangeRequest`].
pub struct Keys {
    pub key: Vec<u8>,
    pub end: Vec<u8>,
}

impl Keys {
    pub fn single(key: Vec<u8>) -> Keys {
        let end = Vec::new();
        Keys { key, end }
    }

    pub fn prefix(prefix: &[u8]) -> Keys {
        let prefix = Prefix::new(prefix);
        Keys {
            key: prefix.key().to_vec(),
            end: prefix.range_end().to_vec(),
        }
    }
}

/// A request that needs a single response.
pub enum Plain {
    Operation(Operation),
    /// A request about a lease or a compaction.
    Other(Request<'static>),
}

impl Plain {
    pub fn is_write(&self) -> bool {
        match self {
            Plain::Operation(operation) => operation.is_write(),
            Plain::Other(request) => !matches!(request, Request::LeaseKeepAlive(_)),
        }
    }

    pub fn to_request(&self) -> Request<'_> {
        match self {
            Plain::Operation(operation) => match operation.to_op() {
                RequestOp::Range(range) => Request::Range(range),
                RequestOp::Put(put) => Request::Put(put),
                RequestOp::DeleteRange(delete) => Request::DeleteRange(delete),
                RequestOp::Txn(txn) => Request::Txn(txn),
                RequestOp::Add(add) => Request::Add(add),
                RequestOp::Append(append) => Request::Append(append),
                RequestOp::Claim(claim) => Request::Claim(claim),
            },
            Plain::Other(request) => request.clone(),
        }
    }
}

/// A request that may be part of a transaction. Its `options` have all fields but the bytes.
pub enum Operation {
    Get {
        keys: Keys,
        options: RangeRequest<'static>,
    },
    Put {
        key: Vec<u8>,
        value: Vec<u8>,
        options: PutRequest<'static>,
    },
    Delete {
        keys: Keys,
        prev_kv: bool,
    },
    Add {
        key: Vec<u8>,
        options: AddRequest<'static>,
    },
    Append {
        prefix: Vec<u8>,
        suffix: Vec<u8>,
        value: Vec<u8>,
        lease: i64,
    },
    Claim {
        items: Vec<u8>,
        marks: Vec<u8>,
        limit: u32,
        action: ClaimAction,
    },
    Txn(Txn),
}

impl Operation {
    fn is_write(&self) -> bool {
        match self {
            Operation::Get { .. } => false,
            Operation::Txn(txn) => txn.is_write,
            _ => true,
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Operation::Get { keys, .. } | Operation::Delete { keys, .. } => {
                keys.key.len() + keys.end.len()
            }
            Operation::Put { key, value, .. } => key.len() + value.len(),
            Operation::Add { key, .. } => key.len(),
            Operation::Append {
                prefix,
                suffix,
                value,
                ..
            } => prefix.len() + suffix.len() + value.len(),
            Operation::Claim { items, marks, .. } => items.len() + marks.len(),
            Operation::Txn(txn) => txn.bytes,
        }
    }

    fn to_op(&self) -> RequestOp<'_> {
        match self {
            Operation::Get { keys, options } => RequestOp::Range(RangeRequest {
                key: &keys.key,
                range_end: &keys.end,
                ..*options
            }),
            Operation::Put {
                key,
                value,
                options,
            } => RequestOp::Put(PutRequest {
                key,
                value,
                ..*options
            }),
            Operation::Delete { keys, prev_kv } => RequestOp::DeleteRange(DeleteRangeRequest {
                key: &keys.key,
                range_end: &keys.end,
                prev_kv: *prev_kv,
            }),
            Operation::Add { key, options } => {
                let mut add = *options;
                add.key = key;
                RequestOp::Add(add)
            }
            Operation::Append {
                prefix,
                suffix,
                value,
                lease,
            } => {
                let append = AppendRequest::new(prefix, value);
                RequestOp::Append(append.with_suffix(suffix).with_lease(*lease))
            }
            Operation::Claim {
                items,
                marks,
                limit,
                action,
            } => {
                let prefixes = ClaimPrefixes::new(items, marks);
                RequestOp::Claim(ClaimRequest::new(prefixes, *limit, *action))
            }
            Operation::Txn(txn) => RequestOp::Txn(TxnRequest {
                compare: txn.conditions.iter().map(Condition::to_compare).collect(),
                success: txn.success.iter().map(Operation::to_op).collect(),
                failure: txn.failure.iter().map(Operation::to_op).collect(),
            }),
        }
    }
}

/// A condition of a transaction.
pub struct Condition {
    pub key: Vec<u8>,
    pub result: CompareResult,
    pub operand: Operand,
}

pub enum Operand {
    Number(CompareTarget<'static>),
    Value(Vec<u8>),
}

impl Condition {
    fn bytes(&self) -> usize {
        match &self.operand {
            Operand::Number(_) => self.key.len(),
            Operand::Value(value) => self.key.len() + value.len(),
        }
    }

    fn to_compare(&self) -> Compare<'_> {
        Compare {
            key: &self.key,
            range_end: &[],
            result: self.result,
            target: match &self.operand {
                Operand::Number(target) => *target,
                Operand::Value(value) => CompareTarget::Value(value),
            },
        }
    }
}

#[derive(Clone, Copy)]
pub enum Branch {
    Then,
    Else,
}

/// A transaction that never grows beyond what a frame holds. That bounds its memory, and the recursion of its
/// conversion and its drop.
#[derive(Default)]
pub struct Txn {
    conditions: Vec<Condition>,
    success: Vec<Operation>,
    failure: Vec<Operation>,
    /// The levels of transactions below this one. The following fields include these.
    levels_below: usize,
    /// The number of conditions and operations.
    parts: usize,
    bytes: usize,
    is_write: bool,
}

impl Txn {
    pub fn add_condition(&mut self, condition: Condition) -> Result<(), String> {
        self.grow(1, condition.bytes())?;
        self.conditions.push(condition);
        Ok(())
    }

    pub fn add_operation(&mut self, branch: Branch, operation: Operation) -> Result<(), String> {
        let (levels, parts) = match &operation {
            Operation::Txn(nested) => (nested.levels_below + 1, nested.parts + 1),
            _ => (0, 1),
        };
        if levels >= TXN_DEPTH_MAX {
            return Err(Unencodable::TooDeep.to_string());
        }
        self.grow(parts, operation.bytes())?;
        self.levels_below = self.levels_below.max(levels);
        self.is_write |= operation.is_write();
        match branch {
            Branch::Then => self.success.push(operation),
            Branch::Else => self.failure.push(operation),
        }
        Ok(())
    }

    fn grow(&mut self, parts: usize, bytes: usize) -> Result<(), String> {
        if self.parts + parts > TXN_OPS_MAX {
            return Err(Unencodable::TooManyOps.to_string());
        }
        if self.bytes + bytes > TXN_BYTES_MAX {
            return Err(Unencodable::TooLong.to_string());
        }
        self.parts += parts;
        self.bytes += bytes;
        Ok(())
    }
}
