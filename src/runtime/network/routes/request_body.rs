//! The body of a request.

use crate::etcd::{Code, Status};
use bytes::Bytes;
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
