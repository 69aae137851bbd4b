//! The HTTP endpoints other than gRPC: their paths and their responses.

use super::json::schema::{GATEWAY_CALLS, GatewayCall};
use super::json::{put_json, quoted, to_protobuf, to_protobuf_strictly};
use super::member::{
    CLUSTER_MINOR_VERSION, CLUSTER_VERSION, ETCD_VERSION, MemberStatus, STORAGE_VERSION,
};
use super::message::too_long;
use super::status::{Code, Status};
use std::fmt::Write as _;

/// Replaces the errors of the JSON parsers, which quote their input, for calls with a password.
const INVALID_WITH_PASSWORD: &str = "quoin: the body must be a JSON object in which name and password \
    are strings; the error is not quoted, because it could contain the password";

/// The path of the list of profiles.
pub const PROFILES: &str = "/debug/pprof";

/// The path at which the operator keeps one of several histories.
pub const KEEP_HISTORY: &str = "/quoin/keep-history";

/// The endpoint that a request addresses.
#[derive(Debug, Clone, Copy)]
pub enum Route {
    /// A call through the JSON gateway.
    Call(&'static GatewayCall),
    /// `/health`.
    Health,
    /// `/readyz`, or `/livez` if the flag is set, or a single check of either.
    Checks(&'static [Check], bool),
    /// `/version`.
    Version,
    /// `/metrics`.
    Metrics,
    /// `/quoin/prefixes`: the calls by the prefix of the key.
    Prefixes,
    /// `/quoin/overview`: the state of all members.
    Overview,
    /// [`KEEP_HISTORY`].
    KeepHistory,
    /// `/ui`, or a path below it.
    Dashboard,
    /// [`PROFILES`], or a path below it.
    Profiles,
    /// `OPTIONS`: a CORS preflight request. The flag is set for the paths of metrics and health.
    Preflight(bool),
    /// A path under the gateway that does not exist.
    UnknownCall,
    /// The root of the gateway without its final slash.
    GatewayRoot,
    /// A path of the gateway with a method other than POST.
    CallMethodNotAllowed,
    /// Any other path.
    NotFound,
    /// An existing path with a method that it does not support.
    MethodNotAllowed,
}

/// A check of `/livez` and `/readyz`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// Fails if corrupt data was detected.
    DataCorruption,
    /// Fails if this member's state cannot be read.
    SerializableRead,
    /// Fails if the newest state cannot be read.
    LinearizableRead,
    /// Fails if the member does not vote.
    NonLearner,
}

impl Check {
    const LIVE: &'static [Check] = &[Check::SerializableRead];
    const READY: &'static [Check] = &Check::ALL;

    /// All checks.
    pub const ALL: [Check; 4] = [
        Check::DataCorruption,
        Check::SerializableRead,
        Check::LinearizableRead,
        Check::NonLearner,
    ];

    /// Whether `/livez` includes this check; `/readyz` includes all.
    pub fn is_liveness_check(self) -> bool {
        Check::LIVE.contains(&self)
    }

    /// Returns the name of the check.
    pub fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }
}

/// Returns the endpoint for a method and a path.
pub fn route(method: &str, path: &str) -> Route {
    if method == "OPTIONS" {
        let watched = ["/health", "/metrics"].contains(&path) || checks(path).is_some();
        return Route::Preflight(watched);
    }
    let behind = path
        .strip_prefix("/v3")
        .map(|rest| rest.strip_prefix("beta").unwrap_or(rest));
    if path == "/v3" {
        return Route::GatewayRoot;
    }
    if let Some(call) = behind.filter(|rest| rest.starts_with('/')) {
        return match GATEWAY_CALLS.iter().find(|(known, ..)| *known == call) {
            Some(found) if method == "POST" => Route::Call(found),
            Some(_) => Route::CallMethodNotAllowed,
            None => Route::UnknownCall,
        };
    }
    if path == KEEP_HISTORY {
        return match method {
            "POST" => Route::KeepHistory,
            _ => Route::CallMethodNotAllowed,
        };
    }
    if path == "/ui" || path.starts_with("/ui/") {
        return Route::Dashboard;
    }
    let found = match path {
        "/health" => Route::Health,
        "/version" => Route::Version,
        "/metrics" => Route::Metrics,
        "/quoin/prefixes" => Route::Prefixes,
        "/quoin/overview" => Route::Overview,
        PROFILES => Route::Profiles,
        path if path.starts_with("/debug/pprof/") => Route::Profiles,
        path => match checks(path) {
            Some(checks) => Route::Checks(checks, path.starts_with("/livez")),
            None => return Route::NotFound,
        },
    };
    match method {
        "GET" => found,
        _ => Route::MethodNotAllowed,
    }
}

