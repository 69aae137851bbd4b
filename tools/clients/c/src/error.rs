//! The errors of the library, and how those of the Rust client and panics become them.

use std::ffi::CString;
use std::fmt::Display;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quoin_client::recipes::{FreshnessError, RecipeError};
use quoin_client::{ClientError, LeaseLost};
use quoin_protocol::api::Error;
use quoin_protocol::wire::{HelloStatus, Malformed};

use quoin_code::*;
use quoin_effect::*;

/// The cause of an error. Later releases may add codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum quoin_code {
    /// The code of NULL; no error has it.
    QUOIN_OK = 0,
    /// The library or the server has refused an argument. The caller must change it.
    QUOIN_INVALID_ARGUMENT = 1,
    /// No server could be reached, or the cluster has no leader or is overloaded. A later attempt may succeed.
    QUOIN_UNAVAILABLE = 2,
    /// The deadline has passed. If attempts to connect have failed, the code is usually `QUOIN_UNAVAILABLE`.
    QUOIN_DEADLINE_EXCEEDED = 3,
    /// The login has failed, the user lacks a permission, or one side has refused the TLS of the other.
    QUOIN_DENIED = 4,
    /// The revision has been compacted.
    QUOIN_COMPACTED = 5,
    /// The store has reached its quota, or its disk is full.
    QUOIN_NO_SPACE = 6,
    /// The lease does not exist.
    QUOIN_LEASE_NOT_FOUND = 7,
    /// The sum of an add would pass its floor or its ceiling. Its whole transaction has written nothing.
    QUOIN_OUT_OF_BOUNDS = 8,
    /// The server has refused the request for another reason that waiting does not remove.
    QUOIN_REFUSED = 9,
    /// The write was applied, but its result was too large to be kept or sent.
    QUOIN_RESULT_NOT_KEPT = 10,
    /// A lease, a lock or a leadership is lost.
    QUOIN_LOST = 11,
    /// A cache may be older than its bound.
    QUOIN_STALE = 12,
    /// The caller has cancelled the request, or has ended its watch or hold.
    QUOIN_CANCELLED = 13,
    /// The library or the server has a bug.
    QUOIN_INTERNAL = 14,
}

/// What a request that has failed has done to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum quoin_effect {
    /// It has had no effect, and never will. It is safe to repeat it.
    QUOIN_NO_EFFECT = 0,
    /// The write may have taken place, or may still do so. Repeating it may execute it twice.
    QUOIN_OUTCOME_UNKNOWN = 1,
    /// The write has taken place. This comes only with `QUOIN_RESULT_NOT_KEPT`.
    QUOIN_APPLIED = 2,
}

/// Why a call has failed.
#[derive(Debug, Clone)]
pub struct quoin_error {
    pub code: quoin_code,
    pub effect: quoin_effect,
    pub server_code: u16,
    pub message: CString,
}

pub type Fallible<T> = Result<T, quoin_error>;

impl quoin_error {
    /// Creates the error of a request that has had no effect.
    pub fn new(code: quoin_code, message: impl Display) -> quoin_error {
        quoin_error {
            code,
            effect: QUOIN_NO_EFFECT,
            server_code: 0,
            message: c_string(message),
        }
    }

    pub fn invalid(message: impl Display) -> quoin_error {
        quoin_error::new(QUOIN_INVALID_ARGUMENT, message)
    }

    /// Creates the error for a thread or a descriptor that the system has refused.
    pub fn of_system(action: &str, error: io::Error) -> quoin_error {
        let advice = "check the limits of the process on threads and open files";
        let message = format!("cannot {action}: {error}; {advice}");
        quoin_error::new(QUOIN_UNAVAILABLE, message)
    }

    /// Converts the error of a single request, with its effect.
    pub fn of_request(error: ClientError, is_write: bool) -> quoin_error {
        match (&error, error.root()) {
            (ClientError::OutcomeUnknown { .. }, ClientError::Refused(Error::ResponseTooLarge)) => {
                quoin_error {
                    effect: QUOIN_APPLIED,
                    server_code: Error::ResponseTooLarge.code(),
                    ..quoin_error::new(QUOIN_RESULT_NOT_KEPT, &error)
                }
            }
            (ClientError::OutcomeUnknown { .. } | ClientError::WrongReply, _) => {
                quoin_error::from(error).unknown_if(is_write)
            }
            _ => error.into(),
        }
    }

    /// Makes the outcome unknown if the request may have written.
    pub fn unknown_if(self, may_have_written: bool) -> quoin_error {
        if !may_have_written {
            return self;
        }
        let cause = self.message.to_string_lossy();
        let message = format!("it is unknown whether the write took place: {cause}");
        quoin_error {
            effect: QUOIN_OUTCOME_UNKNOWN,
            message: c_string(message),
            ..self
        }
    }
}

/// The text of a server may contain zero bytes, at which C would cut it off.
fn c_string(text: impl Display) -> CString {
    CString::new(text.to_string().replace('\0', "\\0")).expect("no zero byte is left")
}

/// Runs `work`, and turns its panic into an error.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Fallible<T> {
    // The client's locks ignore poisoning, because their data stays valid.
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let reason = formatted.or(panic.downcast_ref::<&str>().copied());
        let reason = reason.unwrap_or("a panic");
        let message = format!("libquoin has a bug; please report it: {reason}");
        quoin_error::new(QUOIN_INTERNAL, message)
    })
}

