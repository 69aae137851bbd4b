//! Calls of etcd's API through the JSON gateway.

use super::body::{Body, JSON, build_response, call_response, error_response};
use super::exchange::Exchange;
use super::json_chunks::JsonChunks;
use super::json_lines::JsonLines;
use super::json_text::{UnsentText, convert_text};
use super::metadata::Metadata;
use super::request_body::RequestBody;
use http::Response;
use http::request::Parts;
use quoin_etcd::http as pages;
use quoin_etcd::json::schema::GatewayCall;
use quoin_etcd::timeout::{self, NO_DEADLINE_NS};
use quoin_etcd::{Code, Status};
use quoin_front::TimedCall;

use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;

/// Answers a call.
pub async fn respond(
    exchange: &Rc<Exchange>,
    path: &'static GatewayCall,
    head: &Parts,
    body: Box<dyn RequestBody>,
) -> Response<Body> {
    let deadline_ns = match deadline(exchange, head) {
        Ok(deadline_ns) => deadline_ns,
        Err(status) => return error_response(&status),
    };
    let metadata = Metadata::read(&exchange.handle, head);
    let is_stream = path.1.is_stream() || path.1.server_streaming();
    if !is_stream {
        return match call(exchange, path, deadline_ns, metadata, body).await {
            Ok(content) => call_response(content),
            Err(status) => error_response(&status),
        };
    }
    let mut json_lines = JsonLines::new(exchange, path, body, deadline_ns, metadata);
    match poll_fn(|cx| json_lines.poll_first(cx)).await {
        Ok(()) => call_response(Body::Lines(Box::new(json_lines))),
        Err(status) => {
            let code = pages::http_status(status.code);
            build_response(code, JSON, pages::stream_error_json(&status))
        }
    }
}

/// Returns the deadline of a call through the gateway.
fn deadline(exchange: &Exchange, head: &Parts) -> Result<u64, Status> {
    let Some(header) = head.headers.get("grpc-timeout") else {
        return Ok(NO_DEADLINE_NS);
    };
    let timeout_ns = timeout::parse_gateway_timeout(header.as_bytes())?;
    let now_ns = exchange.handle.now_ns();
    Ok(timeout_ns.map_or(NO_DEADLINE_NS, |timeout_ns| {
        now_ns.saturating_add(timeout_ns)
    }))
}

/// Makes a call with a single message, and returns its response.
async fn call(
    exchange: &Rc<Exchange>,
    path: &'static GatewayCall,
    deadline_ns: u64,
    metadata: Metadata,
    body: Box<dyn RequestBody>,
) -> Result<Body, Status> {
    let mut text = receive(exchange, body).await?;
    let (_, method, _, _) = path;
    let bytes_max = exchange
        .handle
        .with_front(|front| front.message_bytes_max());
    let bytes = std::mem::take(&mut text.bytes);
    let message =
        convert_text(bytes.len(), move || pages::message(path, &bytes, bytes_max)).await?;
    metadata.check_leader(&exchange.handle)?;
    // While the message waits, the text counts in its place. The front wakes the task.
    poll_fn(|_| {
        if exchange.is_past_deadline(deadline_ns)
            || exchange.has_capacity_for(*method, message.len())
        {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
    drop(text);
    let calls = &exchange.handle.context.counters.calls;
    calls.record_start(*method, metadata.version);
    let counters = calls.of(*method);
    counters.received.add(1);
    let began_ns = exchange.handle.now_ns();
    let number = exchange.add_call(*method);
    let mut timed = TimedCall::new(*method, metadata.sample.clone(), began_ns);
    exchange
        .handle
        .at(began_ns)
        .with_http(|http| http.record_message(&mut timed, number, &message));
    let response = exchange
        .run_call(
            metadata.token.credentials(),
            number,
            *method,
            &message,
            deadline_ns,
        )
        .await;
    let code = response
        .as_ref()
        .err()
        .map_or(Code::Ok, |status| status.code);
    timed.response_bytes = response.as_ref().map_or(0, |it| it.message.len());
    exchange
        .handle
        .at(exchange.handle.now_ns())
        .with_http(|http| http.record_end(&mut timed, number, code));
    let response = response?;
    counters.sent.add(1);
    if let Some(number) = response.more {
        let json_chunks = JsonChunks::new(exchange, path, number, response);
        return Ok(Body::Chunks(Box::new(json_chunks)));
    }
    let message = response.message;
    let text = convert_text(message.len(), move || pages::answer(path, &message)).await?;
    let text = UnsentText::new(text, Some(response.unsent_bytes));
    Ok(Body::Text(text))
}

/// The body of a request, counted by the front.
struct RequestText {
    exchange: Rc<Exchange>,
    bytes: Vec<u8>,
    counted_bytes: usize,
}

impl Drop for RequestText {
    fn drop(&mut self) {
        self.exchange.charge_input(0, self.counted_bytes);
        self.exchange.set_partial_since(None);
    }
}

async fn receive(
    exchange: &Rc<Exchange>,
    mut body: Box<dyn RequestBody>,
) -> Result<RequestText, Status> {
    let mut text = RequestText {
        exchange: Rc::clone(exchange),
        bytes: Vec::new(),
        counted_bytes: 0,
    };
    exchange.set_partial_since(Some(exchange.handle.now_ns()));
    let bytes_max = exchange.text_bytes_max();
    while let Some(data) = poll_fn(|cx| body.poll_data(cx)).await {
        let data = data?;
        if text.bytes.len() + data.len() > bytes_max {
            return Err(Status::new(
                Code::ResourceExhausted,
                "grpc: received message larger than max",
            ));
        }
        if !exchange.charge_input(data.len(), 0) {
            return Err(quoin_protocol::api::Error::TooManyRequests.into());
        }
        text.counted_bytes += data.len();
        exchange.record_upload(text.counted_bytes, data.len());
        text.bytes.extend_from_slice(&data);
    }
    exchange.set_partial_since(None);
    Ok(text)
}
