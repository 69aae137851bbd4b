//! Why a gRPC call has failed.

use std::fmt;

use quoin_etcd::Code;
use quoin_etcd::pb::Malformed;
use quoin_protocol::api::AuthError;
use quoin_transport::grpc::CallError;

use crate::record::Failure;

/// The error of a call, or of its response.
#[derive(Debug)]
pub enum GrpcError {
    /// The call has failed.
    Call(CallError),
    /// The response cannot be decoded.
    Malformed(Malformed),
}

impl GrpcError {
    /// Returns the server's message, if it has refused the call.
    pub fn refusal(&self) -> Option<&str> {
        match self {
            GrpcError::Call(CallError::Refused(_, message)) => Some(message),
            _ => None,
        }
    }

    /// Returns the reason, if the server has refused the user.
    pub fn auth_error(&self) -> Option<AuthError> {
        AuthError::from_message(self.refusal()?)
    }

    /// Whether the call has had no effect, and may succeed with a new token.
    pub fn needs_login(&self) -> bool {
        self.auth_error().is_some_and(AuthError::needs_login)
    }
}

impl fmt::Display for GrpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            GrpcError::Call(CallError::Refused(code, message)) => {
                let code = Code::ALL.get(*code as usize).unwrap_or(&Code::Unknown);
                write!(f, "{code:?}: {message}")
            }
            GrpcError::Call(error) => error.fmt(f),
            GrpcError::Malformed(why) => write!(f, "the response is malformed: {why}"),
        }
    }
}

impl From<CallError> for GrpcError {
    fn from(error: CallError) -> GrpcError {
        GrpcError::Call(error)
    }
}

impl From<Malformed> for GrpcError {
    fn from(why: Malformed) -> GrpcError {
        GrpcError::Malformed(why)
    }
}

impl From<GrpcError> for Failure {
    fn from(error: GrpcError) -> Failure {
        error.to_string().into()
    }
}

impl From<GrpcError> for String {
    fn from(error: GrpcError) -> String {
        error.to_string()
    }
}
