//! The responses, and their bodies.

use super::json_chunks::{BrokenResponse, JsonChunks};
use super::json_lines::JsonLines;
use super::json_text::UnsentText;
use bytes::Bytes;
use http::header::{
    ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use http::{Response, StatusCode};
use quoin_etcd::Status;
use quoin_etcd::http as pages;
use quoin_protocol::api::AuthError;
use std::task::{Context, Poll};

/// The body of a response.
pub enum Body {
    /// A complete text.
    Text(UnsentText),
    /// One line for each message of a stream.
    Lines(Box<JsonLines>),
    /// The chunks of a long response, converted as they arrive.
    Chunks(Box<JsonChunks>),
}

impl From<String> for Body {
    fn from(text: String) -> Body {
        Body::Text(UnsentText::new(text, None))
    }
}

impl Body {
    /// Returns the next piece; `None` at the end.
    pub fn poll_piece(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, BrokenResponse>>> {
        self.poll_with(cx, UnsentText::next_piece)
    }

    /// Returns the next chunk of HTTP/1.1. Each line of a stream is one chunk, as in etcd, because etcd3gw parses chunks.
    pub fn poll_chunk(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<UnsentText, BrokenResponse>>> {
        self.poll_with(cx, UnsentText::take_rest)
    }

    fn poll_with<T: From<Bytes>>(
        &mut self,
        cx: &mut Context<'_>,
        take_of_line: fn(&mut UnsentText) -> Option<T>,
    ) -> Poll<Option<Result<T, BrokenResponse>>> {
        let piece = match self {
            Body::Chunks(json_chunks) => return json_chunks.poll_chunk(cx).map_ok(T::from),
            Body::Lines(json_lines) => match json_lines.poll_piece(cx, take_of_line) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Ok(piece))) => Some(piece),
                Poll::Ready(last) => {
                    *self = Body::Text(UnsentText::default());
                    let error = last.and_then(Result::err);
                    error.map(|status| Bytes::from(pages::stream_error_json(&status)).into())
                }
            },
            Body::Text(text) => text.next_piece().map(T::from),
        };
        Poll::Ready(piece.map(Ok))
    }

    /// Returns the length of the rest, if it is known.
    pub fn exact_length(&self) -> Option<usize> {
        match self {
            Body::Text(text) => Some(text.len()),
            Body::Lines(_) | Body::Chunks(_) => None,
        }
    }
}

pub const JSON: &str = "application/json";
pub const PLAIN: &str = "text/plain; charset=utf-8";

/// Returns a response with a body of the given content type.
pub fn build_response(code: u16, kind: &'static str, body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::new(body.into());
    *response.status_mut() =
        StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    if kind == PLAIN {
        // The text may quote data that came from another website.
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
    response
}

/// Returns a response without a body.
pub fn empty_response(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(String::new().into());
    *response.status_mut() = status;
    response
}

/// Returns the response to a method that the path does not support; `allowed` lists the others.
pub fn method_not_allowed(allowed: &'static str) -> Response<Body> {
    let mut response = build_response(405, PLAIN, "Method Not Allowed\n".to_owned());
    let allowed = HeaderValue::from_static(allowed);
    response.headers_mut().insert(ALLOW, allowed);
    response
}

/// Returns the response to a call, with the header that etcd's gateway adds.
pub fn call_response(body: impl Into<Body>) -> Response<Body> {
    let mut response = build_response(200, JSON, body);
    let name = HeaderName::from_static("grpc-metadata-content-type");
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(name, kind);
    response
}

/// Returns the response to a call that failed.
pub fn error_response(status: &Status) -> Response<Body> {
    let code = pages::http_status(status.code);
    build_response(code, JSON, pages::error_json(status))
}

/// Returns the response to a request for a page that the front has refused: 401 if a login would help.
pub fn refusal_response(status: &Status) -> Response<Body> {
    let mut response = error_response(status);
    let asks_for_login = |error: &AuthError| error.needs_login() && Status::from(*error) == *status;
    if AuthError::ALL.iter().any(asks_for_login) {
        *response.status_mut() = StatusCode::UNAUTHORIZED;
        let challenge = HeaderValue::from_static("Bearer");
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}
