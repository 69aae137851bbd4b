//! The errors of a request.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::raw::ConnectionError;
use quoin_protocol::api::{self, AuthError, OutOfBoundsResponse};
use quoin_protocol::wire::{HelloStatus, Malformed, Refusal, Unencodable};
use quoin_transport::TlsRefusal;

/// Why a request has no response. Cheap to clone, because one broken connection fails many
/// requests.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ClientError {
    /// The server refused the request; it had no effect.
    Refused(api::Error),
    /// The server refused the request for its user: a permission is missing, the password is wrong, or
    /// the client needs a user. The request had no effect. [`ClientError::auth_error`] also finds this
    /// error as the cause of another one.
    Denied(AuthError),
    /// The server refused the request for a reason that was added after this version of the client.
    RefusedOther {
        /// The number of the reason.
        code: u16,
        /// The reason.
        message: String,
    },
    /// The sum of an add would pass its floor or its ceiling. The add had no effect, and neither had the rest of
    /// its transaction.
    OutOfBounds(Box<OutOfBoundsResponse>),
    /// A write was sent and no response arrived: it may have taken effect, or may still do so. This
    /// happens if the deadline comes first, if the cluster no longer knows the client, or if the connection
    /// breaks under a write without a session, such as a physical compaction. With the cause
    /// [`ResponseTooLarge`](api::Error::ResponseTooLarge), the write was applied, but its result was not kept.
    OutcomeUnknown {
        /// The error that occurred instead of a response.
        cause: Box<ClientError>,
    },
    /// The request had no effect: no connection was available in time, or the server stopped before
    /// it executed the request.
    NotSent {
        /// What happened to the connection.
        cause: Box<ClientError>,
    },
    /// A read was not answered in time.
    Deadline,
    /// The request cannot be encoded as a frame.
    Unencodable(Unencodable),
    /// The server sent bytes that break the protocol.
    Malformed(Malformed),
    /// The server sent a response of the wrong kind.
    WrongReply,
    /// The server refuses this client.
    ConnectionRejected(HelloStatus),
    /// The server closed the connection and gave a reason.
    Closed {
        /// The number of the reason.
        code: u16,
        /// The reason.
        message: String,
    },
    /// The connection failed.
    Io(Arc<io::Error>),
    /// The connection to one server could not be opened, broke, or went silent.
    Connection {
        /// The server's `host:port`, or its URL unless that begins with `http://`.
        address: Arc<str>,
        /// The error on the connection.
        cause: Box<ClientError>,
    },
    /// No server could be reached in time, or none of them had a leader.
    Unreachable(Arc<Unreachable>),
}

/// The attempts that were made before a call without a connection gave up.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Unreachable {
    /// The last error of each server. Temporary errors come last, the newest of them at the end.
    pub errors: Vec<ClientError>,
    /// Failed attempts since a server last answered, including those made for other calls.
    pub attempts: u32,
    /// The time since the first of these attempts failed.
    pub elapsed: Duration,
}

impl ClientError {
    /// Creates the error of a socket.
    pub(super) fn io(kind: io::ErrorKind) -> ClientError {
        io::Error::from(kind).into()
    }

    /// Creates the error of a connection whose server stops.
    pub(super) fn stopping() -> ClientError {
        let error = api::Error::Stopped;
        ClientError::Closed {
            code: error.code(),
            message: error.message().to_owned(),
        }
    }

    /// Creates the error of an atomic operation for a server that lacks them. Its cluster cannot have the
    /// version that they need, so this is what the upgraded members reply, too.
    pub(super) fn lacks_atomic_ops() -> ClientError {
        ClientError::Refused(api::Error::ClusterVersionTooLow)
    }

    /// Returns why the server has refused the client's user, password or token, or that it needs one. The
    /// request has then had no effect.
    pub fn auth_error(&self) -> Option<AuthError> {
        match self.root() {
            ClientError::Denied(error) => Some(*error),
            _ => None,
        }
    }

    /// Returns the innermost error, without the context of request, server and other attempts.
    pub fn root(&self) -> &ClientError {
        match self {
            ClientError::OutcomeUnknown { cause }
            | ClientError::NotSent { cause }
            | ClientError::Connection { cause, .. } => cause.root(),
            ClientError::Unreachable(tried) => tried.errors.last().map_or(self, ClientError::root),
            error => error,
        }
    }

    /// Whether the client or the server has refused the other's certificate, or they have not
    /// agreed on TLS. The text of the error says what to change.
    pub fn is_tls_refusal(&self) -> bool {
        matches!(self.root(), ClientError::Io(error) if TlsRefusal::caused(error))
    }

    /// Returns the server whose connection failed.
    pub(super) fn address(&self) -> Option<&str> {
        match self {
            ClientError::Connection { address, .. } => Some(address),
            _ => None,
        }
    }

    /// Adds the server's address to the error of a connection.
    pub(super) fn at(self, address: &Arc<str>) -> ClientError {
        match self {
            ClientError::Connection { .. } => self,
            error => ClientError::Connection {
                address: Arc::clone(address),
                cause: Box::new(error),
            },
        }
    }

