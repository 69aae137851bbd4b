//! Calls and pages over HTTP/1.1, for servers and addresses that do not offer them over gRPC.

use super::fields::text;
use super::server::Remote;
use crate::error::{CommandError, refused};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Request, Response, StatusCode, client::conn::http1};
use hyper_util::rt::TokioIo;
use quoin_etcd::json::schema::CallSchema;
use quoin_etcd::json::to_protobuf;
use quoin_transport::{AsyncStream, Endpoint, Protocol, TlsRefusal};
use serde_json::Value;
use std::error::Error as _;
use std::io::{self, BufReader, Read};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// Calls the JSON gateway, and passes on each message of the response as protobuf.
pub fn call(
    remote: &Remote,
    token: Option<&HeaderValue>,
    call: &CallSchema,
    request: String,
    receive: &mut dyn FnMut(&[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let response = exchange(remote, "POST", &format!("/v3{}", call.path), token, request);
    let response = response.map_err(|error| remote.unreachable(&error))?;
    let is_error = !response.status().is_success();
    let content_type = response.headers().get(CONTENT_TYPE);
    if !content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/json")) {
        let mut page = String::new();
        // The beginning of the page only adds to the error.
        let _ = response.into_body().take(200).read_to_string(&mut page);
        let reason = format!(
            "the address serves neither gRPC nor the JSON gateway, and responds with {:?}",
            page.trim()
        );
        let step = "name a client URL of the server with --endpoints, with https:// if it has TLS";
        return Err(remote.no_response(reason, Some(step)));
    }
    let body = BufReader::new(response.into_body());
    for message in serde_json::Deserializer::from_reader(body).into_iter::<Value>() {
        let message = message.map_err(|error| remote.failed(error))?;
        if let Some(reason) = refusal(&message, is_error) {
            return Err(refused(reason));
        }
        // In a stream, each message is wrapped in the field `result`.
        let message = message.get("result").unwrap_or(&message).to_string();
        let message = to_protobuf(call.response, message.as_bytes());
        receive(&message.map_err(|error| remote.failed(error))?)?;
    }
    Ok(())
}

/// Returns the text of a page, such as `/metrics`.
pub fn page(
    remote: &Remote,
    token: Option<&HeaderValue>,
    path: &str,
) -> Result<String, CommandError> {
    let response = exchange(remote, "GET", path, token, String::new());
    let response = response.map_err(|error| remote.unreachable(&error))?;
    let is_error = !response.status().is_success();
    let page = io::read_to_string(response.into_body()).map_err(|error| remote.failed(error))?;
    if is_error {
        // For a page that does not exist, the caller has the better message.
        let json = serde_json::from_str(&page).unwrap_or_default();
        let error = refused(refusal(&json, true).unwrap_or_default());
        if error.auth_error().is_some() {
            return Err(error);
        }
    }
    Ok(page)
}

/// Sends a request without a body to a path that only quoin has.
pub fn post(remote: &Remote, token: Option<&HeaderValue>, path: &str) -> Result<(), CommandError> {
    let response = exchange(remote, "POST", path, token, String::new());
    let response = response.map_err(|error| remote.unreachable(&error))?;
    if response.status().is_success() {
        return Ok(());
    }
    let json = serde_json::from_reader(response.into_body().take(4096));
    Err(match json.ok().and_then(|json| refusal(&json, true)) {
        Some(reason) => refused(reason),
        None => {
            remote.failed("this needs quoin 0.10.0 or later, and an address with the JSON gateway")
        }
    })
}

/// Returns the status of a page and its first bytes, from a server that may be anything.
pub fn peek(remote: &Remote, path: &str) -> io::Result<(StatusCode, String)> {
    let response = exchange(remote, "GET", path, None, String::new())?;
    let status = response.status();
    let mut start = Vec::new();
    response.into_body().take(4096).read_to_end(&mut start)?;
    Ok((status, String::from_utf8_lossy(&start).into_owned()))
}

/// Returns the status of a page, and its JSON; null if it has none within `bytes_max`.
pub fn json_page(remote: &Remote, path: &str, bytes_max: u64) -> io::Result<(StatusCode, Value)> {
    let response = exchange(remote, "GET", path, None, String::new())?;
    let status = response.status();
    let json = serde_json::from_reader(BufReader::new(response.into_body().take(bytes_max)));
    Ok((status, json.unwrap_or_default()))
}

/// Returns why a call was refused, or `None` if `message` is a normal message. After a stream has
/// begun, its status can no longer change, so an error arrives as a message.
fn refusal(message: &Value, is_error: bool) -> Option<String> {
    // The error of a stream is wrapped, even if the stream has not begun.
    let error = match message.get("error") {
        Some(error) => error,
        None if is_error => message,
        None => return None,
    };
    Some(text(&error["message"]))
}

fn exchange(
    remote: &Remote,
    method: &str,
    path: &str,
    token: Option<&HeaderValue>,
    body: String,
) -> io::Result<Response<Body>> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let request = Request::builder().method(method).uri(path);
    let mut request = request.header(HOST, Endpoint::parse(&remote.address)?.host());
    if let Some(token) = token {
        request = request.header(AUTHORIZATION, token);
    }
    let request = request.body(Full::new(Bytes::from(body)));
    let request = request.map_err(io::Error::other)?;
    let stream = AsyncStream::open(
        &remote.address,
        &remote.connector,
        Protocol::Http1,
        remote.dial_limit(),
    );
    let stream = TokioIo::new(runtime.block_on(stream)?);
    let response = wait(&runtime, remote.timeout, async {
        let (mut requests, connection) = http1::handshake(stream).await?;
        // This task ends with the runtime.
        tokio::spawn(connection);
        requests.send_request(request).await
    })?;
    Ok(response.map(|frames| Body {
        frames,
        unread: Bytes::new(),
        timeout: remote.timeout,
        runtime,
    }))
}

fn wait<T>(
    runtime: &Runtime,
    timeout: Duration,
    work: impl Future<Output = hyper::Result<T>>,
) -> io::Result<T> {
    let done = runtime.block_on(async { tokio::time::timeout(timeout, work).await });
    done?.map_err(
        |error| match error.source().and_then(|it| it.downcast_ref::<io::Error>()) {
            Some(cause) if TlsRefusal::caused(cause) => TlsRefusal(cause.to_string()).into(),
            Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
            None => io::Error::other(error),
        },
    )
}

/// The body of a response.
struct Body {
    frames: Incoming,
    unread: Bytes,
    timeout: Duration,
    runtime: Runtime,
}

impl Read for Body {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let next = async { self.frames.frame().await.transpose() };
            match wait(&self.runtime, self.timeout, next)? {
                Some(frame) => self.unread = frame.into_data().unwrap_or_default(),
                None => return Ok(0),
            }
        }
        let part = self.unread.split_to(into.len().min(self.unread.len()));
        into[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_refusal_is_the_response_or_a_message_of_a_stream() {
        let error = json!({"code": 9, "message": "etcdserver: bad leader transferee"});
        let reason = Some("etcdserver: bad leader transferee".to_owned());
        assert_eq!(refusal(&error, true), reason);
        for is_error in [false, true] {
            assert_eq!(refusal(&json!({"error": error}), is_error), reason);
        }
        assert_eq!(refusal(&json!({"version": "3.7.3"}), false), None);
    }
}
