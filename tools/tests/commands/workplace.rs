//! Runs the scripts of the manual, and the servers that they start.

use super::server::QUOINCTL;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

/// The time limit of each wait.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the path of etcd, etcdctl or etcdutl if `tools/test` has built it; otherwise reports a
/// skip.
pub fn etcd_program(name: &str) -> Option<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../build/bin");
    let path = path.join(name);
    if !path.exists() {
        crate::skip::skip(&format!("build/bin/{name} is missing"));
        return None;
    }
    Some(path)
}

/// Like [`etcd_program`], for etcd 3.4, or for the release that `tests/migration/run` names.
pub fn old_etcd() -> Option<PathBuf> {
    etcd_program(&std::env::var("QUOIN_OLD_ETCD").unwrap_or("../etcd-3.4/etcd".to_owned()))
}

/// Returns the blocks of shell commands in a page.
pub fn sh_blocks(page: &str) -> Vec<&str> {
    let blocks = page.split("```sh\n").skip(1);
    blocks.filter_map(|rest| rest.split("```").next()).collect()
}

/// A directory in which scripts run. The servers that they have started end with it.
pub struct Workplace {
    pub dir: tempfile::TempDir,
    pub servers: Vec<Child>,
    /// Runs before each script.
    pub exports: String,
}

impl Workplace {
    pub fn new() -> Workplace {
        Workplace {
            dir: tempfile::tempdir().expect("a temporary directory"),
            servers: Vec::new(),
            exports: String::new(),
        }
    }

    fn shell(&self, script: &str) -> Command {
        let programs = Path::new(QUOINCTL).parent().expect("a directory");
        let path = format!("{}:{}", programs.display(), env!("PATH"));
        let mut command = Command::new("bash");
        command.args(["-ec", &format!("{}\n{script}", self.exports)]);
        command.current_dir(self.dir.path()).env("PATH", path);
        command.stdin(Stdio::null());
        command
    }

    pub fn attempt(&self, script: &str) -> Output {
        self.shell(script).output().expect("a shell")
    }

    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        let output = self.attempt(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    #[track_caller]
    pub fn refusal(&self, script: &str) -> String {
        let output = self.attempt(script);
        assert!(!output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stderr).expect("text")
    }

    /// Runs scripts at the same time, because each of them may wait for seconds.
    pub fn attempt_all(&self, scripts: &[impl AsRef<str> + Sync]) -> Vec<Output> {
        std::thread::scope(|scope| {
            let threads: Vec<_> = (scripts.iter())
                .map(|script| scope.spawn(|| self.attempt(script.as_ref())))
                .collect();
            let outputs = threads.into_iter().map(|thread| thread.join());
            outputs.map(|output| output.expect("no panic")).collect()
        })
    }

    pub fn start(&mut self, command: &str) {
        let script = format!("exec {command} 2>log{}", self.servers.len());
        let server = self.shell(&script).spawn().expect("a shell");
        self.servers.push(server);
    }

    /// Waits until each server has logged a text this often.
    #[track_caller]
    pub fn wait_for_logs(&self, text: &str, times: usize) {
        (0..self.servers.len()).for_each(|at| self.wait_for_log(at, text, times));
    }

    /// Waits until one server has logged a text this often.
    #[track_caller]
    pub fn wait_for_log(&self, at: usize, text: &str, times: usize) {
        let deadline = Instant::now() + PATIENCE;
        while self.log(at).matches(text).count() < times {
            assert!(
                Instant::now() < deadline,
                "no '{text}' in the log of server {at}"
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn log(&self, at: usize) -> String {
        fs::read_to_string(self.dir.path().join(format!("log{at}"))).unwrap_or_default()
    }

    /// Starts a server and waits until it serves; returns its number.
    #[track_caller]
    pub fn serve(&mut self, command: &str) -> usize {
        self.start(command);
        let at = self.servers.len() - 1;
        self.wait_for_log(at, "ready to serve client requests", 1);
        at
    }

    /// Runs a script until it succeeds and prints a text; returns all that it has printed.
    #[track_caller]
    pub fn wait_for(&self, script: &str, text: &str) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let output = self.attempt(script);
            let said = String::from_utf8_lossy(&output.stdout);
            if output.status.success() && said.contains(text) {
                return said.into_owned();
            }
            assert!(Instant::now() < deadline, "{script}: {output:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits until a server has ended by itself.
    #[track_caller]
    pub fn wait_for_end(&mut self, at: usize) {
        let deadline = Instant::now() + PATIENCE;
        while self.servers[at].try_wait().expect("a child").is_none() {
            assert!(Instant::now() < deadline, "server {at} still runs");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn kill(&mut self, at: usize) {
        self.servers[at].kill().expect("it runs");
        self.servers[at].wait().expect("it ends");
    }
}

impl Drop for Workplace {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
        if std::thread::panicking() {
            (0..self.servers.len()).for_each(|at| eprintln!("server {at}:\n{}", self.log(at)));
        }
    }
}
