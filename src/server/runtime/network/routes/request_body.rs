//! The body of a request.

use bytes::Bytes;
use quoin_etcd::{Code, Status};
use std::task::{Context, Poll};

/// The body of a request, as it arrives over either version of HTTP.
pub trait RequestBody {
    /// Returns the next bytes; `None` at the end.
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>>;
}

/// Returns the error for the body of a request that breaks off.
pub fn incomplete_body() -> Status {
    Status::new(Code::Canceled, "the body is incomplete")
}
