//! The user of a load, and its logins over the native protocol.

use std::fmt;
use std::io::{self, IsTerminal, Read};
use std::sync::Arc;
use std::time::Instant;

use quoin_client::{Account, ClientError, ConnectionLogin};
use quoin_protocol::wire::{self, Decoded, Features, FrameDecoder, Reply};
use quoin_transport::BlockingStream;

/// The id of logins; no slot of a request has it.
pub const LOGIN_ID: u64 = u64::MAX;

/// The error of a load that needs the atomic operations, on a server without them.
pub const NO_ATOMIC_OPS: &str = "the server is older than quoin 0.11.0; upgrade it";

/// The flags for a user; the names are etcdctl's.
#[derive(Debug, clap::Args)]
pub struct UserArgs {
    /// Logs in as this user; without a password, reads it from a pipe on standard input
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// The password of --user, whose name may then contain a colon
    #[arg(long, value_name = "PASSWORD", requires = "user")]
    password: Option<String>,
}

/// A name and a password.
#[derive(Clone)]
pub struct User {
    /// The name of the user.
    pub name: String,
    /// The password, in clear text.
    pub password: String,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl UserArgs {
    /// Returns the user, if one is given.
    pub fn user(&self) -> Result<Option<User>, String> {
        let Some(user) = &self.user else {
            return Ok(None);
        };
        let (name, password) = match (&self.password, user.split_once(':')) {
            (Some(password), _) => (user.as_str(), password.clone()),
            (None, Some((name, password))) => (name, password.to_owned()),
            (None, None) => (user.as_str(), read_password()?),
        };
        Ok(Some(User {
            name: name.to_owned(),
            password,
        }))
    }
}

fn read_password() -> Result<String, String> {
    // A terminal would show what is typed.
    let line = (!io::stdin().is_terminal()).then(|| io::stdin().lines().next()?.ok());
    let advice = "--user needs a password: write NAME:PASSWORD, add --password, or pipe it to standard input";
    line.flatten().ok_or_else(|| advice.to_owned())
}

/// Returns the arguments of a command without the flags for the user, so that a report can show them.
pub fn without_user(arguments: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut arguments = arguments.into_iter();
    let mut kept = Vec::new();
    while let Some(argument) = arguments.next() {
        match argument.split_once('=') {
            Some(("--user" | "--password", _)) => {}
            None if argument == "--user" || argument == "--password" => drop(arguments.next()),
            _ => kept.push(argument),
        }
    }
    kept
}

/// Enables exactly these features on a blocking connection whose preambles have been exchanged.
pub fn negotiate(stream: &BlockingStream, features: Features) -> Result<(), String> {
    let mut out = Vec::new();
    wire::encode_negotiate(features, LOGIN_ID, &mut out);
    match wire::decode_negotiate_reply(&exchange(stream, &out)?) {
        Ok(agreed) if agreed.contains(features) => Ok(()),
        _ if features.contains(Features::ATOMIC_OPS) => Err(NO_ATOMIC_OPS.to_owned()),
        _ => Err("the server is older than quoin 0.10.0; upgrade it".to_owned()),
    }
}

/// Logs in on a blocking connection whose preambles have been exchanged. Returns `None` without an account.
pub fn log_in(
    stream: &BlockingStream,
    account: Option<&Arc<Account>>,
) -> Result<Option<ConnectionLogin>, String> {
    let Some(mut login) = account.map(ConnectionLogin::new) else {
        return Ok(None);
    };
    negotiate(stream, Features::LOGIN)?;
    // If the token of earlier connections has expired, the second round sends the password.
    for _ in 0..2 {
        let mut out = Vec::new();
        send_if_due(&mut login, &mut out)?;
        if out.is_empty() {
            break;
        }
        let reply = read_reply(&exchange(stream, &out)?);
        let is_refused = reply.as_ref().err().is_some_and(|error| {
            error.auth_error() != Some(quoin_protocol::api::AuthError::NotEnabled)
        });
        login.record_reply(reply, Instant::now());
        if is_refused && let Some(error) = login.record_refusal() {
            return Err(format!("--user: {}", error.root()));
        }
    }
    Ok(Some(login))
}

/// Appends a login to `out` if the next request needs one.
pub fn send_if_due(login: &mut ConnectionLogin, out: &mut Vec<u8>) -> Result<(), String> {
    let sent = login.send_if_due(Instant::now(), |login| {
        wire::encode_login(login, LOGIN_ID, out)
    });
    sent.map_err(|error| format!("--user: {error}"))
}

/// Returns the token in the frame that answers a login, or its error.
pub fn read_reply(bytes: &[u8]) -> Result<Vec<u8>, ClientError> {
    let decoded = FrameDecoder::replies(usize::MAX).decode(bytes);
    let Decoded::Frame { frame, .. } = decoded.map_err(ClientError::Malformed)? else {
        return wire::decode_login_reply(bytes)
            .map(<[u8]>::to_vec)
            .map_err(ClientError::Malformed);
    };
    match wire::decode_reply(&frame).map_err(ClientError::Malformed)? {
        (_, Reply::Refused(refusal)) => Err((&refusal).into()),
        _ => Err(ClientError::WrongReply),
    }
}

/// Sends a frame, and returns the next one that arrives.
pub fn exchange(mut stream: &BlockingStream, request: &[u8]) -> Result<Vec<u8>, String> {
    let failed = |error: io::Error| format!("the login got no response: {error}");
    stream.send(request).map_err(failed)?;
    let decoder = FrameDecoder::replies(1 << 20);
    let mut frame = Vec::new();
    while let Decoded::NeedMore { total } =
        decoder.decode(&frame).map_err(|error| error.to_string())?
    {
        let received = frame.len();
        frame.resize(total, 0);
        stream.read_exact(&mut frame[received..]).map_err(failed)?;
    }
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_flag_makes_a_colon_part_of_the_name() {
        let parts = |user: &str, password: Option<&str>| {
            let args = UserArgs {
                user: Some(user.into()),
                password: password.map(Into::into),
            };
            let user = args.user().unwrap().unwrap();
            format!("{} {}", user.name, user.password)
        };
        assert_eq!(parts("a:b:c", None), "a b:c");
        assert_eq!(parts("a:b", Some("c")), "a:b c");
    }

    #[test]
    fn reports_show_no_password() {
        for line in [
            "put --user a:x --keys=1",
            "put --user=a:x --keys=1",
            "put --password=x --keys=1 --user a",
            "put --password -x=y --user=a --keys=1",
        ] {
            assert_eq!(
                without_user(line.split(' ').map(String::from)),
                ["put", "--keys=1"]
            );
        }
    }
}
