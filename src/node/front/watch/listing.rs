//! Lists the watches of a stream.

use super::ids::{StreamId, WatchIndex};
use super::interest::NO_END;
use super::registry::Watches;

/// The keys of a watch, as in the request that has created it.
#[derive(Debug, Clone, Copy)]
pub struct WatchedKeys<'w> {
    /// The id of the watch within its stream.
    pub watch_id: i64,
    /// The first key.
    pub key: &'w [u8],
    /// The exclusive end; empty for a single key, and a zero byte if there is no end.
    pub range_end: &'w [u8],
}

impl<O> Watches<O> {
    /// Returns the keys of each watch of a stream.
    pub fn keys_of(&self, stream: StreamId) -> impl Iterator<Item = WatchedKeys<'_>> {
        let first = self.streams[stream].watches.first();
        let next = |watch: &WatchIndex| self.watches[*watch].stream_link.next();
        std::iter::successors(first, next).map(|watch| {
            let entry = &self.watches[watch];
            let interest = self.groups.interest(entry.group);
            WatchedKeys {
                watch_id: entry.id,
                key: interest.start(),
                range_end: interest.end().unwrap_or(NO_END),
            }
        })
    }
}