/// Keeps only the cause. The effect of one step does not decide that of a recipe: a lock whose grant has an unknown
/// outcome is still not held.
impl From<ClientError> for quoin_error {
    fn from(error: ClientError) -> quoin_error {
        let cause = match error {
            ClientError::OutcomeUnknown { cause } => *cause,
            error => error,
        };
        let server_code = match cause.root() {
            ClientError::Refused(error) => error.code(),
            ClientError::Denied(error) => error.code(),
            ClientError::RefusedOther { code, .. } | ClientError::Closed { code, .. } => *code,
            _ => 0,
        };
        quoin_error {
            server_code,
            ..quoin_error::new(code_of(cause.root()), &cause)
        }
    }
}

/// The sizes do not change its code.
const TOO_LONG: Malformed = Malformed::TooLong { bytes: 0, limit: 0 };

fn code_of(root: &ClientError) -> quoin_code {
    match root {
        ClientError::Refused(error) => code_of_refusal(*error),
        ClientError::Denied(_) => QUOIN_DENIED,
        ClientError::OutOfBounds(_) => QUOIN_OUT_OF_BOUNDS,
        ClientError::Deadline => QUOIN_DEADLINE_EXCEEDED,
        ClientError::Unencodable(_) => QUOIN_INVALID_ARGUMENT,
        // Only the server checks the size of a watch's keys.
        ClientError::Closed { code, .. } if *code == TOO_LONG.code() => QUOIN_INVALID_ARGUMENT,
        ClientError::WrongReply => QUOIN_INTERNAL,
        ClientError::Io(_) if root.is_tls_refusal() => QUOIN_DENIED,
        ClientError::Io(error) if error.kind() == io::ErrorKind::InvalidInput => {
            QUOIN_INVALID_ARGUMENT
        }
        ClientError::ConnectionRejected(HelloStatus::Busy | HelloStatus::Stopping) => {
            QUOIN_UNAVAILABLE
        }
        ClientError::ConnectionRejected(_) | ClientError::RefusedOther { .. } => QUOIN_REFUSED,
        _ => QUOIN_UNAVAILABLE,
    }
}

fn code_of_refusal(error: Error) -> quoin_code {
    match error {
        Error::EmptyKey
        | Error::TooManyOps
        | Error::DuplicateKey
        | Error::RequestTooLarge
        | Error::LeaseTtlTooLarge
        | Error::InvalidBounds
        | Error::InvalidClaim
        | Error::PrefixesOverlap => QUOIN_INVALID_ARGUMENT,
        Error::TooManyRequests | Error::NoLeader | Error::LeaderChanged | Error::Stopped => {
            QUOIN_UNAVAILABLE
        }
        Error::Timeout => QUOIN_DEADLINE_EXCEEDED,
        Error::Compacted => QUOIN_COMPACTED,
        Error::NoSpace => QUOIN_NO_SPACE,
        Error::LeaseNotFound => QUOIN_LEASE_NOT_FOUND,
        Error::Cancelled => QUOIN_CANCELLED,
        _ => QUOIN_REFUSED,
    }
}

impl From<LeaseLost> for quoin_error {
    fn from(lost: LeaseLost) -> quoin_error {
        quoin_error::new(QUOIN_LOST, lost)
    }
}

impl From<RecipeError> for quoin_error {
    fn from(error: RecipeError) -> quoin_error {
        match error {
            RecipeError::Client(error) => error.into(),
            lost => quoin_error::new(QUOIN_LOST, lost),
        }
    }
}

impl From<FreshnessError> for quoin_error {
    fn from(error: FreshnessError) -> quoin_error {
        quoin_error::new(QUOIN_STALE, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unknown(cause: ClientError) -> ClientError {
        let cause = Box::new(cause);
        ClientError::OutcomeUnknown { cause }
    }

    #[test]
    fn a_write_keeps_its_cause_its_effect_and_its_text() {
        let not_sent = ClientError::NotSent {
            cause: Box::new(ClientError::Deadline),
        };
        let too_large = ClientError::Refused(Error::ResponseTooLarge);
        for (error, expected) in [
            (not_sent, (QUOIN_DEADLINE_EXCEEDED, QUOIN_NO_EFFECT, 0)),
            (
                unknown(ClientError::Deadline),
                (QUOIN_DEADLINE_EXCEEDED, QUOIN_OUTCOME_UNKNOWN, 0),
            ),
            (
                unknown(ClientError::Refused(Error::Stopped)),
                (QUOIN_UNAVAILABLE, QUOIN_OUTCOME_UNKNOWN, 17),
            ),
            (
                unknown(too_large),
                (QUOIN_RESULT_NOT_KEPT, QUOIN_APPLIED, 20),
            ),
            (
                ClientError::Refused(Error::NoSpace),
                (QUOIN_NO_SPACE, QUOIN_NO_EFFECT, 11),
            ),
        ] {
            let text = error.to_string();
            let error = quoin_error::of_request(error, true);
            assert_eq!((error.code, error.effect, error.server_code), expected);
            assert_eq!(error.message.to_string_lossy(), text);
        }
    }

    #[test]
    fn the_unknown_outcome_of_a_step_is_not_that_of_its_recipe() {
        let error = quoin_error::from(RecipeError::Client(unknown(ClientError::Deadline)));
        assert_eq!(error.effect, QUOIN_NO_EFFECT);
        assert_eq!(error.message.to_string_lossy(), "no answer in time");
    }

    #[test]
    fn only_a_connection_that_was_closed_for_a_long_frame_blames_the_caller() {
        for (code, expected) in [
            (0x8005, QUOIN_INVALID_ARGUMENT),
            (0x8004, QUOIN_UNAVAILABLE),
        ] {
            let message = String::new();
            let error = quoin_error::from(ClientError::Closed { code, message });
            assert_eq!((error.code, error.server_code), (expected, code));
        }
    }

    #[test]
    fn a_zero_byte_does_not_cut_a_message_off() {
        let error = quoin_error::invalid("a\0b");
        assert_eq!(error.message.to_string_lossy(), "a\\0b");
    }
}
