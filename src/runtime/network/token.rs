//! The token in the headers of a call.

use crate::node::front::Credentials;
use http::{HeaderMap, HeaderValue, header};

/// What the headers of a call say about its user.
#[derive(Debug, Clone)]
pub enum CallToken {
    /// This header contains a token.
    Header(HeaderValue),
    /// There is no token, so the connection's certificate counts.
    Absent,
    /// There is no token, and a page in a browser has made the call. The certificate does not count,
    /// because a browser presents it for the pages of any site.
    AbsentInBrowser,
}

impl CallToken {
    /// Reads the headers of a gRPC call.
    pub fn of_grpc(headers: &HeaderMap) -> CallToken {
        let token = headers
            .get("token")
            .or_else(|| headers.get(header::AUTHORIZATION));
        token.map_or(CallToken::Absent, CallToken::hide)
    }

    /// Reads the headers of a request over HTTP/1.1.
    pub fn of_http1(headers: &HeaderMap) -> CallToken {
        let names = [
            "grpc-metadata-token",
            "authorization",
            "grpc-metadata-authorization",
        ];
        match names.iter().find_map(|name| headers.get(*name)) {
            Some(token) => CallToken::hide(token),
            None if headers.contains_key(header::ORIGIN) => CallToken::AbsentInBrowser,
            None => CallToken::Absent,
        }
    }

    /// Keeps a token so that it cannot be printed.
    fn hide(token: &HeaderValue) -> CallToken {
        let mut token = token.clone();
        token.set_sensitive(true);
        CallToken::Header(token)
    }

    /// Returns the proof for the front.
    pub fn credentials(&self) -> Credentials<'_> {
        match self {
            CallToken::Header(token) => {
                let token = token.as_bytes();
                Credentials::Token(token.strip_prefix(b"Bearer ").unwrap_or(token))
            }
            CallToken::Absent => Credentials::Certificate,
            CallToken::AbsentInBrowser => Credentials::None,
        }
    }
}
