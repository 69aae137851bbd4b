//! Tests a server with TLS behind HAProxy.

use super::http1::{Stream, ask};
use super::raw::{self, PUT, call, connect, expect_ok, grpc_status, put, request, run};
use crate::pki::{Files, MUTUAL};
use crate::programs::program;
use crate::server::ports::free_address;
use crate::server::{Server, command};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

/// A process that ends with the test.
struct Process(Child);

/// Waits until `is_done` returns true.
#[track_caller]
fn wait_until(mut is_done: impl FnMut() -> bool) {
    assert!((0..6000).any(|_| {
        std::thread::sleep(Duration::from_millis(20));
        is_done()
    }));
}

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
        let child = command.args(["-db", "-f", "haproxy.cfg"]).spawn();
        let _process = Process(child.expect("it starts"));
        wait_until(|| TcpStream::connect(address).is_ok());
        Proxy { _process, address }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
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
    let (files, peers) = (Files::new(), [free_address(), free_address()]);
    let member = |at: usize| {
        let ([first, second], own) = (peers, peers[at]);
        let flags = format!(
            "{MUTUAL} --listen-client-urls=https://127.0.0.1:0 --name=m{at} \
             --listen-peer-urls=http://{own} --initial-advertise-peer-urls=http://{own} \
             --initial-cluster=m0=http://{first},m1=http://{second}"
        );
        let mut command = command(&files.path(&format!("m{at}")));
        command.current_dir(files.dir.path());
        command.args(flags.split_whitespace());
        command
    };
    let start = |at| Server::start_as(&mut member(at));
    std::thread::scope(|scope| {
        let other = scope.spawn(|| start(1));
        (start(0), other.join().expect("it serves"))
    });
    // Without the other member, it waits for a snapshot for ever.
    std::fs::remove_file(files.path("m0/member/tree")).expect("it has one");
    let (address, mut command) = (free_address(), member(0));
    command.arg(format!("--listen-client-urls=https://{address}"));
    let _server = Process(command.arg("--log-outputs=log").spawn().expect("it starts"));
    wait_until(|| TcpStream::connect(address).is_ok());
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
    let log = || std::fs::read_to_string(files.path("log")).unwrap_or_default();
    wait_until(|| log().contains("this member is behind the others"));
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
