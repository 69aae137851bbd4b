//! The server's side of HTTP/2, without I/O: a safe interface to nghttp2.
//!
//! A [`Session`] is only a codec. It decodes one whole frame at a time, and encodes each frame as soon as it is asked
//! to, so it has no queue of its own. Its caller decides what is read and sent next, and when a window opens. None of
//! nghttp2's counters closes a connection, and no result depends on its clock.
//!
//! Reading order: `session` is the interface, `framing` finds the end of a frame, and `fields` holds decoded headers.
//! `codec` makes the calls to nghttp2, and `allocator` gives it memory; only these two have unsafe code.

#![deny(unsafe_code)]

#[expect(unsafe_code, reason = "it implements malloc for nghttp2")]
mod allocator;
#[expect(unsafe_code, reason = "it calls nghttp2")]
mod codec;
mod fields;
mod frame;
mod framing;
pub mod fuzz;
mod session;

#[cfg(test)]
mod tests;

pub use fields::Fields;
pub use frame::{ErrorCode, FRAME_BYTES_MAX, StreamId};
pub use session::{ClosedWindow, Event, Session, Settings};
