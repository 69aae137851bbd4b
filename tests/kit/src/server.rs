//! Starts and stops server processes; each chooses its port.
//!
//! With `QUOIN_TEST_SANDBOX=container` in the environment, the servers run under Docker's default
//! seccomp rules, and with `QUOIN_TEST_SANDBOX=profile` under those of docs/examples/containers.

pub use quoin_bench_kit::ports;

use crate::programs::quoin;
use crate::seccomp::{self, FORBIDDEN_IN_CONTAINERS, forbid};
use crate::{PATIENCE, Process};
use libc::sock_filter;
use quoin_client::{BlockingClient, ClientOptions};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use tempfile::TempDir;

/// What quoin and etcd log when they serve.
pub const READY: &str = "ready to serve client requests";

/// A running quoin, with all methods of its [`Process`].
pub struct Server {
    process: Process,
    /// The lines that the server logged before it accepted requests.
    pub start_log: Vec<String>,
    /// The address on which the server accepts requests.
    pub address: SocketAddr,
    /// Contains the data directory, if that is removed after the server has ended.
    _dir: Option<TempDir>,
}

/// Opens a connection on which the test waits at most [`PATIENCE`] for anything.
pub fn open_tcp(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("it serves");
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
    stream.set_write_timeout(Some(PATIENCE)).expect("a socket");
    stream
}

/// Reads until the server closes the connection; returns what was received.
pub fn read_all(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Err(error) = stream.read_to_end(&mut bytes) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}");
    }
    bytes
}

/// Sends an HTTP request. Returns the body of the response; `None` if the server does not answer.
pub fn ask(server: SocketAddr, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(server).ok()?;
    let timeout = Some(PATIENCE);
    stream.set_read_timeout(timeout).expect("a valid timeout");
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (_, body) = response.split_once("\r\n\r\n")?;
    Some(body.to_owned())
}

/// Returns the metrics of a server; `None` if it does not answer.
pub fn metrics(server: SocketAddr) -> Option<String> {
    let request = "GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    ask(server, request)
}

/// Returns the value of a metric; `sample` is its name, with the labels if it has any.
#[track_caller]
pub fn metric(server: SocketAddr, sample: &str) -> u64 {
    let text = metrics(server).expect("it serves");
    let mut lines = text.lines();
    let value = lines.find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
    value.expect(sample).parse().expect("a number")
}

/// Returns a client whose calls may take [`PATIENCE`].
pub fn client(endpoints: impl IntoIterator<Item = String>) -> BlockingClient {
    BlockingClient::new(endpoints, ClientOptions::default()).with_deadline(PATIENCE)
}

/// Returns a runtime that runs its tasks on the thread that waits for them.
pub fn runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime")
}

/// Returns the number in an environment variable, or `default` if it is not set.
pub fn from_env(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().expect("a number"),
        Err(_) => default,
    }
}

/// Returns how often a test kills servers, and the seed of its random choices. Prints both, so that
/// the run can be repeated.
pub fn rounds_and_seed() -> (u64, u64) {
    let rounds = from_env("QUOIN_CRASH_ROUNDS", 24);
    let seed = from_env("QUOIN_CRASH_SEED", 20_261_122);
    println!("QUOIN_CRASH_SEED={seed} QUOIN_CRASH_ROUNDS={rounds}");
    (rounds, seed)
}

/// Returns the additional flags of a server for one round of a test that kills it in each round. In
/// every second round checkpoints are frequent, so that some kills hit one. In every third round the
/// server has two fronts, on workers of their own.
pub fn flags_of_round(round: u64) -> Vec<&'static str> {
    let mut flags = Vec::new();
    if round.is_multiple_of(2) {
        flags.extend(["--snapshot-count", "100"]);
    }
    if round.is_multiple_of(3) {
        flags.extend(["--fronts", "2"]);
    }
    flags
}

/// Returns the command for a server with a data directory and a free port.
pub fn command(dir: &Path) -> Command {
    command_of(&quoin(), dir)
}

/// Like `command`, for another server program.
pub fn command_of(program: &Path, dir: &Path) -> Command {
    let mut command = unconfined_command_of(program, dir);
    match std::env::var("QUOIN_TEST_SANDBOX").as_deref() {
        Err(_) => {}
        Ok("container") => {
            under_container_rules(&mut command);
        }
        Ok("profile") => {
            under_own_profile(&mut command);
        }
        Ok(other) => panic!("QUOIN_TEST_SANDBOX={other}: only 'container' and 'profile' are known"),
    }
    command
}

/// Makes any call that quoin's seccomp profile lacks end the server with SIGSYS.
pub fn under_own_profile(command: &mut Command) -> &mut Command {
    static CALLS: std::sync::LazyLock<Vec<libc::c_long>> =
        std::sync::LazyLock::new(seccomp::allowed_calls);
    // The profile refuses `clone3` on purpose, so that the C library uses `clone`, whose arguments a
    // filter can read. A test may add filters of its own.
    under(command, forbid(&[libc::SYS_clone3], libc::ENOSYS));
    under(
        command,
        seccomp::allow_only(&[&CALLS[..], &[libc::SYS_clone3]].concat()),
    )
}

/// Like `command`, but ignores `QUOIN_TEST_SANDBOX`.
pub fn unconfined_command(dir: &Path) -> Command {
    unconfined_command_of(&quoin(), dir)
}

