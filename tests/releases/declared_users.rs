//! Users and roles that a release has created from a file. `declared-users.tar.gz` has that file, the
//! password files and the store; `declared-users.txt` has the store's contents, users and roles.

use crate::fixtures::Fixtures;
use crate::programs::{Programs, succeed};
use crate::protected::{describe, root_client};
use crate::server::Server;
use crate::two_users::CHEAP_HASHES;
use std::fs;
use std::path::Path;

const NAME: &str = "declared-users";
const DESCRIPTION: &str = "declared-users.txt";

/// Uses every key of the format.
const DECLARATIONS: &str = r#"roles:
  reader: {read: [config]}
  auditor: {read: [""], write: [reports/], readwrite: [notes/, drafts/]}
users:
  app: {passwordFile: app-password, readwrite: [app/], roles: [reader]}
  machine: {certificate: true, read: [in/], write: [out/], roles: [auditor]}
  operator: {certificate: true, roles: [root]}
"#;

/// The command of the chart's setup Job.
const SETUP: &[&str] = &[
    "setup",
    "--root-password-file=root-password",
    "--apply=users.yaml",
];
const APPLY: &[&str] = &["apply", "users.yaml", "--user=root:root's password"];

fn run_auth(programs: &Programs, server: &Server, dir: &Path, arguments: &[&str]) {
    let mut quoinctl = programs.command("quoinctl");
    quoinctl.arg(format!("--endpoints={}", server.address));
    succeed(quoinctl.arg("auth").args(arguments).current_dir(dir));
}

/// Creates the store `data` from the files in `dir`, and returns its description.
fn create_store(programs: &Programs, dir: &Path) -> Vec<String> {
    let server = programs.serve(&dir.join("data"), &[CHEAP_HASHES]);
    run_auth(programs, &server, dir, SETUP);
    let written = root_client(server.address).put("config", "declared");
    written.expect("a write");
    let description = describe(server.address);
    server.stop();
    description
}

pub fn record(programs: &Programs, fixtures: &Fixtures) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in [
        ("users.yaml", DECLARATIONS),
        ("root-password", "root's password\n"),
        ("app-password", "app's password\n"),
    ] {
        fs::write(dir.path().join(name), text).expect("a new file");
    }
    fixtures.write(DESCRIPTION, create_store(programs, dir.path()));
    fixtures.pack(NAME, dir.path());
}

/// Checks that the same file changes nothing after an upgrade, not even the auth revision.
pub fn check_store(fixtures: &Fixtures) {
    let today = Programs::today();
    let dir = fixtures.unpack(NAME);
    let server = today.serve(&dir.path().join("data"), &[CHEAP_HASHES]);
    let expected = fixtures.read(DESCRIPTION);
    assert_eq!(describe(server.address), expected);
    for arguments in [SETUP, APPLY] {
        run_auth(&today, &server, dir.path(), arguments);
        assert_eq!(describe(server.address), expected, "{arguments:?}");
    }
}

/// Checks that the file gives a new server the same users and roles, in any number of changes.
pub fn check_file(fixtures: &Fixtures) {
    let dir = fixtures.unpack(NAME);
    fs::remove_dir_all(dir.path().join("data")).expect("it exists");
    let mut created = create_store(&Programs::today(), dir.path());
    let mut expected = fixtures.read(DESCRIPTION);
    for lines in [&mut created, &mut expected] {
        lines.retain(|line| !line.starts_with("auth revision"));
    }
    assert_eq!(created, expected);
}
