//! Waits for events on a few keys.

use super::error::RecipeError;
use super::retry::{backoff, is_temporary};
use crate::{Client, ClientError, WatchEnd, WatchId, WatchMessage, WatchStream};
use quoin_protocol::api::{AuthError, Error, WatchCreate};

/// Waits for events. Each call may wait for events of other keys; all calls use one connection.
#[derive(Debug)]
pub(super) struct KeyWatcher {
    stream: WatchStream,
}

/// Converts the server's reason for ending a watch into an error.
pub(super) fn refusal(reason: String) -> ClientError {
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

/// Like [`changed`], for puts only.
pub(super) fn put<'k>(key: &'k [u8], range_end: &'k [u8], revision: i64) -> WatchCreate<'k> {
    WatchCreate {
        no_delete: true,
        ..changed(key, range_end, revision)
    }
}

/// Like [`changed`], for deletes only.
pub(super) fn deleted<'k>(key: &'k [u8], range_end: &'k [u8], revision: i64) -> WatchCreate<'k> {
    WatchCreate {
        no_put: true,
        ..changed(key, range_end, revision)
    }
}

impl KeyWatcher {
    pub fn new(client: &Client) -> KeyWatcher {
        KeyWatcher {
            stream: client.watch_stream(),
        }
    }

    /// Waits for one of these events. May return early, so the caller must check the state again.
    pub async fn wait_for<const N: usize>(
        &mut self,
        requests: [WatchCreate<'_>; N],
    ) -> Result<(), RecipeError> {
        let watches = requests.map(|request| self.stream.watch(&request));
        let result = self.wait_for_one(&watches).await;
        watches.iter().for_each(|watch| self.stream.cancel(*watch));
        result
    }

    async fn wait_for_one(&mut self, expected: &[WatchId]) -> Result<(), RecipeError> {
        let mut failures = 0;
        loop {
            let error = match self.stream.next().await {
                Ok(WatchMessage::Events { watches, .. })
                    if watches.iter().any(|watch| expected.contains(watch)) =>
                {
                    return Ok(());
                }
                Ok(WatchMessage::Ended { watch, reason }) if expected.contains(&watch) => {
                    match reason {
                        WatchEnd::Compacted { .. } | WatchEnd::Cancelled => return Ok(()),
                        WatchEnd::Refused { reason } => match refusal(reason) {
                            error if is_temporary(&error) => {
                                tokio::time::sleep(backoff(1)).await;
                                return Ok(());
                            }
                            error => error,
                        },
                    }
                }
                Ok(_) => continue,
                Err(error) => error,
            };
            if !is_temporary(&error) {
                return Err(error.into());
            }
            failures += 1;
            tokio::time::sleep(backoff(failures)).await;
        }
    }
}
