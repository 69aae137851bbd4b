//! A counter that any number of clients change at the same time.

use std::ops::RangeInclusive;

use super::error::RecipeError;
use super::retry::{may_resend, retry_for, retry_if};
use crate::{Client, ClientError};
use quoin_protocol::api::{AddRequest, Error};

/// A 64-bit counter by name, which begins at 0. Each change is one request, and takes effect once. After
/// [`ClientError::OutcomeUnknown`] it has taken effect at most once, or may still do so.
#[derive(Debug, Clone)]
pub struct Counter {
    client: Client,
    key: Vec<u8>,
}

impl Counter {
    /// Creates the handle of a counter. The name is also its key, which holds the count in decimal.
    pub fn new(client: &Client, name: impl AsRef<[u8]>) -> Counter {
        Counter {
            client: client.clone(),
            key: name.as_ref().to_vec(),
        }
    }

    /// Adds `delta`, which may be negative, and returns the new count.
    pub async fn add(&self, delta: i64) -> Result<i64, RecipeError> {
        Ok(self.send(AddRequest::new(&self.key, delta)).await?)
    }

    /// Like [`Counter::add`], but changes nothing and returns `None` if the new count would be out of `bounds`.
    pub async fn add_within(
        &self,
        delta: i64,
        bounds: RangeInclusive<i64>,
    ) -> Result<Option<i64>, RecipeError> {
        let add = AddRequest::new(&self.key, delta)
            .with_floor(*bounds.start())
            .with_ceiling(*bounds.end());
        match self.send(add).await {
            Err(ClientError::OutOfBounds(_)) => Ok(None),
            sum => Ok(Some(sum?)),
        }
    }

    /// Returns the count. This is a linearizable read.
    pub async fn get(&self) -> Result<i64, RecipeError> {
        let found = retry_for(self.client.deadline(), || self.client.get(&self.key)).await?;
        let Some(pair) = found.body else {
            return Ok(0);
        };
        let count = String::from_utf8_lossy(&pair.value).parse::<i64>();
        count.map_err(|_| ClientError::Refused(Error::NotANumber).into())
    }

    async fn send(&self, add: AddRequest<'_>) -> Result<i64, ClientError> {
        let added = retry_if(may_resend, self.client.deadline(), || {
            self.client.add_with(add)
        });
        Ok(added.await?.body)
    }
}
