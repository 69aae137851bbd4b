//! Calls quoin's own gRPC services and fields through code that protoc generates from
//! `docs/reference/quoin.proto` in each run.

use crate::clients::{client, installed, run_client};
use crate::programs::{quoinctl, root};
use crate::raw::{SNAPSHOT, bytes_of, call, connect, expect_ok, framed, messages, run};
use crate::server::Server;
use crate::skip::skip;
use crate::{start, start_with};
use quoin_testkit::succeed;
use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::process::Command;

/// Returns a command that compiles `quoin.proto`; reports a skip if protoc is missing.
pub fn protoc() -> Option<Command> {
    if Command::new("protoc").arg("--version").output().is_err() {
        skip("protoc is not installed");
        return None;
    }
    let mut command = Command::new("protoc");
    command.current_dir(root().join("docs/reference"));
    command.arg("quoin.proto");
    Some(command)
}

/// Generates the module for Python into `dir`, and returns the command of a client that uses it.
fn generated_client(dir: &Path) -> Option<Command> {
    installed("python").then_some(())?;
    succeed(protoc()?.arg("--python_out").arg(dir));
    let mut python = Command::new(client("build/clients/python/bin/python"));
    python.arg(client("tests/conformance/clients/python_extensions.py"));
    python.env("PYTHONPATH", dir);
    Some(python)
}

#[test]
fn a_generated_client_calls_every_method() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some(mut python) = generated_client(dir.path()) else {
        return;
    };
    let audit_log = format!("--audit-log={}/audit.log", dir.path().display());
    let server = start_with(&[&audit_log, "--bcrypt-cost=4"]);
    run_client(python.arg("new"), server.address, 10);
}

#[test]
fn a_generated_client_reads_from_where_a_store_was_restored() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some(mut python) = generated_client(dir.path()) else {
        return;
    };
    let archive = root().join("tests/releases/fixtures/8fdb1bfc/archive.tar.gz");
    let mut tar = Command::new("tar");
    tar.current_dir(&dir).arg("--no-same-owner");
    succeed(tar.arg("-xzf").arg(archive));
    let restore = "archive restore archive --data-dir=restored --keep-history --disable-auth";
    let mut quoinctl = Command::new(quoinctl());
    succeed(quoinctl.current_dir(&dir).args(restore.split(' ')));
    let server = Server::start(&dir.path().join("restored"));
    run_client(python.arg("restored"), server.address, 1);
}

/// gRPC libraries always send a user agent, so protoc encodes this request and plain HTTP/2 sends it.
#[test]
fn a_generated_request_gets_a_snapshot_with_values_as_stored() {
    let encode = |request: &str| {
        let mut protoc = protoc()?;
        let mut text = tempfile::tempfile().expect("a file");
        text.write_all(request.as_bytes()).expect("it is written");
        text.rewind().expect("a file");
        protoc.arg("--encode=quoin.SnapshotRequestExtension");
        let encoded = protoc.stdin(text).output().expect("it starts");
        assert!(encoded.status.success(), "{encoded:?}");
        Some(encoded.stdout)
    };
    let [Some(as_stored), Some(unpadded)] = ["as_stored: true", "unpadded: true"].map(encode)
    else {
        return;
    };
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        for (request, format) in [(&as_stored[..], 4), (&unpadded[..], 5), (b"", 2)] {
            let response = call(&client, SNAPSHOT, framed(request)).await;
            expect_ok(&response);
            let blob = bytes_of(messages(&response.bytes)[0], 3);
            assert_eq!(blob[..8], *b"quoinsnp");
            assert_eq!(blob[8..12], u32::to_le_bytes(format));
        }
    });
}
