//! Requests that several recipes send, and their keys.

use crate::ClientError;
use quoin_protocol::api::{
    Compare, OwnedKeyValue, PutRequest, RangeRequest, RequestOp, Response, TxnRequest,
};

pub use crate::prefix::prefix_end;

/// `name` and a slash: the prefix of a recipe's keys.
pub fn key_prefix(name: &[u8]) -> Vec<u8> {
    [name, b"/"].concat()
}

pub fn get(key: &[u8]) -> RequestOp<'_> {
    RequestOp::Range(RangeRequest::new(key, b""))
}

pub fn put<'a>(key: &'a [u8], value: &'a [u8], lease: i64) -> RequestOp<'a> {
    RequestOp::Put(PutRequest {
        key,
        value,
        lease,
        ..PutRequest::default()
    })
}

/// Writes if the comparison holds, and reads the key otherwise.
pub fn put_or_get<'a>(
    holds: Compare<'a>,
    key: &'a [u8],
    value: &'a [u8],
    lease: i64,
) -> TxnRequest<'a> {
    TxnRequest {
        compare: vec![holds],
        success: vec![put(key, value, lease)],
        failure: vec![get(key)],
    }
}

/// Extracts the pairs of a range from a transaction's response.
pub fn pairs(response: Option<Response>) -> Result<Vec<OwnedKeyValue>, ClientError> {
    match response {
        Some(Response::Range(range)) => Ok(range.kvs),
        _ => Err(ClientError::WrongReply),
    }
}