    /// Whether the same request may succeed on another connection, because this one broke or its
    /// server is cut off from the leader.
    pub(super) fn needs_another_connection(&self) -> bool {
        match self {
            // An invalid address stays invalid, and a refused certificate stays refused.
            ClientError::Io(error) => {
                error.kind() != io::ErrorKind::InvalidInput && !TlsRefusal::caused(error)
            }
            ClientError::Connection { cause, .. } => cause.needs_another_connection(),
            ClientError::Closed { .. } | ClientError::Malformed(_) => true,
            ClientError::ConnectionRejected(status) => {
                matches!(status, HelloStatus::Busy | HelloStatus::Stopping)
            }
            ClientError::Refused(error) => matches!(
                error,
                api::Error::NoLeader
                    | api::Error::LeaderChanged
                    | api::Error::Stopped
                    | api::Error::Timeout
            ),
            ClientError::Denied(_)
            | ClientError::RefusedOther { .. }
            | ClientError::OutOfBounds(_)
            | ClientError::OutcomeUnknown { .. }
            | ClientError::NotSent { .. }
            | ClientError::Deadline
            | ClientError::Unencodable(_)
            | ClientError::Unreachable(_)
            | ClientError::WrongReply => false,
        }
    }

    /// Whether another connection to the same address would fail in the same way: the address is
    /// invalid, or the server does not support the protocol.
    pub(super) fn is_lasting(&self) -> bool {
        matches!(self.root(), ClientError::Malformed(_)) || !self.needs_another_connection()
    }

    /// Returns the error for a request whose connection broke with this error. `left` means that
    /// the request may have been sent.
    pub(super) fn for_request(&self, write: bool, left: bool) -> ClientError {
        match (write, left) {
            (true, true) => self.clone().unknown(),
            (_, false) => self.clone().not_sent(),
            (false, true) => self.clone(),
        }
    }

    pub(super) fn unknown(self) -> ClientError {
        ClientError::OutcomeUnknown {
            cause: Box::new(self),
        }
    }

    pub(super) fn not_sent(self) -> ClientError {
        ClientError::NotSent {
            cause: Box::new(self),
        }
    }
}

impl From<io::Error> for ClientError {
    fn from(error: io::Error) -> Self {
        ClientError::Io(Arc::new(error))
    }
}

impl From<ConnectionError> for ClientError {
    fn from(fault: ConnectionError) -> Self {
        match fault {
            ConnectionError::Malformed(malformed) => ClientError::Malformed(malformed),
            ConnectionError::ConnectionRejected(status) => ClientError::ConnectionRejected(status),
            ConnectionError::Closed { code, message } => ClientError::Closed { code, message },
        }
    }
}

impl From<&Refusal<'_>> for ClientError {
    fn from(refusal: &Refusal<'_>) -> Self {
        if let Some(error) = refusal.error() {
            ClientError::Refused(error)
        } else if let Some(error) = AuthError::from_code(refusal.code) {
            ClientError::Denied(error)
        } else {
            ClientError::RefusedOther {
                code: refusal.code,
                message: refusal.message.to_owned(),
            }
        }
    }
}

impl From<Unencodable> for ClientError {
    fn from(unencodable: Unencodable) -> Self {
        ClientError::Unencodable(unencodable)
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientError::Refused(error) => write!(f, "{error}"),
            ClientError::Denied(error) => write!(f, "{error}"),
            ClientError::RefusedOther { code, message } => write!(f, "{message} ({code:#06x})"),
            ClientError::OutOfBounds(refused) => {
                let (key, value) = (refused.key.escape_ascii(), refused.value);
                let bound = if refused.above_ceiling {
                    "ceiling"
                } else {
                    "floor"
                };
                write!(
                    f,
                    "cannot add to {key}, which is {value}: the sum would pass the {bound}"
                )
            }
            ClientError::OutcomeUnknown { cause }
                if matches!(**cause, ClientError::Refused(api::Error::ResponseTooLarge)) =>
            {
                write!(
                    f,
                    "the write was applied, but its result was not kept: {cause}"
                )
            }
            ClientError::OutcomeUnknown { cause } => {
                write!(f, "it is unknown whether the write took place: {cause}")
            }
            ClientError::NotSent { cause } => write!(f, "the request was not executed: {cause}"),
            ClientError::Deadline => write!(f, "no answer in time"),
            ClientError::Unencodable(why) => write!(f, "{why}"),
            ClientError::Malformed(why @ Malformed::BadMagic) => write!(
                f,
                "the server violates the protocol: {why}; if it has TLS, connect with https://"
            ),
            ClientError::Malformed(why) => write!(f, "the server violates the protocol: {why}"),
            ClientError::WrongReply => write!(f, "the server's answer is of the wrong kind"),
            ClientError::ConnectionRejected(status) => {
                write!(f, "the server refused the connection: {status}")
            }
            ClientError::Closed { code, message } => {
                write!(
                    f,
                    "the server closed the connection: {message} ({code:#06x})"
                )
            }
            ClientError::Io(error) => write!(f, "{error}"),
            ClientError::Connection { address, cause } => write!(f, "{address}: {cause}"),
            ClientError::Unreachable(tried) => {
                let seconds = tried.elapsed.as_secs_f32();
                let attempts = tried.attempts;
                write!(
                    f,
                    "no server was available in {attempts} attempts over {seconds:.1} s"
                )?;
                let mut separator = ": ";
                for error in &tried.errors {
                    write!(f, "{separator}{error}")?;
                    separator = "; ";
                }
                Ok(())
            }
        }
    }
}

impl std::error::Error for ClientError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_refusal_has_no_variant() {
        let message = "the text of the server";
        let convert = |code| ClientError::from(&Refusal { code, message });
        for error in api::Error::ALL {
            assert!(matches!(convert(error.code()), ClientError::Refused(it) if it == error));
        }
        for error in AuthError::ALL {
            assert!(matches!(convert(error.code()), ClientError::Denied(it) if it == *error));
        }
        assert_eq!(
            convert(0x7fff).to_string(),
            "the text of the server (0x7fff)"
        );
    }
}
