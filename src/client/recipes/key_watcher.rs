//! Waits for an event on some keys.

use super::error::RecipeError;
use super::retry::{backoff, is_temporary};
use crate::asynchronous::WatchOutcome;
use crate::{Client, ClientError, WatchEnd};
use quoin_protocol::api::{AuthError, Error, WatchCreate};

/// Converts the server's reason for ending a watch into an error.
pub fn refusal(reason: String) -> ClientError {
    if let Some(error) = AuthError::from_message(&reason) {
        return ClientError::Denied(error);
    }
    match Error::ALL.iter().find(|error| error.message() == reason) {
        Some(error) => ClientError::Refused(*error),
        None => ClientError::RefusedOther {
            code: 0,
            message: reason,
        },
    }
}

/// Returns the request to watch puts and deletes of the keys in a range, from `revision` on.
pub(super) fn changed<'k>(key: &'k [u8], range_end: &'k [u8], revision: i64) -> WatchCreate<'k> {
    WatchCreate {
        key,
        range_end,
        start_revision: revision,
        ..WatchCreate::default()
    }
}

/// Like [`changed`], for deletes only.
pub(super) fn deleted<'k>(key: &'k [u8], range_end: &'k [u8], revision: i64) -> WatchCreate<'k> {
    WatchCreate {
        no_put: true,
        ..changed(key, range_end, revision)
    }
}

/// Waits for an event of a watch. May return early, so the caller must check the state again.
pub(super) async fn wait_for(client: &Client, watch: WatchCreate<'_>) -> Result<(), RecipeError> {
    let mut failures = 0;
    loop {
        let error = match client.first_event(&watch).await {
            WatchOutcome::Ended(WatchEnd::Refused { reason }) => match refusal(reason) {
                error if is_temporary(&error) => {
                    tokio::time::sleep(backoff(1)).await;
                    return Ok(());
                }
                error => error,
            },
            WatchOutcome::Event | WatchOutcome::Ended(_) => return Ok(()),
            WatchOutcome::Failed(error) => error,
        };
        if !is_temporary(&error) {
            return Err(error.into());
        }
        failures += 1;
        tokio::time::sleep(backoff(failures)).await;
    }
}
