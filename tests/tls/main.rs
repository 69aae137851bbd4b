//! Tests TLS with real servers: for clients, between members, and while certificates change. Also
//! tests what a server with users reveals, and to whom.

mod client;

mod clients;
mod enabling;
mod exposure;
mod formats;
mod handshakes;
mod library;
mod members;
mod names;
mod optional;
mod rotation;
mod secrets;
mod verdicts;

use quoin_testkit::{dns, gateway, pki, programs, raw, server, skip};
use std::path::Path;
use std::process::Command;

/// Returns the command for an etcdctl with the files `ca`, `client-cert` and `client-key`.
fn etcdctl(program: &Path, files: &pki::Files, endpoint: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(files.dir.path());
    command.args(["--cacert=ca", "--cert=client-cert", "--key=client-key"]);
    command.args(["--dial-timeout=120s", "--command-timeout=120s"]);
    command.args(["--endpoints", endpoint]);
    command
}
