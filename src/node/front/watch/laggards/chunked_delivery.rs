//! Delivers a revision that does not fit into the front's memory, as fast as its client reads.
//!
//! etcd's Go client joins fragments in one buffer for the whole stream, and drops that buffer or the message
//! if anything else arrives between them. So a stream receives nothing else during a *chunked delivery*,
//! which runs to its end even if its watches are cancelled.

use crate::watch::collections::ids::StreamId;
use crate::watch::feed::Feed;
use crate::watch::registry::Registry;
use crate::watch::sink::WatchSink;
use quoin_storage::mvcc::Error;
use quoin_storage::tree::TreeRead;

/// Sends about `bytes` more of the chunked delivery of a stream; returns the cost within the turn, in events.
/// After an error, the caller must abort the chunked delivery.
pub fn send_next_part<O: Copy>(
    registry: &mut Registry<O>,
    feed: &mut Feed<'_, impl TreeRead, impl WatchSink<O>>,
    stream: StreamId,
    bytes: usize,
) -> Result<usize, Error> {
    let Feed {
        view,
        sink,
        limits: turn,
        cache,
        ..
    } = feed;
    let entry = &mut registry[stream];
    let owner = entry.owner;
    let delivery = entry.chunked_delivery().expect("the caller has checked it");
    if delivery.segments.revision() < view.horizon().kept {
        sink.abort_chunked_delivery(owner);
        return Ok(0);
    }

    let mut left = turn.events;
    let part = delivery
        .segments
        .read(view, &delivery.interest, delivery.next, &mut left, bytes)?;
    let decompressed = cache.decompress(&part.events)?;
    let is_last = part.events.len() >= delivery.events_left;
    if is_last {
        registry.streams_mut().end_chunked_delivery(stream);
    } else if let Some(next) = part.next {
        delivery.next = next;
        delivery.events_left -= part.events.len();
    } else {
        // The revision has ended with fewer events than were counted, because the purge has removed some since. The
        // client has a part of the revision, and cannot get the rest, so it is disconnected.
        sink.abort_chunked_delivery(owner);
        return Ok(0);
    }
    if !part.events.is_empty() {
        sink.continue_chunked_delivery(owner, &decompressed.events(), is_last);
    }
    Ok((turn.events - left).max(part.bytes * turn.events / turn.bytes))
}
