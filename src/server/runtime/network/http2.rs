//! HTTP/2. One task per connection turns the streams of gRPC into calls for the front, and the
//! front's responses into frames.
//!
//! Reading order: `connection` is the task, and runs a turn whenever it is woken. `receiving` reads
//! calls and passes them to the front, and `sending` passes the responses to the codec. `stream`
//! parses and writes the headers and messages of one call, and `decompression` decompresses long ones.
//! `large_messages` limits how many messages arrive at a time. A stream that is not gRPC is a
//! `request`, which `routing` passes to the router. What cannot be passed on at once is `waiting` until
//! `resuming` continues it, and `idle_streams` ends those that clients have leaked.

mod call;
mod connection;
mod decompression;
mod idle_streams;
mod large_messages;
mod ready;
mod receiving;
mod request;
mod resuming;
mod routing;
mod send_queue;
mod sending;
mod stream;
mod waiting;

pub use connection::serve;
