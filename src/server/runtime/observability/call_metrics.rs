//! The metrics of gRPC calls, and of each kind of request.

use super::metrics::Metrics;
use super::text_format::{counter, family, histogram, total};
use quoin_etcd::{Code, Method};
use quoin_front::{CLIENT_VERSIONS, MethodMetrics};
use quoin_node_base::counters::{Counter, DurationHistogram};
use std::fmt::Write as _;

/// The codes that have a sample before they occur: success, and those that etcd's alerts and
/// dashboard count as failures. Prometheus sees no increase in a series that begins above 0.
const ALWAYS_LISTED: [Code; 8] = [
    Code::Ok,
    Code::Unknown,
    Code::DeadlineExceeded,
    Code::ResourceExhausted,
    Code::FailedPrecondition,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
];

/// Appends the gRPC calls, under the names of gRPC's own Prometheus library.
pub fn put_calls(text: &mut String, metrics: &Metrics) {
    counter(
        text,
        "etcd_network_client_grpc_received_bytes_total",
        "The total number of bytes received from grpc clients.",
        total(metrics, |worker| &worker.calls.received_bytes),
    );
    counter(
        text,
        "etcd_network_client_grpc_sent_bytes_total",
        "The total number of bytes sent to grpc clients.",
        total(metrics, |worker| &worker.calls.sent_bytes),
    );
    let labels: Vec<String> = Method::ALL
        .iter()
        .map(|method| {
            let (service, name) = method.name();
            let kind = kind_of(service, name);
            format!("grpc_method=\"{name}\",grpc_service=\"{service}\",grpc_type=\"{kind}\"")
        })
        .collect();
    let methods = Method::ALL.iter().copied();
    let methods: Vec<LabelledMethod<'_>> = methods.zip(labels.iter().map(String::as_str)).collect();
    put_messages(text, metrics, &methods);
    put_outcomes(text, metrics, &methods);
    put_stream_failures(text, metrics);
}

/// The codes with which a stream ends whose message is malformed, cut short or too long.
const UNREADABLE: [Code; 3] = [
    Code::InvalidArgument,
    Code::Internal,
    Code::ResourceExhausted,
];

fn put_stream_failures(text: &mut String, metrics: &Metrics) {
    let name = "etcd_network_server_stream_failures_total";
    let what = "Streams that the server has ended because it could not accept a message.";
    family(text, name, "counter", what);
    for (method, api) in [
        (Method::Watch, "watch"),
        (Method::LeaseKeepAlive, "lease-keepalive"),
    ] {
        let ended = |code: Code| {
            total(metrics, |worker| {
                &worker.calls.of(method).handled[code as usize]
            })
        };
        let count: u64 = UNREADABLE.into_iter().map(ended).sum();
        let _ = writeln!(text, "{name}{{API=\"{api}\",Type=\"receive\"}} {count}");
    }
}

/// A method with its labels.
type LabelledMethod<'m> = (Method, &'m str);

