//! A barrier: closed or open.

use super::error::RecipeError;
use super::key_watcher::{changed, wait_for};
use super::requests::put_or_get;
use super::retry::retry_for;
use crate::Client;
use quoin_protocol::api::{Compare, CompareTarget};

/// A barrier that any client can close or open. Others wait until it is open.
///
/// One key holds the state and is never deleted; if it does not exist, the barrier is open. No
/// lease is involved: the barrier stays closed when the client that closed it dies.
///
/// Opening or closing it writes the key even if it has that state already, so that an earlier call whose
/// outcome is unknown can no longer take effect.
#[derive(Debug, Clone)]
pub struct Barrier {
    client: Client,
    key: Vec<u8>,
}

const CLOSED: &[u8] = b"closed";
const OPEN: &[u8] = b"open";

impl Barrier {
    /// Creates the handle of a barrier. The name is also its key.
    pub fn new(client: &Client, name: impl AsRef<[u8]>) -> Barrier {
        Barrier {
            client: client.clone(),
            key: name.as_ref().to_vec(),
        }
    }

    /// Closes the barrier. No earlier call whose outcome is unknown can open it afterwards.
    pub async fn close(&self) -> Result<(), RecipeError> {
        self.set_state(CLOSED).await
    }

    /// Opens the barrier, and all waiting clients continue. No earlier call whose outcome is
    /// unknown can close it afterwards.
    pub async fn open(&self) -> Result<(), RecipeError> {
        self.set_state(OPEN).await
    }

    async fn set_state(&self, state: &[u8]) -> Result<(), RecipeError> {
        let set_state = || async {
            loop {
                let found = self.client.get(&self.key).await?.body;
                // The write requires that the key has not changed since it was read, so that a
                // delayed request cannot undo a later change. For the same reason the key is
                // written even if it has this state: otherwise an earlier request whose outcome is
                // unknown could still change it.
                let changed = found.map_or(0, |kv| kv.mod_revision);
                let unchanged = Compare::equal(&self.key, CompareTarget::Mod(changed));
                let turned = put_or_get(unchanged, &self.key, state, 0);
                if self.client.txn(turned).await?.body.succeeded {
                    return Ok(());
                }
            }
        };
        Ok(retry_for(self.client.deadline(), set_state).await?)
    }

    /// Waits until the barrier is open.
    pub async fn wait(&self) -> Result<(), RecipeError> {
        loop {
            let look = || async { self.client.get(&self.key).await };
            let found = retry_for(self.client.deadline(), look).await?;
            if found.body.is_none_or(|kv| kv.value != CLOSED) {
                return Ok(());
            }
            let from = found.header.revision + 1;
            wait_for(&self.client, changed(&self.key, &[], from)).await?;
        }
    }
}
