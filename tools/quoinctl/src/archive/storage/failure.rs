//! Sorts the errors of a bucket by what can be done about them.

use object_store::Error;
use std::io::{self, ErrorKind};

/// The codes with which S3 answers 400 although the same request may succeed later.
const PASSING_CODES: [&str; 5] = [
    "BadDigest",
    "ExpiredToken",
    "IncompleteBody",
    "RequestTimeout",
    "XAmzContentSHA256Mismatch",
];

/// The codes with which S3 refuses to delete one of several files, although it may do so later.
const PASSING_DELETION_CODES: [&str; 4] = [
    "InternalError",
    "OperationAborted",
    "ServiceUnavailable",
    "SlowDown",
];

/// How rustls begins its errors about the certificate of a server.
pub const BAD_CERTIFICATE: &str = "invalid peer certificate";

/// The words of other failures that no repetition mends.
const LASTING_CAUSES: [&str; 3] = [
    BAD_CERTIFICATE,
    "redirect without LOCATION",
    "URL scheme is not allowed",
];

/// Returns the text of the innermost error. That of the outermost has the URL and the times of all
/// attempts, and often lacks the cause.
pub fn cause_of(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause_of)
}

/// Converts an error of `object_store`. The kind `Unsupported` means that the settings do not fit the
/// server, and `Other` that the server may recover.
pub fn io_error(error: Error) -> io::Error {
    let cause = cause_of(&error);
    if let Some(error) = deletion_error(&cause) {
        return error;
    }
    let element = |name| Some(cause.split_once(name)?.1.split_once('<')?.0);
    let kind = match error {
        Error::NotFound { .. } => ErrorKind::NotFound,
        Error::AlreadyExists { .. } | Error::Precondition { .. } => ErrorKind::AlreadyExists,
        Error::NotImplemented { .. } => ErrorKind::Unsupported,
        _ => kind_of(&cause, element("<Code>")),
    };
    match (element("<Code>"), element("<Message>")) {
        (Some(code), Some(message)) => io::Error::new(kind, format!("{code}: {message}")),
        _ => io::Error::new(kind, cause),
    }
}

/// A request that deletes several files gets the status 200, and an error for each file that stays. The crate
/// has its code only in the text of its own error.
fn deletion_error(cause: &str) -> Option<io::Error> {
    let rest = cause.strip_prefix("DeleteObjects request failed for key ")?;
    let (file_and_message, code) = rest.strip_suffix(')')?.rsplit_once(" (code: ")?;
    let kind = match code {
        "NoSuchKey" => ErrorKind::NotFound,
        _ if PASSING_DELETION_CODES.iter().any(|it| code.starts_with(it)) => ErrorKind::Other,
        _ => ErrorKind::PermissionDenied,
    };
    // The name of the file is dropped from the message. A lasting refusal then has the same text
    // each time, so it is recognized as a repetition, and logged rarely.
    let (_, message) = file_and_message.split_once(": ")?;
    Some(io::Error::new(kind, format!("{code}: {message}")))
}

/// Classifies an error by its HTTP status, or by its text if there was no response. `object_store`
/// has no field for the status, so it is parsed from the text, too.
fn kind_of(cause: &str, code: Option<&str>) -> ErrorKind {
    let status = cause.split_once("status code: ");
    match status.and_then(|(_, rest)| rest.get(..3)) {
        Some("401" | "403") => ErrorKind::PermissionDenied,
        Some("400") if code.is_some_and(|it| PASSING_CODES.contains(&it)) => ErrorKind::Other,
        Some("301" | "400" | "404" | "405" | "501") => ErrorKind::Unsupported,
        None if LASTING_CAUSES.iter().any(|it| cause.contains(it)) => ErrorKind::Unsupported,
        None if cause.contains("Connection refused") => ErrorKind::ConnectionRefused,
        _ => ErrorKind::Other,
    }
}

/// Returns whether only an operator can make the same call succeed.
pub fn is_lasting(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NotFound | ErrorKind::PermissionDenied | ErrorKind::Unsupported
    )
}

/// Returns whether a write was refused because it has no checksum, as buckets with Object Lock do.
pub fn demands_checksum(error: &io::Error) -> bool {
    let text = error.to_string().to_ascii_lowercase();
    error.kind() == ErrorKind::Unsupported
        && (text.contains("content-md5") || text.contains("checksum"))
}
