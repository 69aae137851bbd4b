//! Clients that are served over TLS, and clients that are refused.

use crate::client::{Client, get, get_with};
use crate::gateway::exchange;
use crate::pki::{Authority, Files};
use crate::programs::program;
use crate::server::ports::free_address;
use crate::server::{Server, open_tcp};
use crate::skip::skip;
use quoin::api::{RangeRequest, Request};
use quoin::wire::Reply;
use quoin_testkit::{succeed, wait_for};
use rcgen::ExtendedKeyUsagePurpose::ServerAuth;
use rustls::version::{TLS12, TLS13};
use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

#[test]
fn long_responses_arrive_whole_at_a_client_that_reads_late() {
    for flags in ["--fronts=0", "--fronts=2"] {
        let files = Files::new();
        let server = files.start(flags);
        let mut native = Client::of(&files).native(server.address);
        let value: Vec<u8> = (0..1_000_003_u32).map(|at| (at % 251) as u8).collect();
        native.put(b"key", &value).expect("a write");
        // These responses are far more than the sockets can hold.
        for _ in 0..30 {
            native
                .send(&Request::Range(RangeRequest::new(b"key", b"")))
                .expect("sent");
        }
        for _ in 0..30 {
            let pairs = native.receive(|reply| match reply.body {
                Reply::Range { kvs, .. } => kvs.to_vec(),
                other => panic!("{other:?}"),
            });
            assert!(pairs.expect("a response")[0].value == value);
        }
        assert_eq!(server.terminate().0.code(), Some(0));
    }
}

#[test]
fn etcdctl_works_with_certificates_over_tcp_and_a_unix_socket() {
    let Some(etcdctl) = program("etcdctl") else {
        return;
    };
    let files = Files::new();
    let hosts = ["127.0.0.1", "socket"];
    files.write_identity("", &files.authority.issue_with("server", &hosts, |_| {}));
    files.write_identity("client-", &files.authority.issue("client"));
    let server = files.start("--listen-client-urls=https://127.0.0.1:0,unixs://socket:0");
    let run = |endpoint: &str, line: &str| {
        let mut command = crate::etcdctl(&etcdctl, &files, endpoint);
        succeed(command.args(line.split(' ')))
    };
    let tcp = format!("https://{}", server.address);
    let mut native = Client::of(&files).native(server.address);
    native.put(b"long", &vec![b'x'; 1 << 20]).expect("a write");
    run(&tcp, "put key value");
    assert_eq!(run("unixs://socket:0", "get key"), "key\nvalue\n");
    assert_eq!(
        run(&tcp, "get long --print-value-only").len(),
        (1 << 20) + 1
    );
    run(&tcp, "snapshot save backup");
    assert!(fs::metadata(files.path("backup")).expect("saved").len() > 1 << 20);
}

/// In etcd, gRPC ignored the CRL if HTTP had a listener of its own (GHSA-3wh4-j44w-pg92).
#[test]
fn every_kind_of_listener_refuses_wrong_certificates_and_both_ends_learn_why() {
    let files = Files::new();
    let (authority, http, metrics) = (&files.authority, free_address(), free_address());
    let server = files.start(&format!(
        "--listen-client-http-urls=https://{http} --listen-metrics-urls=https://{metrics} \
         --client-cert-allowed-hostname=other,127.0.0.1"
    ));
    let own = ["127.0.0.1"];
    let expired = authority.issue_with("old", &own, |it| {
        it.not_after = rcgen::date_time_ymd(2001, 1, 1)
    });
    let for_servers = authority.issue_with("server", &own, |it| {
        it.extended_key_usages = vec![ServerAuth]
    });
    // These make 18 lines in the log; a worker logs only twenty such lines a second.
    for (identity, alert, logged) in [
        (None, "CertificateRequired", "has presented no certificate"),
        (
            Some(Authority::new("foreign").issue("a")),
            "UnknownCA",
            "not signed by a CA in --trusted-ca-file",
        ),
        (Some(expired), "CertificateExpired", "has expired"),
        (
            Some(authority.issue_numbered(13)),
            "CertificateRevoked",
            "is revoked in --client-crl-file",
        ),
        (Some(for_servers), "UnsupportedCertificate", "lacks a usage"),
        (
            Some(authority.issue_with("a", &["b"], |_| {})),
            "CertificateUnknown",
            "--client-cert-allowed-hostname",
        ),
    ] {
        for address in [server.address, http, metrics] {
            let refusal = Client::new(&authority.pem, identity.as_ref()).get(address, "/health");
            let refusal = refusal.expect_err(logged).to_string();
            assert!(refusal.contains(alert), "{refusal}");
            let line = server.wait_for_log(logged);
            assert!(line.contains("the client at 127.0.0.1:"), "{line}");
        }
    }
    for address in [http, metrics] {
        let health = Client::of(&files).get(address, "/health").expect("a page");
        assert!(health.starts_with("HTTP/1.1 200"), "{health}");
    }
    Client::of(&files)
        .native(server.address)
        .put(b"k", b"v")
        .expect("a write");
}

