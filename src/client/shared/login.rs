//! Decides when a connection logs in, and with what.
//!
//! The server serves no later frame of a connection before it has answered a login. So a login is sent
//! directly before the request that needs it, and no call waits for its reply. If the login fails, the
//! server refuses that request, too.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::ClientError;
use quoin_protocol::api::AuthError;
use quoin_protocol::wire::{Login, Unencodable};
use quoin_transport::sync::lock;

/// The id of logins. No request and no watch stream of a client has it.
pub const LOGIN_ID: u64 = 3;

/// How often a request is repeated for lack of a valid token. One repetition is not always enough: it may
/// use a token that another connection has obtained, and that has expired, too.
const REPETITIONS_MAX: u32 = 3;

/// The same for [`AuthError::OldRevision`]. Each change of users or roles ends a JWT, and configuration
/// tools make many in a row.
const REPETITIONS_AFTER_CHANGES_MAX: u32 = 100;

/// The time for which a wrong password is not sent again. It doubles with each further refusal, at most
/// [`PAUSE_DOUBLINGS_MAX`] times, so that a caller that tries for ever costs the server little.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_DOUBLINGS_MAX: u32 = 5;

/// The longest wait for the token of another connection. The application may have stopped reading that one.
const TOKEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// Less than the shortest life of a token, which is a second.
const IDLE_TIME: Duration = Duration::from_millis(500);

/// The proofs that the application has given.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The name of a user, and the password.
    pub user: Option<(String, String)>,
    pub token: Option<String>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_ref().map(|(name, _)| name);
        f.debug_struct("Credentials")
            .field("user", &user)
            .finish_non_exhaustive()
    }
}

/// The credentials of a client, and the token that all its connections share.
pub struct Account {
    credentials: Credentials,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    token: Option<Vec<u8>>,
    /// Grows when a token is obtained or found to be invalid, so that all connections log in again.
    generation: u64,
    /// When the password was last sent, unless there has been a reply since.
    password_sent_at: Option<Instant>,
    /// Why the password was last refused, and the end of the pause.
    refusal: Option<(ClientError, Instant)>,
    /// The number of such refusals in a row.
    refusals: u32,
}

impl State {
    fn set_token(&mut self, token: Vec<u8>) {
        *self = State {
            token: Some(token),
            generation: self.generation + 1,
            ..State::default()
        };
    }
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.credentials.fmt(f)
    }
}

impl Account {
    /// Returns the account of a new client; `None` if it has nothing to log in with.
    pub(crate) fn new(credentials: &Credentials) -> Option<Arc<Account>> {
        let state = State {
            token: credentials.token.clone().map(String::into_bytes),
            ..State::default()
        };
        (credentials.user.is_some() || state.token.is_some()).then(|| {
            Arc::new(Account {
                credentials: credentials.clone(),
                state: Mutex::new(state),
            })
        })
    }

    pub(crate) fn token(&self) -> Option<Vec<u8>> {
        lock(&self.state).token.clone()
    }

    pub(crate) fn set_token(&self, token: Vec<u8>) {
        lock(&self.state).set_token(token);
    }

    /// Returns whether a request that is refused with `error`, and has been repeated `repetitions` times,
    /// may be sent again.
    pub fn may_repeat(&self, error: AuthError, repetitions: u32) -> bool {
        let repetitions_max = match error {
            AuthError::OldRevision => REPETITIONS_AFTER_CHANGES_MAX,
            _ => REPETITIONS_MAX,
        };
        error.needs_login() && self.credentials.user.is_some() && repetitions < repetitions_max
    }
}

/// A login without a reply.
#[derive(Debug)]
enum Sent {
    Password,
    Token,
    /// An empty token, because the password has just been refused with this error. Without any login, the
    /// requests would run as the user of the client's certificate.
    EmptyToken(ClientError),
}

/// The logins of one connection.
#[derive(Debug)]
pub struct ConnectionLogin {
    account: Arc<Account>,
    /// The generation of the account with which the connection has logged in, if it has.
    generation: Option<u64>,
    sent: Option<Sent>,
    /// Why the last login with a reply has failed, if another token would not help.
    failure: Option<ClientError>,
    /// The last call of [`ConnectionLogin::record_use`].
    used_at: Option<Instant>,
}

