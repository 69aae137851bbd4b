//! What a release has stored with authentication and an audit log. Each `NAME.tar.gz` has the directories
//! `data` and `audit`. `NAME.txt` has the contents, users and roles that the release reports for them,
//! and `NAME-audit.txt` has what its `quoinctl audit` finds.
//!
//! | name | files |
//! |---|---|
//! | `users-stopped` | a server that was stopped with SIGTERM, and its backup `backup.db` |
//! | `users-killed` | the same server, killed after further changes of keys, users and roles |

use crate::contents::{self, LATE_VALUE};
use crate::fixtures::Fixtures;
use crate::programs::{Programs, succeed};
use crate::server::Server;
use crate::stores::quoinctl;
use crate::two_users::{CHEAP_HASHES, assert_checked, backup, call, enable, log_in, read};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin::client::{BlockingClient, ClientOptions, Security};
use quoin_testkit::PATIENCE;
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;

const STOPPED: &str = "users-stopped";
const KILLED: &str = "users-killed";

fn serve(programs: &Programs, dir: &Path) -> Server {
    let audit_log = format!("--audit-log={}", dir.join("audit/audit.log").display());
    let flags = [CHEAP_HASHES, &audit_log, "--audit-log-max-bytes=65536"];
    programs.serve(&dir.join("data"), &flags)
}

/// Returns a client that logs in as `root`.
pub fn root_client(server: SocketAddr) -> BlockingClient {
    let security = Security::default().with_user("root", "root's password");
    let addresses = [server.to_string()];
    BlockingClient::with_security(addresses, ClientOptions::default(), &security)
        .with_deadline(PATIENCE)
}

/// Describes the contents of a server, and all its users and roles. Also checks two logins, and the
/// permissions of `app`.
pub fn describe(server: SocketAddr) -> Vec<String> {
    assert_checked(server, &log_in(server, "app"));
    let root = log_in(server, "root");
    let ask = |path: &str, body: Value| {
        let response = call(server, &root, &format!("auth/{path}"), &body);
        response.expect("root may")
    };
    let mut lines = contents::describe(&root_client(server));
    let status = ask("status", json!({}));
    lines.push(format!("auth revision {}", status["authRevision"]));
    for (kind, key, field) in [("user", "name", "roles"), ("role", "role", "perm")] {
        let list = ask(&format!("{kind}/list"), json!({}));
        for name in list[format!("{kind}s")].as_array().expect("a list") {
            let found = ask(&format!("{kind}/get"), json!({key: name}));
            lines.push(format!("{kind} {name}: {}", found[field]));
        }
    }
    lines
}

/// Returns what `quoinctl audit` finds in the files: a key with many changes, one that a deleted
/// interval contains, and one whose lease has ended.
fn search_files(programs: &Programs, dir: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for key in ["config", "many/3/00", "leased/revoked"] {
        for format in ["simple", "json"] {
            let mut audit = programs.command("quoinctl");
            audit.args(["audit", key, "--file=audit/audit.log", "-w", format]);
            lines.extend(succeed(audit.current_dir(dir)).lines().map(str::to_owned));
        }
    }
    lines
}

fn change_users(server: SocketAddr, changes: &[(&str, Value)]) {
    let root = log_in(server, "root");
    for (path, body) in changes {
        call(server, &root, &format!("auth/{path}"), body).expect(path);
    }
}

fn grant(role: &str, kind: &str, key: &[u8], end: &[u8]) -> (&'static str, Value) {
    let (key, end) = (STANDARD.encode(key), STANDARD.encode(end));
    let permission = json!({"permType": kind, "key": key, "range_end": end});
    ("role/grant", json!({"name": role, "perm": permission}))
}

fn record_stopped(programs: &Programs, fixtures: &Fixtures, dir: &Path) {
    let server = serve(programs, dir);
    enable(server.address);
    let without_password = json!({"name": "machine", "options": {"no_password": true}});
    let changes = [
        ("role/add", json!({"name": "writer"})),
        grant("writer", "READWRITE", b"many/", b"many0"),
        grant("writer", "WRITE", b"\xff", b"\0"),
        ("user/add", without_password),
        ("user/grant", json!({"user": "machine", "role": "writer"})),
        ("user/grant", json!({"user": "machine", "role": "reader"})),
        ("user/add", json!({"name": "guest", "password": "x"})),
    ];
    change_users(server.address, &changes);
    let client = root_client(server.address);
    contents::write_first_part(&client);
    client.lease_revoke(600).expect("the lease ends");
    fixtures.write(&format!("{STOPPED}.txt"), describe(server.address));
    let file = backup(server.address, &log_in(server.address, "root"));
    fs::write(dir.join("backup.db"), file).expect("a new file");
    server.stop();
    assert!(dir.join("audit/audit.log.000001").exists());
    fixtures.pack(STOPPED, dir);
    fixtures.write(&format!("{STOPPED}-audit.txt"), search_files(programs, dir));
    fs::remove_file(dir.join("backup.db")).expect("it exists");
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    fs::create_dir(dir.join("audit")).expect("a new directory");
    record_stopped(programs, fixtures, dir);

    let server = serve(programs, dir);
    let changes = [
        ("user/delete", json!({"name": "guest"})),
        ("user/revoke", json!({"name": "machine", "role": "reader"})),
        grant("reader", "READ", b"long/", b"long0"),
    ];
    change_users(server.address, &changes);
    let written = root_client(server.address).put("config", LATE_VALUE);
    written.expect("a write");
    fixtures.write(&format!("{KILLED}.txt"), describe(server.address));
    server.kill();
    fixtures.pack(KILLED, dir);
    fixtures.write(&format!("{KILLED}-audit.txt"), search_files(programs, dir));
}

/// Checks that today's programs read a store and its audit log, and continue both.
fn check_store(fixtures: &Fixtures, name: &str) {
    let (today, dir) = (Programs::today(), fixtures.unpack(name));
    let dir = dir.path();
    let recorded = fixtures.read(&format!("{name}-audit.txt"));
    assert_eq!(search_files(&today, dir), recorded, "{name}");
    succeed(quoinctl(dir).args(["data", "check", "data"]));

    let server = serve(&today, dir);
    let expected = fixtures.read(&format!("{name}.txt"));
    assert_eq!(describe(server.address), expected, "{name}");
    let granted_late = read(server.address, &log_in(server.address, "app"), "long/0");
    assert_eq!(granted_late.is_ok(), name == KILLED, "{granted_late:?}");
    let written = root_client(server.address).put("config", "today");
    written.expect("a write");
    server.stop();

    // The key was written four times before the stop, once more before the kill, and once today.
    let search = ["audit", "config", "--file=audit/audit.log"];
    let found = succeed(quoinctl(dir).args(search));
    let writes = 5 + usize::from(name == KILLED);
    assert_eq!(found.matches("written by").count(), writes, "{found}");
    let current = fs::read_to_string(dir.join("audit/audit.log")).expect("the audit log");
    assert!(!current.contains("unrecorded"), "{current}");
}

pub fn check_stores(fixtures: &Fixtures) {
    check_store(fixtures, STOPPED);
    check_store(fixtures, KILLED);
}

pub fn check_backup(fixtures: &Fixtures) {
    let dir = fixtures.unpack(STOPPED);
    crate::stores::restore_whole(dir.path(), "backup.db", "restored");
    let server = Server::start(&dir.path().join("restored"));
    let expected = fixtures.read(&format!("{STOPPED}.txt"));
    assert_eq!(describe(server.address), expected);
}
