//! Finds quoin's programs, and those that `tools/test --all` builds, such as etcd and its Go client.

use crate::{Process, succeed};
use sha2::Digest as _;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Once;

/// Returns the top directory of the repository.
pub fn root() -> &'static Path {
    let kit = Path::new(env!("CARGO_MANIFEST_DIR"));
    kit.ancestors().nth(2).expect("the kit is in tests/kit")
}

/// Returns the server that cargo has built for the tests.
pub fn quoin() -> PathBuf {
    built_by_cargo("quoin")
}

/// Returns the quoinctl that cargo has built for the tests.
pub fn quoinctl() -> PathBuf {
    built_by_cargo("quoinctl")
}

/// cargo puts test programs below its directory `build`, and the workspace's programs beside that directory.
fn built_by_cargo(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("the test program has a path");
    let build = test.ancestors().find(|dir| dir.ends_with("build"));
    let path = build.expect("cargo has built it").with_file_name(name);
    assert!(
        path.exists(),
        "{} is missing: run the tests of the whole workspace, or cargo build --workspace",
        path.display()
    );
    path
}

/// Returns a program of the build directory; if it is missing, reports a skip and returns `None`.
pub fn program(name: &str) -> Option<PathBuf> {
    let path = root().join("build/bin").join(name);
    if !path.exists() {
        crate::skip::skip(&format!("build/bin/{name} is missing"));
        return None;
    }
    if name.starts_with("conformance") {
        assert_current();
    }
    Some(path)
}

/// Returns the driver of the C library for `tests/scenarios`; reports a skip if cargo has not built the library.
///
/// The driver contains the Rust client, so each test program builds it again.
pub fn c_driver() -> Option<PathBuf> {
    static BUILT: Once = Once::new();
    let library = quoin().with_file_name("libquoin_c.a");
    if !library.exists() {
        crate::skip::skip("libquoin_c.a is missing: cargo build --workspace builds it");
        return None;
    }
    BUILT.call_once(|| {
        let programs = library.parent().expect("it is in a directory");
        let mut script = Command::new(root().join("tools/clients/c/tests/run"));
        succeed(script.arg("--build").arg(programs));
    });
    Some(root().join("build/bin/c-driver"))
}

/// Returns etcd 3.4, or the release that `tests/migration/run` names; reports a skip if it is missing.
pub fn old_etcd() -> Option<PathBuf> {
    program(&std::env::var("QUOIN_OLD_ETCD").unwrap_or("../etcd-3.4/etcd".into()))
}

/// Returns the program `conformance` with each constructor: etcd's, and that of quoin's Go client.
pub fn go_clients() -> impl Iterator<Item = PathBuf> {
    ["conformance", "conformance-native"]
        .into_iter()
        .filter_map(program)
}

/// Fails if the program that uses etcd's client was not built from the current sources: it might
/// lack some of the commands.
fn assert_current() {
    let sources = root().join("tests/conformance/go");
    let programs_in = |directory: PathBuf| {
        let listed = std::fs::read_dir(directory).expect("the sources are there");
        let mut paths = Vec::from_iter(listed.map(|entry| entry.expect("a file").path()));
        paths.retain(|path| path.extension().is_some_and(|it| it == "go"));
        paths.sort();
        paths
    };
    let all = [
        vec![sources.join("go.mod"), sources.join("go.sum")],
        programs_in(sources.clone()),
        programs_in(sources.join("streams")),
    ];
    let all = all.into_iter().flatten();
    let text = all.flat_map(|path| std::fs::read(path).expect("a source"));
    let hash = sha2::Sha256::digest(text.collect::<Vec<u8>>());
    let hash: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
    let stamp = root().join("build/peers/conformance/built");
    let stamp = std::fs::read_to_string(stamp).unwrap_or_default();
    assert!(
        stamp.starts_with(&hash),
        "build/bin/conformance is outdated: its sources have changed since it was built; \
         tools/test --all builds it anew, or: (. tools/lib/need.sh && go_client)"
    );
}

/// A program that uses etcd's client: it reads one command per line, and answers each with a line.
pub struct ClientProcess {
    process: Process,
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
}

impl ClientProcess {
    /// Starts the program.
    pub fn start(program: &Path, args: &[&str]) -> ClientProcess {
        let mut command = Command::new(program);
        command.args(args);
        let mut process = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        ClientProcess {
            stdin: Some(process.take_stdin()),
            stdout: BufReader::new(process.take_stdout()),
            process,
        }
    }

    /// Sends a command and returns the response; the program reports errors on stderr.
    pub fn command(&mut self, command: &str) -> String {
        let mut response = String::new();
        let stdin = self.stdin.as_mut().expect("it has not been ended");
        let asked =
            writeln!(stdin, "{command}").and_then(|()| self.stdout.read_line(&mut response));
        if asked.is_err() || response.is_empty() {
            self.process.wait();
            panic!("the client found a fault: {}", errors(&self.process));
        }
        response
    }

    /// Closes the input of the program, which must then end without an error.
    pub fn end(mut self) {
        drop(self.stdin.take());
        let status = self.process.wait();
        assert!(status.success(), "{status}: {}", errors(&self.process));
    }
}

/// Returns what a client has written to stderr, without the log of etcd's Go client, which also has the errors that
/// a test provokes.
pub fn errors(client: &Process) -> String {
    let log = client.log();
    let lines = log.lines().filter(|line| !line.starts_with(r#"{"level":"#));
    Vec::from_iter(lines).join("\n")
}

/// Returns the number that follows `name=` in a response of a [`ClientProcess`].
pub fn number(response: &str, name: &str) -> u64 {
    response
        .split_whitespace()
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
        .unwrap_or_else(|| panic!("no {name} in {response:?}"))
}
