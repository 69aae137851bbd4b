//! Runs the program. This test also makes `cargo test` build quoin-bench for the tests of releases.

use std::process::Command;

#[test]
fn the_version_is_followed_by_the_commit() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoin-bench"));
    let output = command.arg("--version").output().expect("it starts");
    let text = String::from_utf8(output.stdout).expect("text");
    let start = concat!("quoin-bench ", env!("CARGO_PKG_VERSION"), "\nGit SHA: ");
    assert!(text.starts_with(start), "{text}");
}
