//! etcd's v3 API: converts between protobuf messages with gRPC's framing and the types of `api`.
//! Uses no sockets, no clocks and no store.
//!
//! Reading order:
//! - `pb` is protobuf's wire format, `message` gRPC's framing, and `gzip` its compression.
//! - `method` lists the methods, `status` the errors; `timeout` parses deadlines, `url` URLs,
//!   and `go_duration` the durations of flags.
//! - `request` decodes requests in place, and `atomic` quoin's add, append and claim. `response`
//!   encodes responses, and `range_chunks` those that are sent in chunks.
//! - `maintenance` and `member` respond to calls about the member, `cluster` to those about all
//!   members; `watch` handles watches, and `election` locks and elections.
//! - `hash` is etcd's hash of the history, and `request_summary` formats requests as in etcd's log.
//!   `escapes` keeps controls out of text that people read.
//! - `json` is the JSON mapping of the gateway, and `http` the other HTTP endpoints.
//!
//! The field numbers are those of etcd's protocol (`rpc.proto`, `kv.proto`).

#![forbid(unsafe_code)]

mod atomic;
pub mod client_library;
pub mod cluster;
pub mod election;
pub mod escapes;
pub mod fuzz;
pub mod go_duration;
pub mod gzip;
pub mod hash;
pub mod http;
pub mod ids;
pub mod json;
pub mod maintenance;
pub mod member;
pub mod message;
mod method;
pub mod pb;
pub mod range_chunks;
mod request;
pub mod request_summary;
mod response;
mod status;
pub mod timeout;
pub mod txn_chunks;
pub mod url;
pub mod watch;

#[cfg(test)]
mod tests;

pub use cluster::Member;
pub use member::MemberStatus;
pub use method::Method;
pub use request::{DecodeError, DecodedRequest, decode};
pub use response::{
    RangeEncoder, TooLong, creates_revision, encode_header_only, encode_response, put_response,
};
pub use status::{Code, Status, code_of};
