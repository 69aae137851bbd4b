//! The programs of today's sources, or those of a release.

use crate::cluster::eventually;
use crate::server::{self, Server};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Runs a command that must succeed, and returns its output.
pub fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
    String::from_utf8(output.stdout).expect("text")
}

/// Runs git in the repository. Only recording needs it.
pub fn git(arguments: &[&str]) -> String {
    succeed(Command::new("git").current_dir(root()).args(arguments))
}

/// Runs a script that builds a release unless it is built, and returns the folder that it prints.
fn build(script: &str, commit: &str) -> PathBuf {
    let mut script = Command::new(root().join(script));
    succeed(script.arg(commit).stderr(Stdio::inherit()))
        .trim_end()
        .into()
}

/// One version of all programs.
pub struct Programs {
    /// The folder of quoin and quoinctl.
    dir: PathBuf,
    /// The commit of a release; `None` for today's programs.
    release: Option<String>,
}

impl Programs {
    pub fn today() -> Programs {
        let server = Path::new(env!("CARGO_BIN_EXE_quoin"));
        Programs {
            dir: server.parent().expect("a folder").to_owned(),
            release: None,
        }
    }

    /// Builds the programs from the repository's history, unless they are built.
    pub fn of_release(commit: &str) -> Programs {
        Programs {
            dir: build("tools/lib/release.sh", commit),
            release: Some(commit.to_owned()),
        }
    }

    /// Returns the command for a program, without the variables of this process.
    pub fn command(&self, name: &str) -> Command {
        let dir = match &self.release {
            Some(commit) if !self.dir.join(name).exists() => {
                build("tests/releases/build-clients", commit)
            }
            _ => self.dir.clone(),
        };
        let program = dir.join(name);
        assert!(
            program.exists(),
            "{} is missing: run the tests of the whole workspace, or cargo build --workspace",
            program.display()
        );
        let mut command = Command::new(program);
        command.env_clear().env("TMPDIR", std::env::temp_dir());
        command.stdin(Stdio::null());
        command
    }

    /// Starts a server on a free port, unless the flags name an address, and waits until it serves.
    pub fn serve(&self, dir: &Path, flags: &[&str]) -> Server {
        if self.release.is_none() {
            return Server::start_with(dir, flags);
        }
        let mut command = self.command("quoin");
        command.arg("--data-dir").arg(dir);
        command.arg("--listen-client-urls=http://127.0.0.1:0");
        Server::start_as(command.args(flags).stderr(Stdio::piped()))
    }

    /// Returns whether several servers can form a cluster.
    pub fn has_clusters(&self) -> bool {
        let help = succeed(self.command("quoinctl").arg("--help"));
        help.contains("move-leader")
    }

    /// Starts `release_client.rs` as a release has built it.
    pub fn start_client(&self, arguments: &[&str]) -> Process {
        let mut command = self.command("release-client");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Process(command.args(arguments).spawn().expect("it starts"))
    }
}

/// A running program. It is killed when dropped.
pub struct Process(pub Child);

impl Process {
    /// Waits until `release_client.rs` has used the server.
    pub fn wait_until_ready(&mut self) {
        let mut line = [0; 6];
        let output = self.0.stdout.as_mut().expect("a pipe");
        std::io::Read::read_exact(output, &mut line).expect("the client is ready");
        assert_eq!(&line, b"ready\n");
    }

    /// Ends `release_client.rs`, and returns what it has printed since it was ready.
    pub fn end(mut self) -> String {
        drop(self.0.stdin.take());
        let output = std::io::read_to_string(self.0.stdout.take().expect("a pipe"));
        assert!(self.0.wait().expect("the process is ours").success());
        output.expect("text")
    }

    /// Sends SIGTERM, and expects the program to end without an error.
    pub fn stop(mut self) {
        let pid = i32::try_from(self.0.id()).expect("a process id");
        // SAFETY: the child has not been waited for, so no other process can have its id.
        assert_eq!(unsafe { libc::kill(pid, libc::SIGTERM) }, 0);
        let status = eventually(|| self.0.try_wait().expect("it is ours").ok_or("running"));
        assert!(status.success(), "{status}");
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Stops a server with SIGTERM, and expects it to end without an error.
pub fn stop(server: server::Server) {
    let (status, log) = server.terminate();
    assert!(status.success(), "{status}: {log:#?}");
}
