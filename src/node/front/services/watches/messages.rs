//! Divides events into messages, and writes these to the output of a connection.

use crate::connections::connection::Connection;
use crate::connections::respond;
use crate::watch::TooLarge;
use quoin_protocol::api::{self, Event};
use quoin_protocol::wire::{self, EventBlock};
use quoin_state::limits;

/// Writes a message with encoded events for a watch of etcd's API. `more` says that another message
/// with events of the same revision follows.
#[inline]
pub fn write_message(
    connection: &mut Connection,
    header: &api::Header,
    stream: u64,
    watch: i64,
    events: &[u8],
    more: bool,
) {
    quoin_etcd::watch::encode_events(header, watch, more, events, connection.output.buffer());
    respond::finish_unsolicited(connection, stream);
}

/// Writes a frame with events for watches of the native protocol. `more` says that another frame
/// with events of the same revision follows.
#[inline]
pub fn write_frame(
    connection: &mut Connection,
    header: &api::Header,
    stream: u64,
    watches: &[i64],
    events: &EventBlock,
    more: bool,
) -> Result<(), TooLarge> {
    let limit = limits::RESPONSE_BYTES_MAX;
    let out = connection.output.buffer();
    let written = wire::encode_watch_events(header, events, watches, more, stream, limit, out);
    written.map_err(|_| TooLarge)
}

/// Removes the next part from `rest`: all events, or as many as fit in the limit, but at least one.
#[inline]
pub fn take_part<'e, 'b>(
    rest: &mut &'e [Event<'b>],
    limit: Option<usize>,
    bytes_of: fn(&Event<'_>) -> usize,
) -> &'e [Event<'b>] {
    let first_beyond = limit.and_then(|limit| {
        let mut sum = 0;
        rest.iter().position(|event| {
            sum += bytes_of(event);
            sum > limit
        })
    });
    let (part, others) = rest.split_at(first_beyond.unwrap_or(rest.len()).max(1));
    *rest = others;
    part
}
