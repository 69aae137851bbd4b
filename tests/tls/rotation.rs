//! Certificates that change while the server runs.

use crate::client::Client;
use crate::pki::{Authority, Files};
use quoin_testkit::wait_until;
use rcgen::date_time_ymd;
use std::fs;
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::symlink;
use std::time::{Duration, SystemTime};

#[test]
fn the_ca_is_replaced_and_only_its_remaining_clients_are_dropped() {
    let (files, new) = (Files::new(), Authority::new("new"));
    let server = files.start("");
    let both = format!("{}{}", files.authority.pem, new.pem);
    let old_client = Client::new(&both, Some(&files.authority.issue("old")));
    let new_client = Client::new(&both, Some(&new.issue("new")));
    let mut old = old_client.native(server.address);
    old.put(b"k", b"v").expect("a write");
    assert!(new_client.get(server.address, "/health").is_err());

    files.write("ca", &both);
    server.wait_for_log("this closes 0 open connections");
    let mut kept = new_client.native(server.address);
    kept.put(b"k", b"v").expect("a write");
    files.write_identity("", &new.issue("renewed"));
    server.wait_for_log("this closes 0 open connections");
    old.put(b"k", b"v").expect("a write");
    let metrics = Client::new(&new.pem, Some(&new.issue("a"))).get(server.address, "/metrics");
    let series = r#"quoin_certificate_expiry_timestamp_seconds{file="cert",name="renewed","#;
    assert!(metrics.expect("the new certificate").contains(series));

    files.write("ca", &new.pem);
    server.wait_for_log("this closes 1 open connections");
    // The connection ends although its client sends nothing.
    let ended = old.stream.read(&mut [0]).expect_err("no notice is sent");
    assert_eq!(ended.kind(), ErrorKind::UnexpectedEof);
    assert!(old_client.get(server.address, "/health").is_err());
    kept.put(b"k", b"v").expect("a write");
}

#[test]
fn a_ca_counts_only_while_it_is_valid() {
    let files = Files::new();
    let (authority, client) = (&files.authority, Client::of(&files));
    let early = authority.reissue(|it| it.not_before = date_time_ymd(2999, 1, 1));
    files.write("ca", &early);
    let server = files.start("");
    let metrics = || client.get(server.address, "/metrics");
    assert!(metrics().is_err());
    server.wait_for_log("is not valid yet");

    // The server has read this CA before it expires, unless the machine is very slow.
    let end = SystemTime::now() + Duration::from_secs(3);
    let expiring = authority.reissue(|it| it.not_after = end.into());
    files.write("ca", &expiring);
    server.wait_for_log("reloaded the certificates");
    wait_until("the CA has expired", || {
        SystemTime::now() > end + Duration::from_secs(1)
    });
    assert!(metrics().is_err());
    let line = server.wait_for_log("expired on");
    assert!(line.contains("authority") && line.contains("renew this CA"));

    let renewed = authority.reissue(|it| it.serial_number = Some(7.into()));
    files.write("ca", format!("{expiring}{renewed}"));
    server.wait_for_log("reloaded the certificates");
    let metrics = metrics().expect("the renewed CA counts");
    let series = r#"quoin_certificate_expiry_timestamp_seconds{file="ca",name="authority","#;
    assert_eq!(metrics.matches(series).count(), 2);
}

#[test]
fn a_revocation_ends_the_connection_and_the_session_cannot_be_resumed() {
    let files = Files::new();
    let server = files.start("");
    let client = |serial| {
        Client::new(
            &files.authority.pem,
            Some(&files.authority.issue_numbered(serial)),
        )
    };
    // A client offers the sessions of its earlier connections.
    let (revoked, other) = (client(200), client(201));
    let mut connections = [&revoked, &other].map(|client| client.native(server.address));
    for connection in &mut connections {
        connection.put(b"k", b"v").expect("a write");
    }
    files.write("crl", files.authority.revoke(&[200]).der());
    server.wait_for_log("this closes 1 open connections");
    assert!(connections[0].put(b"k", b"v").is_err());
    let refusal = revoked
        .get(server.address, "/health")
        .expect_err("it is revoked");
    assert!(
        refusal.to_string().contains("CertificateRevoked"),
        "{refusal}"
    );
    connections[1].put(b"k", b"v").expect("a write");
}

#[test]
fn unusable_files_keep_the_previous_certificates() {
    let files = Files::new();
    let server = files.start("");
    let client = Client::of(&files);
    let next = files.authority.issue("next");
    for (cert, why) in [
        (&next.cert[..100], "cert is incomplete"),
        ("", "cert contains no certificate"),
        (&next.cert, "does not belong"),
    ] {
        files.write("cert", cert);
        assert!(
            server
                .wait_for_log(why)
                .contains("keeps its previous certificates")
        );
        let metrics = client.get(server.address, "/metrics").expect("a page");
        assert!(metrics.contains(r#"name="server""#));
    }
    files.write("key", &next.key);
    server.wait_for_log("reloaded the certificates for clients");
    assert!(
        client
            .get(server.address, "/metrics")
            .expect("a page")
            .contains(r#"name="next""#)
    );
}

/// Kubernetes writes a secret to a new directory, and then replaces the link to the directory.
#[test]
fn a_replaced_symbolic_link_is_noticed() {
    let files = Files::new();
    for name in ["first", "second"] {
        fs::create_dir(files.path(name)).expect("created");
        files.write_identity(&format!("{name}/"), &files.authority.issue(name));
    }
    symlink("first", files.path("current")).expect("linked");
    let server = files.start("--cert-file=current/cert --key-file=current/key");
    symlink("second", files.path("next")).expect("linked");
    fs::rename(files.path("next"), files.path("current")).expect("replaced");
    server.wait_for_log("reloaded the certificates for clients");
    let client = Client::of(&files);
    assert!(
        client
            .get(server.address, "/metrics")
            .expect("a page")
            .contains(r#"name="second""#)
    );
}
