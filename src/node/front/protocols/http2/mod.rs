//! HTTP/2 and gRPC. The runtime passes the bytes of a connection to [`Http2`], and sends those that it returns.
//!
//! A call takes this path. `receiving` decodes frames ahead of the calls that wait, `opening` checks the `head` of each
//! new `stream`, and `uploads` decides whose flow-control windows open. A stream with a complete message waits in one
//! of the `lanes`, from which `serving` passes it to the gate. `responding` hands the response to the `sender`, which
//! chooses each frame as late as possible, and `ending` frees the stream.
//!
//! `upkeep` does what no frame asks for, such as deadlines and the stop, and `idle_streams` ends the streams that
//! clients have leaked. A stream that is not gRPC takes the same path, but the runtime's `routes` serve it.

mod connection;
mod ending;
mod head;
mod idle_streams;
mod lanes;
mod opening;
mod receiving;
mod responding;
mod route_events;
mod routes;
mod sender;
mod serving;
mod stream;
mod upkeep;
mod uploads;

pub use connection::{Http2, Http2Connections, Http2Settings, Services};
pub use route_events::{RouteEvent, RouteState};
