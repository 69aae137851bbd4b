//! Tests health, readiness, version and metrics over HTTP/1.1, and the flags that determine on
//! which addresses the server offers them, and which hosts and origins it accepts.

use super::http1::{ask, ask_as};
use super::{start, start_with};
use crate::server::open_tcp;
use std::io::{Read as _, Write as _};

#[test]
fn health_version_and_metrics_are_told() {
    let server = start();
    let get = |path: &str| ask(server.address, "GET", path, "");
    let well = (200, r#"{"health":"true","reason":""}"#.to_owned());
    assert_eq!(get("/health"), well);
    assert_eq!(get("/health?serializable=true"), well);
    let ok = (200, "ok\n".to_owned());
    for path in [
        "/livez",
        "/readyz",
        "/livez/serializable_read",
        "/readyz/non_learner",
    ] {
        assert_eq!(get(path), ok, "{path}");
    }
    let all = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n\
               [+]non_learner ok\nok\n";
    assert_eq!(get("/readyz?verbose"), (200, all.to_owned()));
    assert_eq!(
        get("/readyz/nope"),
        (404, "404 page not found\n".to_owned())
    );
    assert_eq!(ask(server.address, "POST", "/health", "").0, 405);
    let (status, version) = get("/version");
    assert_eq!(status, 200);
    let etcd = r#"{"etcdserver":"3.7.3","etcdcluster":"3.7.0","storage":"3.7.0","#;
    assert!(version.starts_with(etcd), "{version}");
    let (status, metrics) = get("/metrics");
    assert_eq!(status, 200);
    for name in [
        "etcd_server_has_leader 1",
        "etcd_server_is_leader 1",
        "etcd_debugging_mvcc_current_revision 1",
        "process_resident_memory_bytes ",
    ] {
        let line = metrics.lines().find(|line| line.starts_with(name));
        assert!(line.is_some(), "{name}: {metrics}");
    }
}

#[test]
fn metrics_and_http_have_doors_of_their_own_if_asked_for() {
    let flags = [
        "--listen-metrics-urls=http://127.0.0.1:0",
        "--listen-client-http-urls=http://127.0.0.1:0",
    ];
    let server = start_with(&flags);
    let http = server.wait_for_address("over HTTP/1.1 on ");
    let metrics = server.wait_for_address("metrics and health on ");
    let put = |address| ask(address, "POST", "/v3/kv/put", r#"{"key":"Zm9v"}"#).0;
    let get = |address, path: &str| ask(address, "GET", path, "").0;
    assert_eq!((put(http), put(metrics)), (200, 404));
    for path in ["/metrics", "/health", "/livez", "/readyz"] {
        assert_eq!((get(http, path), get(metrics, path)), (200, 200), "{path}");
    }
    assert_eq!(
        (get(http, "/version"), get(metrics, "/version")),
        (200, 404)
    );
    // If HTTP/1.1 has a port of its own, the client port does not serve it, and the HTTP port
    // serves nothing else.
    let said = |address, bytes: &[u8]| {
        let mut stream = open_tcp(address);
        stream.write_all(bytes).expect("it is read");
        let mut response = [0; 64];
        // The read fails if the server has closed the connection before it read everything.
        let count = stream.read(&mut response).unwrap_or(0);
        response[..count].to_vec()
    };
    assert_eq!(
        said(server.address, b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n"),
        b""
    );
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    for address in [server.address, metrics] {
        assert!(!said(address, preface).is_empty());
    }
    assert_eq!(said(http, preface), b"");
}

#[test]
fn names_and_sites_are_let_in_as_the_operator_says() {
    let flags = [
        "--host-whitelist=good.example,localhost",
        "--cors=http://a.example:80,https://b.example",
        "--listen-metrics-urls=http://127.0.0.1:0",
    ];
    let server = start_with(&flags);
    let metrics = server.wait_for_address("metrics and health on ");
    let ask = |path: &str, headers: &str| ask_as(server.address, "GET", path, headers);
    let (status, head, body) = ask(
        "/version",
        "Host: evil.example:2379\r\nOrigin: https://b.example\r\n",
    );
    assert_eq!(status, 421);
    assert!(!head.contains("access-control"), "{head}");
    // The response of etcd 3.7.3.
    let expected = "\netcd received your request, but the Host header was unrecognized.\n\n\
        To fix this, choose one of the following options:\n\
        - Enable TLS, then any HTTPS request will be allowed.\n\
        - Add the hostname you want to use to the whitelist in settings.\n  \
        - e.g. etcd --host-whitelist \"evil.example\"\n\n\
        This requirement has been added to help prevent \"DNS Rebinding\" attacks (CVE-2018-5702).\n\n";
    assert_eq!(body, expected);
    assert_eq!(ask("/health", "Host: service.example\r\n").0, 200);
    assert_eq!(ask("/quoin/prefixes", "Host: service.example\r\n").0, 421);
    let (status, head, _) = ask(
        "/version",
        "Host: good.example:2379\r\nOrigin: https://b.example\r\n",
    );
    assert_eq!(status, 200);
    for header in [
        "access-control-allow-origin: https://b.example\r\n",
        "access-control-allow-methods: post, get, options, put, delete\r\n",
        "access-control-allow-headers: accept, content-type, authorization\r\n",
    ] {
        assert!(head.contains(header), "{header}: {head}");
    }
    let host = "Host: localhost\r\nOrigin: http://c.example\r\n";
    let (status, head, body) = ask_as(server.address, "OPTIONS", "/v3/kv/put", host);
    assert_eq!((status, &*body), (200, ""));
    assert!(!head.contains("access-control"), "{head}");
    let evil = "Host: evil.example\r\n";
    assert_eq!(ask_as(metrics, "GET", "/health", evil).0, 200);
    assert_eq!(ask_as(metrics, "OPTIONS", "/health", evil).0, 405);
    assert_eq!(ask_as(metrics, "OPTIONS", "/v3/kv/put", evil).0, 404);
    let server = start();
    let (status, head, _) = ask_as(server.address, "GET", "/version", host);
    assert_eq!(status, 200);
    assert!(!head.contains("access-control"), "{head}");
}

#[test]
fn a_page_whose_name_resolves_to_the_server_is_refused_by_default() {
    let server = start_with(&[
        "--enable-pprof",
        "--listen-metrics-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://own.example:2379",
    ]);
    let metrics = server.wait_for_address("metrics and health on ");
    for (address, method, path) in [
        (server.address, "POST", "/v3/maintenance/status"),
        (server.address, "GET", "/quoin/prefixes"),
        (server.address, "GET", "/ui/"),
        (server.address, "GET", "/debug/pprof/"),
        (server.address, "GET", "/metrics"),
        (metrics, "GET", "/metrics"),
    ] {
        let status = |host: &str, is_browser: bool| {
            // Over plain HTTP, this is all that shows a browser whose page has chosen its User-Agent.
            let sign = match (is_browser, method) {
                (false, _) => String::new(),
                (true, "GET") => "Accept-Language: en\r\n".to_owned(),
                (true, _) => format!("Origin: http://{host}\r\n"),
            };
            let headers = format!("Host: {host}\r\nUser-Agent: curl/8\r\n{sign}");
            ask_as(address, method, path, &headers).0
        };
        assert_eq!(status("evil.example:2379", true), 421, "{path}");
        assert_eq!(status("quoin.default.svc:2379", false), 200, "{path}");
        for host in ["127.0.0.1:2379", "localhost:2379", "own.example:2379"] {
            assert_eq!(status(host, true), 200, "{host}{path}");
        }
    }
    // A page can send the same as Node's `fetch`.
    let node = "Host: service\r\nUser-Agent: node\r\nAccept-Language: *\r\n";
    for (method, path, status) in [
        ("POST", "/v3/maintenance/status", 200),
        ("GET", "/health", 200),
        ("GET", "/quoin/prefixes", 421),
    ] {
        assert_eq!(ask_as(server.address, method, path, node).0, status);
    }
    assert!(
        server
            .wait_for_log("'evil.example'")
            .contains("--host-whitelist")
    );
}

#[test]
fn checks_may_be_left_out_and_asked_for_one_by_one() {
    let server = start();
    let get = |path: &str| ask(server.address, "GET", path, "");
    let fine = |text: &str| (200, text.to_owned());
    let listed = "[+]data_corruption ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n";
    for (path, expected) in [
        ("/readyz?verbose&exclude=serializable_read", fine(listed)),
        ("/readyz?exclude=nonsense", fine("ok\n")),
        ("/livez?exclude=serializable_read&verbose", fine("ok\n")),
        (
            "/livez/serializable_read?verbose",
            fine("[+]serializable_read ok\nok\n"),
        ),
        (
            "/readyz/serializable_read?exclude=serializable_read",
            fine("ok\n"),
        ),
        ("/livez/", (404, "404 page not found\n".to_owned())),
    ] {
        assert_eq!(get(path), expected, "{path}");
    }
    let fine = r#"{"health":"true","reason":""}"#.to_owned();
    assert_eq!(
        get("/health?exclude=NOSPACE&exclude=FOO"),
        (200, fine.clone())
    );
    assert_eq!(get("/health?serializable=foo"), (200, fine));
}

#[test]
fn a_raised_alarm_is_told_by_health_and_readiness() {
    let server = start();
    let get = |path: &str| ask(server.address, "GET", path, "");
    let alarm = |action: &str, kind: &str| {
        let member = "10276657743932975437";
        let body = format!(r#"{{"action":"{action}","alarm":"{kind}","memberID":"{member}"}}"#);
        let (status, response) = ask(server.address, "POST", "/v3/maintenance/alarm", &body);
        assert_eq!(status, 200, "{response}");
    };
    let unwell = |reason: &str| {
        let text = format!("{{\"health\":\"false\",\"reason\":\"ALARM {reason}\"}}\n");
        (503, text)
    };
    let well = (200, r#"{"health":"true","reason":""}"#.to_owned());
    let failed = "[-]data_corruption failed: alarm activated: CORRUPT\n";
    let others = "[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\n";
    alarm("ACTIVATE", "CORRUPT");
    for (path, expected) in [
        ("/health", unwell("CORRUPT")),
        ("/health?serializable=true", unwell("CORRUPT")),
        ("/health?exclude=NOSPACE", unwell("CORRUPT")),
        ("/health?exclude=CORRUPT", well.clone()),
        ("/readyz", (503, format!("{failed}{others}\n"))),
        ("/readyz/data_corruption", (503, format!("{failed}\n"))),
        ("/readyz?exclude=data_corruption", (200, "ok\n".to_owned())),
        ("/livez", (200, "ok\n".to_owned())),
    ] {
        assert_eq!(get(path), expected, "{path}");
    }
    alarm("ACTIVATE", "NOSPACE");
    for (path, expected) in [
        ("/health", unwell("CORRUPT")),
        ("/health?exclude=CORRUPT", unwell("NOSPACE")),
        ("/health?exclude=CORRUPT&exclude=NOSPACE", well.clone()),
    ] {
        assert_eq!(get(path), expected, "{path}");
    }
    alarm("DEACTIVATE", "CORRUPT");
    assert_eq!(get("/readyz"), (200, "ok\n".to_owned()));
    assert_eq!(get("/health"), unwell("NOSPACE"));
    alarm("DEACTIVATE", "NOSPACE");
    assert_eq!(get("/health"), well);
}