fn checks(path: &str) -> Option<&'static [Check]> {
    for (prefix, all) in [("/livez", Check::LIVE), ("/readyz", Check::READY)] {
        match path.strip_prefix(prefix) {
            Some("") => return Some(all),
            Some(rest) => {
                let name = rest.strip_prefix('/')?;
                let at = all.iter().position(|check| check.name() == name)?;
                return Some(&all[at..=at]);
            }
            None => {}
        }
    }
    None
}

/// Returns the values of a parameter in a query, without decoding them.
pub fn query<'q>(query: Option<&'q str>, name: &'q str) -> impl Iterator<Item = &'q str> {
    let pairs = query.unwrap_or("").split('&');
    pairs.filter_map(move |pair| match pair.split_once('=') {
        Some((key, value)) if key == name => Some(value),
        None if pair == name => Some(""),
        _ => None,
    })
}

/// Returns the response of `/health`; `reason` says why the server is unhealthy.
pub fn health(reason: Option<&str>) -> String {
    let well = reason.is_none();
    // etcd ends the response with a line break only if it reports a failure.
    let end = if well { "" } else { "\n" };
    let reason = quoted(reason.unwrap_or(""));
    format!("{{\"health\":\"{well}\",\"reason\":{reason}}}{end}")
}

/// Returns the response of `/livez` or `/readyz`, and whether all checks passed.
pub fn format_checks(results: &[(Check, Result<(), String>)], verbose: bool) -> (bool, String) {
    let mut text = String::new();
    let mut well = true;
    for (check, result) in results {
        // Writing to a string cannot fail, here and below.
        let _ = match result {
            Ok(()) => writeln!(text, "[+]{} ok", check.name()),
            Err(reason) => {
                well = false;
                writeln!(text, "[-]{} failed: {reason}", check.name())
            }
        };
    }
    match (well, verbose) {
        (true, false) => (true, "ok\n".to_owned()),
        (true, true) => (true, text + "ok\n"),
        (false, _) => (false, text + "\n"),
    }
}

/// Returns the response of `/version`. `cluster_version` is quoin's own; etcd's is a constant.
pub fn version(product: &str, cluster_version: u8) -> String {
    format!(
        "{{\"etcdserver\":\"{ETCD_VERSION}\",\"etcdcluster\":\"{CLUSTER_VERSION}\",\
         \"storage\":\"{STORAGE_VERSION}\",\"quoin\":\"{product}\",\
         \"quoincluster\":{cluster_version}}}"
    )
}

/// Formats an error as the gateway does.
pub fn error_json(status: &Status) -> String {
    let message = quoted(&status.message);
    format!("{{\"code\":{},\"message\":{message}}}", status.code as u8)
}

/// Formats an error as the gateway does in a stream.
pub fn stream_error_json(status: &Status) -> String {
    format!("{{\"error\":{}}}\n", error_json(status))
}

/// Returns the HTTP status for a gRPC code.
pub fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::Canceled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::DeadlineExceeded => 504,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::PermissionDenied => 403,
        Code::Unauthenticated => 401,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    }
}