#[test]
fn a_client_without_tls_is_served_only_if_the_address_is_listed_both_ways() {
    let (files, both) = (Files::new(), free_address());
    let server = files.start(&format!(
        "--listen-client-urls=https://127.0.0.1:0,http://{both},https://{both}"
    ));
    let refusal = get(&mut open_tcp(server.address), "/version").expect("a response");
    assert!(
        refusal.contains("400 Bad Request") && refusal.contains("HTTPS"),
        "{refusal}"
    );
    server.wait_for_log("it does not use TLS");
    // Only without TLS must a browser name a known host.
    let browser = "User-Agent: Mozilla/5.0\r\n";
    let plain = get_with(&mut open_tcp(both), "/version", browser).expect("a response");
    assert!(plain.starts_with("HTTP/1.1 421"), "{plain}");
    let mut secure = Client::of(&files).connect(both);
    let secure = get_with(&mut secure, "/version", browser).expect("a page");
    assert!(secure.starts_with("HTTP/1.1 200"), "{secure}");
}

#[test]
fn a_client_that_offers_both_versions_of_http_gets_http2() {
    let (files, metrics) = (Files::new(), free_address());
    let server = files.start(&format!("--listen-metrics-urls=https://{metrics}"));
    for (address, offered, chosen) in [
        (server.address, &["http/1.1", "h2"][..], "h2"),
        (server.address, &["h2"], "h2"),
        (server.address, &["http/1.1"], "http/1.1"),
        (metrics, &["h2", "http/1.1"], "h2"),
    ] {
        let mut client = Client::of(&files);
        client.0.alpn_protocols = offered.iter().map(|it| it.as_bytes().to_vec()).collect();
        let mut stream = client.connect(address);
        stream
            .conn
            .complete_io(&mut stream.sock)
            .expect("a handshake");
        assert_eq!(stream.conn.alpn_protocol(), Some(chosen.as_bytes()));
    }
}

