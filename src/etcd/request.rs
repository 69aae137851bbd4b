//! Decodes the requests of the KV, Lease and Atomic services, and of `Alarm`, into the types of
//! `api`, in place.
//!
//! As in every protobuf parser, unknown fields are ignored. If a field occurs twice, the last value
//! counts; if a nested message does, the two are merged.

use super::atomic;
use super::method::Method;
use super::pb::{self, Fields, Malformed, Value};
use super::status::{Code, Status};
use quoin_protocol::api::{
    AlarmAction, AlarmKind, AlarmRequest, CompactRequest, Compare, CompareResult, CompareTarget,
    DeleteRangeRequest, Error, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, Request, RequestOp, SortOrder, SortTarget,
    TxnRequest,
};

/// How deep transactions may nest in a message. Decoding is recursive, so this limits the stack.
/// The store accepts fewer levels.
const DEPTH_MAX: usize = 128;

/// The maximum number of comparisons and operations in a message.
const OPS_MAX: usize = 1 << 16;

/// Why a message is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DecodeError {
    /// The message is invalid.
    Malformed(Malformed),
    /// The message has too many operations or levels to be decoded. The store would refuse it with
    /// the same error.
    Api(Error),
    /// The message contains something for which the store has no error.
    Status(&'static str),
}

impl From<Malformed> for DecodeError {
    fn from(malformed: Malformed) -> DecodeError {
        DecodeError::Malformed(malformed)
    }
}

impl From<DecodeError> for Status {
    fn from(refused: DecodeError) -> Status {
        match refused {
            DecodeError::Malformed(what) => Status::new(
                Code::Internal,
                format!("grpc: error unmarshalling request: {what}"),
            ),
            DecodeError::Api(error) => error.into(),
            DecodeError::Status(text) => Status::new(Code::InvalidArgument, text),
        }
    }
}

impl DecodeError {
    /// Returns the status for a call of `method`; unary and streaming calls report invalid messages
    /// differently.
    pub fn on(self, method: Method) -> Status {
        let streams = method.is_stream() || method.server_streaming();
        match self {
            DecodeError::Malformed(what) if streams => Status::new(
                Code::Internal,
                format!("grpc: failed to unmarshal the received message: {what}"),
            ),
            other => other.into(),
        }
    }
}

/// A decoded request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecodedRequest<'a> {
    /// The request.
    pub request: Request<'a>,
    /// The error for a part of the message that [`Request`] cannot express, such as an unknown sort
    /// order. It is returned unless [`DecodedRequest::request`] fails a check that etcd makes
    /// earlier.
    pub deferred_error: Option<Error>,
}

/// Counts the operations of a message, and records its [`DecodedRequest::deferred_error`].
#[derive(Default)]
struct DeferredErrors {
    ops: usize,
    first: Option<Error>,
}

impl DeferredErrors {
    fn record(&mut self, error: Error) {
        self.first.get_or_insert(error);
    }

    fn count(&mut self) -> Result<(), DecodeError> {
        self.ops += 1;
        if self.ops <= OPS_MAX {
            Ok(())
        } else {
            Err(DecodeError::Api(Error::TooManyOps))
        }
    }
}

/// Decodes the message of `Alarm`, or of a KV, Lease or Atomic method; `None` for any other method.
pub fn decode(method: Method, message: &[u8]) -> Result<Option<DecodedRequest<'_>>, DecodeError> {
    let mut errors = DeferredErrors::default();
    let request = match method {
        Method::Range | Method::RangeStream => {
            let mut range = RangeRequest::default();
            merge_range(&mut range, message, &mut errors)?;
            Request::Range(range)
        }
        Method::Put => {
            let mut put = PutRequest::default();
            merge_put(&mut put, message)?;
            Request::Put(put)
        }
        Method::DeleteRange => {
            let mut delete = DeleteRangeRequest::default();
            merge_delete(&mut delete, message)?;
            Request::DeleteRange(delete)
        }
        Method::Txn | Method::AtomicTxn => {
            let mut txn = TxnRequest::default();
            merge_txn(&mut txn, message, method, DEPTH_MAX, &mut errors)?;
            Request::Txn(txn)
        }
        Method::Add => Request::Add(atomic::add(None, message).map_err(DecodeError::Status)?),
        Method::Append => {
            Request::Append(atomic::append(None, message).map_err(DecodeError::Status)?)
        }
        Method::Claim => Request::Claim(atomic::claim(None, message).map_err(DecodeError::Status)?),
        Method::Compact => Request::Compact(compact(message)?),
        Method::LeaseGrant => {
            let [ttl, id] = numbers(message)?;
            Request::LeaseGrant(LeaseGrantRequest { ttl, id })
        }
        Method::LeaseRevoke => {
            let [id] = numbers(message)?;
            Request::LeaseRevoke(LeaseRevokeRequest { id })
        }
        Method::LeaseKeepAlive => {
            let [id] = numbers(message)?;
            Request::LeaseKeepAlive(LeaseKeepAliveRequest { id })
        }
        Method::LeaseTimeToLive => {
            let [id, keys] = numbers(message)?;
            Request::LeaseTimeToLive(LeaseTimeToLiveRequest {
                id,
                keys: keys != 0,
                ..LeaseTimeToLiveRequest::default()
            })
        }
        Method::LeaseLeases => {
            pb::check(message)?;
            Request::Leases
        }
        Method::Alarm => Request::Alarm(alarm(message)?),
        _ => return Ok(None),
    };
    Ok(Some(DecodedRequest {
        request,
        deferred_error: errors.first,
    }))
}