fn put_messages(text: &mut String, metrics: &Metrics, methods: &[LabelledMethod<'_>]) {
    for (name, what, of) in [
        (
            "grpc_server_started_total",
            "Total number of RPCs started on the server.",
            (|calls| &calls.started) as fn(&MethodMetrics) -> &Counter,
        ),
        (
            "grpc_server_msg_received_total",
            "Total number of RPC stream messages received on the server.",
            |calls| &calls.received,
        ),
        (
            "grpc_server_msg_sent_total",
            "Total number of gRPC stream messages sent by the server.",
            |calls| &calls.sent,
        ),
    ] {
        family(text, name, "counter", what);
        for (method, labels) in methods {
            let count = total(metrics, |worker| of(worker.calls.of(*method)));
            let _ = writeln!(text, "{name}{{{labels}}} {count}");
        }
    }
}

fn put_outcomes(text: &mut String, metrics: &Metrics, methods: &[LabelledMethod<'_>]) {
    let name = "grpc_server_handled_total";
    let what = "Total number of RPCs completed on the server, regardless of success or failure.";
    family(text, name, "counter", what);
    for (method, labels) in methods {
        for code in Code::ALL {
            let handled = total(metrics, |worker| {
                &worker.calls.of(*method).handled[code as usize]
            });
            if handled > 0 || ALWAYS_LISTED.contains(&code) {
                let code = code_name(code);
                let _ = writeln!(text, "{name}{{grpc_code=\"{code}\",{labels}}} {handled}");
            }
        }
    }
    if metrics.settings.extensive {
        let name = "grpc_server_handling_seconds";
        family(
            text,
            name,
            "histogram",
            "Histogram of response latency (seconds) of gRPC that had been handled by the server.",
        );
        for (method, labels) in methods {
            let durations: Vec<&DurationHistogram> = metrics
                .workers
                .iter()
                .flat_map(|worker| &worker.calls.of(*method).durations)
                .collect();
            histogram(text, name, &format!("{labels},"), &durations);
        }
    }
}

/// Appends etcd's other request metrics: the client versions, and the duration of each kind of
/// request.
pub fn put_requests(text: &mut String, metrics: &Metrics) {
    let name = "etcd_server_client_requests_total";
    let what = "The total number of client requests per client version.";
    family(text, name, "counter", what);
    for (version, of) in CLIENT_VERSIONS.iter().enumerate() {
        for (streams, kind) in ["unary", "stream"].iter().enumerate() {
            let begun = total(metrics, |worker| &worker.calls.clients[version][streams]);
            // Versions that have not occurred are omitted, except the first, because a rate needs a
            // first sample.
            if begun > 0 || version == 0 {
                let _ = writeln!(
                    text,
                    "{name}{{client_api_version=\"{of}\",type=\"{kind}\"}} {begun}"
                );
            }
        }
    }
    put_request_durations(text, metrics);
}

fn put_request_durations(text: &mut String, metrics: &Metrics) {
    let of = |method: Method, failed: usize| -> Vec<&DurationHistogram> {
        let workers = metrics.workers.iter();
        workers
            .map(|worker| &worker.calls.of(method).durations[failed])
            .collect()
    };
    let has_samples =
        |all: &[&DurationHistogram]| all.iter().any(|durations| durations.has_samples());
    let name = "etcd_server_request_duration_seconds";
    let what = "Response latency distribution in seconds for each type.";
    family(text, name, "histogram", what);
    for (method, kind) in REQUESTS {
        for (failed, success) in [true, false].iter().enumerate() {
            let durations = of(*method, failed);
            // Types that have not occurred are omitted, except successful puts, because a rate
            // needs a first sample.
            if has_samples(&durations) || (*method == Method::Put && *success) {
                let labels = format!("success=\"{success}\",type=\"{kind}\",");
                histogram(text, name, &labels, &durations);
            }
        }
    }
    let name = "etcd_server_range_duration_seconds";
    let what = "The latency distributions of Range, from the call to its response.";
    family(text, name, "histogram", what);
    for (failed, success) in [true, false].iter().enumerate() {
        let durations = of(Method::Range, failed);
        if has_samples(&durations) || *success {
            histogram(text, name, &format!("success=\"{success}\","), &durations);
        }
    }
    let name = "etcd_server_apply_duration_seconds";
    let what = "The latency distributions of the turns in which commands are applied together.";
    family(text, name, "histogram", what);
    let labels = "version=\"v3\",op=\"Turn\",success=\"true\",";
    histogram(text, name, labels, &[metrics.replica_turns()]);
}

/// The calls whose durations etcd reports by type, and its names for the types.
const REQUESTS: &[(Method, &str)] = &[
    (Method::Put, "Put"),
    (Method::Range, "Range"),
    (Method::DeleteRange, "DeleteRange"),
    (Method::Txn, "Txn"),
    (Method::Compact, "Compaction"),
    (Method::LeaseGrant, "LeaseGrant"),
    (Method::LeaseRevoke, "LeaseRevoke"),
    (Method::Alarm, "Alarm"),
];

/// Returns gRPC's name for the kind of a call.
fn kind_of(service: &str, method: &str) -> &'static str {
    match (service, method) {
        ("etcdserverpb.Watch", _) | (_, "LeaseKeepAlive") => "bidi_stream",
        ("grpc.health.v1.Health", "Watch") | (_, "RangeStream" | "Snapshot" | "Observe") => {
            "server_stream"
        }
        _ => "unary",
    }
}

fn code_name(code: Code) -> String {
    match code {
        Code::Ok => "OK".to_owned(),
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_and_codes_have_grpcs_names() {
        assert_eq!(kind_of("etcdserverpb.KV", "Put"), "unary");
        assert_eq!(kind_of("etcdserverpb.Watch", "Watch"), "bidi_stream");
        assert_eq!(kind_of("etcdserverpb.KV", "RangeStream"), "server_stream");
        assert_eq!(code_name(Code::Ok), "OK");
        assert_eq!(code_name(Code::DeadlineExceeded), "DeadlineExceeded");
    }
}
