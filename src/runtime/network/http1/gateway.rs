//! Calls of etcd's API through the JSON gateway.

use super::body::{Body, Content, JSON, build_response, call_response, error_response};
use super::connection::Http1Connection;
use super::json_chunks::JsonChunks;
use super::json_lines::JsonLines;
use super::json_text::{UnsentText, convert_text};
use super::metadata::Metadata;
use crate::etcd::http as pages;
use crate::etcd::json::schema::GatewayCall;
use crate::etcd::timeout::{self, NO_DEADLINE_NS};
use crate::etcd::{Code, Status};
use http::Response;
use http::request::Parts;
use http_body::Body as _;
use hyper::body::Incoming;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

/// Answers a call.
pub async fn respond(
    conn: &Rc<Http1Connection>,
    path: &'static GatewayCall,
    head: &Parts,
    body: Incoming,
) -> Response<Body> {
    let deadline_ns = match deadline(conn, head) {
        Ok(deadline_ns) => deadline_ns,
        Err(status) => return error_response(&status),
    };
    let metadata = Metadata::read(head);
    let is_stream = path.1.is_stream() || path.1.server_streaming();
    if !is_stream {
        return match call(conn, path, deadline_ns, metadata, body).await {
            Ok(content) => call_response(content),
            Err(status) => error_response(&status),
        };
    }
    let mut json_lines = JsonLines::new(conn, path, body, deadline_ns, metadata);
    match poll_fn(|cx| json_lines.poll_first(cx)).await {
        Ok(()) => call_response(Content::Lines(json_lines)),
        Err(status) => {
            let code = pages::http_status(status.code);
            build_response(code, JSON, pages::stream_error_json(&status))
        }
    }
}

/// Returns the deadline of a call through the gateway.
fn deadline(conn: &Http1Connection, head: &Parts) -> Result<u64, Status> {
    let Some(header) = head.headers.get("grpc-timeout") else {
        return Ok(NO_DEADLINE_NS);
    };
    let timeout_ns = timeout::parse_gateway_timeout(header.as_bytes())?;
    let now_ns = conn.handle.now_ns();
    Ok(timeout_ns.map_or(NO_DEADLINE_NS, |timeout_ns| {
        now_ns.saturating_add(timeout_ns)
    }))
}

/// Makes a call with a single message, and returns its response.
async fn call(
    conn: &Rc<Http1Connection>,
    path: &'static GatewayCall,
    deadline_ns: u64,
    metadata: Metadata,
    body: Incoming,
) -> Result<Content, Status> {
    let mut text = receive(conn, body).await?;
    let (_, method, _, _) = path;
    let bytes_max = conn.handle.message_bytes_max();
    let bytes = std::mem::take(&mut text.bytes);
    let message =
        convert_text(bytes.len(), move || pages::message(path, &bytes, bytes_max)).await?;
    metadata.check_leader(&conn.handle)?;
    // While the message waits, the text counts in its place. The front wakes the task.
    poll_fn(|_| {
        match conn.is_past_deadline(deadline_ns) || conn.handle.has_room_for(message.len()) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
    drop(text);
    let counters = conn.handle.context.counters.calls(*method);
    counters.started.add(1);
    counters.received.add(1);
    conn.handle.context.counters.clients[metadata.version][0].add(1);
    let began_ns = conn.handle.now_ns();
    let response = conn
        .call(metadata.token.credentials(), *method, &message, deadline_ns)
        .await;
    let code = response
        .as_ref()
        .err()
        .map_or(Code::Ok, |status| status.code);
    counters.record_end(code, conn.handle.now_ns().saturating_sub(began_ns));
    let response = response?;
    counters.sent.add(1);
    if let Some(number) = response.more {
        let json_chunks = JsonChunks::new(conn, path, number, response);
        return Ok(Content::Chunks(json_chunks));
    }
    let message = response.message;
    let text = convert_text(message.len(), move || pages::answer(path, &message)).await?;
    let text = UnsentText::new(text, Some(response.unsent_bytes));
    Ok(Content::Text(text))
}

/// The body of a request, counted by the front.
struct RequestBody {
    conn: Rc<Http1Connection>,
    bytes: Vec<u8>,
    counted_bytes: usize,
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.conn.handle.charge_input(0, self.counted_bytes);
        self.conn.handle.set_partial_since(None);
    }
}

async fn receive(conn: &Rc<Http1Connection>, mut body: Incoming) -> Result<RequestBody, Status> {
    let mut text = RequestBody {
        conn: Rc::clone(conn),
        bytes: Vec::new(),
        counted_bytes: 0,
    };
    conn.handle.set_partial_since(Some(conn.handle.now_ns()));
    // The JSON text is longer than the message, because base64 turns three bytes into four.
    let bytes_max = conn.handle.message_bytes_max() * 2;
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let frame = frame.map_err(|_| Status::new(Code::Canceled, "the body is incomplete"))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        if text.bytes.len() + data.len() > bytes_max {
            return Err(Status::new(
                Code::ResourceExhausted,
                "grpc: received message larger than max",
            ));
        }
        if !conn.handle.charge_input(data.len(), 0) {
            return Err(crate::api::Error::TooManyRequests.into());
        }
        text.counted_bytes += data.len();
        text.bytes.extend_from_slice(&data);
    }
    Ok(text)
}
