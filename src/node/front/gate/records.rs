//! Begins the metrics and the trace of a request that the gate has judged.

use crate::connections::clients::Client;
use crate::requests::operation::Operation;
use crate::waiting::waiter::RequestInfo;

/// Counts a request by the prefix of its key, if an operator has asked for that.
#[inline]
pub fn count_by_prefix(client: &mut Client<'_>, info: &RequestInfo<'_>, operation: &Operation<'_>) {
    let now_ns = client.shared.now_ns();
    let counter = &mut client.shared.metrics.prefix_counter;
    if counter.is_on() {
        counter.begin(client.id, info.number, operation, info.bytes, now_ns);
    }
}

/// Begins to time a native request to the store, if it is sampled. A call over HTTP is sampled when its
/// headers arrive.
#[inline]
pub fn begin_trace(client: &mut Client<'_>, number: u64, operation: &Operation<'_>) {
    let parent = client.connection.protocol.take_trace_parent(number);
    let Operation::Store(call) = operation else {
        return;
    };
    if client.connection.protocol.has_call_streams() {
        return;
    }
    let now_ns = client.shared.now_ns();
    let timings = &mut client.shared.metrics.timings;
    let is_sampled = match &parent {
        Some(parent) => parent.is_sampled,
        None => timings.draw(),
    };
    if is_sampled
        && let Some(timing) = timings.sample((client.id, number), Some(&call.request), now_ns)
    {
        timing.parent = parent;
    }
}
