//! The native protocol. `input` splits the bytes of a connection into frames, which are `requests` or `control_frames`.

mod control_frames;
mod input;
mod requests;
mod session_frames;
