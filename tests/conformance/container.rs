//! Starts a server that sees the limits of a small container: one core and 512 MiB.
//!
//! In a mount namespace, files of the test replace those through which the server finds its control
//! group. The kernel enforces nothing, so the tests compare the server's memory with the limit.

use crate::server::{self, Server};
use std::fs;
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// The container's limit on memory.
pub const MEMORY_KIB: u64 = 512 << 10;

/// The shell replaces its own files and then becomes the server.
const ENTER: &str = r#"mount --bind "$0/cgroup" /proc/$$/cgroup &&
    mount --bind "$0/mountinfo" /proc/$$/mountinfo && exec "$@""#;

/// Starts a server; its files are in the returned directory. Reports a skip if that is not possible.
pub fn start(flags: &[&str]) -> Option<(Server, TempDir)> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let groups = dir.path().join("groups");
    fs::create_dir_all(groups.join("pod/box")).expect("the directory is ours");
    let mounts = fs::read_to_string("/proc/self/mountinfo").expect("Linux has this file");
    let mount = format!("1 1 0:1 / {} ro - cgroup2 cgroup2 rw", groups.display());
    for (name, text) in [
        ("cgroup", "0::/pod/box".to_owned()),
        ("mountinfo", mounts + &mount),
        ("groups/pod/memory.max", (MEMORY_KIB << 10).to_string()),
        ("groups/pod/box/memory.max", "max".to_owned()),
        ("groups/pod/box/cpu.max", "100000 100000".to_owned()),
    ] {
        fs::write(dir.path().join(name), text + "\n").expect("the directory is ours");
    }
    let enter = || {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", ENTER]).arg(dir.path());
        command
    };
    let tried = enter().arg("true").output();
    if !tried.is_ok_and(|tried| tried.status.success()) {
        crate::skip::skip("mount namespaces need root, and the program unshare");
        return None;
    }
    let plain = server::unconfined_command(&dir.path().join("data"));
    let mut command = enter();
    command.arg(plain.get_program()).args(plain.get_args());
    command.args(flags).stdin(Stdio::null());
    let server = Server::start_as(command.stderr(Stdio::piped()));
    let budgets = "budgets for 512 MiB of memory (the cgroup's limit)";
    let log = server.start_log.join("\n");
    assert!(log.contains(budgets), "{log}");
    Some((server, dir))
}