/// Converts the JSON text of a call to protobuf. The size limit applies to the protobuf message, as
/// with gRPC, however long the text is.
pub fn message(path: &GatewayCall, text: &[u8], bytes_max: usize) -> Result<Vec<u8>, Status> {
    let (_, method, fields, _) = path;
    let converted = if method.is_atomic() {
        // Otherwise an add with a misspelt bound would run without it.
        to_protobuf_strictly(fields, text)
    } else {
        to_protobuf(fields, text)
    };
    let message = converted.map_err(|what| {
        if method.has_password() {
            Status::new(Code::InvalidArgument, INVALID_WITH_PASSWORD)
        } else {
            Status::new(Code::InvalidArgument, what)
        }
    })?;
    if message.len() <= bytes_max {
        Ok(message)
    } else {
        Err(too_long(message.len(), bytes_max))
    }
}

/// Returns the shortest form of a path, without empty segments, `.` and `..`, as Go's server does;
/// `None` if the path is already in that form.
pub fn clean_path(path: &str) -> Option<String> {
    let mended = path.contains("//") || path.split('/').any(|part| part == "." || part == "..");
    if !mended || !path.starts_with('/') {
        return None;
    }
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    let mut clean_path = String::with_capacity(path.len());
    for part in &parts {
        clean_path.push('/');
        clean_path.push_str(part);
    }
    if path.ends_with('/') || parts.is_empty() {
        clean_path.push('/');
    }
    Some(clean_path)
}

/// Converts the response of a call to JSON. In a stream, each response is a `result` on its own
/// line.
pub fn answer(path: &GatewayCall, message: &[u8]) -> Result<String, Status> {
    let (_, method, _, fields) = path;
    let mut text = String::with_capacity(message.len() * 3 / 2);
    let lines = method.is_stream() || method.server_streaming();
    if lines {
        text.push_str("{\"result\":");
    }
    put_json(&mut text, fields, message)
        .map_err(|malformed| Status::new(Code::Internal, malformed.0))?;
    if lines {
        text.push_str("}\n");
    }
    Ok(text)
}

/// The data about the store and the member for `/metrics`.
#[derive(Debug, Clone, Copy, Default)]
pub struct MemberMetrics {
    /// The state of the member.
    pub member_status: MemberStatus,
    /// The id of the member.
    pub member_id: u64,
    /// The current revision.
    pub revision: i64,
    /// The oldest readable revision; negative if nothing has been compacted yet.
    pub compacted: i64,
    /// Whether authentication is enabled.
    pub is_auth_enabled: bool,
    /// The revision of the auth store.
    pub auth_revision: u64,
}

/// Returns the data in Prometheus' text format, under etcd's names.
pub fn metrics(member_metrics: &MemberMetrics, product: &str) -> String {
    let mut text = String::new();
    put_store_metrics(&mut text, member_metrics);
    put_alarm_metrics(&mut text, member_metrics);
    put_auth_metrics(&mut text, member_metrics);
    let server_id = format!("{{server_id=\"{:x}\"}}", member_metrics.member_id);
    for (name, what, label) in [
        (
            "etcd_server_id",
            "The member's id in hexadecimal.",
            server_id,
        ),
        (
            "etcd_server_version",
            "The release of etcd whose API is served.",
            format!("{{server_version=\"{ETCD_VERSION}\"}}"),
        ),
        (
            "etcd_cluster_version",
            "The version of the cluster.",
            format!("{{cluster_version=\"{CLUSTER_MINOR_VERSION}\"}}"),
        ),
        (
            "quoin_build_info",
            "The version of quoin.",
            format!("{{version=\"{product}\"}}"),
        ),
    ] {
        put_metric(&mut text, name, "gauge", what, &label, 1);
    }
    text
}

