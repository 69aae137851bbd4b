//! Runs scripts with quoinctl, and the servers that they use.

use quoin_client::{BlockingClient, ClientOptions};
use quoin_testkit::server::READY;
use quoin_testkit::{PATIENCE, Process, free_address, programs, wait_for};
use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};

/// The exit code of `timeout` if its command did not end.
const TIMED_OUT: i32 = 124;

/// Returns the blocks of shell commands in a page.
pub fn sh_blocks(page: &str) -> Vec<&str> {
    let blocks = page.split("```sh\n").skip(1);
    blocks.filter_map(|rest| rest.split("```").next()).collect()
}

#[track_caller]
pub fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no '{part}' in: {text}");
    }
}

/// A directory in which scripts run. The processes that they have started end with it.
///
/// A script may take [`PATIENCE`]. The timeouts of quoinctl and etcdctl are longer, so a command that
/// waits for one of them fails its test.
pub struct Workplace {
    pub processes: Vec<Process>,
    pub dir: tempfile::TempDir,
    /// A free address for a server; scripts have it as `$a`.
    pub address: SocketAddr,
    /// Runs before each script.
    pub exports: String,
}

impl Workplace {
    pub fn new() -> Workplace {
        Workplace {
            processes: Vec::new(),
            dir: tempfile::tempdir().expect("a temporary directory"),
            address: free_address(),
            exports: String::new(),
        }
    }

    /// Returns a workplace in which quoinctl uses the server at `$a`, which does not run yet.
    pub fn with_endpoint() -> Workplace {
        let mut place = Workplace::new();
        place.exports = "export QUOINCTL_ENDPOINTS=$a".to_owned();
        place
    }

    /// Like `with_endpoint`, and starts that server as process 0.
    #[track_caller]
    pub fn with_server(flags: &str) -> Workplace {
        let mut place = Workplace::with_endpoint();
        place.serve_quoin(flags);
        place
    }

    /// Returns the command for a script; `wrapper` is a command line that runs the shell.
    pub fn shell(&self, wrapper: &str, script: &str) -> Command {
        let programs = programs::quoin().with_file_name("");
        let mut words = wrapper.split_whitespace().chain(["bash", "-ec"]);
        let mut command = Command::new(words.next().expect("a program"));
        command.args(words);
        command.arg(format!("a={}\n{}\n{script}", self.address, self.exports));
        command.env("PATH", format!("{}:{}", programs.display(), env!("PATH")));
        command.envs(["DIAL", "COMMAND"].map(|it| (format!("ETCDCTL_{it}_TIMEOUT"), "1h")));
        command.current_dir(self.dir.path()).stdin(Stdio::null());
        command
    }

    #[track_caller]
    pub fn attempt(&self, script: &str) -> Output {
        let mut shell = self.shell(&format!("timeout {}", PATIENCE.as_secs()), script);
        let output = shell.output().expect("a shell");
        let code = output.status.code();
        assert_ne!(code, Some(TIMED_OUT), "{script} hangs: {output:?}");
        output
    }

    /// Like `attempt`, for a command that reads `input` from a pipe.
    #[track_caller]
    pub fn feed(&self, command: &str, input: &str) -> Output {
        fs::write(self.dir.path().join("input"), input).expect("a file");
        self.attempt(&format!("cat input | {command}"))
    }

    /// Runs scripts at the same time, because each of them may wait for seconds.
    pub fn attempt_all(&self, scripts: &[impl AsRef<str> + Sync]) -> Vec<Output> {
        in_parallel(scripts, |script| self.attempt(script.as_ref()))
    }

    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        let output = self.attempt(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Runs commands of quoinctl, which semicolons separate; returns all that they print.
    #[track_caller]
    pub fn ctl(&self, lines: &str) -> String {
        let lines = lines.replace(';', "; quoinctl ");
        self.run(&format!("exec 2>&1; quoinctl {lines}"))
    }

    /// Runs a script that must fail with these texts; returns its errors.
    #[track_caller]
    pub fn refusal(&self, script: &str, parts: &[&str]) -> String {
        let output = self.attempt(script);
        assert!(!output.status.success(), "{script}: {output:?}");
        let said = String::from_utf8(output.stderr).expect("text");
        for part in parts {
            assert!(said.contains(part), "{script}: no '{part}' in: {said}");
        }
        said
    }

    /// Runs a script until it succeeds and prints a text; returns all that it has printed.
    #[track_caller]
    pub fn wait_for(&self, script: &str, text: &str) -> String {
        wait_for(script, || {
            let output = self.attempt(script);
            let said = String::from_utf8_lossy(&output.stdout).into_owned();
            let is_done = output.status.success() && said.contains(text);
            is_done.then_some(said).ok_or(output)
        })
    }

    /// Runs a command until it fails with a text; returns its errors.
    #[track_caller]
    pub fn wait_for_refusal(&self, command: &str, text: &str) -> String {
        self.wait_for(&format!("! {command} 2>&1 >/dev/null"), text)
    }

    /// Starts a process; returns its number.
    pub fn start(&mut self, command: &str) -> usize {
        let process = Process::start(&mut self.shell("", &format!("exec {command}")));
        self.processes.push(process);
        self.processes.len() - 1
    }

    /// Starts a server and waits until it serves; returns its number.
    #[track_caller]
    pub fn serve(&mut self, command: &str) -> usize {
        let at = self.start(command);
        self.wait_for_log(at, READY, 1);
        at
    }

    /// Like `serve`, for a single quoin at `$a`. The election timeout makes the server's time limit
    /// of a request long, and the shortest TTL 75 s.
    #[track_caller]
    pub fn serve_quoin(&mut self, flags: &str) -> usize {
        self.serve(&format!(
            "quoin --listen-client-urls http://$a --election-timeout 50000 --bcrypt-cost 4 {flags}"
        ))
    }

    /// Returns a client of the server at `$a`.
    pub fn client(&self) -> BlockingClient {
        client_of([self.address.to_string()])
    }

    /// Waits until each process has logged a text this often.
    #[track_caller]
    pub fn wait_for_logs(&self, text: &str, times: usize) {
        (0..self.processes.len()).for_each(|at| self.wait_for_log(at, text, times));
    }

    /// Waits until one process has logged a text this often.
    #[track_caller]
    pub fn wait_for_log(&self, at: usize, text: &str, times: usize) {
        self.processes[at].wait_until_logged(text, times);
    }

    /// Waits until a process has ended by itself; returns its exit code.
    #[track_caller]
    pub fn wait_for_end(&mut self, at: usize) -> Option<i32> {
        self.processes[at].wait().code()
    }

    /// Ends a process with SIGTERM; it must end without an error.
    #[track_caller]
    pub fn stop(&mut self, at: usize) {
        let status = self.processes[at].terminate();
        assert!(status.success(), "{status}");
    }

    pub fn kill(&mut self, at: usize) {
        self.processes[at].kill();
    }
}

/// Returns a client whose time limits are [`PATIENCE`].
pub fn client_of(endpoints: impl IntoIterator<Item: AsRef<str>>) -> BlockingClient {
    let options = ClientOptions::default()
        .with_deadline(PATIENCE)
        .with_connect_timeout(PATIENCE);
    BlockingClient::new(endpoints, options)
}

/// Runs `work` for each item on a thread of its own.
pub fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(items.iter().map(|item| scope.spawn(|| work(item))));
        let results = threads.into_iter().map(|thread| thread.join());
        results.map(|result| result.expect("no panic")).collect()
    })
}
