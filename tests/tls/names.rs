//! The common name of a client's certificate as its user.

use crate::client::Client;
use crate::gateway::{Gateway, PUT, exchange};
use crate::pki::{Files, MUTUAL};
use crate::programs::program;
use crate::server::Server;
use crate::server::ports::free_address;
use quoin::api::{PutRequest, Request};
use rustls::HandshakeKind;
use rustls::version::{TLS12, TLS13};
use serde_json::json;

/// Starts a server on which the user `app` may write the key `k`. Also returns a client at another
/// address, without TLS.
fn start(files: &Files, flags: &str) -> (Server, Gateway) {
    let plain = Gateway::new(free_address());
    let urls = format!("https://127.0.0.1:0,http://{}", plain.address);
    let server = Server::start_as(&mut files.command(&format!(
        "{flags} --bcrypt-cost=4 --listen-client-urls={urls}"
    )));
    plain.auth(
        "user/add",
        json!({"name": "app", "options": {"no_password": true}}),
    );
    plain.auth("role/add", json!({"name": "writer"}));
    plain.auth(
        "role/grant",
        json!({"name": "writer", "perm": {"permType": "WRITE", "key": "aw=="}}),
    );
    plain.auth("user/grant", json!({"user": "app", "role": "writer"}));
    plain.enable("password");
    (server, plain)
}

#[test]
fn the_common_name_is_the_user_in_every_protocol() {
    let files = Files::new();
    let (server, _) = start(&files, MUTUAL);
    let etcdctl = program("etcdctl");
    for (name, refusal) in [
        ("app", None),
        ("root", None),
        ("App", Some("permission denied")),
        ("", Some("user name is empty")),
    ] {
        let check = |is_written: bool, said: String| {
            assert_eq!(is_written, refusal.is_none(), "'{name}': {said}");
            assert!(
                said.contains(refusal.unwrap_or_default()),
                "'{name}': {said}"
            );
        };
        let identity = files.authority.issue(name);
        let client = Client::new(&files.authority.pem, Some(&identity));
        let (status, body) = exchange(client.connect(server.address), "/v3/kv/put", "", PUT);
        check(status == 200, body);
        let mut native = client.native(server.address);
        native
            .send(&Request::Put(PutRequest::new(b"k", b"v")))
            .expect("sent");
        let reply = native
            .receive(|reply| format!("{:?}", reply.body))
            .expect("a reply");
        check(reply.starts_with("Put"), reply);
        if let Some(etcdctl) = &etcdctl {
            files.write_identity("client-", &identity);
            let mut command =
                crate::etcdctl(etcdctl, &files, &format!("https://{}", server.address));
            let output = command.args(["put", "k", "v"]).output().expect("it starts");
            check(
                output.status.success(),
                String::from_utf8_lossy(&output.stderr).into_owned(),
            );
        }
    }
}

#[test]
fn a_token_or_a_foreign_origin_overrides_the_name_and_every_connection_has_it() {
    let files = Files::new();
    let (server, plain) = start(&files, &format!("{MUTUAL} --cors=https://site"));
    let dashboard = format!("the dashboard is at https://{}/ui", server.address);
    assert!(server.start_log.concat().contains(&dashboard));
    let (identity, root) = (
        files.authority.issue("app"),
        plain.log_in("root", "password"),
    );
    assert_eq!(plain.put(), 400);
    for version in [&TLS12, &TLS13] {
        // The client offers the sessions of its earlier connections.
        let client = Client::with_versions(&files.authority.pem, Some(&identity), &[version]);
        for (path, headers, status) in [
            ("/v3/kv/put", "", 200),
            ("/v3/kv/put", "", 200),
            ("/v3/kv/range", "", 403),
            (
                "/v3/kv/range",
                &format!("Authorization: Bearer {}\r\n", root.token),
                200,
            ),
            ("/v3/kv/put", "Authorization: wrong\r\n", 401),
            ("/v3/kv/put", "Origin: https://site\r\n", 400),
            ("/v3/kv/put", "Origin: https://unlisted\r\n", 403),
            ("/v3/kv/put", "Origin: http://localhost\r\n", 403),
            ("/v3/kv/put", "Origin: https://localhost\r\n", 200),
            ("/v3/kv/range", "Origin: https://localhost\r\n", 403),
            (
                "/v3/kv/put",
                "Origin: https://proxy\r\nSec-Fetch-Site: same-origin\r\n",
                200,
            ),
        ] {
            let mut stream = client.connect(server.address);
            assert_eq!(
                exchange(&mut stream, path, headers, PUT).0,
                status,
                "{path} {headers}"
            );
            assert_ne!(stream.conn.handshake_kind(), Some(HandshakeKind::Resumed));
        }
        let overview = client.get(server.address, "/quoin/overview");
        assert!(overview.expect("a page").contains(r#""user":"app""#));
    }
}

#[test]
fn without_the_flag_a_required_certificate_names_nobody() {
    let files = Files::new();
    let (server, _) = start(&files, &format!("{MUTUAL} --client-cert-auth=false"));
    let client = Client::new(&files.authority.pem, Some(&files.authority.issue("root")));
    let (_, body) = exchange(client.connect(server.address), "/v3/kv/put", "", PUT);
    assert!(body.contains("user name is empty"), "{body}");
}