fn put_store_metrics(text: &mut String, member_metrics: &MemberMetrics) {
    let member_status = &member_metrics.member_status;
    let leads = member_status.leader != 0 && member_status.leader == member_metrics.member_id;
    for (name, what, value) in [
        (
            "etcd_server_has_leader",
            "Whether or not a leader exists. 1 is existence, 0 is not.",
            i64::from(member_status.leader != 0),
        ),
        (
            "etcd_server_is_leader",
            "Whether or not this member is a leader. 1 if is, 0 otherwise.",
            i64::from(leads),
        ),
        (
            "etcd_server_is_learner",
            "Whether or not this member is a learner. 1 if is, 0 otherwise.",
            i64::from(member_status.is_learner),
        ),
        (
            "quoin_needs_snapshot",
            "Whether the other members no longer have the log entries that this one is missing.",
            i64::from(member_status.needs_snapshot),
        ),
        (
            "quoin_cluster_version",
            "The lowest cluster version that all members support.",
            member_status.cluster_version.into(),
        ),
        (
            "etcd_server_proposals_committed_total",
            "The number of the newest log entry known to be committed.",
            member_status.commit_index as i64,
        ),
        (
            "etcd_server_proposals_applied_total",
            "The number of the newest log entry that is applied.",
            member_status.applied_index as i64,
        ),
        (
            "etcd_server_quota_backend_bytes",
            "The size of the store at which writes are refused, in bytes; -1 means no limit.",
            member_status.quota_bytes,
        ),
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "The tree file and the dirty pages, but at least the size in use, which ignores compression. For the disk, see quoin_disk_usage_bytes.",
            member_status.size() as i64,
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "The bytes of the store that count against the quota.",
            member_status.size_in_use() as i64,
        ),
        (
            "etcd_debugging_mvcc_current_revision",
            "The store's revision.",
            member_metrics.revision,
        ),
        (
            "etcd_debugging_mvcc_compact_revision",
            "The revision of the last compaction; -1 if there was none.",
            member_metrics.compacted,
        ),
    ] {
        put_metric(text, name, "gauge", what, "", value);
    }
}

fn put_auth_metrics(text: &mut String, member_metrics: &MemberMetrics) {
    for (name, what, value) in [
        (
            "etcd_debugging_auth_revision",
            "The revision of the auth store.",
            member_metrics.auth_revision,
        ),
        (
            "quoin_auth_enabled",
            "Whether authentication is enabled.",
            member_metrics.is_auth_enabled.into(),
        ),
    ] {
        put_metric(text, name, "gauge", what, "", value);
    }
}

fn put_alarm_metrics(text: &mut String, member_metrics: &MemberMetrics) {
    let member_status = &member_metrics.member_status;
    let name = "etcd_debugging_server_alarms";
    let _ = write!(
        text,
        "# HELP {name} Alarms of the cluster: 1 while one of the type is raised.\n# TYPE {name} gauge\n"
    );
    for (kind, is_raised) in [
        ("CORRUPT", member_status.is_corrupt),
        ("NOSPACE", member_status.is_out_of_space),
    ] {
        let id = member_metrics.member_id;
        let is_raised = u8::from(is_raised);
        let _ = writeln!(
            text,
            "{name}{{server_id=\"{id:x}\",alarm_type=\"{kind}\"}} {is_raised}"
        );
    }
}

