//! The errors of gRPC calls.

use std::{fmt, io};

use crate::TlsRefusal;

/// Why a call has failed.
#[derive(Debug)]
pub enum CallError {
    /// No connection was opened, so the call has had no effect.
    NotConnected(io::Error),
    /// The other end does not speak HTTP/2, so the call has had no effect.
    NotHttp2(io::Error),
    /// The connection broke or went silent during the call.
    Broken(io::Error),
    /// The server has ended the call with this code and message.
    Refused(u32, String),
}

impl CallError {
    /// Classifies a failure of the first exchange on a connection.
    pub(super) fn of_handshake(error: h2::Error) -> CallError {
        match to_io(error) {
            // With TLS 1.3, a client learns only here that its certificate is refused. The codec
            // keeps the kind and the text of that error.
            error if error.kind() == io::ErrorKind::InvalidData => {
                CallError::NotConnected(TlsRefusal(error.to_string()).into())
            }
            error => CallError::NotHttp2(error),
        }
    }

    /// Returns the error for a response that breaks the rules of gRPC.
    pub fn not_grpc() -> CallError {
        let why = "the response is not valid gRPC";
        CallError::Broken(io::Error::new(io::ErrorKind::InvalidData, why))
    }
}

impl From<h2::Error> for CallError {
    fn from(error: h2::Error) -> CallError {
        CallError::Broken(to_io(error))
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::NotConnected(error) | CallError::Broken(error) => error.fmt(f),
            CallError::NotHttp2(error) => write!(f, "the server does not answer gRPC: {error}"),
            CallError::Refused(_, message) => f.write_str(message),
        }
    }
}

fn to_io(error: h2::Error) -> io::Error {
    if error.is_io() {
        error.into_io().expect("it is one")
    } else {
        io::Error::other(error)
    }
}
