//! The frames with which a connection names its user. Like those that negotiate, they have no
//! [`Kind`](super::Kind).

use super::features::body_of;
use super::header::{decode_header, write_header};
use super::layout::HEADER;
use super::{Malformed, frame, reply};
use crate::api::{AuthError, Header};

pub(super) const LOGIN: u8 = 0x15;
const LOGIN_REPLY: u8 = LOGIN | 0x80;
const WITH_PASSWORD: u8 = 0;
const WITH_TOKEN: u8 = 1;

/// How a client proves who it is.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Login<'a> {
    /// With the name of a user and the password. Neither may exceed 65 535 bytes.
    Password(&'a str, &'a [u8]),
    /// With a token from an earlier login, which may not exceed 65 535 bytes.
    Token(&'a [u8]),
}

impl std::fmt::Debug for Login<'_> {
    /// Leaves out the password or token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Login::Password(user, _) => write!(f, "Password({user:?})"),
            Login::Token(_) => f.write_str("Token"),
        }
    }
}

/// Appends the request that makes a user the author of all later requests of the connection.
pub fn encode_login(
    login: Login<'_>,
    id: u64,
    out: &mut Vec<u8>,
) -> Result<(), super::Unencodable> {
    let (method, user, secret) = match login {
        Login::Password(user, password) => (WITH_PASSWORD, user, password),
        Login::Token(token) => (WITH_TOKEN, "", token),
    };
    let length = |bytes: &[u8]| u16::try_from(bytes.len()).map_err(|_| super::Unencodable::TooLong);
    let user_len = length(user.as_bytes())?;
    let _ = length(secret)?;
    let start = frame::begin(out);
    out.push(method);
    out.extend(user_len.to_le_bytes());
    out.extend_from_slice(user.as_bytes());
    out.extend_from_slice(secret);
    frame::seal(&mut out[start..], LOGIN, id);
    Ok(())
}

/// Decodes a whole frame, including its header, that the frame decoder has reported as unsupported.
/// Returns the login, or why the frame is none.
pub fn decode_login(frame: &[u8]) -> Result<Login<'_>, Malformed> {
    let [method, low, high, rest @ ..] = body_of(frame, LOGIN)? else {
        return Err(Malformed::BadArchive("user_length"));
    };
    let parts = rest.split_at_checked(u16::from_le_bytes([*low, *high]).into());
    let (user, secret) = parts.ok_or(Malformed::BadArchive("user"))?;
    match (*method, str::from_utf8(user)) {
        (WITH_PASSWORD, Ok(user)) => Ok(Login::Password(user, secret)),
        (WITH_TOKEN, Ok("")) => Ok(Login::Token(secret)),
        (WITH_PASSWORD | WITH_TOKEN, _) => Err(Malformed::BadValue("user")),
        _ => Err(Malformed::BadValue("method")),
    }
}

/// Appends the reply to a login. `token` is the new one, or empty if the login has used a token.
pub fn encode_login_reply(header: &Header, token: &str, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    write_header(header, out);
    out.extend_from_slice(token.as_bytes());
    frame::seal(&mut out[start..], LOGIN_REPLY, id);
}

/// Like [`decode_login`], for the reply; returns its token.
pub fn decode_login_reply(frame: &[u8]) -> Result<&[u8], Malformed> {
    let token = body_of(frame, LOGIN_REPLY)?.get(HEADER..);
    token.ok_or(Malformed::BadArchive("header"))
}

/// Like [`decode_login_reply`], but returns the header.
pub fn decode_login_reply_header(frame: &[u8]) -> Result<Header, Malformed> {
    let header = body_of(frame, LOGIN_REPLY)?.get(..HEADER);
    decode_header(header.ok_or(Malformed::BadArchive("header"))?)
}

/// Appends the refusal of a request for its user.
pub fn encode_auth_error(header: &Header, error: AuthError, id: u64, out: &mut Vec<u8>) {
    reply::encode_refusal(header, error.code(), error.message(), id, out);
}
