//! The frame that names the parent of a request's span. It has no [`Kind`](super::Kind).

use super::features::body_of;
use super::{Malformed, frame};

pub(super) const TRACE: u8 = 0x17;
const STATE_BYTES_MAX: usize = 512;

/// The span of a client, as in W3C's trace context.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TraceParent {
    /// The trace.
    pub trace_id: [u8; 16],
    /// The span.
    pub span_id: [u8; 8],
    /// Whether the server should record the request.
    pub is_sampled: bool,
    /// The text of `tracestate`, of at most 512 bytes.
    pub state: String,
}

/// Appends the frame that precedes the request with this id.
pub fn encode_trace(parent: &TraceParent, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    out.extend(parent.trace_id);
    out.extend(parent.span_id);
    out.push(parent.is_sampled.into());
    out.extend_from_slice(parent.state.as_bytes());
    frame::seal(&mut out[start..], TRACE, id);
}

/// Decodes a whole frame, including its header, that the frame decoder has reported as unsupported.
/// Returns `None` for a trace that is invalid, and an error for any other frame.
pub fn decode_trace(frame: &[u8]) -> Result<Option<TraceParent>, Malformed> {
    body_of(frame, TRACE).map(decode_body)
}

fn decode_body(body: &[u8]) -> Option<TraceParent> {
    let (&trace_id, rest) = body.split_first_chunk()?;
    let (&span_id, rest) = rest.split_first_chunk()?;
    let (flags, state) = rest
        .split_first()
        .filter(|(_, state)| state.len() <= STATE_BYTES_MAX)?;
    let state = str::from_utf8(state).ok()?.to_owned();
    (trace_id != [0; 16] && span_id != [0; 8]).then_some(TraceParent {
        trace_id,
        span_id,
        is_sampled: flags & 1 != 0,
        state,
    })
}