fn alarm(message: &[u8]) -> Result<AlarmRequest, Malformed> {
    let [action, member_id, alarm] = numbers(message)?;
    let alarm = match alarm {
        1 => Some(AlarmKind::NoSpace),
        2 => Some(AlarmKind::Corrupt),
        _ => None,
    };
    let (action, alarm) = match action {
        0 => (AlarmAction::Get, alarm),
        1 => (AlarmAction::Activate, alarm),
        2 => (AlarmAction::Deactivate, alarm),
        // As in etcd, an unknown action does nothing.
        _ => (AlarmAction::Deactivate, None),
    };
    Ok(AlarmRequest {
        action,
        member_id: member_id as u64,
        alarm,
    })
}

fn merge_range<'a>(
    range: &mut RangeRequest<'a>,
    message: &'a [u8],
    errors: &mut DeferredErrors,
) -> Result<(), Malformed> {
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        match number {
            1 => value.set_bytes(&mut range.key),
            2 => value.set_bytes(&mut range.range_end),
            3 => value.set_i64(&mut range.limit),
            4 => value.set_i64(&mut range.revision),
            5 => range.sort_order = sort_order(value, errors).unwrap_or(range.sort_order),
            6 => range.sort_target = sort_target(value, errors).unwrap_or(range.sort_target),
            7 => value.set_bool(&mut range.serializable),
            8 => value.set_bool(&mut range.keys_only),
            9 => value.set_bool(&mut range.count_only),
            10 => value.set_i64(&mut range.min_mod_revision),
            11 => value.set_i64(&mut range.max_mod_revision),
            12 => value.set_i64(&mut range.min_create_revision),
            13 => value.set_i64(&mut range.max_create_revision),
            _ => {}
        }
    }
    Ok(())
}

fn sort_order(value: Value<'_>, errors: &mut DeferredErrors) -> Option<SortOrder> {
    match enum_of(value)? {
        0 => Some(SortOrder::None),
        1 => Some(SortOrder::Ascend),
        2 => Some(SortOrder::Descend),
        _ => {
            errors.record(Error::InvalidSortOption);
            None
        }
    }
}

fn sort_target(value: Value<'_>, errors: &mut DeferredErrors) -> Option<SortTarget> {
    match enum_of(value)? {
        0 => Some(SortTarget::Key),
        1 => Some(SortTarget::Version),
        2 => Some(SortTarget::Create),
        3 => Some(SortTarget::Mod),
        4 => Some(SortTarget::Value),
        _ => {
            errors.record(Error::InvalidSortOption);
            None
        }
    }
}

fn enum_of(value: Value<'_>) -> Option<i32> {
    value.number().map(|number| number as i32)
}

fn merge_put<'a>(put: &mut PutRequest<'a>, message: &'a [u8]) -> Result<(), Malformed> {
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        match number {
            1 => value.set_bytes(&mut put.key),
            2 => value.set_bytes(&mut put.value),
            3 => value.set_i64(&mut put.lease),
            4 => value.set_bool(&mut put.prev_kv),
            5 => value.set_bool(&mut put.ignore_value),
            6 => value.set_bool(&mut put.ignore_lease),
            _ => {}
        }
    }
    Ok(())
}

fn merge_delete<'a>(
    delete: &mut DeleteRangeRequest<'a>,
    message: &'a [u8],
) -> Result<(), Malformed> {
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        match number {
            1 => value.set_bytes(&mut delete.key),
            2 => value.set_bytes(&mut delete.range_end),
            3 => value.set_bool(&mut delete.prev_kv),
            _ => {}
        }
    }
    Ok(())
}

fn compact(message: &[u8]) -> Result<CompactRequest, Malformed> {
    let mut compact = CompactRequest::default();
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        match number {
            1 => value.set_i64(&mut compact.revision),
            2 => value.set_bool(&mut compact.physical),
            _ => {}
        }
    }
    Ok(compact)
}

