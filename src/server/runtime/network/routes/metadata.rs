//! The gRPC metadata of a call through the JSON gateway: the headers that begin with
//! `Grpc-Metadata-`.

use super::token::read_token;
use crate::runtime::network::connection::ConnectionHandle;
use http::HeaderValue;
use http::request::Parts;
use quoin_etcd::Status;
use quoin_front::CallToken;
use quoin_front::{Sample, client_version_index};
use quoin_protocol::api;

/// The metadata that has an effect on a call.
#[derive(Debug, Clone)]
pub struct Metadata {
    /// Whether the call is refused without a leader, and a stream ends when there has been none for a
    /// while.
    pub requires_leader: bool,
    /// The client's version, as an index for the metrics.
    pub version: usize,
    pub token: CallToken,
    pub sample: Option<Box<Sample>>,
}

impl Metadata {
    pub fn read(handle: &ConnectionHandle, head: &Parts) -> Metadata {
        // As in etcd, the first value counts, but values that gRPC cannot carry are skipped.
        let first = |name: &str| {
            let mut values = head.headers.get_all(name).iter().map(HeaderValue::as_bytes);
            values.find(|value| value.iter().all(|byte| (b' '..=b'~').contains(byte)))
        };
        // The headers of a trace are also read without the prefix.
        let of_trace = |name: &str| first(name).or_else(|| first(&format!("grpc-metadata-{name}")));
        Metadata {
            sample: handle.context.front_mut().timings().sample_call(of_trace),
            token: read_token(&head.headers),
            requires_leader: first("grpc-metadata-hasleader") == Some(b"true"),
            version: client_version_index(first("grpc-metadata-client-api-version")),
        }
    }

    /// Returns the error for a new call that requires a leader while there is none.
    pub fn check_leader(&self, handle: &ConnectionHandle) -> Result<(), Status> {
        if self.requires_leader && !handle.with_front(|front| front.has_leader()) {
            Err(api::Error::NoLeader.into())
        } else {
            Ok(())
        }
    }
}