/// Like `command_of`, but ignores `QUOIN_TEST_SANDBOX`.
pub fn unconfined_command_of(program: &Path, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .arg("--data-dir")
        .arg(dir)
        .args(["--listen-client-urls", "http://127.0.0.1:0"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    if has_many_cores() {
        command.env(CORES_VARIABLE, "16");
    }
    command
}

/// Makes a server start the threads of a machine with this many cores.
pub const CORES_VARIABLE: &str = "QUOIN_TEST_CORES";

/// Returns whether the servers of this test get the threads of a large machine. Its name decides, so half of all
/// tests have them, and the same ones in each run, unless the environment sets a number for all.
fn has_many_cores() -> bool {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or_default();
    let checksum = name.bytes().fold(0, u8::wrapping_add);
    std::env::var_os(CORES_VARIABLE).is_none() && !checksum.is_multiple_of(2)
}

/// Makes the command run under the filter.
pub fn under(command: &mut Command, mut filter: Vec<sock_filter>) -> &mut Command {
    let enter = move || seccomp::enter(&mut filter);
    // SAFETY: between fork and exec, `enter` makes system calls and takes no lock or memory.
    unsafe { command.pre_exec(enter) }
}

/// Makes the command run under Docker's default rules.
pub fn under_container_rules(command: &mut Command) -> &mut Command {
    // Without `clone3`, the C library uses `clone`, whose arguments a filter can read.
    let command = under(command, forbid(&[libc::SYS_clone3], libc::ENOSYS));
    under(command, forbid(FORBIDDEN_IN_CONTAINERS, libc::EPERM))
}

/// Runs a command that is expected to fail; returns its exit code and its output.
#[track_caller]
pub fn refused(command: &mut Command) -> (Option<i32>, String) {
    let mut process = Process::start(command);
    (process.wait().code(), process.log())
}

/// Starts a server with a new data directory, which is removed after the server has ended. Waits
/// until it serves.
pub fn start() -> Server {
    start_with(&[])
}

/// Like `start`, with more flags.
pub fn start_with(flags: &[&str]) -> Server {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut server = Server::start_with(&dir.path().join("data"), flags);
    server._dir = Some(dir);
    server
}

impl Server {
    /// Starts a server on the data in `dir`, and waits until it serves.
    pub fn start(dir: &Path) -> Server {
        Server::start_with(dir, &[])
    }

    /// Like `start`, at an address at which the server can be restarted.
    pub fn start_at(dir: &Path, address: SocketAddr) -> Server {
        Server::start_with(dir, &["--listen-client-urls", &format!("http://{address}")])
    }

    /// Like `start`, with more flags.
    pub fn start_with(dir: &Path, flags: &[&str]) -> Server {
        Server::start_as(command(dir).args(flags))
    }

    /// Like `start`, for any command.
    #[track_caller]
    pub fn start_as(command: &mut Command) -> Server {
        Server::ready(Process::start(command))
    }

    /// Waits until a process that was started as a server serves.
    #[track_caller]
    pub fn ready(process: Process) -> Server {
        let address = logged_address(&process, &format!("{READY} on "));
        let (mut start_log, _) = process.read_and_unread_lines();
        start_log.pop();
        Server {
            process,
            start_log,
            address,
            _dir: None,
        }
    }

    /// Returns a client of this server.
    pub fn client(&self) -> BlockingClient {
        client([self.address.to_string()])
    }

    /// Returns the value of a metric; `sample` is its name, with the labels if it has any.
    #[track_caller]
    pub fn metric(&self, sample: &str) -> u64 {
        metric(self.address, sample)
    }

    /// Fails unless the server has logged `what` before it accepted requests.
    #[track_caller]
    pub fn assert_start_logged(&self, what: &str) {
        let log = self.start_log.join("\n");
        assert!(log.contains(what), "'{what}' is missing: {log}");
    }

    /// Waits for a log line that contains `what` followed by an address, and returns the address.
    #[track_caller]
    pub fn wait_for_address(&self, what: &str) -> SocketAddr {
        logged_address(self, what)
    }

    /// Sends SIGKILL, so that the server cannot finish anything.
    pub fn kill(mut self) {
        self.process.kill();
    }

    /// Sends SIGTERM, and waits for the end. Returns the status, and the log after the last line that
    /// was awaited.
    #[track_caller]
    pub fn terminate(mut self) -> (ExitStatus, Vec<String>) {
        (self.process.terminate(), self.read_and_unread_lines().1)
    }

    /// Like `terminate`, for a server that must end without an error.
    #[track_caller]
    pub fn stop(mut self) {
        let status = self.process.terminate();
        assert!(status.success(), "{status}");
    }

    /// Waits until the server ends by itself. Returns the exit code, and the log as `terminate` does.
    #[track_caller]
    pub fn ended(mut self) -> (Option<i32>, Vec<String>) {
        (self.wait().code(), self.read_and_unread_lines().1)
    }
}

impl Deref for Server {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

#[track_caller]
fn logged_address(process: &Process, what: &str) -> SocketAddr {
    let line = process.wait_for_log(what);
    let (_, rest) = line.split_once(what).expect("the line contains it");
    let end = rest.find(|c: char| !c.is_ascii_hexdigit() && !".:[]".contains(c));
    rest[..end.unwrap_or(rest.len())].parse().expect(&line)
}