/// Decodes a message whose fields 1 to `N` are numbers.
pub(super) fn numbers<const N: usize>(message: &[u8]) -> Result<[i64; N], Malformed> {
    let mut numbers = [0; N];
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        if let Some(field) = numbers.get_mut((number - 1) as usize) {
            value.set_i64(field);
        }
    }
    Ok(numbers)
}

fn merge_txn<'a>(
    txn: &mut TxnRequest<'a>,
    message: &'a [u8],
    method: Method,
    depth: usize,
    errors: &mut DeferredErrors,
) -> Result<(), DecodeError> {
    let depth = depth
        .checked_sub(1)
        .ok_or(DecodeError::Api(Error::TooManyOps))?;
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        let Some(bytes) = value.bytes() else {
            continue;
        };
        match number {
            1 => {
                errors.count()?;
                txn.compare.push(compare(bytes)?);
            }
            2 | 3 => {
                errors.count()?;
                let op = op(bytes, method, depth, errors)?;
                match number {
                    2 => txn.success.push(op),
                    _ => txn.failure.push(op),
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Decodes an operation. If it contains no request, an error is recorded for the response, and a
/// range without a key takes its place, so that the operation still counts towards the limit.
fn op<'a>(
    message: &'a [u8],
    method: Method,
    depth: usize,
    errors: &mut DeferredErrors,
) -> Result<RequestOp<'a>, DecodeError> {
    let mut op = None;
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        let Some(bytes) = value.bytes() else {
            continue;
        };
        op = Some(match (number, op.take()) {
            (1, op) => {
                let mut range = match op {
                    Some(RequestOp::Range(range)) => range,
                    _ => RangeRequest::default(),
                };
                merge_range(&mut range, bytes, errors)?;
                RequestOp::Range(range)
            }
            (2, op) => {
                let mut put = match op {
                    Some(RequestOp::Put(put)) => put,
                    _ => PutRequest::default(),
                };
                merge_put(&mut put, bytes)?;
                RequestOp::Put(put)
            }
            (3, op) => {
                let mut delete = match op {
                    Some(RequestOp::DeleteRange(delete)) => delete,
                    _ => DeleteRangeRequest::default(),
                };
                merge_delete(&mut delete, bytes)?;
                RequestOp::DeleteRange(delete)
            }
            (4, op) => {
                let mut txn = match op {
                    Some(RequestOp::Txn(txn)) => txn,
                    _ => TxnRequest::default(),
                };
                merge_txn(&mut txn, bytes, method, depth, errors)?;
                RequestOp::Txn(txn)
            }
            // In etcd's own call these fields stay unknown, as they are to etcd and its proxy.
            (_, op) if method == Method::AtomicTxn => {
                atomic::op(number, op, bytes).map_err(DecodeError::Status)?
            }
            (_, Some(op)) => op,
            (_, None) => continue,
        });
    }
    Ok(op.unwrap_or_else(|| {
        errors.record(Error::KeyNotFound);
        RequestOp::Range(RangeRequest::default())
    }))
}

fn compare(message: &[u8]) -> Result<Compare<'_>, DecodeError> {
    let (mut result, mut target) = (0, 0);
    let (mut key, mut range_end) = (&b""[..], &b""[..]);
    // If the message has several operands, the last one counts.
    let mut operand = None;
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field()? {
        match number {
            1 => value.set_enum(&mut result),
            2 => value.set_enum(&mut target),
            3 => value.set_bytes(&mut key),
            4..=6 | 8 if value.number().is_some() => operand = Some((number, value)),
            7 if value.bytes().is_some() => operand = Some((number, value)),
            64 => value.set_bytes(&mut range_end),
            _ => {}
        }
    }
    // An operand that does not match the target is ignored.
    let number = |field: u32| match operand {
        Some((number, value)) if number == field => value.number().unwrap_or(0) as i64,
        _ => 0,
    };
    let target = match target {
        0 => CompareTarget::Version(number(4)),
        1 => CompareTarget::Create(number(5)),
        2 => CompareTarget::Mod(number(6)),
        3 => CompareTarget::Value(match operand {
            Some((7, value)) => value.bytes().unwrap_or(b""),
            _ => b"",
        }),
        4 => CompareTarget::Lease(number(8)),
        _ => return Err(DecodeError::Status("etcdserver: invalid compare target")),
    };
    let result = match result {
        0 => CompareResult::Equal,
        1 => CompareResult::Greater,
        2 => CompareResult::Less,
        3 => CompareResult::NotEqual,
        _ => return Err(DecodeError::Status("etcdserver: invalid compare result")),
    };
    Ok(Compare {
        key,
        range_end,
        result,
        target,
    })
}
