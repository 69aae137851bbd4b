//! One immutable state of a cache.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::Guard;
use foldhash::fast::RandomState;
use rpds::HashTrieMapSync;

use crate::ClientError;
use crate::recipes::range_mirror::{CacheChange, RangeState};
use quoin_protocol::api::OwnedKeyValue;

/// All that a reader sees. It is published as a whole, so old pairs never get a newer confirmation.
#[derive(Debug)]
pub(super) struct State<T> {
    pub range: RangeState,
    /// The same keys, because a search in the tree of `range` takes several times as long.
    entries: HashTrieMapSync<Vec<u8>, Entry<T>, RandomState>,
    /// The pairs contain every write that was acknowledged before this uptime.
    pub confirmed_at: Duration,
    pub update_error: Option<ClientError>,
}

#[derive(Debug)]
pub(super) struct Entry<T> {
    pub pair: Arc<OwnedKeyValue>,
    decoded: T,
}

impl<T> State<T> {
    pub fn new() -> State<T> {
        State {
            range: RangeState::default(),
            entries: HashTrieMapSync::default(),
            confirmed_at: Duration::ZERO,
            update_error: None,
        }
    }

    pub fn get(&self, key: &[u8]) -> Option<&Entry<T>> {
        self.entries.get(key)
    }

    /// Advances to `range`, which differs from the current one by `changes`.
    pub fn advance(
        &mut self,
        range: &RangeState,
        changes: Vec<CacheChange>,
        mut decode: impl FnMut(&OwnedKeyValue) -> T,
    ) {
        for change in changes {
            match change {
                CacheChange::Put(pair) => {
                    let (key, decoded) = (pair.key.clone(), decode(&pair));
                    self.entries.insert_mut(key, Entry { pair, decoded });
                }
                CacheChange::Deleted(pair) => {
                    self.entries.remove_mut(&pair.key);
                }
            }
        }
        self.range = range.clone();
    }
}

// A derived implementation would require `T: Clone`.
impl<T> Clone for State<T> {
    fn clone(&self) -> State<T> {
        State {
            range: self.range.clone(),
            entries: self.entries.clone(),
            confirmed_at: self.confirmed_at,
            update_error: self.update_error.clone(),
        }
    }
}

/// The pairs of a [`super::Cache`] at one revision. A snapshot never changes, so take a new one for
/// each decision. It does not delay the updates of its cache.
#[derive(Debug)]
pub struct CacheSnapshot<T = ()> {
    pub(super) state: Guard<Arc<State<T>>>,
}

impl<T> CacheSnapshot<T> {
    /// Returns a key's pair, or `None` if the key does not exist.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&OwnedKeyValue> {
        self.state.get(key.as_ref()).map(|entry| &*entry.pair)
    }

    /// Returns the result of [`super::CacheBuilder::decode`] for a key, or `None` if the key does not
    /// exist.
    pub fn decoded(&self, key: impl AsRef<[u8]>) -> Option<&T> {
        self.state.get(key.as_ref()).map(|entry| &entry.decoded)
    }

    /// Returns all pairs with their decoded values, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&OwnedKeyValue, &T)> {
        self.state.range.pairs.keys().map(move |key| {
            let entry = self.state.get(key).expect("both maps have the same keys");
            (&*entry.pair, &entry.decoded)
        })
    }

    /// Returns the revision of the pairs.
    pub fn revision(&self) -> i64 {
        self.state.range.revision
    }
}
