//! The numbered keys of the workloads.

use std::ops::Range;

use quoin_protocol::api::KeyValue;

use super::fixture::TXN_OPS_MAX;
use quoin_bench::grpc::Request;

/// The prefix of all numbered keys.
pub const PREFIX: &[u8] = b"/cliffs/";

/// The end of their range.
pub const END: &[u8] = b"/cliffs0";

/// A key outside that range.
pub const OTHER: &[u8] = b"/other";

/// Returns a key; keys sort by their numbers.
pub fn key(number: usize) -> Vec<u8> {
    [PREFIX, format!("{number:08}").as_bytes()].concat()
}

/// Returns a put for each of these keys.
pub fn puts(numbers: Range<usize>, value: &[u8]) -> impl Iterator<Item = Request> {
    numbers.map(move |number| Request::put(&key(number), value, 0))
}

/// Returns transactions that write a short value to these keys.
pub fn batched_puts(numbers: Range<usize>, value: &[u8]) -> impl Iterator<Item = Request> {
    let puts = Vec::from_iter(puts(numbers, value));
    Vec::from_iter(puts.chunks(TXN_OPS_MAX).map(Request::batch)).into_iter()
}

/// Fails unless a response has exactly these keys, each with that value.
pub fn check(found: &[KeyValue<'_>], numbers: Range<usize>, value: &[u8]) -> Result<(), String> {
    if found.len() != numbers.len() {
        return Err(format!(
            "a response has {} keys instead of {}",
            found.len(),
            numbers.len()
        ));
    }
    for (kv, number) in found.iter().zip(numbers) {
        if kv.key != key(number) || kv.value != value {
            return Err(format!(
                "a response has a wrong pair in place of key {number}"
            ));
        }
    }
    Ok(())
}
