//! Passwords and tokens appear in nothing that a server writes.

use crate::gateway::Gateway;
use crate::pki::Files;
use crate::raw;
use crate::server::ports::free_address;
use crate::server::{Server, command, open_tcp, read_all};
use quoin::wire::{Features, Login, client_preamble, encode_login, encode_negotiate};
use quoin_etcd::pb::put_bytes;
use quoin_testkit::{Process, wait_until};
use serde_json::json;
use std::fs;
use std::io::Write as _;
use std::net::Shutdown;
use std::path::Path;
use std::process::Command;

/// Every password begins with this. It is a number, so that it can also have the wrong type in JSON.
const MARK: &str = "80417395562";
/// A value that the search has to find.
const VALUE: &str = "a-value-that-is-stored";

/// Returns whether any file below `dir` contains one of these texts.
fn has_any(dir: &Path, texts: &[&str]) -> bool {
    let patterns = texts.iter().flat_map(|text| ["-e", text]);
    let grep = Command::new("grep")
        .env("LC_ALL", "C")
        .arg("-rFqz")
        .args(patterns)
        .arg(dir)
        .status();
    let code = grep.expect("grep is installed").code();
    assert!(matches!(code, Some(0 | 1)), "{code:?}");
    code == Some(0)
}

/// Logs in over gRPC and the native protocol, with right and wrong passwords and with damaged messages.
/// Returns the errors.
fn log_in_without_json(client: &Gateway, right: &str) -> String {
    let mut errors = String::new();
    for password in [right, &format!("{right}x"), &right.repeat(9)] {
        let mut message = Vec::new();
        put_bytes(&mut message, 1, b"root");
        put_bytes(&mut message, 2, password.as_bytes());
        raw::run(async {
            let (connection, _task) = raw::connect(client.address).await;
            for message in [&message[..], &message[..message.len() - 1]] {
                let framed = raw::framed(message);
                let request =
                    raw::request("/etcdserverpb.Auth/Authenticate").header("token", &client.token);
                errors += &raw::ask(&connection, request, framed)
                    .await
                    .message
                    .unwrap_or_default();
            }
        });
        let mut frames = client_preamble().to_vec();
        encode_negotiate(Features::LOGIN, 9, &mut frames);
        encode_login(Login::Token(client.token.as_bytes()), 1, &mut frames).expect("it is short");
        for id in [2, 3] {
            encode_login(
                Login::Password("root", password.as_bytes()),
                id,
                &mut frames,
            )
            .expect("it is short");
        }
        *frames.last_mut().expect("a frame") ^= 1;
        let mut stream = open_tcp(client.address);
        stream.write_all(&frames).expect("sent");
        stream.shutdown(Shutdown::Write).expect("a socket");
        let replies = String::from_utf8_lossy(&read_all(&mut stream)).into_owned();
        // The reply to the right password is no error, and contains a token.
        if password != right {
            assert!(replies.contains("invalid user ID or password"), "{replies}");
            errors += &replies;
        }
    }
    errors
}

#[test]
fn no_password_or_token_is_in_the_log_the_metrics_an_error_or_the_data() {
    for tokens in ["simple", "jwt,sign-method=HS256,priv-key=secret,ttl=1h"] {
        let files = Files::new();
        files.write("secret", format!("{MARK}-key"));
        // Every request counts as slow, and is logged.
        let server = Server::start_as(&mut files.command(&format!(
            "--listen-client-urls=http://127.0.0.1:0 --auth-token={tokens} --bcrypt-cost=4 \
             --log-outputs=stderr,log --log-level=debug --metrics=extensive --warning-apply-duration=1ns \
             --warning-unary-request-duration=1ns --discovery-password={MARK}"
        )));
        let (nobody, password) = (Gateway::new(server.address), format!("{MARK}-first"));
        server.client().put("key", VALUE).expect("a write");
        nobody.enable(&password);
        let root = nobody.log_in("root", &password);
        let log = || fs::read_to_string(files.path("log")).expect("a log");
        let mut written = log_in_without_json(&root, &password);
        // A worker logs only twenty slow requests a second.
        wait_until("a slow call with a token is logged", || {
            raw::run(async {
                let (connection, _task) = raw::connect(root.address).await;
                let request =
                    raw::request("/etcdserverpb.Auth/UserList").header("token", &root.token);
                raw::expect_ok(&raw::ask(&connection, request, vec![0; 5]).await);
            });
            log().contains("/etcdserverpb.Auth/UserList")
        });
        for call in ["authenticate", "user/add", "user/changepw"] {
            for value in [
                MARK.to_owned(),
                format!("[\"{MARK}\"]"),
                format!("\"{}\"", MARK.repeat(9)),
            ] {
                let body = format!(r#"{{"name":"root","password":{value}}}"#);
                let (status, error) = root.send(&format!("/v3/auth/{call}"), &body);
                assert_ne!(status, 200);
                written += &error;
            }
        }
        written += &root.send(&format!("/missing?token={}", root.token), "").1;
        root.auth(
            "user/changepw",
            json!({"name": "root", "password": format!("{MARK}-second")}),
        );
        assert_ne!(root.put(), 200);
        let again = nobody.log_in("root", &format!("{MARK}-second"));
        assert_eq!(again.put(), 200);
        written += &again.send("/metrics", "").1;
        assert_eq!(server.terminate().0.code(), Some(0));
        written += &log();
        let secrets = [MARK, &root.token, &again.token];
        for secret in secrets.into_iter().chain(["$2a$"]) {
            assert!(!written.contains(secret), "{secret}: {written}");
        }
        assert!(has_any(&files.path("data"), &[VALUE]));
        assert!(!has_any(&files.path("data"), &secrets));
    }
}

#[test]
fn a_member_logs_in_at_its_discovery_service_and_keeps_the_password_to_itself() {
    let service = crate::server::start_with(&["--bcrypt-cost=4"]);
    for token in ["open", "closed"] {
        let size = format!("/_etcd/registry/{token}/_config/size");
        service.client().put(&size, "1").expect("a write");
    }
    let files = Files::new();
    let member = |token: &str, password: &str| {
        let mut command = command(&files.path(token));
        command.arg(format!(
            "--initial-advertise-peer-urls=http://{}",
            free_address()
        ));
        command.arg(format!("--discovery-endpoints={}", service.address));
        command.args(["--discovery-token", token, "--discovery-user=root"]);
        command.env("ETCD_DISCOVERY_PASSWORD", password);
        command
    };
    Server::start_as(&mut member("open", MARK)).kill();
    Gateway::new(service.address).enable(MARK);
    let mut refused = Process::start(&mut member("closed", &format!("{MARK}x")));
    refused.wait_for_log("invalid user ID or password");
    refused.kill();
    let started = Server::start_as(&mut member("closed", MARK));
    assert!(!(refused.log() + &started.log()).contains(MARK));
}
