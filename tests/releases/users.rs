//! Users in stores and backups: the data of a release gets them, and they stay until an operator says
//! otherwise.

use crate::contents::{LARGE_REQUESTS, describe};
use crate::fixtures::Fixtures;
use crate::programs::succeed;
use crate::server::Server;
use crate::stores::{disarm, quoinctl};
use crate::two_users::{CHEAP_HASHES, assert_checked, backup, call, enable, log_in, read};
use quoin::client::{BlockingClient, ClientOptions, Security};
use quoin_testkit::PATIENCE;
use serde_json::json;
use std::fs;
use std::path::Path;

fn serve(dir: &Path, name: &str) -> Server {
    Server::start_with(&dir.join(name), &[LARGE_REQUESTS, CHEAP_HASHES])
}

/// Runs quoinctl in `dir`; returns its output.
fn run(dir: &Path, line: &str) -> String {
    succeed(quoinctl(dir).args(line.split(' ')))
}

/// Gives users to the store of a release, and takes it through a kill, a stop, a backup and a restore.
pub fn check(fixtures: &Fixtures) {
    let dir = fixtures.unpack("stopped");
    let (dir, mut expected) = (dir.path(), fixtures.read("stopped.txt"));
    let server = serve(dir, "data");
    disarm(&server.client().with_deadline(PATIENCE));
    expected.retain(|line| !line.starts_with("alarm "));
    enable(server.address);
    let token = log_in(server.address, "app");
    server.kill();

    let server = serve(dir, "data");
    assert_checked(server.address, &token);
    server.stop();
    run(dir, "data check data");
    let shown = run(dir, "data meta data");
    assert!(
        shown.contains("authentication enabled, revision 7\n"),
        "{shown}"
    );

    let server = serve(dir, "data");
    assert_checked(server.address, &token);
    let file = backup(server.address, &log_in(server.address, "root"));
    fs::write(dir.join("backup.db"), file).expect("a new file");
    for line in ["snapshot status backup.db", "snapshot check backup.db"] {
        let shown = run(dir, line);
        assert!(
            shown.contains("enabled, revision 7, 3 users and roles\n"),
            "{shown}"
        );
    }
    let shown = run(
        dir,
        "snapshot restore backup.db --data-dir restored --keep-history",
    );
    assert!(shown.contains("authentication is enabled"), "{shown}");

    let server = serve(dir, "restored");
    assert_checked(server.address, &log_in(server.address, "app"));
    let with_old_token = read(server.address, &token, "config");
    assert_eq!(
        with_old_token.unwrap_err(),
        "etcdserver: invalid auth token"
    );
    let root = log_in(server.address, "root");
    call(server.address, &root, "auth/disable", &json!({})).expect("root may");
    assert_eq!(describe(&server.client()), expected);
}

#[test]
fn the_files_let_an_operator_replace_the_lost_password_of_root() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    let server = serve(dir, "data");
    enable(server.address);
    let root = log_in(server.address, "root");
    let change = |password| json!({"name": "root", "password": password});
    call(server.address, &root, "auth/user/changepw", &change("lost")).expect("root may");
    // A checkpoint follows each change of users at once, but not the write below.
    server.stop();
    let server = serve(dir, "data");
    let root = Security::default().with_user("root", "lost");
    let addresses = [server.address.to_string()];
    let client = BlockingClient::with_security(addresses, ClientOptions::default(), &root);
    client.put("config", "value").expect("a write");
    server.kill();
    let save = "data save data backup.db";
    assert_eq!(run(dir, save), "saved revision 2 to backup.db\n");
    assert!(run(dir, "snapshot check backup.db").ends_with("its SHA-256 matches\n"));
    let restore = "snapshot restore backup.db --data-dir open --disable-auth";
    let restored = quoinctl(dir)
        .args(restore.split(' '))
        .output()
        .expect("it starts");
    let warning = String::from_utf8_lossy(&restored.stderr);
    assert!(warning.contains("WARNING: every client"), "{warning}");

    let server = serve(dir, "open");
    let pair = server.client().get("config").expect("a read").body;
    assert_eq!(pair.expect("it exists").value, b"value"[..]);
    for (path, body) in [
        ("auth/user/changepw", change("root's password")),
        ("auth/enable", json!({})),
    ] {
        call(server.address, "", path, &body).expect("everybody may");
    }
    assert_checked(server.address, &log_in(server.address, "app"));
    assert_eq!(
        read(server.address, &log_in(server.address, "root"), "other"),
        Ok(())
    );
}
