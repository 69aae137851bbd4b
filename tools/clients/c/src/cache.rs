//! The reads of a cache.

use quoin_client::recipes::Cache;
use quoin_protocol::api::OwnedKeyValue;

use crate::error::{Fallible, quoin_error};

/// A cache with a bound. Its reads return copies, with their revision, so that a result keeps no snapshot alive.
pub struct PrefixCache {
    pub prefix: Vec<u8>,
    pub copy: Cache,
}

impl PrefixCache {
    pub fn get(&self, key: &[u8]) -> Fallible<(i64, Option<OwnedKeyValue>)> {
        // Such a key would look absent, although it may exist.
        if !key.starts_with(&self.prefix) {
            let prefix = self.prefix.escape_ascii();
            let message = format!("`key` does not begin with the cache's prefix, \"{prefix}\"");
            return Err(quoin_error::invalid(message));
        }
        let snapshot = self.copy.fresh_snapshot()?;
        Ok((snapshot.revision(), snapshot.get(key).cloned()))
    }

    pub fn list(&self) -> Fallible<(i64, Vec<OwnedKeyValue>)> {
        let snapshot = self.copy.fresh_snapshot()?;
        let pairs = snapshot.iter().map(|(pair, _)| pair.clone()).collect();
        Ok((snapshot.revision(), pairs))
    }
}
