//! Decides which long responses continue while memory is short.
//!
//! A response that holds memory never waits for another response, so they cannot deadlock. While it is being built,
//! it either grows or is *evicted*: it drops what it has, and is parked until more is reserved for it. Once it
//! is being sent, it waits only for its own client.

use crate::connections::clients::Client;
use crate::connections::response_streams::task::ResponseStream;
use quoin_state::limits;

/// Returns the position of the client's first response that can continue.
pub fn next_to_continue(client: &Client<'_>) -> Option<usize> {
    let connection = &*client.connection;
    let working = &connection.response_streams.working;
    if working.is_empty() || !connection.protocol.has_call_streams() {
        // A native response is built in memory as a whole, so it never waits for its client to read, and the first one
        // can always continue.
        return working.front().map(|_| 0);
    }
    let unsent = connection.output.backlog();
    let has_much_unread = unsent >= connection.output.unsent_bytes_max() / 2;
    let has_capacity = !has_much_unread && client.response_budget() >= limits::CHUNK_BYTES;
    working.iter().position(|response| {
        // A response that holds memory frees it by being sent. So it may continue without capacity, as long as the
        // connection has little unsent output. Otherwise a stream that the client does not read would keep the other
        // responses from freeing their memory.
        let may_free = || unsent == 0 || !has_much_unread && response.work.has_next_piece();
        has_capacity || response.is_being_built() || response.charged > 0 && may_free()
    })
}

/// Returns the memory that a response needs for its next slice, if that is neither reserved nor free.
pub fn shortage(client: &Client<'_>, response: &ResponseStream) -> Option<usize> {
    let work = &response.work;
    let growth = limits::CHUNK_BYTES.max(work.lease_list_bytes());
    let needed = work.buffered() + growth;
    let is_short = response.is_being_built()
        && needed > response.reserved()
        && growth > client.reservable_bytes_beside(response.charged);
    is_short.then_some(needed)
}

/// Counts in the budgets what a response holds or has reserved.
pub fn charge(client: &mut Client<'_>, response: &mut ResponseStream) {
    let bytes = response.work.buffered().max(response.reserved());
    let before = std::mem::replace(&mut response.charged, bytes);
    client.shared.budgets.resize_buffered(before, bytes);
    let of_connection = &mut client.connection.response_streams.buffered_bytes;
    *of_connection = *of_connection - before + bytes;
}
