//! The thread that sends spans to the collector. It uses the server's own gRPC client, because
//! OpenTelemetry's exporter would add a second one.

use super::queue::TraceQueue;
use super::spans::Trace;
use crate::config::TracingSettings;
use crate::runtime::machine::clock::Clock;
use opentelemetry::KeyValue;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans};
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use prost::Message as _;
use quoin_transport::Connector;
use quoin_transport::grpc::{CallError, Channel};
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The pause between two exports of spans.
const TRACE_EXPORT_MS: u64 = 100;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// The traces of one call, which stay below the 4 MiB that collectors accept.
const BATCH_TRACES: usize = 256;
/// The time limit for opening a connection, and for a response.
const PATIENCE: Duration = Duration::from_secs(10);
/// The least time between two warnings.
const QUIET: Duration = Duration::from_secs(60);

/// Exports for the life of the process. It looks for traces by the clock, so that no worker has to wake it.
pub fn run(queue: &TraceQueue, clock: Clock) {
    let address = &endpoint(&queue.settings.address);
    let resource = resource(&queue.settings);
    let (mut channel, mut warned) = (None, None::<Instant>);
    loop {
        thread::sleep(Duration::from_millis(TRACE_EXPORT_MS));
        let traces = queue.take();
        let mut left: u64 = traces.iter().map(Trace::span_count).sum();
        let sent = traces.chunks(BATCH_TRACES).try_for_each(|batch| {
            let rejected = send(&mut channel, address, &request(batch, &resource, clock))?;
            let accepted = batch
                .iter()
                .map(Trace::span_count)
                .sum::<u64>()
                .saturating_sub(rejected);
            queue.exported.fetch_add(accepted, Relaxed);
            left -= accepted;
            Ok::<(), CallError>(())
        });
        queue.dropped.fetch_add(left, Relaxed);
        if let Err(error) = sent
            && warned.is_none_or(|at| at.elapsed() >= QUIET)
        {
            warned = Some(Instant::now());
            crate::log_warn!(
                "spans are dropped: {address}: {error}; start a collector there, or correct --distributed-tracing-address"
            );
        }
    }
}

/// Returns the endpoint for a target in the notation of gRPC, whose default port is 443.
fn endpoint(target: &str) -> String {
    let named = ["dns:///", "passthrough:///", "dns:", "passthrough:"]
        .iter()
        .find_map(|it| target.strip_prefix(it));
    // `dns:4317` names a host. `dns://SERVER/HOST` names a resolver, and is refused like unknown schemes.
    match named.filter(|rest| rest.parse::<u16>().is_err() && !rest.starts_with('/')) {
        Some(host) if host.ends_with(']') || !host.contains(':') => format!("{host}:443"),
        Some(port) if port.starts_with(':') => format!("localhost{port}"),
        address => address.unwrap_or(target).to_owned(),
    }
}

/// Describes this server. OpenTelemetry adds what `OTEL_RESOURCE_ATTRIBUTES` names.
fn resource(settings: &TracingSettings) -> Resource {
    let instance = Some(settings.instance_id.clone()).filter(|id| !id.is_empty());
    let resource = opentelemetry_sdk::Resource::builder()
        .with_service_name(settings.service_name.clone())
        .with_attributes(instance.map(|id| KeyValue::new("service.instance.id", id)))
        .build();
    Resource {
        attributes: ResourceAttributesWithSchema::from(&resource).attributes.0,
        ..Resource::default()
    }
}

fn request(traces: &[Trace], resource: &Resource, clock: Clock) -> Vec<u8> {
    let unix_ns = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64;
    let epoch_ns = unix_ns.saturating_sub(clock.now_ns());
    let scope = InstrumentationScope {
        name: "quoin".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..InstrumentationScope::default()
    };
    let mut own = ScopeSpans {
        scope: Some(scope),
        ..ScopeSpans::default()
    };
    traces
        .iter()
        .for_each(|trace| trace.put_spans(epoch_ns, &mut own.spans));
    let resource_spans = vec![ResourceSpans {
        resource: Some(resource.clone()),
        scope_spans: vec![own],
        ..ResourceSpans::default()
    }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

/// Sends a request; returns the number of spans that the collector has rejected.
fn send(channel: &mut Option<Channel>, address: &str, request: &[u8]) -> Result<u64, CallError> {
    let response = match channel
        .as_ref()
        .map(|open| open.call(EXPORT, request, PATIENCE))
    {
        // The collector may have closed a connection that was idle.
        None | Some(Err(CallError::Broken(_))) => {
            *channel = None;
            let opened = Channel::open(address, &Connector::default(), Instant::now() + PATIENCE)?;
            channel.insert(opened).call(EXPORT, request, PATIENCE)?
        }
        Some(response) => response?,
    };
    let partial = ExportTraceServiceResponse::decode(response)
        .unwrap_or_default()
        .partial_success;
    Ok(partial.map_or(0, |it| it.rejected_spans.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn targets_are_read_as_grpc_reads_them() {
        for (target, endpoint) in [
            ("dns:///host:4317", "host:4317"),
            ("dns:host:4317", "host:4317"),
            ("dns:///:4317", "localhost:4317"),
            ("dns:///[::1]", "[::1]:443"),
            ("passthrough:///127.0.0.1:1", "127.0.0.1:1"),
            ("dns:4317", "dns:4317"),
            ("unix:///run/otel", "unix:///run/otel"),
        ] {
            assert_eq!(super::endpoint(target), endpoint);
        }
    }
}
