//! Delivers a revision that does not fit into the front's memory, as fast as its client reads.
//!
//! etcd's Go client joins fragments in one buffer for the whole stream, and drops that buffer or the message
//! if anything else arrives between them. So a stream receives nothing else during a *chunked delivery*,
//! which runs to its end even if its watches are cancelled.

use super::ids::StreamId;
use super::registry::Watches;
use super::sink::WatchSink;
use quoin_storage::mvcc::{Error, View};
use quoin_storage::tree::TreeRead;

impl<O: Copy> Watches<O> {
    /// Returns the revisions that chunked deliveries read for the previous values of their events, oldest first.
    pub fn chunked_reads(&self) -> impl Iterator<Item = i64> {
        self.large_revisions
            .chunked_revisions()
            .map(|revision| revision - 1)
    }

    /// Drops the chunked delivery of a stream, if it has one.
    pub(super) fn end_chunked_delivery(&mut self, stream: StreamId) {
        if let Some(delivery) = self.streams[stream].chunked_delivery.take() {
            self.large_revisions
                .end_chunked_delivery(delivery.runs.revision(), stream);
        }
    }

    /// Sends about `bytes` more of the chunked delivery of a stream; returns the cost within the turn, in events.
    /// After an error, the caller must abort the chunked delivery.
    pub(super) fn continue_chunked_delivery<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        view: &View<'_, T>,
        sink: &mut S,
        bytes: usize,
    ) -> Result<usize, Error> {
        let turn = self.config.turn;
        let entry = &mut self.streams[stream];
        let owner = entry.owner;
        let delivery = entry
            .chunked_delivery
            .as_mut()
            .expect("the caller has checked it");
        if delivery.runs.revision() < view.horizon().kept {
            sink.abort_chunked_delivery(owner);
            return Ok(0);
        }

        let mut left = turn.events;
        let part = delivery
            .runs
            .read(view, &delivery.interest, delivery.next, &mut left, bytes)?;
        let decompressed = self.scratch.decompression_cache.decompress(&part.events)?;
        let is_last = part.events.len() >= delivery.events_left;
        if is_last {
            self.end_chunked_delivery(stream);
        } else if let Some(next) = part.next {
            delivery.next = next;
            delivery.events_left -= part.events.len();
        } else {
            // The purge has removed events since they were counted.
            sink.abort_chunked_delivery(owner);
            return Ok(0);
        }
        if !part.events.is_empty() {
            sink.continue_chunked_delivery(owner, &decompressed.events(), is_last);
        }
        Ok((turn.events - left).max(part.bytes * turn.events / turn.bytes))
    }
}
