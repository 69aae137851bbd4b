//! The status of a failed call in gRPC: a code and a text.

use quoin_protocol::api::{AuthError, Error};
use std::borrow::Cow;

/// gRPC's status codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are gRPC's")]
#[repr(u8)]
pub enum Code {
    Ok = 0,
    Canceled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl Code {
    /// All codes, ordered by number.
    pub const ALL: [Code; 17] = [
        Code::Ok,
        Code::Canceled,
        Code::Unknown,
        Code::InvalidArgument,
        Code::DeadlineExceeded,
        Code::NotFound,
        Code::AlreadyExists,
        Code::PermissionDenied,
        Code::ResourceExhausted,
        Code::FailedPrecondition,
        Code::Aborted,
        Code::OutOfRange,
        Code::Unimplemented,
        Code::Internal,
        Code::Unavailable,
        Code::DataLoss,
        Code::Unauthenticated,
    ];
}

/// The status of a refused call. Clients match on the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The kind of error.
    pub code: Code,
    /// The text, for people and for etcd's clients.
    pub message: Cow<'static, str>,
}

impl Status {
    /// Creates a status.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Status {
        Status {
            code,
            message: message.into(),
        }
    }

    /// Returns the text as encoded in `grpc-message`: `%` and everything but printable ASCII become
    /// `%XX`.
    pub fn percent_encoded(&self) -> String {
        let mut text = String::with_capacity(self.message.len());
        for byte in self.message.bytes() {
            match byte {
                b'%' => text.push_str("%25"),
                b' '..=b'~' => text.push(char::from(byte)),
                _ => text.push_str(&format!("%{byte:02X}")),
            }
        }
        text
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        Status::new(code_of(error), error.message())
    }
}

impl From<AuthError> for Status {
    fn from(error: AuthError) -> Status {
        let code = match error {
            AuthError::UserEmpty
            | AuthError::RoleEmpty
            | AuthError::OldRevision
            | AuthError::LoginFailed
            | AuthError::PermissionNotGiven
            | AuthError::InvalidManagement
            | AuthError::InvalidHash
            | AuthError::NameTooLong => Code::InvalidArgument,
            AuthError::NotEnabled
            | AuthError::RootUserMissing
            | AuthError::RootRoleMissing
            | AuthError::UserExists
            | AuthError::UserNotFound
            | AuthError::RoleExists
            | AuthError::RoleNotFound
            | AuthError::RoleNotGranted
            | AuthError::PermissionNotGranted
            | AuthError::OldMember => Code::FailedPrecondition,
            AuthError::InvalidToken => Code::Unauthenticated,
            AuthError::PermissionDenied => Code::PermissionDenied,
            AuthError::StoreFull => Code::ResourceExhausted,
            AuthError::SetupRequired => Code::Unavailable,
            // A test lists these.
            _ => Code::Unknown,
        };
        Status::new(code, error.message())
    }
}

/// Returns the code that etcd uses for an error. For `TooManyRequests` that is "unknown", because
/// etcd's server returns an error type of its client library, which gRPC cannot convert to a code.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn code_of(error: Error) -> Code {
    match error {
        Error::EmptyKey
        | Error::KeyNotFound
        | Error::ValueProvided
        | Error::LeaseProvided
        | Error::TooManyOps
        | Error::DuplicateKey
        | Error::InvalidSortOption
        | Error::InvalidBounds
        | Error::InvalidClaim
        | Error::PrefixesOverlap
        | Error::ClaimKeyTooLong
        | Error::RequestTooLarge => Code::InvalidArgument,
        Error::Compacted
        | Error::FutureRevision
        | Error::LeaseTtlTooLarge
        | Error::Overflow
        | Error::RevisionsExhausted => Code::OutOfRange,
        Error::NoSpace | Error::ResponseTooLarge | Error::TxnTooCostly | Error::TooManyMarks => {
            Code::ResourceExhausted
        }
        Error::TooManyRequests => Code::Unknown,
        Error::LeaseNotFound => Code::NotFound,
        Error::LeaseExists | Error::NotANumber | Error::ClusterVersionTooLow => {
            Code::FailedPrecondition
        }
        Error::Corrupt => Code::DataLoss,
        Error::NoLeader | Error::LeaderChanged | Error::Stopped | Error::Timeout => {
            Code::Unavailable
        }
        Error::Unimplemented => Code::Unimplemented,
        Error::Cancelled => Code::Canceled,
        // Clippy refuses this arm if it matches a variant.
        _ => Code::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, Status};
    use quoin_protocol::api::{AuthError, Error};

    #[test]
    fn codes_are_those_of_etcd() {
        let of = |error: Error| Status::from(error);
        assert_eq!(
            of(Error::KeyNotFound),
            Status::new(Code::InvalidArgument, "etcdserver: key not found")
        );
        assert_eq!(of(Error::TooManyRequests).code as u8, 2);
        assert_eq!(of(Error::Compacted).code as u8, 11);
        assert_eq!(of(Error::NoSpace).code as u8, 8);
    }

    #[test]
    fn texts_are_escaped() {
        let status = Status::new(Code::Internal, "100 %\n\u{e4}");
        assert_eq!(status.percent_encoded(), "100 %25%0A%C3%A4");
    }

    #[test]
    fn no_error_about_users_lacks_a_code_by_accident() {
        let mut unknown = AuthError::ALL.to_vec();
        unknown.retain(|error| Status::from(*error).code == Code::Unknown);
        use AuthError::{NoPassword, PasswordTooLong, VerifyOnly};
        assert_eq!(unknown, [NoPassword, VerifyOnly, PasswordTooLong]);
    }
}
