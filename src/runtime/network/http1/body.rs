//! The responses over HTTP/1.1, and their bodies.

use super::connection::ActiveRequest;
use super::json_chunks::{BrokenResponse, JsonChunks};
use super::json_lines::JsonLines;
use super::json_text::UnsentText;
use crate::api::AuthError;
use crate::etcd::Status;
use crate::etcd::http as pages;
use bytes::Bytes;
use http::header::{
    ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use http::{Response, StatusCode};
use http_body::Frame;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The body of a response.
pub struct Body {
    content: Content,
    /// The request, which counts as being served until the body is dropped.
    pub request: Option<ActiveRequest>,
}

/// The content of a body.
pub enum Content {
    /// A complete text.
    Text(UnsentText),
    /// One line for each message of a stream.
    Lines(JsonLines),
    /// The chunks of a long response, converted as they arrive.
    Chunks(JsonChunks),
}

impl From<Content> for Body {
    fn from(content: Content) -> Body {
        Body {
            content,
            request: None,
        }
    }
}

impl From<String> for Body {
    fn from(text: String) -> Body {
        Content::Text(UnsentText::new(text, None)).into()
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BrokenResponse;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BrokenResponse>>> {
        let chunk = match &mut self.content {
            Content::Chunks(json_chunks) => {
                let chunk = json_chunks.poll_chunk(cx);
                return chunk.map(|chunk| chunk.map(|chunk| chunk.map(Frame::data)));
            }
            Content::Lines(json_lines) => match json_lines.poll_piece(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Ok(piece))) => piece,
                Poll::Ready(last) => {
                    self.content = Content::Text(UnsentText::default());
                    let Some(Err(status)) = last else {
                        return Poll::Ready(None);
                    };
                    pages::stream_error_json(&status).into()
                }
            },
            Content::Text(text) => match text.next_piece() {
                Some(piece) => piece,
                None => return Poll::Ready(None),
            },
        };
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn size_hint(&self) -> http_body::SizeHint {
        match &self.content {
            Content::Text(text) => http_body::SizeHint::with_exact(text.len() as u64),
            Content::Lines(_) | Content::Chunks(_) => http_body::SizeHint::default(),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(&self.content, Content::Text(text) if text.len() == 0)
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