impl ConnectionLogin {
    /// Returns the state of a new connection.
    pub fn new(account: &Arc<Account>) -> ConnectionLogin {
        ConnectionLogin {
            account: Arc::clone(account),
            generation: None,
            sent: None,
            failure: None,
            used_at: None,
        }
    }

    /// Returns the account.
    pub fn account(&self) -> &Account {
        &self.account
    }

    /// Returns whether a login has no reply yet. The server answers no later frame until then.
    pub(super) fn is_unanswered(&self) -> bool {
        self.sent.is_some()
    }

    fn is_due(&self, state: &State) -> bool {
        self.sent.is_none() && self.generation != Some(state.generation)
    }

    /// Returns whether the connection needs a token that another one is about to receive. By waiting for
    /// it, many connections cost the server only one check of the password.
    pub fn should_wait(&self, now: Instant) -> bool {
        let state = lock(&self.account.state);
        let is_recent = |sent_at| now.saturating_duration_since(sent_at) < TOKEN_WAIT_MAX;
        self.is_due(&state)
            && state.token.is_none()
            && state.password_sent_at.is_some_and(is_recent)
    }

    /// Passes a login to `send` if the next request needs one.
    pub fn send_if_due(
        &mut self,
        now: Instant,
        send: impl FnOnce(Login<'_>) -> Result<(), Unencodable>,
    ) -> Result<(), Unencodable> {
        let mut state = lock(&self.account.state);
        if !self.is_due(&state) {
            return Ok(());
        }
        let refusal = state.refusal.as_ref().filter(|(_, until)| now < *until);
        let (login, sent) = match (&state.token, refusal, &self.account.credentials.user) {
            (None, Some((error, _)), _) => (Login::Token(b""), Sent::EmptyToken(error.clone())),
            (None, None, Some((user, password))) => {
                (Login::Password(user, password.as_bytes()), Sent::Password)
            }
            (token, ..) => (
                Login::Token(token.as_deref().unwrap_or_default()),
                Sent::Token,
            ),
        };
        send(login)?;
        if matches!(sent, Sent::Password) {
            state.password_sent_at = Some(now);
        }
        (self.generation, self.sent) = (Some(state.generation), Some(sent));
        Ok(())
    }

    /// Records the reply to a login: its token, or its error.
    pub fn record_reply(&mut self, reply: Result<Vec<u8>, ClientError>, now: Instant) {
        self.failure = match (self.sent.take(), reply) {
            (Some(Sent::Password), reply) => self.record_password(reply, now),
            (Some(Sent::EmptyToken(error)), Err(_)) => Some(error),
            (Some(Sent::Token), Err(error))
                if error.auth_error().is_some_and(AuthError::needs_login) =>
            {
                self.discard_token();
                None
            }
            _ => None,
        };
        if self.failure.is_some() {
            self.generation = None;
        }
    }

    /// Returns the error for the requests that were sent after the password, if there is one.
    fn record_password(
        &mut self,
        reply: Result<Vec<u8>, ClientError>,
        now: Instant,
    ) -> Option<ClientError> {
        let mut state = lock(&self.account.state);
        state.password_sent_at = None;
        let error = match reply {
            Ok(token) => {
                state.set_token(token);
                self.generation = Some(state.generation);
                return None;
            }
            Err(error) => error,
        };
        match error.auth_error() {
            Some(AuthError::NotEnabled) => None,
            Some(_) => {
                let pause = PAUSE * (1 << state.refusals.min(PAUSE_DOUBLINGS_MAX));
                state.refusals = state.refusals.saturating_add(1);
                state.refusal = Some((error.clone(), now + pause));
                Some(error)
            }
            // The server is busy, for example.
            None => Some(error.not_sent()),
        }
    }

    /// Records that a request was refused with an error that [needs a login](AuthError::needs_login).
    /// Returns the error of the login before it, if that is the cause.
    pub fn record_refusal(&mut self) -> Option<ClientError> {
        // A login without a reply was sent after the request.
        if self.sent.is_none() {
            self.discard_token();
        }
        self.failure.clone()
    }

    /// Makes all connections get another token, unless one of them has already done so.
    fn discard_token(&mut self) {
        let mut state = lock(&self.account.state);
        if self.account.credentials.user.is_some() && self.generation == Some(state.generation) {
            state.token = None;
            state.generation += 1;
        }
    }

    /// Records the use of the connection. Returns whether a token that can be renewed may have expired
    /// since the previous call.
    pub fn record_use(&mut self, now: Instant) -> bool {
        let is_long_ago = |used_at| now.saturating_duration_since(used_at) >= IDLE_TIME;
        self.used_at.replace(now).is_none_or(is_long_ago) && self.account.credentials.user.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connections<const N: usize>() -> [ConnectionLogin; N] {
        let user = Some(("app".to_owned(), "secret".to_owned()));
        let account = Account::new(&Credentials { user, token: None }).expect("it has a user");
        [(); N].map(|()| ConnectionLogin::new(&account))
    }

    /// Returns the password or token that the connection sends before its next request.
    fn proof(connection: &mut ConnectionLogin, now: Instant) -> Option<String> {
        let mut sent = None;
        let send = |login: Login<'_>| {
            let (Login::Password(_, proof) | Login::Token(proof)) = login else {
                panic!("an unknown kind of login");
            };
            sent = Some(String::from_utf8_lossy(proof).into_owned());
            Ok(())
        };
        connection.send_if_due(now, send).expect("it is short");
        sent
    }

    #[test]
    fn connections_share_a_token_and_replace_it_once() {
        let ([mut first, mut second], now) = (connections(), Instant::now());
        for token in ["one", "two"] {
            assert_eq!(proof(&mut first, now).as_deref(), Some("secret"));
            assert!(second.should_wait(now) && !second.should_wait(now + TOKEN_WAIT_MAX));
            // The refusal of an earlier request says nothing about the new login.
            assert!(first.record_refusal().is_none());
            first.record_reply(Ok(token.into()), now);
            assert!(second.record_refusal().is_none());
            assert_eq!(proof(&mut second, now).as_deref(), Some(token));
            second.record_reply(Ok(Vec::new()), now);
            assert_eq!(
                (proof(&mut first, now), proof(&mut second, now)),
                (None, None)
            );
            assert!(second.record_refusal().is_none());
        }
    }

    #[test]
    fn a_wrong_password_is_sent_again_only_after_growing_pauses() {
        let ([mut connection], mut now) = (connections(), Instant::now());
        let wrong = Some(AuthError::LoginFailed);
        for seconds in [1, 2, 4, 8, 16, 32, 32] {
            assert_eq!(proof(&mut connection, now).as_deref(), Some("secret"));
            connection.record_reply(Err(ClientError::Denied(AuthError::LoginFailed)), now);
            assert_eq!(
                connection
                    .record_refusal()
                    .and_then(|error| error.auth_error()),
                wrong
            );
            now += Duration::from_secs(seconds);
            assert_eq!(
                proof(&mut connection, now - Duration::from_millis(1)).as_deref(),
                Some("")
            );
            connection.record_reply(Err(ClientError::Denied(AuthError::InvalidToken)), now);
            assert_eq!(
                connection
                    .record_refusal()
                    .and_then(|error| error.auth_error()),
                wrong
            );
        }
    }

    #[test]
    fn a_write_after_a_login_that_timed_out_has_had_no_effect() {
        let ([mut connection], now) = (connections(), Instant::now());
        proof(&mut connection, now);
        connection.record_reply(
            Err(ClientError::Refused(quoin_protocol::api::Error::Timeout)),
            now,
        );
        assert!(matches!(
            connection.record_refusal(),
            Some(ClientError::NotSent { .. })
        ));
        assert_eq!(proof(&mut connection, now).as_deref(), Some("secret"));
    }
}
