//! The token in the headers of a call.

use http::{HeaderMap, HeaderValue, header};
use quoin_front::Credentials;
use quoin_state::limits;

/// What the headers of a call say about its user.
#[derive(Clone)]
pub enum CallToken {
    /// A header contains this token.
    Header(Box<[u8]>),
    /// There is no token, so the connection's certificate counts.
    Absent,
    /// There is no token, and a page of another site has made the call. The certificate does not
    /// count, because a browser presents it for the pages of any site.
    AbsentInBrowser,
}

impl CallToken {
    /// Reads the headers of a gRPC call.
    pub fn of_grpc(headers: &HeaderMap) -> CallToken {
        let token = headers
            .get(const { header::HeaderName::from_static("token") })
            .or_else(|| headers.get(header::AUTHORIZATION));
        token.map_or(CallToken::Absent, CallToken::copy)
    }

    /// Reads the headers of a request that is not gRPC. The router has removed `Origin` if it named the
    /// server itself.
    pub fn of_http1(headers: &HeaderMap) -> CallToken {
        let names = [
            "grpc-metadata-token",
            "authorization",
            "grpc-metadata-authorization",
        ];
        match names.iter().find_map(|name| headers.get(*name)) {
            Some(token) => CallToken::copy(token),
            None if headers.contains_key(header::ORIGIN) => CallToken::AbsentInBrowser,
            None => CallToken::Absent,
        }
    }

    /// The header shares a buffer of the codec, which a long call must not keep alive.
    fn copy(header: &HeaderValue) -> CallToken {
        let token = header.as_bytes();
        CallToken::Header(token.strip_prefix(b"Bearer ").unwrap_or(token).into())
    }

    /// Returns as how many open calls a call with this token counts.
    pub fn weight(&self) -> usize {
        match self {
            CallToken::Header(token) => 1 + token.len() / limits::TOKEN_BYTES_PER_CALL,
            CallToken::Absent | CallToken::AbsentInBrowser => 1,
        }
    }

    /// Returns the proof for the front.
    pub fn credentials(&self) -> Credentials<'_> {
        match self {
            CallToken::Header(token) => Credentials::Token(token),
            CallToken::Absent => Credentials::Certificate,
            CallToken::AbsentInBrowser => Credentials::None,
        }
    }
}

impl std::fmt::Debug for CallToken {
    /// Leaves out the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CallToken")
    }
}
