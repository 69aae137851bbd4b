//! Unique ids, which each client reserves in blocks.

use super::error::RecipeError;
use super::retry::retry_for;
use crate::Client;

/// Hands out ids from 1 on. No two allocators of the same name return the same id, and the ids of one
/// allocator grow.
///
/// An allocator reserves a block of ids with one request. What it does not use of a block is never used, so
/// the ids have gaps. Restoring a backup also takes back the blocks that were reserved after it.
#[derive(Debug)]
pub struct IdAllocator {
    client: Client,
    key: Vec<u8>,
    block_size: i64,
    /// The last id of the current block.
    block_end: i64,
    /// The number of its ids that are not handed out yet.
    left: i64,
}

impl IdAllocator {
    /// Creates an allocator that reserves `block_size` ids at a time, and at least one. Other allocators may have
    /// other sizes. The name is also its key, which holds the last reserved id in decimal.
    pub fn new(client: &Client, name: impl AsRef<[u8]>, block_size: u32) -> IdAllocator {
        IdAllocator {
            client: client.clone(),
            key: name.as_ref().to_vec(),
            block_size: block_size.max(1).into(),
            block_end: 0,
            left: 0,
        }
    }

    /// Returns the next id. Sends a request only if the block is used up.
    pub async fn next_id(&mut self) -> Result<i64, RecipeError> {
        if self.left == 0 {
            // If an attempt with an unknown outcome has reserved a block, that only leaves a gap.
            let reserve = || self.client.add(&self.key, self.block_size);
            let reserved = retry_for(self.client.deadline(), reserve).await?;
            (self.block_end, self.left) = (reserved.body, self.block_size);
        }
        self.left -= 1;
        Ok(self.block_end - self.left)
    }
}
