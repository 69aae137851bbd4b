//! quoin's own Rust clients over TLS.

use crate::pki::{Authority, Files, Identity};
use crate::server::{Server, runtime, start};
use quoin::api::{PutRequest, Request, WatchCreate};
use quoin::client::recipes::{BlockingRecipes, Lock};
use quoin::client::{
    BlockingClient, Client, ClientError, ClientOptions, Security, TlsOptions, WatchMessage,
};
use quoin_testkit::{PATIENCE, wait_until};
use rcgen::date_time_ymd;
use std::time::Duration;

fn trusting(files: &Files) -> TlsOptions {
    TlsOptions::default().ca_file(files.path("ca"))
}

pub fn as_owner_of(files: &Files, identity: &Identity) -> TlsOptions {
    trusting(files).identity_pem(&*identity.cert, &*identity.key)
}

pub fn secured(options: TlsOptions) -> Security {
    Security::default().with_tls(options).expect("usable files")
}

fn security(files: &Files) -> Security {
    secured(as_owner_of(files, &files.authority.issue("client")))
}

pub fn blocking(endpoint: impl ToString, security: &Security) -> BlockingClient {
    BlockingClient::with_security([endpoint.to_string()], ClientOptions::default(), security)
        .with_deadline(PATIENCE)
}

fn watch_all() -> WatchCreate<'static> {
    WatchCreate {
        key: &[0],
        range_end: &[0],
        start_revision: 1,
        ..WatchCreate::default()
    }
}

/// Values from a few bytes to many records.
fn values() -> impl Iterator<Item = Vec<u8>> {
    (0..60_usize).map(|at| {
        (0..1_usize << (at % 21))
            .map(|byte| (byte + at) as u8)
            .collect()
    })
}

fn values_of(message: WatchMessage) -> Vec<Vec<u8>> {
    match message {
        WatchMessage::Events { events, .. } => {
            events.iter().map(|it| it.kv.value.to_vec()).collect()
        }
        _ => Vec::new(),
    }
}

#[test]
fn the_blocking_client_writes_and_reads_at_the_same_time() {
    let files = Files::new();
    let server = files.start("");
    let client = blocking(server.address, &security(&files));
    // Each response has the previous value, so both directions carry more than their sockets hold.
    let put = |value: Vec<u8>| {
        let put = PutRequest {
            prev_kv: true,
            ..PutRequest::new(b"key", &value)
        };
        client.submit(&Request::Put(put)).expect("submitted")
    };
    for pending in values().map(put).collect::<Vec<_>>() {
        pending.wait().expect("a write");
    }
    let (mut stream, mut seen) = (client.watch_stream(), Vec::new());
    stream.watch(&watch_all());
    while seen.len() < values().count() {
        seen.extend(values_of(
            stream.next(PATIENCE).expect("open").expect("in time"),
        ));
    }
    assert!(seen.into_iter().eq(values()));
}

#[test]
fn the_asynchronous_client_and_the_recipes_work_over_tcp_and_a_unix_socket() {
    let files = Files::new();
    let socket = format!("unixs://{}", files.path("socket").display());
    let server = files.start(&format!(
        "--listen-client-urls=https://127.0.0.1:0,{socket}"
    ));
    let (options, security) = (ClientOptions::default, &security(&files));
    runtime().block_on(async {
        let client = Client::with_security([&socket], options(), security);
        let other = Client::with_security([server.address.to_string()], options(), security);
        let (mut stream, mut seen) = (other.watch_stream(), Vec::new());
        stream.watch(&watch_all());
        for value in values() {
            other.put("key", &value).await.expect("a write");
            let read = client.get("key").await.expect("a read").body;
            assert!(read.is_some_and(|pair| pair.value == value));
        }
        while seen.len() < values().count() {
            let message = tokio::time::timeout(quoin_testkit::PATIENCE, stream.next()).await;
            seen.extend(values_of(message.expect("an event").expect("open")));
        }
        assert!(seen.into_iter().eq(values()));
    });
    let recipes = BlockingRecipes::with_security([&socket], options(), security).expect("started");
    let lock = Lock::new(recipes.client(), "lock", 10);
    let guard = recipes.wait(lock.acquire()).expect("locked");
    recipes.wait(guard.release()).expect("released");
    blocking(&socket, security).ping().expect("an answer");
}

