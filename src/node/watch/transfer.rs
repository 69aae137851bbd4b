//! Delivers a revision that does not fit into the front's memory, as fast as its client reads.
//!
//! etcd's Go client joins fragments in one buffer for the whole stream, and drops that buffer or the message
//! if anything else arrives between them. So a stream receives nothing else during a *transfer*, and a
//! transfer runs to its end even if its watches are cancelled.

use super::ids::StreamId;
use super::registry::Watches;
use super::sink::WatchSink;
use quoin_storage::mvcc::{Error, View};
use quoin_storage::tree::TreeRead;

impl<O: Copy> Watches<O> {
    /// Sends about `bytes` more of the transfer of a stream; returns the cost within the turn, in events.
    /// After an error, the caller must abort the transfer.
    pub(super) fn continue_transfer<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        view: &View<'_, T>,
        sink: &mut S,
        bytes: usize,
    ) -> Result<usize, Error> {
        let turn = self.config.turn;
        let entry = &mut self.streams[stream];
        let transfer = entry.transfer.as_mut().expect("the caller has checked it");
        if transfer.runs.revision() < view.horizon().kept {
            sink.abort_transfer(entry.owner);
            return Ok(0);
        }

        let mut left = turn.events;
        let part = transfer
            .runs
            .read(view, &transfer.interest, transfer.next, &mut left, bytes)?;
        let expanded = self.expansions.expand(&part.events)?;
        let is_last = part.events.len() >= transfer.events_left;
        if is_last {
            entry.transfer = None;
        } else if let Some(next) = part.next {
            transfer.next = next;
            transfer.events_left -= part.events.len();
        } else {
            // The purge has removed events since they were counted.
            sink.abort_transfer(entry.owner);
            return Ok(0);
        }
        if !part.events.is_empty() {
            sink.continue_transfer(entry.owner, &expanded.events(), is_last);
        }
        Ok((turn.events - left).max(part.bytes * turn.events / turn.bytes))
    }
}
