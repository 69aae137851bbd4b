//! What the server offers over HTTP/1.1: its routes, each with a method and the status of the
//! response (`routes.txt`), and its metrics, each with its type and labels (`metrics.txt`).

use crate::cluster::ReleaseCluster;
use crate::fixtures::{Fixtures, Lines};
use crate::programs::{Programs, git};
use crate::server::{open_tcp, read_all};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};

const ROUTES: &str = "routes.txt";
const METRICS: &str = "metrics.txt";
const CLUSTER_METRICS: &str = "cluster-metrics.txt";

/// The flag for [`PROFILES`], whose paths the sources contain only in parts.
const WITH_PROFILES: &str = "--enable-pprof";
const PROFILES: [&str; 2] = ["/debug/pprof/heap", "/debug/pprof/profile?seconds=1"];

/// The labels whose values depend on the machine, the version or the measurement.
const VARYING: &str =
    "le core thread server_id server_version cluster_version version To From Local Remote";

fn send(address: SocketAddr, method: &str, path: &str) -> TcpStream {
    // Each group of routes has a lock or election of its own, so that no call has to wait.
    let (group, _) = path.rsplit_once('/').expect("a path");
    let name = crc32fast::hash(group.as_bytes());
    // Each call ignores the fields that it does not have.
    let fields = r#""key":"a2V5","TTL":1000,"create_request":{"key":"a2V5"}"#;
    let body = format!(r#"{{"name":"{name:08x}",{fields}}}"#);
    let mut stream = open_tcp(address);
    let head = format!("{method} {path} HTTP/1.0\r\nHost: localhost\r\n");
    let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).expect("it is read");
    stream
}

fn page(address: SocketAddr, path: &str) -> String {
    String::from_utf8(read_all(&mut send(address, "GET", path))).expect("text")
}

/// Returns the line of `routes.txt` for a request.
fn route(address: SocketAddr, method: &str, path: &str) -> String {
    let mut line = String::new();
    let read = BufReader::new(send(address, method, path)).read_line(&mut line);
    read.unwrap_or_else(|error| panic!("{method} {path}: {error}"));
    let status = line.split(' ').nth(1).expect("a status line");
    format!("{method} {path} {status}")
}

/// Returns everything that may be a path of a release: the strings in its sources that look like
/// one, and its checks of health.
fn possible_paths(commit: &str, address: SocketAddr) -> Lines {
    let strings = git(&[
        "grep",
        "-ohE",
        "\"/[a-z][a-z0-9/_-]*\"",
        commit,
        "--",
        "src",
    ]);
    let mut paths = Lines::from(PROFILES.map(str::to_owned));
    for path in strings.lines().map(|line| line.trim_matches('"')) {
        paths.extend(["", "/v3", "/v3beta"].map(|prefix| format!("{prefix}{path}")));
    }
    for path in ["/livez", "/readyz"] {
        let checks = page(address, &format!("{path}?verbose"));
        let checks = checks.lines().filter_map(|line| line.strip_prefix("[+]"));
        paths.extend(checks.map(|check| format!("{path}/{}", check.trim_end_matches(" ok"))));
    }
    paths
}

/// Returns a line for each type of a metric, and for each series.
fn metrics(address: SocketAddr) -> Lines {
    let text = page(address, "/metrics");
    let (_, body) = text.split_once("\r\n\r\n").expect("a body");
    let series = |line: &str| {
        let (series, _value) = line.rsplit_once(' ')?;
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let labels = labels.trim_end_matches('}').split(',');
        let labels = labels.filter_map(|label| {
            let (name, _) = label.split_once('=')?;
            let varies = VARYING.split(' ').any(|it| it == name);
            Some(if varies { name } else { label })
        });
        let words: Vec<&str> = [name].into_iter().chain(labels).collect();
        Some(words.join(" "))
    };
    let lines = body.lines().filter_map(|line| {
        if line.starts_with('#') {
            line.strip_prefix("# TYPE ").map(str::to_owned)
        } else {
            series(line)
        }
    });
    lines.collect()
}

/// Makes calls of several kinds, because some series appear with their first value.
fn metrics_in_use(address: SocketAddr) -> Lines {
    for call in [
        "kv/put",
        "kv/range",
        "kv/txn",
        "kv/deleterange",
        "lease/grant",
    ] {
        let line = route(address, "POST", &format!("/v3/{call}"));
        assert!(line.ends_with(" 200"), "{line}");
    }
    metrics(address)
}

fn single_metrics(programs: &Programs) -> Lines {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let flags = ["--metrics=extensive", "--fronts=1"];
    metrics_in_use(programs.serve(&dir.path().join("data"), &flags).address)
}

/// Returns the metrics about the other members of a cluster.
fn cluster_metrics(programs: &Programs) -> Lines {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let cluster = ReleaseCluster::start(programs, dir.path());
    let all = (0..3).flat_map(|at| metrics_in_use(cluster.address(at)));
    all.filter(|line| line.contains("peer")).collect()
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = programs.serve(&dir.path().join("data"), &[WITH_PROFILES]);
    let mut routes = Vec::new();
    for path in possible_paths(&fixtures.commit, server.address) {
        routes.extend(["GET", "POST"].map(|method| route(server.address, method, &path)));
    }
    // What a release does not offer may be added later.
    let is_offered = |line: &String| !["404", "405", "501"].iter().any(|it| line.ends_with(it));
    fixtures.write(ROUTES, routes.into_iter().filter(is_offered));
    fixtures.write(METRICS, single_metrics(programs));
    fixtures.write(CLUSTER_METRICS, cluster_metrics(programs));
}

pub fn check_routes(fixtures: &Fixtures) {
    let server = crate::server::start_with(&[WITH_PROFILES]);
    let today = fixtures.read(ROUTES).into_iter().map(|line| {
        let words: Vec<&str> = line.split(' ').collect();
        route(server.address, words[0], words[1])
    });
    fixtures.assert_kept(ROUTES, &today.collect());
}

pub fn check_metrics(fixtures: &Fixtures) {
    fixtures.assert_kept(METRICS, &single_metrics(&Programs::today()));
    fixtures.assert_kept(CLUSTER_METRICS, &cluster_metrics(&Programs::today()));
}