/// Returns the error of both clients, which must be the same refusal.
#[track_caller]
fn refusal(endpoint: String, options: TlsOptions) -> String {
    let security = &secured(options);
    let error = blocking(&endpoint, security)
        .put("k", "v")
        .expect_err("refused");
    assert!(error.is_tls_refusal(), "{error}");
    assert!(matches!(error, ClientError::NotSent { .. }), "{error}");
    let client = Client::with_security([endpoint], ClientOptions::default(), security);
    let other = runtime()
        .block_on(client.put("k", "v"))
        .expect_err("refused");
    assert_eq!(other.to_string(), error.to_string());
    error.to_string()
}

#[test]
fn a_refusal_says_at_once_what_to_change() {
    let files = Files::new();
    let server = files.start("");
    let (own, other) = (&files.authority, Authority::new("other"));
    let expired = own.issue_with("old", &[], |it| it.not_after = date_time_ymd(2001, 1, 1));
    let expired_ca = own.reissue(|it| it.not_after = date_time_ymd(2020, 1, 1));
    let valid = || as_owner_of(&files, &own.issue("client"));
    for (options, expected) in [
        (trusting(&files), "asks for a client certificate"),
        (as_owner_of(&files, &expired), "it has expired"),
        (
            as_owner_of(&files, &own.issue_numbered(13)),
            "it is revoked",
        ),
        (
            as_owner_of(&files, &other.issue("x")),
            "not signed by a CA in the server's",
        ),
        (valid().ca_pem(&*other.pem), "add the server's CA"),
        (valid().ca_pem(&*expired_ca), "renew this CA"),
        (
            valid().server_name("elsewhere"),
            "does not name the host 'elsewhere'",
        ),
        (
            TlsOptions::default(),
            "not signed by a CA that this system trusts",
        ),
    ] {
        let said = refusal(server.address.to_string(), options);
        assert!(said.contains(expected), "{said}");
    }
    let careless = valid().ca_pem(&*other.pem).insecure_skip_verify();
    blocking(server.address, &secured(careless))
        .ping()
        .expect("an answer");
}

#[test]
fn only_one_end_with_tls_is_named_as_the_cause() {
    let files = Files::new();
    let (secure, plain) = (files.start(""), start());
    for client in [
        blocking(plain.address, &security(&files)),
        blocking(secure.address, &Security::default()),
    ] {
        // A client tries until its deadline, and then reports the last cause, if it has seen one.
        let client = client.with_deadline(Duration::from_millis(200));
        wait_until("the error names the scheme", || {
            let said = client.ping().expect_err("refused").to_string();
            said.contains("https://")
        });
    }
    let explicit = format!("http://{}", plain.address);
    blocking(explicit, &security(&files))
        .ping()
        .expect("the scheme counts");
}

#[test]
fn a_client_takes_new_files_for_its_next_connection_and_keeps_the_old_ones_meanwhile() {
    let files = Files::new();
    let server: Server = files.start("");
    files.write_identity("client-", &files.authority.issue_numbered(13));
    let paths = ["client-cert", "client-key"].map(|name| files.path(name));
    files.write("client-ca", Authority::new("other").pem);
    let options = TlsOptions::default().ca_file(files.path("client-ca"));
    let security = secured(options.identity_files(&paths[0], &paths[1]));
    let connect = || blocking(server.address, &security).ping();
    let said = connect().expect_err("another CA").to_string();
    assert!(said.contains("add the server's CA"), "{said}");
    files.write("client-ca", &files.authority.pem);
    let said = connect().expect_err("revoked").to_string();
    assert!(said.contains("it is revoked"), "{said}");
    files.write_identity("client-", &files.authority.issue("client"));
    connect().expect("the new certificate");
    files.write("client-key", files.authority.issue("client").key);
    connect().expect("the previous pair");
    let mismatched = trusting(&files).identity_files(&paths[0], &paths[1]);
    let said = Security::default()
        .with_tls(mismatched)
        .expect_err("no pair");
    assert!(
        said.to_string().contains("client-key does not belong"),
        "{said}"
    );
}
