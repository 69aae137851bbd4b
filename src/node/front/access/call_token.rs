//! The token in the headers of a call.

use super::identity::Credentials;
use quoin_state::limits;

/// What the headers of a call say about its user.
#[derive(Clone, PartialEq, Eq)]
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
    /// Reads the header that has the token, if there is one.
    pub fn new(header: Option<&[u8]>, is_from_other_site: bool) -> CallToken {
        match header {
            Some(token) => {
                CallToken::Header(token.strip_prefix(b"Bearer ").unwrap_or(token).into())
            }
            None if is_from_other_site => CallToken::AbsentInBrowser,
            None => CallToken::Absent,
        }
    }

    /// Returns as how many open calls a call with this token counts. A long token counts as several, so that the limit
    /// on calls also bounds the memory of their tokens.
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
