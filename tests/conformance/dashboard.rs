//! Tests how the dashboard's files are served, and which origins may call the JSON gateway.

use super::http1::{ask, ask_as, send};
use super::{start, start_with};
use crate::server::{Server, command};
use std::path::Path;

const HOST: &str = "Host: db:2379\r\n";

/// Returns the addresses of the dashboard that the server has logged.
fn logged_urls(server: &Server) -> Vec<&str> {
    let lines = server.start_log.iter();
    let found = lines.filter_map(|line| line.split_once("the dashboard is at "));
    found
        .filter_map(|(_, rest)| rest.split('"').next())
        .collect()
}

/// Sends a put as a form or a script of any site can, without a preflight request.
fn put(server: &Server, headers: &str) -> (u16, String, String) {
    let request = format!(
        "POST /v3/kv/put HTTP/1.1\r\n{HOST}{headers}\r\nContent-Type: text/plain\r\n\
         Content-Length: 14\r\nConnection: close\r\n\r\n{{\"key\":\"aw==\"}}"
    );
    send(server.address, request.as_bytes())
}

#[test]
fn files_are_served_with_their_type_and_a_strict_policy() {
    let server = start();
    let url = format!("http://{}/ui", server.address);
    assert_eq!(logged_urls(&server), [url]);
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/server/dashboard/page");
    for (path, file, kind) in [
        ("/ui/", "index.html", "text/html; charset=utf-8"),
        ("/ui/app.js?1", "app.js", "text/javascript; charset=utf-8"),
        ("/ui/style.css", "style.css", "text/css; charset=utf-8"),
        ("/ui/icon.svg", "icon.svg", "image/svg+xml"),
        (
            "/ui/vendor/LICENSE",
            "vendor/LICENSE",
            "text/plain; charset=utf-8",
        ),
    ] {
        let text = std::fs::read_to_string(page.join(file)).expect("a file");
        for (method, expected) in [("GET", &*text), ("HEAD", "")] {
            let (status, head, body) = ask_as(server.address, method, path, HOST);
            assert_eq!((status, &*body), (200, expected), "{method} {path}");
            for header in [
                &*format!("content-type: {kind}"),
                "content-security-policy: default-src 'none'; script-src 'self'; \
                 style-src 'self'; connect-src 'self'; img-src 'self'; base-uri 'none'; \
                 form-action 'none'; frame-ancestors 'none'; \
                 require-trusted-types-for 'script'; trusted-types 'none'",
                "x-content-type-options: nosniff",
                "x-frame-options: deny",
                "referrer-policy: same-origin",
                "cross-origin-opener-policy: same-origin",
                "cross-origin-resource-policy: same-origin",
                "cache-control: no-cache",
            ] {
                assert!(head.lines().any(|line| line == header), "{header}: {head}");
            }
        }
    }
    for (method, path, expected, header) in [
        ("GET", "/ui", 307, "location: ui/"),
        ("GET", "/ui?a=b", 307, "location: ui/?a=b"),
        ("GET", "/ui/../mod.rs", 307, "location: /mod.rs"),
        ("POST", "/ui/", 405, "allow: get, head"),
    ] {
        let (status, head, _) = ask_as(server.address, method, path, HOST);
        assert_eq!(status, expected, "{method} {path}");
        assert!(head.lines().any(|line| line == header), "{header}: {head}");
    }
    for path in [
        "/uix",
        "/ui/nothing.js",
        "/ui/vendor/",
        "/ui/vendor/uPlot.d.ts",
    ] {
        assert_eq!(ask(server.address, "GET", path, "").0, 404, "{path}");
    }
    let settings = ask(server.address, "GET", "/ui/settings.json", "");
    assert_eq!(settings, (200, r#"{"editing":false}"#.to_owned()));
}

#[test]
fn the_dashboard_is_off_without_its_flag_or_the_gateway() {
    for (flag, call) in [
        ("--enable-ui=false", 200),
        ("--enable-grpc-gateway=false", 404),
    ] {
        let server = start_with(&[flag]);
        assert!(logged_urls(&server).is_empty(), "{flag}");
        for path in ["/ui", "/ui/", "/ui/app.js", "/ui/settings.json"] {
            assert_eq!(ask(server.address, "GET", path, "").0, 404, "{flag} {path}");
        }
        server.wait_for_log("the dashboard is off: it needs --enable-ui");
        assert_eq!(put(&server, "Accept: */*").0, call, "{flag}");
    }
}

#[test]
fn the_dashboard_is_on_the_listeners_for_http_and_the_log_names_their_ports() {
    let dir = tempfile::tempdir().expect("a directory");
    let socket = dir.path().join("http.sock");
    let urls = format!("http://localhost:0,unix://{}", socket.display());
    let server = Server::start_as(
        command(&dir.path().join("data"))
            .env("ETCD_ENABLE_UI_EDITING", "true")
            .arg("--listen-client-urls=http://127.0.0.1:0")
            .arg(format!("--listen-client-http-urls={urls}"))
            .arg("--listen-metrics-urls=http://127.0.0.1:0"),
    );
    let http = server.wait_for_address("over HTTP/1.1 on ");
    let metrics = server.wait_for_address("metrics and health on ");
    let url = format!("http://localhost:{}/ui", http.port());
    assert_eq!(logged_urls(&server), [url]);
    let settings = ask(http, "GET", "/ui/settings.json", "");
    assert_eq!(settings, (200, r#"{"editing":true}"#.to_owned()));
    for path in ["/ui", "/ui/", "/ui/settings.json"] {
        assert_eq!(ask(metrics, "GET", path, "").0, 404, "{path}");
    }
}

#[test]
fn the_gateway_executes_nothing_for_a_foreign_origin() {
    let server = start_with(&["--cors=https://listed", "--host-whitelist=db,x"]);
    for headers in [
        "Origin: http://other",
        "Origin: http://db:2380",
        "Origin: http://listed",
        "Origin: null",
        "Origin: ",
        "Origin: http://d\u{e9}:2379",
        "Origin: http://db:2379\r\nOrigin: http://other",
        "Origin: https://listed\r\nOrigin: http://other",
        "Origin: http://other\r\nSec-Fetch-Site: same-site",
    ] {
        let (status, head, body) = put(&server, headers);
        assert_eq!(status, 403, "{headers}");
        assert!(body.contains("--cors"), "{body}");
        assert!(!head.contains("access-control"), "{head}");
    }
    server.wait_for_log("pages of 'http://other' are not allowed");
    let (_, found) = ask(server.address, "POST", "/v3/kv/range", r#"{"key":"aw=="}"#);
    assert!(
        found.contains(r#""revision":"1""#) && !found.contains("kvs"),
        "{found}"
    );
    let foreign = format!("{HOST}Origin: http://other\r\n");
    for (method, path, expected) in [
        ("POST", "/v3beta/kv/range", 403),
        ("POST", "/v3/watch", 403),
        ("GET", "/quoin/prefixes", 403),
        ("GET", "/health", 200),
        ("GET", "/readyz", 200),
        ("GET", "/metrics", 200),
        ("GET", "/version", 200),
    ] {
        let (status, ..) = ask_as(server.address, method, path, &foreign);
        assert_eq!(status, expected, "{path}");
    }
    for headers in [
        "Accept: */*",
        "Origin: http://db:2379",
        "Origin: https://proxy\r\nSec-Fetch-Site: same-origin",
        "Origin: https://listed\r\nSec-Fetch-Site: cross-site",
    ] {
        assert_eq!(put(&server, headers).0, 200, "{headers}");
    }
}

#[test]
fn a_star_allows_every_origin() {
    let server = start_with(&["--cors=*", "--host-whitelist=db"]);
    for headers in ["Origin: http://other", "Origin: null"] {
        let (status, head, _) = put(&server, headers);
        assert_eq!(status, 200, "{headers}");
        assert!(head.contains("access-control-allow-origin: *"), "{head}");
    }
}
