//! Requests and responses about keys.

use super::atomic::{AddRequest, AppendRequest, ClaimRequest};

/// The order of the keys in a range response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SortOrder {
    /// Smallest first. As in etcd, the limit is applied before the sort, unless the request has
    /// filters.
    #[default]
    None,
    /// Smallest first.
    Ascend,
    /// Largest first.
    Descend,
}

/// The field that a range response is sorted by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SortTarget {
    /// The key itself.
    #[default]
    Key,
    /// The number of writes since the key was created.
    Version,
    /// The revision at which the key was created.
    Create,
    /// The revision of the key's last change.
    Mod,
    /// The value's bytes.
    Value,
}

/// Reads the keys of an interval, at the newest or at an older revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RangeRequest<'a> {
    /// First key; never empty in a valid request.
    pub key: &'a [u8],
    /// The exclusive end. Empty means only `key`; a single zero byte means every key from `key` on.
    pub range_end: &'a [u8],
    /// The maximum number of keys to return; 0 or less means all. See also
    /// [`RangeRequest::PAGE_LIMIT`].
    pub limit: i64,
    /// The revision to read at; 0 or less means the newest.
    pub revision: i64,
    /// The order of the response.
    pub sort_order: SortOrder,
    /// The field that the response is sorted by.
    pub sort_target: SortTarget,
    /// Read this member's state without asking the quorum; it may be stale.
    pub serializable: bool,
    /// Return keys without values.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Leave out keys last changed before this revision; 0 means no filter.
    pub min_mod_revision: i64,
    /// Leave out keys last changed after this revision; 0 means no filter.
    pub max_mod_revision: i64,
    /// Leave out keys created before this revision; 0 means no filter.
    pub min_create_revision: i64,
    /// Leave out keys created after this revision; 0 means no filter.
    pub max_create_revision: i64,
}

impl<'a> RangeRequest<'a> {
    /// The limit with which a native client requests one page of a range in key order: as many
    /// pairs as fit into a response of moderate size. Protocols without pages, and earlier
    /// releases, return all pairs, as with any other limit below 0.
    pub const PAGE_LIMIT: i64 = i64::MIN;

    /// Creates a request without options. If `range_end` is empty, it reads only `key`.
    pub fn new(key: &'a [u8], range_end: &'a [u8]) -> RangeRequest<'a> {
        RangeRequest {
            key,
            range_end,
            ..RangeRequest::default()
        }
    }

    /// Returns whether the request leaves out keys by their revisions.
    pub fn has_filters(&self) -> bool {
        self.min_mod_revision != 0
            || self.max_mod_revision != 0
            || self.min_create_revision != 0
            || self.max_create_revision != 0
    }
}

/// Writes one key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PutRequest<'a> {
    /// The key; never empty in a valid request.
    pub key: &'a [u8],
    /// The new value; may be empty.
    pub value: &'a [u8],
    /// The lease to attach; 0 means none.
    pub lease: i64,
    /// Return the previous pair.
    pub prev_kv: bool,
    /// Keep the current value; the key must exist.
    pub ignore_value: bool,
    /// Keep the current lease; the key must exist.
    pub ignore_lease: bool,
}

impl<'a> PutRequest<'a> {
    /// Creates a request without options: the key gets no lease.
    pub fn new(key: &'a [u8], value: &'a [u8]) -> PutRequest<'a> {
        PutRequest {
            key,
            value,
            ..PutRequest::default()
        }
    }
}

/// Deletes a key or an interval of keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeleteRangeRequest<'a> {
    /// First key; never empty in a valid request.
    pub key: &'a [u8],
    /// As in [`RangeRequest::range_end`].
    pub range_end: &'a [u8],
    /// Return the deleted pairs.
    pub prev_kv: bool,
}

impl<'a> DeleteRangeRequest<'a> {
    /// Creates a request that does not return the deleted pairs. If `range_end` is empty, it
    /// deletes only `key`.
    pub fn new(key: &'a [u8], range_end: &'a [u8]) -> DeleteRangeRequest<'a> {
        DeleteRangeRequest {
            key,
            range_end,
            prev_kv: false,
        }
    }
}

/// The relation that a compare requires between field and operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CompareResult {
    /// Equal.
    #[default]
    Equal,
    /// Larger.
    Greater,
    /// Smaller.
    Less,
    /// Not equal.
    NotEqual,
}

/// The field that a compare reads, and its operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompareTarget<'a> {
    /// The key's version; 0 if it does not exist.
    Version(i64),
    /// The creation revision of the key; 0 if the key does not exist.
    Create(i64),
    /// The modification revision of the key; 0 if the key does not exist.
    Mod(i64),
    /// The value of the key; if the key does not exist, the condition is false.
    Value(&'a [u8]),
    /// The lease of the key; 0 if it has none or does not exist.
    Lease(i64),
}

/// One condition of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare<'a> {
    /// The key; never empty in a valid request.
    pub key: &'a [u8],
    /// Empty means only `key`. Otherwise every key of the interval must satisfy the condition.
    pub range_end: &'a [u8],
    /// The required relation.
    pub result: CompareResult,
    /// The field and its operand.
    pub target: CompareTarget<'a>,
}