/// Appends one metric: its name, type and description, its labels, and its value.
pub fn put_metric(
    text: &mut String,
    name: &str,
    kind: &str,
    what: &str,
    labels: &str,
    value: impl std::fmt::Display,
) {
    let _ = write!(
        text,
        "# HELP {name} {what}\n# TYPE {name} {kind}\n{name}{labels} {value}\n"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Method;

    #[test]
    fn paths_lead_where_etcds_do() {
        let call = |method, path| match route(method, path) {
            Route::Call((found, ..)) => *found,
            other => panic!("{other:?}"),
        };
        assert_eq!(call("POST", "/v3/kv/put"), "/kv/put");
        assert_eq!(call("POST", "/v3beta/kv/put"), "/kv/put");
        assert!(matches!(
            route("GET", "/v3/kv/put"),
            Route::CallMethodNotAllowed
        ));
        assert!(matches!(route("POST", "/v3/kv/none"), Route::UnknownCall));
        assert!(matches!(route("GET", "/v3"), Route::GatewayRoot));
        assert!(matches!(route("POST", "/v2/keys"), Route::NotFound));
        assert!(matches!(route("POST", "/health"), Route::MethodNotAllowed));
        assert!(matches!(route("OPTIONS", "/x"), Route::Preflight(false)));
        assert!(matches!(
            route("GET", "/readyz/non_learner"),
            Route::Checks([Check::NonLearner], false)
        ));
        assert!(matches!(
            route("GET", "/livez/non_learner"),
            Route::NotFound
        ));
        assert!(matches!(route("GET", "/livez/"), Route::NotFound));
        let preflight = route("OPTIONS", "/health");
        assert!(matches!(preflight, Route::Preflight(true)));
    }

    #[test]
    fn paths_are_made_shorter_as_gos_server_does() {
        for (path, leads) in [
            ("/v3//kv/range", Some("/v3/kv/range")),
            ("//v3/kv/../kv/./range", Some("/v3/kv/range")),
            ("/../..//", Some("/")),
            ("/v3/kv//", Some("/v3/kv/")),
            ("/v3/", None),
            ("/v3/kv/range/", None),
            ("/v3/...", None),
            ("*", None),
        ] {
            assert_eq!(clean_path(path).as_deref(), leads, "{path}");
        }
    }

    #[test]
    fn checks_are_listed_if_asked_for_or_failed() {
        let fine = [(Check::SerializableRead, Ok(()))];
        assert_eq!(format_checks(&fine, false), (true, "ok\n".to_owned()));
        let listed = "[+]serializable_read ok\nok\n".to_owned();
        assert_eq!(format_checks(&fine, true), (true, listed));
        let failed = [(Check::LinearizableRead, Err("no leader".to_owned()))];
        let text = "[-]linearizable_read failed: no leader\n\n".to_owned();
        assert_eq!(format_checks(&failed, false), (false, text));
    }

    #[test]
    fn the_gateway_has_every_call_of_the_auth_service() {
        for method in Method::ALL.into_iter().filter(|method| method.is_auth()) {
            assert!(
                GATEWAY_CALLS.iter().any(|call| call.1 == method),
                "{method:?}"
            );
        }
    }

    #[test]
    fn errors_of_calls_with_a_password_quote_nothing() {
        for path in GATEWAY_CALLS {
            let has_password = path.2.iter().any(|field| field.name == "password");
            assert_eq!(has_password, path.1.has_password(), "{}", path.0);
            for text in [
                r#"{"password":4711}"#,
                r#""4711""#,
                r#"{"password":"a"4711"}"#,
            ] {
                if has_password {
                    let refusal = message(path, text.as_bytes(), 100).unwrap_err();
                    assert_eq!(refusal.message, INVALID_WITH_PASSWORD);
                }
            }
        }
    }

    #[test]
    fn queries_are_taken_apart() {
        let all = |name| query(Some("exclude=a&verbose&exclude=b"), name).collect::<Vec<_>>();
        assert_eq!(all("exclude"), ["a", "b"]);
        assert_eq!(all("verbose"), [""]);
        assert!(all("other").is_empty());
        assert_eq!(query(None, "x").count(), 0);
    }

    #[test]
    fn metrics_are_in_the_format_of_prometheus() {
        let member_metrics = MemberMetrics {
            member_status: MemberStatus {
                commit_index: 9,
                applied_index: 8,
                ..MemberStatus::default()
            },
            member_id: 0xab,
            revision: 7,
            ..MemberMetrics::default()
        };
        let text = metrics(&member_metrics, "1.2.3");
        assert!(text.contains("# TYPE etcd_server_has_leader gauge\netcd_server_has_leader 0\n"));
        assert!(text.contains("\netcd_server_id{server_id=\"ab\"} 1\n"));
        assert!(text.contains("\netcd_debugging_mvcc_current_revision 7\n"));
        assert!(text.contains("\netcd_server_proposals_committed_total 9\n"));
        assert!(text.contains("\netcd_server_proposals_applied_total 8\n"));
        for line in text.lines() {
            let words = line.split(' ').count();
            assert!(line.starts_with("# ") || words == 2, "{line}");
        }
    }
}
