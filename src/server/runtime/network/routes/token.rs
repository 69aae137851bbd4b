//! The token in the headers of a request that is not gRPC.

use http::{HeaderMap, HeaderValue, header};
use quoin_front::CallToken;

/// Reads the headers of a request. The router has removed `Origin` if it named the server itself.
pub fn read_token(headers: &HeaderMap) -> CallToken {
    let names = [
        "grpc-metadata-token",
        "authorization",
        "grpc-metadata-authorization",
    ];
    let token = names.iter().find_map(|name| headers.get(*name));
    CallToken::new(
        token.map(HeaderValue::as_bytes),
        headers.contains_key(header::ORIGIN),
    )
}
