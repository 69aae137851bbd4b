//! The server's side of HTTP/2, without I/O.
//!
//! A [`Session`] is only a codec. It decodes one whole frame at a time, and encodes each frame as soon as it is asked
//! to, so it has no queue of its own. Its caller decides what is read and sent next, and when a window opens. It has no
//! clock, and no number of lawful frames ends it.
//!
//! Reading order: `session` is the interface, `frame` has the format, `framing` finds the end of a frame, and `fields`
//! holds decoded headers. `hpack` lets nghttp2 compress those, and `allocator` gives it memory; only these two have
//! unsafe code. `pings` times the pings of a session by its caller's clock.

#![deny(unsafe_code)]

#[expect(unsafe_code, reason = "it implements malloc for nghttp2")]
mod allocator;
mod fields;
mod frame;
mod framing;
pub mod fuzz;
#[expect(unsafe_code, reason = "it calls nghttp2")]
mod hpack;
mod pings;
mod session;

#[cfg(test)]
mod tests;

pub use fields::Fields;
pub use frame::{ErrorCode, FRAME_BYTES_MAX, INITIAL_WINDOW_BYTES, StreamId};
pub use pings::{Keepalive, Pings};
pub use session::{ClosedWindow, Event, Session, Settings};
