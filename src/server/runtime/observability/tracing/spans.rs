//! A sampled request, and its spans in the messages of OTLP.

use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId};
use opentelemetry::{Context, KeyValue};
use opentelemetry_proto::tonic::trace::v1::{Span, Status, span::SpanKind, status::StatusCode};
use opentelemetry_proto::transform::common::tonic::Attributes;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{IdGenerator as _, RandomIdGenerator};
use quoin_etcd::Code;
use quoin_front::Part;
use quoin_protocol::wire::TraceParent;
use std::net::SocketAddr;

/// The longest `traceparent` or `tracestate` that is read. The standard asks for at least this.
const HEADER_BYTES_MAX: usize = 512;

/// The values of these two headers.
struct Headers<'h>([(&'static str, &'h [u8]); 2]);

impl Extractor for Headers<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().find(|(key, _)| *key == name)?;
        let value = str::from_utf8(value).ok();
        value.filter(|it| it.is_ascii() && (1..=HEADER_BYTES_MAX).contains(&it.len()))
    }

    fn keys(&self) -> Vec<&str> {
        self.0.map(|(key, _)| key).into()
    }
}

/// The span of a client; it is not valid if the client has named none.
pub type Parent = SpanContext;

/// Reads the client's span from the headers of a call; `None` if they name none.
pub fn read_parent(traceparent: &[u8], tracestate: &[u8]) -> Option<TraceParent> {
    let headers = Headers([("traceparent", traceparent), ("tracestate", tracestate)]);
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
    let span = context.span().span_context().clone();
    let mut parent = TraceParent::default();
    parent.trace_id = span.trace_id().to_bytes();
    parent.span_id = span.span_id().to_bytes();
    parent.is_sampled = span.is_sampled();
    parent.state = span.trace_state().header();
    span.is_valid().then_some(parent)
}

/// Returns the span that the client of a sampled request has named.
pub fn parent_of(parent: &TraceParent) -> Parent {
    let trace = TraceId::from_bytes(parent.trace_id);
    let span = SpanId::from_bytes(parent.span_id);
    SpanContext::new(
        trace,
        span,
        TraceFlags::SAMPLED,
        true,
        parent.state.parse().unwrap_or_default(),
    )
}

/// How a request has ended.
#[derive(Debug, Clone, Copy)]
pub enum Ending {
    /// A call of etcd's API. The text of its status is left out, because it may quote the request.
    Call(Code),
    /// A native request, with its error.
    Native(Option<&'static str>),
}

/// A sampled request.
#[derive(Debug)]
pub struct Trace {
    pub parent: Parent,
    pub service: &'static str,
    pub method: &'static str,
    /// Its keys and sizes, as in the log.
    pub request: String,
    pub remote: Option<SocketAddr>,
    pub ending: Ending,
    /// When it began, by the server's clock.
    pub began_ns: u64,
    /// The nanoseconds of its parts, one after the other.
    pub parts: Vec<(Part, u64)>,
}

impl Trace {
    /// Returns the number of spans: one for the request, and one for each part.
    pub fn span_count(&self) -> u64 {
        1 + self.parts.len() as u64
    }

    /// Appends the spans. `epoch_ns` is the time of day at which the server's clock began.
    pub fn put_spans(&self, epoch_ns: u64, spans: &mut Vec<Span>) {
        let ids = RandomIdGenerator::default();
        let parent = Some(&self.parent).filter(|it| it.is_valid());
        let trace_id = parent.map_or_else(|| ids.new_trace_id(), SpanContext::trace_id);
        let span = |name, kind: SpanKind, start, ns: u64| Span {
            trace_id: trace_id.to_bytes().into(),
            span_id: ids.new_span_id().to_bytes().into(),
            trace_state: self.parent.trace_state().header(),
            name,
            kind: kind.into(),
            start_time_unix_nano: start,
            end_time_unix_nano: start + ns,
            ..Span::default()
        };
        let mut start = epoch_ns + self.began_ns;
        let took_ns = self.parts.iter().map(|(_, ns)| ns).sum();
        let whole = Span {
            parent_span_id: parent.map_or_else(Vec::new, |it| it.span_id().to_bytes().into()),
            attributes: Attributes::from(self.attributes()).0,
            status: self.error().map(|message| Status {
                message,
                code: StatusCode::Error.into(),
            }),
            ..span(
                format!("{}/{}", self.service, self.method),
                SpanKind::Server,
                start,
                took_ns,
            )
        };
        for &(part, ns) in &self.parts {
            spans.push(Span {
                parent_span_id: whole.span_id.clone(),
                ..span(part.name().to_owned(), SpanKind::Internal, start, ns)
            });
            start += ns;
        }
        spans.push(whole);
    }

    fn error(&self) -> Option<String> {
        match self.ending {
            // To cancel is how a client ends a watch.
            Ending::Call(Code::Ok | Code::Canceled) => None,
            Ending::Call(code) => Some(format!("{code:?}")),
            Ending::Native(error) => error.map(str::to_owned),
        }
    }

    fn attributes(&self) -> Vec<KeyValue> {
        let mut all = vec![
            KeyValue::new("rpc.service", self.service),
            KeyValue::new("rpc.method", self.method),
        ];
        match self.ending {
            Ending::Call(code) => all.extend([
                KeyValue::new("rpc.system", "grpc"),
                KeyValue::new("rpc.grpc.status_code", code as i64),
            ]),
            Ending::Native(_) => all.push(KeyValue::new("rpc.system", "quoin")),
        }
        if let Some(remote) = self.remote {
            all.push(KeyValue::new("client.address", remote.ip().to_string()));
            all.push(KeyValue::new("client.port", i64::from(remote.port())));
        }
        if !self.request.is_empty() {
            all.push(KeyValue::new("quoin.request", self.request.clone()));
        }
        all
    }
}
