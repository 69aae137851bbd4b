//! Tests everything that the client port serves, over a Unix socket.

use crate::programs::program;
use crate::raw::{self, PUT, RANGE, Windows, call, expect_ok, get, put, run};
use crate::server::{Server, command, refused};
use quoin_testkit::PATIENCE;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Command;

#[test]
fn clients_may_come_through_a_unix_socket() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let place = dir.path().join("client.sock");
    let url = format!("unix://{}", place.display());
    let urls = format!("http://127.0.0.1:0,{url}");
    let flags = ["--listen-client-urls", &urls];
    let server = Server::start_with(&dir.path().join("data"), &flags);

    let open = || {
        let stream = UnixStream::connect(&place).expect("it serves");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        stream
    };
    let assert_healthy = || {
        let mut http = open();
        let health = b"GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        http.write_all(health).expect("it is read");
        let mut response = String::new();
        http.read_to_string(&mut response).expect("it is answered");
        assert!(response.contains(r#"{"health":"true""#), "{response}");
    };
    assert_healthy();

    let mut native = open();
    let preamble = quoin::wire::client_preamble();
    native.write_all(&preamble).expect("it is read");
    let mut hello = [0; quoin::wire::SERVER_PREAMBLE_BYTES];
    native.read_exact(&mut hello).expect("it is greeted");

    run(async {
        let stream = tokio::net::UnixStream::connect(&place).await;
        let stream = stream.expect("it serves");
        let handshake = raw::handshake(stream, Windows::DEFAULT).await;
        let (client, _) = handshake.expect("it speaks HTTP/2");
        expect_ok(&call(&client, PUT, put(b"unix", &vec![b'v'; 500_000])).await);
        let read = call(&client, RANGE, get(b"unix")).await;
        assert!(read.bytes.len() > 500_000, "{}", read.bytes.len());
        // Both addresses belong to the same server.
        let (other, _) = raw::connect(server.address).await;
        let read = call(&other, RANGE, get(b"unix")).await;
        assert!(read.bytes.len() > 500_000, "{}", read.bytes.len());
    });

    if let Some(etcdctl) = program("etcdctl") {
        for (args, said) in [
            (&["put", "ctl", "1"][..], "OK\n"),
            (&["get", "ctl"], "ctl\n1\n"),
        ] {
            let mut command = Command::new(&etcdctl);
            let output = command.args(["--endpoints", &url]).args(args).output();
            let output = output.expect("it starts");
            assert_eq!(String::from_utf8_lossy(&output.stdout), said, "{output:?}");
        }
    }

    // A second server cannot take the socket from a running one, but may replace the one that a
    // dead server left.
    let mut second = command(&dir.path().join("other"));
    let (code, said) = refused(second.args(flags));
    assert_eq!(code, Some(3), "{said}");
    assert!(said.contains(&url), "{said}");
    server.kill();
    let again = Server::start_with(&dir.path().join("data"), &flags);
    assert_healthy();
    again.kill();

    // A file that is not a socket is not replaced.
    let file = dir.path().join("file");
    std::fs::write(&file, "mine").expect("a file");
    let mut other = command(&dir.path().join("other"));
    let url = format!("unix://{}", file.display());
    let (code, _) = refused(other.args(["--listen-client-urls", &url]));
    assert_eq!(code, Some(3));
    assert_eq!(std::fs::read(&file).expect("it is there"), b"mine");
}

#[test]
fn a_client_over_tcp_that_has_gone_is_not_logged_as_one_on_a_unix_socket() {
    let server = crate::start();
    let send_noise = || {
        let mut stream = crate::server::open_tcp(server.address);
        stream.write_all(&[0xff; 100]).expect("it is buffered");
        stream
    };
    server.freeze();
    for _ in 0..5 {
        let stream = send_noise();
        let resets = socket2::SockRef::from(&stream).set_linger(Some(std::time::Duration::ZERO));
        resets.expect("a socket");
    }
    let last = send_noise();
    server.resume();
    server.wait_for_log(&format!(
        "{} was refused",
        last.local_addr().expect("a socket")
    ));
    assert!(!server.log().contains("Unix"));
}
