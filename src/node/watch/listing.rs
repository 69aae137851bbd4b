//! Lists the watches of a stream.

use super::lists::NONE;
use super::registry::{StreamId, Watches};

impl<O> Watches<O> {
    /// Returns the id of each watch of a stream, and its key and range end as in a request.
    pub fn keys_of(&self, stream: StreamId) -> impl Iterator<Item = (i64, &[u8], &[u8])> {
        let first = self.streams[stream.0 as usize].watches.first();
        let next =
            |at: &u32| Some(self.watches[*at as usize].stream_link.next).filter(|at| *at != NONE);
        std::iter::successors(first, next).map(|at| {
            let watch = &self.watches[at as usize];
            let interest = self.groups.interest(watch.group);
            (watch.id, interest.start(), interest.end().unwrap_or(&[0]))
        })
    }
}
