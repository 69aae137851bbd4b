//! Logs slow requests with etcd's messages and field names, so that existing alerts match.

use crate::logger;
use crate::logger::{Field, Level};
use quoin_etcd::{Method, go_duration};
use quoin_front::{Description, LoggedRequest, Part};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

/// Takes the place of gRPC's service in the name of a native request.
pub const NATIVE_SERVICE: &str = "quoin.Native";

/// A slow call.
#[derive(Debug)]
pub struct SlowCall {
    /// `None` for a native request, of which nothing is kept.
    method: Option<Method>,
    parts: Vec<(Part, u64)>,
    request_bytes: Option<usize>,
    request: Description,
    response_bytes: usize,
    remote: Option<SocketAddr>,
}

impl SlowCall {
    /// Describes a call from `remote` that was answered with a message of `response_bytes` bytes.
    pub fn new(
        method: Method,
        request: Option<LoggedRequest>,
        response_bytes: usize,
        remote: Option<SocketAddr>,
        parts: Vec<(Part, u64)>,
    ) -> SlowCall {
        SlowCall {
            method: Some(method),
            parts,
            request_bytes: request.as_ref().map(|request| request.bytes),
            request: request.map(|it| it.describe(method)).unwrap_or_default(),
            response_bytes,
            remote,
        }
    }

    /// Describes a native request.
    pub fn native(remote: Option<SocketAddr>, parts: Vec<(Part, u64)>) -> SlowCall {
        SlowCall {
            method: None,
            parts,
            request_bytes: None,
            request: Description::default(),
            response_bytes: 0,
            remote,
        }
    }

    /// Returns the description of the request.
    pub fn into_request(self) -> String {
        self.request.text
    }

    /// Whether the call only read keys.
    pub fn is_read(&self) -> bool {
        !self.request.prefix.is_empty()
    }

    /// Logs that a read was slow.
    pub fn warn_slow_read(&self, took_ns: u64, expected_ns: u64) {
        let response = format!("size:{}", self.response_bytes);
        let content = (self.request.prefix, &self.request.text[..], &response[..]);
        warn_slow_apply(took_ns, expected_ns, content, &self.parts);
    }

    /// Logs that a call of any kind was slow.
    pub fn warn(&self, took_ns: u64) {
        let (service, name) = self
            .method
            .map_or((NATIVE_SERVICE, "Request"), Method::name);
        let began = SystemTime::now().checked_sub(Duration::from_nanos(took_ns));
        let began = logger::format_time(began.unwrap_or(SystemTime::UNIX_EPOCH));
        let remote = self
            .remote
            .map_or(String::new(), |remote| remote.to_string());
        // As in etcd, unknown numbers are -1.
        let known = |number: usize| match self.request_bytes {
            Some(_) => Field::Number(i64::try_from(number).unwrap_or(i64::MAX)),
            None => Field::Number(-1),
        };
        logger::log_with(
            Level::Warn,
            concat!(file!(), ":", line!()),
            format_args!("request stats"),
            &[
                ("start time", Field::Text(&began)),
                ("time spent", Field::Text(&duration(took_ns))),
                ("remote", Field::Text(&remote)),
                ("response type", Field::Text(&format!("/{service}/{name}"))),
                (
                    "request count",
                    known(usize::from(self.method == Some(Method::Put))),
                ),
                ("request size", known(self.request_bytes.unwrap_or(0))),
                ("response count", Field::Number(-1)),
                ("response size", known(self.response_bytes)),
                ("request content", Field::Text(&self.request.text)),
                ("parts", Field::Text(&describe_parts(&self.parts))),
            ],
        );
    }
}

/// Logs that applying a request, or reading, took longer than expected. The texts are etcd's
/// prefix, the request and its response.
pub fn warn_slow_apply(
    took_ns: u64,
    expected_ns: u64,
    (prefix, request, response): (&str, &str, &str),
    parts: &[(Part, u64)],
) {
    logger::log_with(
        Level::Warn,
        concat!(file!(), ":", line!()),
        format_args!("apply request took too long"),
        &[
            ("took", Field::Text(&duration(took_ns))),
            ("expected-duration", Field::Text(&duration(expected_ns))),
            ("prefix", Field::Text(prefix)),
            ("request", Field::Text(request)),
            ("response", Field::Text(response)),
            ("parts", Field::Text(&describe_parts(parts))),
        ],
    );
}

fn describe_parts(parts: &[(Part, u64)]) -> String {
    let texts = parts
        .iter()
        .map(|(part, ns)| format!("{}: {}", part.name(), duration(*ns)));
    texts.collect::<Vec<_>>().join(", ")
}

/// Formats a duration in nanoseconds.
fn duration(ns: u64) -> String {
    go_duration::format(Duration::from_nanos(ns))
}
