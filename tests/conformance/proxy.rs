//! Tests a server with TLS behind HAProxy, nginx and Traefik.

use super::http1::{Stream, ask};
use super::raw::{self, PUT, call, connect, expect_ok, grpc_status, put, request, run};
use crate::pki::{Files, MUTUAL};
use crate::programs::program;
use crate::server::ports::free_address;
use crate::storm;
use crate::watch_streams::{WIDE_OPEN, WatchCall, watch_all};
use quoin_testkit::{Cluster, Process, wait_for, wait_until};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

/// A proxy that accepts HTTP without TLS, and presents the certificate of `root`.
struct Proxy {
    _process: Process,
    address: SocketAddr,
}

impl Proxy {
    /// Starts HAProxy, for both versions of HTTP. `options` are those of the line `server`.
    fn haproxy(program: &Path, files: &Files, backend: SocketAddr, options: &str) -> Proxy {
        Proxy::start(program, files, &["-db", "-f", "proxy.conf"], |address| {
            format!(
                "global\n nbthread 1\n maxconn 100\n\
                 listen quoin\n mode http\n bind {address}\n\
                 timeout connect 5m\n timeout client 5m\n timeout server 5m\n\
                 server a {backend} ssl ca-file ca crt proxy.pem verifyhost localhost {options}\n"
            )
        })
    }

