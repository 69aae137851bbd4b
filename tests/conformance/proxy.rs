//! Tests a server with TLS behind HAProxy.

use super::http1::{Stream, ask};
use super::raw::{self, PUT, call, connect, expect_ok, grpc_status, put, request, run};
use crate::pki::{Files, MUTUAL};
use crate::programs::program;
use crate::server::ports::free_address;
use quoin_testkit::{Cluster, Process, wait_for};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

/// HAProxy, which accepts both versions of HTTP without TLS, and presents the certificate of `root`.
struct Proxy {
    _process: Process,
    address: SocketAddr,
}

impl Proxy {
    /// `options` are those of the line `server`.
    fn start(program: &Path, files: &Files, backend: SocketAddr, options: &str) -> Proxy {
        let address = free_address();
        let identity = files.authority.issue("root");
        files.write("proxy.pem", identity.cert + &identity.key);
        let settings = format!(
            "global\n nbthread 1\n maxconn 100\n\
             listen quoin\n mode http\n bind {address}\n\
             timeout connect 5m\n timeout client 5m\n timeout server 5m\n\
             server a {backend} ssl ca-file ca crt proxy.pem verifyhost localhost {options}\n"
        );
        files.write("haproxy.cfg", settings);
        let mut command = Command::new(program);
        command.current_dir(files.dir.path());
        let _process = Process::start(command.args(["-db", "-f", "haproxy.cfg"]));
        wait_for("HAProxy listens", || TcpStream::connect(address));
        Proxy { _process, address }
    }
}

#[test]
fn one_backend_of_haproxy_carries_grpc_and_every_page() {
    let Some(haproxy) = program("haproxy") else {
        return;
    };
    let files = Files::new();
    let server = files.start("");
    // Many configurations pass on the header `Host`, with its port, as the server's name.
    let with_port = "alpn h2,http/1.1 sni str(localhost:2379) verify none";
    for options in ["alpn h2,http/1.1", "alpn h2", with_port] {
        let proxy = Proxy::start(&haproxy, &files, server.address, options);
        for path in ["/health", "/metrics", "/version", "/ui/", "/quoin/overview"] {
            let (status, text) = ask(proxy.address, "GET", path, "");
            assert_eq!(status, 200, "{options} {path}: {text}");
        }
        let create = r#"{"create_request":{"key":"aw=="}}"#;
        let mut watch = Stream::open(proxy.address, "/v3/watch", create);
        assert!(watch.head().starts_with("http/1.1 200"));
        assert!(watch.line().contains(r#""created":true"#));
        run(async {
            let (client, _) = connect(proxy.address).await;
            expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
        });
        assert!(watch.line().contains(r#""value":"dg==""#));
    }
}

#[test]
fn a_member_that_turns_grpc_away_still_serves_its_pages_over_http2() {
    let Some(haproxy) = program("haproxy") else {
        return;
    };
    let (files, mut cluster) = (Files::new(), Cluster::direct(2).started());
    (0..2).for_each(|at| cluster.kill(at));
    // Without the other member, it waits for a snapshot for ever.
    std::fs::remove_file(cluster.data_dir(0).join("member/tree")).expect("it has one");
    let (address, mut command) = (free_address(), cluster.command(0));
    command
        .current_dir(files.dir.path())
        .args(MUTUAL.split(' '));
    let server = Process::start(command.arg(format!("--listen-client-urls=https://{address}")));
    wait_for("the member listens", || TcpStream::connect(address));
    let proxy = Proxy::start(&haproxy, &files, address, "alpn h2,http/1.1");
    for (path, status) in [("/livez", 200), ("/metrics", 200), ("/readyz", 503)] {
        let (got, text) = ask(proxy.address, "GET", path, "");
        assert!(got == status && !text.contains("<html>"), "{path}: {text}");
    }
    run(async {
        let (client, _) = connect(proxy.address).await;
        let (response, mut stream) = raw::open(&client, request(PUT)).await;
        let _ = stream.send_data(put(b"k", b"v").into(), true);
        let _ = response.await;
    });
    server.wait_for_log("this member is behind the others");
}

/// With HTTP/2, a page that `--cors` allows can make a browser send a gRPC call.
#[test]
fn the_certificate_does_not_count_for_a_grpc_call_of_a_web_page() {
    let Some(haproxy) = program("haproxy") else {
        return;
    };
    let files = Files::new();
    let server = files.start("--cors=*");
    let proxy = Proxy::start(&haproxy, &files, server.address, "alpn h2,http/1.1");
    for (call, body) in [
        ("user/add", r#"{"name":"root","password":"p"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        let (status, text) = ask(proxy.address, "POST", &format!("/v3/auth/{call}"), body);
        assert_eq!(status, 200, "{text}");
    }
    run(async {
        let (client, _) = connect(proxy.address).await;
        expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
        let of_page = request(PUT).header("origin", "https://other");
        let refused = raw::ask(&client, of_page, put(b"k", b"v")).await;
        let text = "etcdserver: user name is empty";
        assert_eq!(grpc_status(&refused), (Some("3"), Some(text)));
    });
}
