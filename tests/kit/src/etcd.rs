//! Runs etcd and its tools, for the tests of data directories that etcd has written.

use crate::programs::old_etcd;
use crate::programs::program;
use crate::server::ports::free_address;
use serde_json::Value;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The programs of etcd.
pub struct Etcd {
    pub server: PathBuf,
    etcdctl: PathBuf,
    pub etcdutl: PathBuf,
}

/// A running etcd. It is killed when dropped.
pub struct EtcdProcess {
    child: Child,
    pub address: SocketAddr,
}

/// Runs a command that must succeed; returns its output.
#[track_caller]
pub fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

impl Etcd {
    /// Returns the programs, or reports a skip.
    pub fn find() -> Option<Etcd> {
        Some(Etcd {
            server: program("etcd")?,
            etcdctl: program("etcdctl")?,
            etcdutl: program("etcdutl")?,
        })
    }

    /// Like [`Etcd::find`], with an old release of the server.
    pub fn find_old() -> Option<Etcd> {
        Some(Etcd {
            server: old_etcd()?,
            ..Etcd::find()?
        })
    }

    /// Returns the command for a server on `dir`, and its address for clients.
    pub fn command(&self, dir: &Path) -> (Command, SocketAddr) {
        let (mut command, address) = (Command::new(&self.server), free_address());
        command.arg("--data-dir").arg(dir).args([
            format!("--listen-client-urls=http://{address}"),
            format!("--advertise-client-urls=http://{address}"),
            format!("--listen-peer-urls=http://{}", free_address()),
        ]);
        command.args(["--heartbeat-interval=10", "--election-timeout=100"]);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        (command, address)
    }

    /// Starts a server on `dir`, and waits until it serves.
    pub fn start(&self, dir: &Path, flags: &[&str]) -> EtcdProcess {
        let (mut command, address) = self.command(dir);
        let child = command.args(flags).spawn().expect("etcd starts");
        let mut process = EtcdProcess { child, address };
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            std::thread::sleep(Duration::from_millis(100));
            let read = self.client(address, "get k").output();
            if read.expect("etcdctl starts").status.success() {
                return process;
            }
            let ended = process.child.try_wait().expect("the process is ours");
            assert!(ended.is_none() && Instant::now() < deadline, "{ended:?}");
        }
    }

    fn client(&self, server: SocketAddr, line: &str) -> Command {
        let mut command = Command::new(&self.etcdctl);
        command.arg(format!("--endpoints={server}"));
        command.args(["--dial-timeout=30s", "--command-timeout=30s"]);
        command.args(line.split(' '));
        command
    }

    /// Runs a command of etcdctl, against etcd or quoin.
    #[track_caller]
    pub fn ctl(&self, server: SocketAddr, line: &str) -> String {
        succeed(&mut self.client(server, line))
    }

    /// Returns the ids, the revision, the keys, the hash of their history, and the leases.
    #[track_caller]
    pub fn describe(&self, server: SocketAddr) -> Value {
        let json = |line| serde_json::from_str::<Value>(&self.ctl(server, line)).expect("JSON");
        let mut all = json("get k --prefix -w json");
        all["header"]["raft_term"].take();
        all["hash"] = json("endpoint hashkv -w json")[0]["HashKV"]["hash"].take();
        assert!(all["hash"].is_number(), "{all}");
        all["leases"] = self.ctl(server, "lease list").into();
        all
    }

    /// Creates the data directory `dir` from a snapshot.
    pub fn restore(&self, snapshot: &Path, dir: &Path, flags: &[&str]) {
        let mut command = Command::new(&self.etcdutl);
        command.args(["snapshot", "restore"]).arg(snapshot);
        succeed(command.arg("--data-dir").arg(dir).args(flags));
    }
}

impl EtcdProcess {
    /// Sends SIGTERM, and waits for the end.
    pub fn stop(mut self) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).expect("it runs");
        self.child.wait().expect("the process is ours");
    }
}

impl Drop for EtcdProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