    /// Starts nginx, for gRPC. It gives each call a connection to the server, and uses that again for later calls.
    fn nginx(program: &Path, files: &Files, backend: SocketAddr) -> Proxy {
        let arguments = ["-p", ".", "-e", "stderr", "-c", "proxy.conf"];
        // nginx creates these directories at its start, by default where only root may.
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|module| format!("{module}_temp_path {module};"))
            .concat();
        Proxy::start(program, files, &arguments, |address| {
            format!(
                "daemon off; master_process off; pid pid; events {{ worker_connections 500; }}
                 http {{
                     {temporary} access_log off; client_max_body_size 0;
                     upstream quoin {{ server {backend}; keepalive 100; }}
                     server {{
                         listen {address} http2; keepalive_requests 100000;
                         grpc_ssl_certificate proxy.pem; grpc_ssl_certificate_key proxy.pem;
                         grpc_next_upstream off; grpc_read_timeout 5m;
                         location / {{ grpc_pass grpcs://quoin; }}
                     }}
                 }}"
            )
        })
    }

    /// Starts Traefik, which puts the calls of all its clients on one connection to the server.
    fn traefik(program: &Path, files: &Files, backend: SocketAddr) -> Proxy {
        let routes = format!(
            "[http]
             routers.quoin = {{ rule = 'PathPrefix(`/`)', service = 'quoin' }}
             services.quoin.loadBalancer = {{ servers = [{{ url = 'https://{backend}' }}], serversTransport = 'tls' }}
             [http.serversTransports.tls]
             serverName = 'localhost'
             rootCAs = ['ca']
             certificates = [{{ certFile = 'proxy.pem', keyFile = 'proxy.pem' }}]"
        );
        files.write("routes.toml", routes);
        // Traefik knows the format of a file by its name.
        std::os::unix::fs::symlink("proxy.conf", files.path("proxy.toml")).expect("it is new");
        let proxy = Proxy::start(program, files, &["--configfile=proxy.toml"], |address| {
            format!(
                "global = {{ checkNewVersion = false, sendAnonymousUsage = false }}
                 providers.file.filename = 'routes.toml'
                 entryPoints.quoin = {{ address = '{address}', transport.respondingTimeouts.readTimeout = 0 }}"
            )
        });
        wait_until("the proxy has its routes", || {
            ask(proxy.address, "GET", "/version", "").0 == 200
        });
        proxy
    }

    /// `settings` returns the file `proxy.conf` for the address at which the proxy is to listen.
    fn start(
        program: &Path,
        files: &Files,
        arguments: &[&str],
        settings: impl FnOnce(SocketAddr) -> String,
    ) -> Proxy {
        let address = free_address();
        let identity = files.authority.issue("root");
        files.write("proxy.pem", identity.cert + &identity.key);
        files.write("proxy.conf", settings(address));
        let mut command = Command::new(program);
        let _process = Process::start(command.current_dir(files.dir.path()).args(arguments));
        wait_for("the proxy listens", || TcpStream::connect(address));
        Proxy { _process, address }
    }

    /// Makes calls with small responses through the proxy, many at a time, beside these `bursts`.
    fn carry_a_storm(&self, bursts: &[&str]) {
        let kinds = "get put medium-put huge-put lease lock watch renew-once members";
        let small = kinds.split(' ').map(|kind| format!("start 0 {kind} 6 8 0"));
        let further = bursts.iter().map(|burst| format!("start 0 {burst}"));
        storm::run_at(self.address, &Vec::from_iter(small.chain(further)));
    }
}

/// HAProxy 2.6 truncates large responses, and hangs after cancelled uploads, with etcd too. So this storm has neither.
#[test]
fn haproxy_carries_more_uploads_than_the_server_admits_at_a_time() {
    if let Some(haproxy) = program("haproxy") {
        let files = Files::new();
        let server = files.start("");
        // A stream that is not admitted blocks HAProxy's connection to the client, and so the admitted streams, too.
        Proxy::haproxy(&haproxy, &files, server.address, "alpn h2")
            .carry_a_storm(&["huge-put 40 1 0"]);
    }
}

#[test]
fn nginx_carries_every_kind_of_call() {
    if let Some(nginx) = program("nginx") {
        let files = Files::new();
        let server = files.start("");
        let large = ["large-get 6 8 0", "large-put 6 8 0", "list 6 8 0"];
        let cancelled = ["huge-put 6 8 5", "list 6 8 5"];
        Proxy::nginx(&nginx, &files, server.address)
            .carry_a_storm(&[&large[..], &cancelled].concat());
    }
}

#[test]
fn traefik_carries_every_kind_of_call_and_more_watches_than_one_connection_may_have() {
    if let Some(traefik) = program("traefik") {
        let files = Files::new();
        let server = files.start("--max-concurrent-streams=100");
        let proxy = Proxy::traefik(&traefik, &files, server.address);
        storm::run_at(proxy.address, &["run 0 hold-watch 150 1 0"]);
        proxy.carry_a_storm(&["huge-put 40 1 0", "list 6 8 0", "huge-put 6 8 5"]);
    }
}

#[test]
fn a_frozen_client_of_traefik_holds_up_no_other() {
    let Some(traefik) = program("traefik") else {
        return;
    };
    let _turn = crate::abuse::take_turn();
    let files = Files::new();
    let server = files.start("");
    let proxy = Proxy::traefik(&traefik, &files, server.address);
    run(async {
        let (frozen, _) = raw::connect_with(proxy.address, WIDE_OPEN).await;
        let mut unread = Vec::new();
        for _ in 0..100 {
            unread.push(WatchCall::open(&frozen, watch_all(0)).await);
        }
        let (other, _) = raw::connect_with(proxy.address, WIDE_OPEN).await;
        let mut watch = WatchCall::open(&other, watch_all(0)).await;
        for key in 0..8 {
            expect_ok(&call(&other, PUT, put(&[b'k', key], &vec![key; 1_000_000])).await);
            let revision = u64::from(key) + 2;
            assert_eq!(watch.read_events_until(revision).await, [revision]);
        }
        let all = raw::framed(&[raw::field(1, b"k"), raw::field(2, b"l")].concat());
        assert!(expect_ok(&call(&other, raw::RANGE, all).await).len() > 8_000_000);
    });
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
        let proxy = Proxy::haproxy(&haproxy, &files, server.address, options);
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
    let proxy = Proxy::haproxy(&haproxy, &files, address, "alpn h2,http/1.1");
    for (path, status) in [("/livez", 200), ("/metrics", 200), ("/readyz", 503)] {
        let (got, text) = ask(proxy.address, "GET", path, "");
        assert!(got == status && !text.contains("<html>"), "{path}: {text}");
    }
    run(async {
        let (client, _) = connect(proxy.address).await;
        let mut write = raw::open(&client, request(PUT)).await;
        let _ = write.send_last(put(b"k", b"v"));
        let _ = write.head().await;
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
    let proxy = Proxy::haproxy(&haproxy, &files, server.address, "alpn h2,http/1.1");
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