#[test]
fn any_text_may_be_the_name_of_the_server() {
    if Command::new("openssl").arg("version").output().is_err() {
        return skip("openssl is missing");
    }
    let (files, peers) = (Files::new(), free_address());
    files.write_identity("client-", &files.authority.issue("client"));
    let server = files.start(&format!(
        "--name=a --initial-cluster=a=https://{peers} --listen-peer-urls=https://{peers} \
         --initial-advertise-peer-urls=https://{peers} --peer-cert-file=cert --peer-key-file=key \
         --peer-trusted-ca-file=ca --peer-client-cert-auth"
    ));
    // A member listens for others only if there are any.
    let learner = format!(
        r#"{{"peerURLs":["https://{}"],"isLearner":true}}"#,
        free_address()
    );
    let stream = Client::of(&files).connect(server.address);
    assert_eq!(
        exchange(stream, "/v3/cluster/member/add", "", &learner).0,
        200
    );
    wait_for("the member listens", || std::net::TcpStream::connect(peers));
    // With these protocols, the first message is longer than the shortest record.
    let split = format!("-max_send_frag 512 -alpn {0},{0},http/1.1", "x".repeat(250));
    for (name, flags) in [
        ("localhost:2379", "-tls1_3"),
        ("localhost:2379", "-tls1_2"),
        // The server lacks the first group, so it asks for a second hello.
        ("localhost:2379", "-groups X448:X25519"),
        ("localhost:2379", &split),
        ("127.0.0.1:2379", ""),
        ("127.0.0.1", ""),
        ("[::1]", ""),
        ("[::1]:2379", ""),
        ("my_host", ""),
        ("https://-a..b/ü", ""),
    ] {
        for address in [server.address, peers] {
            let line = format!(
                "s_client -quiet -CAfile ca -verify_return_error -cert client-cert -key client-key \
                 -connect {address} -servername {name} {flags}"
            );
            let mut command = Command::new("openssl");
            command.current_dir(files.dir.path());
            command.args(line.split_whitespace()).stdin(Stdio::piped());
            let child = command.stdout(Stdio::piped()).stderr(Stdio::piped());
            let mut child = child.spawn().expect("it starts");
            let mut input = child.stdin.take().expect("a pipe");
            let _ = input.write_all(b"GET /version HTTP/1.0\r\n\r\n");
            let output = child.wait_with_output().expect("it ends");
            let page = String::from_utf8_lossy(&output.stdout);
            assert!(page.contains("etcdserver"), "{line}: {output:?}");
        }
    }
}

#[test]
fn the_pages_ask_for_a_login_if_the_certificate_names_no_user() {
    let files = Files::new();
    let server = files.start("");
    let send = |name: &str, path: &str, headers: &str, body: &str| {
        let client = Client::new(&files.authority.pem, Some(&files.authority.issue(name)));
        exchange(client.connect(server.address), path, headers, body)
    };
    let statuses = |name: &str, headers: &str| {
        ["/quoin/overview", "/quoin/prefixes"].map(|path| send(name, path, headers, "").0)
    };
    assert_eq!(statuses("nobody", ""), [200, 200]);
    let root = r#"{"name":"root","password":"p"}"#;
    for (call, body) in [
        ("user/add", root),
        ("user/add", r#"{"name":"app","password":"p"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        assert_eq!(send("nobody", &format!("/v3/auth/{call}"), "", body).0, 200);
    }
    assert_eq!(statuses("nobody", ""), [401, 401]);
    assert_eq!(statuses("app", ""), [200, 403]);
    assert_eq!(statuses("root", ""), [200, 200]);
    let (_, login) = send("nobody", "/v3/auth/authenticate", "", root);
    let login: serde_json::Value = serde_json::from_str(&login).expect("JSON");
    let token = login["token"].as_str().expect("a token");
    let header = format!("Authorization: {token}\r\n");
    assert_eq!(statuses("nobody", &header), [200, 200]);
}

#[test]
fn only_the_allowed_versions_and_suites_are_used() {
    let files = Files::new();
    let identity = files.authority.issue("client");
    let suite = |flags: &str, version| {
        let server = files.start(flags);
        let client = Client::with_versions(&files.authority.pem, Some(&identity), &[version]);
        let mut native = client.native(server.address);
        native.put(b"k", b"v").ok()?;
        native
            .stream
            .conn
            .negotiated_cipher_suite()?
            .suite()
            .as_str()
    };
    assert_eq!(suite("--tls-min-version=TLS1.3", &TLS12), None);
    assert_eq!(suite("--tls-max-version=TLS1.2", &TLS13), None);
    let flag =
        "--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305";
    assert_eq!(
        suite(flag, &TLS12),
        Some("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256")
    );
    assert!(suite(flag, &TLS13).is_some());
}

#[test]
fn an_automatic_certificate_is_created_once_and_names_the_host() {
    let files = Files::new();
    let mut first = None;
    for _ in 0..2 {
        let server = Server::start_as(&mut files.command("--auto-tls"));
        let created = fs::read_to_string(files.path("data/fixtures/client/cert.pem"));
        let first = first.get_or_insert(created.expect("etcd's name of the file"));
        Client::new(first, None)
            .native(server.address)
            .put(b"k", b"v")
            .expect("a write");
    }
}