impl<'a> Compare<'a> {
    /// Creates the condition that the field of `key` equals the operand.
    pub fn equal(key: &'a [u8], target: CompareTarget<'a>) -> Compare<'a> {
        Compare {
            key,
            range_end: &[],
            result: CompareResult::Equal,
            target,
        }
    }
}

/// Compares, then runs `success` or `failure`, all as one revision.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TxnRequest<'a> {
    /// `success` runs if all of these hold, or if there are none.
    pub compare: Vec<Compare<'a>>,
    /// Runs if every compare holds.
    pub success: Vec<RequestOp<'a>>,
    /// Runs otherwise.
    pub failure: Vec<RequestOp<'a>>,
}

/// One operation of a transaction. Later releases add variants, as to [`super::Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestOp<'a> {
    /// Read keys; sees the earlier writes of the same transaction.
    Range(RangeRequest<'a>),
    /// Write a key.
    Put(PutRequest<'a>),
    /// Delete keys.
    DeleteRange(DeleteRangeRequest<'a>),
    /// A nested transaction.
    Txn(TxnRequest<'a>),
    /// Add to the number that a key held before the transaction. A bound cancels the whole transaction.
    Add(AddRequest<'a>),
    /// Write a key that contains the transaction's revision.
    Append(AppendRequest<'a>),
    /// Delete or mark the first items that had no mark before the transaction.
    Claim(ClaimRequest<'a>),
}

/// Compacts the history before `revision`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactRequest {
    /// The oldest revision that stays readable.
    pub revision: i64,
    /// Respond only after the space has been reclaimed.
    pub physical: bool,
}

/// A key with its value and metadata, borrowed from where it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KeyValue<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The revision of the key's last change.
    pub mod_revision: i64,
    /// The number of writes since the key was created.
    pub version: i64,
    /// The value; empty if only keys were requested.
    pub value: &'a [u8],
    /// The lease that the key is attached to; 0 means none.
    pub lease: i64,
}

impl KeyValue<'_> {
    /// Returns a copy that owns its bytes.
    pub fn to_owned(&self) -> OwnedKeyValue {
        OwnedKeyValue {
            key: self.key.to_vec(),
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            value: self.value.to_vec(),
            lease: self.lease,
        }
    }
}

/// An owned [`KeyValue`], with the same fields.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "the fields are those of KeyValue")]
pub struct OwnedKeyValue {
    pub key: Vec<u8>,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub value: Vec<u8>,
    pub lease: i64,
}

impl OwnedKeyValue {
    /// Returns the pair as a borrowed [`KeyValue`].
    pub fn borrow(&self) -> KeyValue<'_> {
        KeyValue {
            key: &self.key,
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            value: &self.value,
            lease: self.lease,
        }
    }
}

/// Receives the pairs of a range response one by one, in order.
pub trait KvSink {
    /// Receives one pair; its bytes are valid only during the call.
    fn push(&mut self, kv: KeyValue<'_>);

    /// Announces a pair whose value takes time and memory to produce; returns whether it should be pushed. A
    /// sink that has no space for it becomes full.
    fn expects(&mut self, _key_bytes: usize, _value_bytes: usize) -> bool {
        true
    }

    /// Returns whether the sink can accept no more pairs. The read then fails with
    /// [`super::Error::ResponseTooLarge`].
    fn is_full(&self) -> bool {
        false
    }
}

/// The fields that follow the pairs of a range response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RangeSummary {
    /// Whether the limit left out further keys.
    pub more: bool,
    /// The number of live keys in the interval at that revision, regardless of limit and filters.
    /// In a page that is not the last: the number of live keys up to its end.
    pub count: i64,
}

/// The response to a range.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RangeResponse {
    /// The pairs, in the requested order; empty if only the count was requested.
    pub kvs: Vec<OwnedKeyValue>,
    /// Whether the limit left out further keys.
    pub more: bool,
    /// See [`RangeSummary::count`].
    pub count: i64,
}

impl KvSink for RangeResponse {
    fn push(&mut self, kv: KeyValue<'_>) {
        self.kvs.push(kv.to_owned());
    }
}

/// The response to a put.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PutResponse {
    /// The previous pair, if it was requested and existed.
    pub prev_kv: Option<OwnedKeyValue>,
}

/// The response to a delete.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DeleteRangeResponse {
    /// The number of deleted keys.
    pub deleted: i64,
    /// The deleted pairs, if requested.
    pub prev_kvs: Vec<OwnedKeyValue>,
}

/// The response to a claim. The marks that it has put have the revision in the header.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct ClaimResponse {
    /// The chosen items as they were before the claim, in the order of their keys. If there are none, the claim
    /// has written nothing.
    pub kvs: Vec<OwnedKeyValue>,
}

impl ClaimResponse {
    /// Creates the response.
    pub fn new(kvs: Vec<OwnedKeyValue>) -> ClaimResponse {
        ClaimResponse { kvs }
    }
}
