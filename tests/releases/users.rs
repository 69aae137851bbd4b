//! Users in stores and backups: the data of a release gets them, they stay until an operator says
//! otherwise, and no release serves such data without checks.

use crate::BEFORE_USERS;
use crate::contents::{LARGE_REQUESTS, describe};
use crate::fixtures::Fixtures;
use crate::programs::{Programs, succeed};
use crate::server::Server;
use crate::stores::{disarm, quoinctl};
use crate::two_users::{CHEAP_HASHES, assert_checked, backup, call, enable, log_in, read};
use quoin::client::{BlockingClient, ClientOptions, Security};
use quoin_testkit::{PATIENCE, retry};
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

/// These tests run on demand, together with those of [`crate::live`].
mod live {
    use super::*;
    use crate::cluster::ReleaseCluster;
    use crate::server::refused;
    use quoin::api::AuthError;
    use std::process::Stdio;

    /// Removes the guard against etcd, which these releases take for etcd's data; see docs/release-notes.md.
    fn remove_guard(data_dir: &Path) {
        fs::remove_dir_all(data_dir.join("member")).expect("the server has created it");
        fs::remove_file(data_dir.join("guarded")).expect("the server has created it");
    }

    /// Returns why the server of a release does not start on a directory.
    fn refusal(release: &Programs, data_dir: &Path) -> String {
        remove_guard(data_dir);
        let mut command = release.command("quoin");
        command
            .arg("--data-dir")
            .arg(data_dir)
            .stderr(Stdio::piped());
        let (code, log) = refused(command.arg("--listen-client-urls=http://127.0.0.1:0"));
        assert!(code != Some(0) && !log.contains("ready to serve"), "{log}");
        log
    }

    #[test]
    #[ignore = "builds two releases from the repository's history, which takes minutes"]
    fn releases_without_users_refuse_a_store_and_a_backup_with_users() {
        for commit in BEFORE_USERS {
            let (release, dir) = (
                Programs::of_release(commit),
                Fixtures::of(commit).unpack("stopped"),
            );
            let dir = dir.path();
            let server = serve(dir, "data");
            disarm(&server.client().with_deadline(PATIENCE));
            enable(server.address);
            let token = log_in(server.address, "app");
            // The users are in the log, and perhaps in the checkpoint that they have requested.
            server.kill();
            let log = refusal(&release, &dir.join("data"));
            let reason = match *commit {
                // It stops earlier, at the format of the tree file.
                "4e4b940" => "a format version that this program does not know",
                _ => "the store has format 3",
            };
            let is_refused = log.contains("unknown kind 13") || log.contains(reason);
            assert!(is_refused, "{commit}: {log}");
            serve(dir, "data").stop();
            let log = refusal(&release, &dir.join("data"));
            assert!(log.contains(reason), "{commit}: {log}");

            let server = serve(dir, "data");
            assert_checked(server.address, &token);
            let file = backup(server.address, &log_in(server.address, "root"));
            fs::write(dir.join("backup.db"), file).expect("a new file");
            let mut restore = release.command("quoinctl");
            restore.args(["snapshot", "restore", "backup.db", "--data-dir", "restored"]);
            let (code, reason) = refused(restore.current_dir(dir).stderr(Stdio::piped()));
            assert!(
                code != Some(0) && reason.contains("it has format 3"),
                "{commit}: {reason}"
            );
            assert!(!dir.join("restored").exists());
        }
    }

    #[test]
    #[ignore = "builds a release from the repository's history, which takes minutes"]
    fn a_store_that_has_never_had_users_goes_back_to_7a8a845a() {
        let (release, fixtures) = (Programs::of_release("7a8a845a"), Fixtures::of("7a8a845a"));
        let dir = fixtures.unpack("stopped");
        let (dir, expected) = (dir.path(), fixtures.read("stopped.txt"));
        let server = serve(dir, "data");
        // Neither a refused change nor one without effect counts.
        call(server.address, "", "auth/enable", &json!({})).expect_err("there is no root");
        call(server.address, "", "auth/disable", &json!({})).expect("it has no effect");
        fs::write(dir.join("backup.db"), backup(server.address, "")).expect("a new file");
        server.stop();
        let restore = ["snapshot", "restore", "backup.db", "--data-dir", "restored"];
        succeed(release.command("quoinctl").current_dir(dir).args(restore));
        remove_guard(&dir.join("data"));
        for name in ["data", "restored"] {
            let server = release.serve(&dir.join(name), &[LARGE_REQUESTS]);
            assert_eq!(describe(&server.client()), expected, "{name}");
        }
    }

    #[test]
    #[ignore = "builds a release from the repository's history, which takes minutes"]
    fn users_are_added_once_all_members_are_upgraded() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = ReleaseCluster::start(&Programs::of_release("7a8a845a"), dir.path());
        let [first, last] = [0, 2].map(|at| cluster.address(at));
        let answers = |member| {
            ["status", "disable", "user/list", "role/list"].map(|name| {
                let mut answer = call(member, "", &format!("auth/{name}"), &json!({})).expect(name);
                assert!(answer["header"].take().is_object(), "{answer}");
                answer
            })
        };
        for member in 0..2 {
            cluster.upgrade(member);
        }
        let add = || {
            call(
                first,
                "",
                "auth/user/add",
                &json!({"name": "early", "password": "x"}),
            )
        };
        assert_eq!(add().unwrap_err(), AuthError::OldMember.message());
        assert_eq!(answers(first), answers(last));
        retry(|| cluster.client(0).put("config", "value"));
        assert_eq!(
            read(last, "", "config"),
            Ok(()),
            "it has understood the whole log"
        );

        cluster.upgrade(2);
        retry(add);
        enable(first);
        assert_checked(last, &log_in(first, "app"));
    }
}
