//! Which errors are temporary, and how an operation is repeated.

use std::time::{Duration, Instant};

use crate::shared::time_after;
use crate::{ClientError, ClientOptions};
use quoin_protocol::api::Error;

/// Whether the same request may succeed after a while.
pub fn is_temporary(error: &ClientError) -> bool {
    match error.root() {
        ClientError::Refused(Error::TooManyRequests) | ClientError::Deadline => true,
        other => other.needs_another_connection(),
    }
}

/// Whether the error is temporary, and its request has had no effect.
pub fn may_resend(error: &ClientError) -> bool {
    is_temporary(error) && !matches!(error, ClientError::OutcomeUnknown { .. })
}

/// The pause after `failures` failed attempts. Random, so that many clients do not retry at the
/// same moment.
pub fn backoff(failures: u32) -> Duration {
    let options = ClientOptions {
        backoff_max: Duration::from_millis(500),
        ..ClientOptions::default()
    };
    options.backoff(failures)
}

/// Repeats an operation until it succeeds, until it fails permanently, or for `time_limit`. The
/// operation must be safe to repeat.
pub async fn retry_for<T, F: Future<Output = Result<T, ClientError>>>(
    time_limit: Duration,
    attempt: impl FnMut() -> F,
) -> Result<T, ClientError> {
    retry_if(is_temporary, time_limit, attempt).await
}

/// Repeats an operation while its errors satisfy `may_repeat`, but only for `time_limit`.
pub async fn retry_if<T, F: Future<Output = Result<T, ClientError>>>(
    may_repeat: fn(&ClientError) -> bool,
    time_limit: Duration,
    mut attempt: impl FnMut() -> F,
) -> Result<T, ClientError> {
    let give_up = time_after(Instant::now(), time_limit);
    let mut failures = 0;
    loop {
        match attempt().await {
            Err(error) if may_repeat(&error) && Instant::now() < give_up => {
                failures += 1;
                tokio::time::sleep(backoff(failures)).await;
            }
            settled => return settled,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trouble_that_may_pass_is_waited_out() {
        let broken = ClientError::from(std::io::Error::from(std::io::ErrorKind::BrokenPipe));
        assert!(is_temporary(&broken.clone().unknown()));
        assert!(is_temporary(&broken.not_sent()));
        assert!(is_temporary(&ClientError::Deadline.unknown()));
        assert!(is_temporary(&ClientError::Refused(Error::NoLeader)));
        assert!(!is_temporary(&ClientError::Refused(Error::NoSpace)));
        assert!(!is_temporary(&ClientError::WrongReply));
        assert!(may_resend(&ClientError::Deadline.not_sent()));
        assert!(!may_resend(&ClientError::Deadline.unknown()));
        assert!(!is_temporary(
            &ClientError::Refused(Error::ResponseTooLarge).unknown()
        ));
    }
}
