//! Starts and stops server processes; each chooses its port.
//!
//! With `QUOIN_TEST_SANDBOX=container` in the environment, the servers run under Docker's default
//! seccomp rules.

#[path = "../../../bench/src/compare/ports.rs"]
pub mod ports;

use crate::programs::quoin;
use crate::seccomp::{self, FORBIDDEN_IN_CONTAINERS, forbid};
use libc::sock_filter;
use quoin::client::{BlockingClient, ClientOptions};
use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Read as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time limit for a server to start serving, and to stop. It only ends a test that hangs: on a busy
/// disk, a start can take half a minute.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A running server. It is killed by its process id when dropped.
pub struct Server {
    child: Child,
    lines: Receiver<String>,
    /// The lines that the server logged before it accepted requests.
    pub start_log: Vec<String>,
    /// The address on which the server accepts requests.
    pub address: SocketAddr,
    /// Contains the data directory, if that is removed after the server has ended.
    _dir: Option<TempDir>,
}

/// Opens a connection on which the test waits at most 20 s for anything.
pub fn open_tcp(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("it serves");
    let limit = Some(Duration::from_secs(20));
    stream.set_read_timeout(limit).expect("a socket");
    stream.set_write_timeout(limit).expect("a socket");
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
        Ok(other) => panic!("QUOIN_TEST_SANDBOX={other}: only 'container' is known"),
    }
    command
}

/// Like `command`, but ignores `QUOIN_TEST_SANDBOX`.
pub fn unconfined_command(dir: &Path) -> Command {
    unconfined_command_of(&quoin(), dir)
}

fn unconfined_command_of(program: &Path, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .arg("--data-dir")
        .arg(dir)
        .args(["--listen-client-urls", "http://127.0.0.1:0"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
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
pub fn refused(command: &mut Command) -> (Option<i32>, String) {
    let mut child = command.spawn().expect("the server program starts");
    let deadline = Instant::now() + TIMEOUT;
    while child.try_wait().expect("the process is ours").is_none() {
        if Instant::now() > deadline {
            child.kill().expect("the process is ours");
            panic!("the server serves instead of refusing");
        }
        thread::sleep(Duration::from_millis(5));
    }
    let output = child.wait_with_output().expect("the process is ours");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    (output.status.code(), said)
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

    /// Like `start`, for a command whose standard error is a pipe.
    pub fn start_as(command: &mut Command) -> Server {
        let mut child = command.spawn().expect("the server program starts");
        let stderr = child.stderr.take().expect("stderr is piped");
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        let mut start_log = Vec::new();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match lines.recv_timeout(left) {
                Ok(line) => {
                    let ready = address_in(&line, "ready to serve client requests on ");
                    if let Some(address) = ready {
                        return Server {
                            child,
                            lines,
                            start_log,
                            address,
                            _dir: None,
                        };
                    }
                    start_log.push(line);
                }
                Err(_) => {
                    let _ = child.kill();
                    let _ = child.wait();
                    let said = start_log.join("\n");
                    panic!("the server does not serve; it said:\n{said}");
                }
            }
        }
    }

    /// Returns the id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns a client of this server.
    pub fn client(&self) -> BlockingClient {
        BlockingClient::new([self.address.to_string()], ClientOptions::default())
    }

    /// Waits for a log line that contains `what` followed by an address, and returns the address.
    pub fn wait_for_address(&self, what: &str) -> SocketAddr {
        loop {
            let line = self.lines.recv_timeout(TIMEOUT);
            let line = line.expect("the address is logged");
            if let Some(address) = address_in(&line, what) {
                return address;
            }
        }
    }

    /// Waits for a log line that contains `what`, and returns it.
    pub fn wait_for_log(&self, what: &str) -> String {
        loop {
            let line = self.lines.recv_timeout(TIMEOUT).expect("it is logged");
            if line.contains(what) {
                return line;
            }
        }
    }

    /// Sends SIGKILL, so that the server cannot finish anything.
    pub fn kill(mut self) {
        self.child.kill().expect("the process is ours");
        self.child.wait().expect("the process is ours");
    }

    /// Sends SIGTERM and waits for the process to end.
    pub fn terminate(mut self) -> (ExitStatus, Vec<String>) {
        self.signal(libc::SIGTERM);
        self.wait()
    }

    /// Sends the server a signal.
    pub fn signal(&self, signal: i32) {
        let pid = i32::try_from(self.child.id()).expect("a process id");
        // SAFETY: the child has not been waited for, so no other process can have its id.
        assert_eq!(unsafe { libc::kill(pid, signal) }, 0);
    }

    /// Pauses the process; returns when all its threads stand still.
    pub fn pause(&self) {
        self.signal(libc::SIGSTOP);
        let threads = format!("/proc/{}/task", self.child.id());
        let runs = |thread: std::io::Result<fs::DirEntry>| {
            let stat = fs::read_to_string(thread.expect("a thread").path().join("stat"));
            // A thread that has ended meanwhile does not run either.
            stat.is_ok_and(|stat| !stat.rsplit_once(") ").expect("a state").1.starts_with('T'))
        };
        while fs::read_dir(&threads).expect("it runs").any(runs) {
            thread::yield_now();
        }
    }

    /// Waits for the process to end by itself; returns the exit code and the output.
    pub fn ended(mut self) -> (Option<i32>, Vec<String>) {
        let (status, said) = self.wait();
        (status.code(), said)
    }

    fn wait(&mut self) -> (ExitStatus, Vec<String>) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(status) = self.child.try_wait().expect("the process is ours") {
                return (status, self.lines.iter().collect());
            }
            assert!(
                Instant::now() < deadline,
                "the server does not stop; it said:\n{}",
                self.lines.try_iter().collect::<Vec<_>>().join("\n")
            );
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns the size of the server's memory in KiB.
    pub fn resident_kib(&self) -> u64 {
        self.memory().resident_kib()
    }

    /// Returns a handle that reads the size of the server's memory, also from another thread.
    pub fn memory(&self) -> Memory {
        Memory(self.child.id())
    }
}

/// Reads the memory size of a running process.
#[derive(Clone, Copy)]
pub struct Memory(u32);

impl Memory {
    /// Returns the size in KiB.
    pub fn resident_kib(self) -> u64 {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.0)).expect("the process runs");
        status
            .lines()
            .find_map(|line| line.strip_prefix("RssAnon:"))
            .and_then(|rest| rest.split_whitespace().next()?.parse().ok())
            .expect("the kernel tells RssAnon")
    }
}

/// Returns the address that follows `what` in a line.
fn address_in(line: &str, what: &str) -> Option<SocketAddr> {
    let (_, address) = line.split_once(what)?;
    let over = address.find(|c: char| !c.is_ascii_hexdigit() && !".:[]".contains(c));
    let address = &address[..over.unwrap_or(address.len())];
    Some(address.parse().expect("an address is logged"))
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let status = self.child.wait();
        if std::thread::panicking() {
            let said: Vec<String> = self.lines.try_iter().collect();
            let last = said[said.len().saturating_sub(10)..].join("\n");
            eprintln!("{} ended with {status:?}, after:\n{last}", self.address);
        }
    }
}
