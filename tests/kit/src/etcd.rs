//! Runs etcd and its tools.

use crate::grpc_proxy::GrpcProxy;
use crate::programs::{old_etcd, program};
use crate::server::READY;
use crate::{PATIENCE, Process, free_address, succeed, wait_until};
use serde_json::Value;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// The programs of etcd.
pub struct Etcd {
    /// The server: 3.7, or an old release.
    pub server: PathBuf,
    /// The etcdctl of 3.7.
    pub etcdctl: PathBuf,
    /// The etcdutl of 3.7.
    pub etcdutl: PathBuf,
}

/// A running etcd, with all methods of its [`Process`].
pub struct EtcdServer {
    process: Process,
    /// The address on which it accepts requests.
    pub address: SocketAddr,
    command: Command,
    /// Contains the data directory, if that is removed after the server has ended.
    _dir: Option<TempDir>,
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

    /// Returns the command for a server on `dir` that serves clients at `address`.
    pub fn command(&self, dir: &Path, address: SocketAddr) -> Command {
        let mut command = Command::new(&self.server);
        command.arg("--data-dir").arg(dir).args([
            format!("--listen-client-urls=http://{address}"),
            format!("--advertise-client-urls=http://{address}"),
            format!("--listen-peer-urls=http://{}", free_address()),
        ]);
        command.stdout(Stdio::null());
        command
    }

    /// Starts a server with short elections on `dir`, and waits until it serves a read.
    #[track_caller]
    pub fn start(&self, dir: &Path, flags: &[&str]) -> EtcdServer {
        let address = free_address();
        let mut command = self.command(dir, address);
        command.args(["--heartbeat-interval=10", "--election-timeout=100"]);
        command.args(flags);
        let mut server = EtcdServer::start_as(command, address);
        // etcd logs that it is ready before it handles SIGTERM.
        wait_until("etcd serves a read", || {
            assert!(server.is_running(), "etcd has ended");
            let read = self.client(address, "get k").output();
            read.expect("etcdctl starts").status.success()
        });
        server
    }

    /// Starts a server with etcd's usual timing and a new data directory, which is removed after the
    /// server has ended. Waits until it serves.
    #[track_caller]
    pub fn start_at(&self, address: SocketAddr, flags: &[&str]) -> EtcdServer {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut command = self.command(&dir.path().join("data"), address);
        // Only the process is killed, not the machine, so syncs are not needed.
        command.arg("--unsafe-no-fsync").args(flags);
        let mut server = EtcdServer::start_as(command, address);
        server._dir = Some(dir);
        server
    }

    /// Starts etcd's gRPC proxy for these servers, and waits until it serves.
    #[track_caller]
    pub fn start_proxy(&self, servers: &[SocketAddr]) -> GrpcProxy {
        let address = free_address();
        let servers = Vec::from_iter(servers.iter().map(ToString::to_string)).join(",");
        let mut command = Command::new(&self.server);
        command.args(["grpc-proxy", "start"]).args([
            format!("--endpoints={servers}"),
            format!("--listen-addr={address}"),
            format!("--advertise-client-url={address}"),
        ]);
        let process = Process::start(&mut command);
        process.wait_for_log("started gRPC proxy");
        GrpcProxy { process, address }
    }

    fn client(&self, server: SocketAddr, line: &str) -> Command {
        let mut command = Command::new(&self.etcdctl);
        command.arg(format!("--endpoints={server}"));
        command.args(["dial", "command"].map(|it| format!("--{it}-timeout={PATIENCE:?}")));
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

impl EtcdServer {
    /// Starts a server that serves clients at `address`, and waits until it logs that it is ready.
    #[track_caller]
    pub fn start_as(mut command: Command, address: SocketAddr) -> EtcdServer {
        let process = Process::start(&mut command);
        process.wait_for_log(READY);
        EtcdServer {
            process,
            address,
            command,
            _dir: None,
        }
    }

    /// Kills the server, and starts it again with the same data and addresses.
    #[track_caller]
    pub fn restart(&mut self) {
        self.process.kill();
        self.process = Process::start(&mut self.command);
        self.process.wait_for_log(READY);
    }

    /// Sends SIGTERM, and waits for the end.
    #[track_caller]
    pub fn stop(mut self) {
        self.process.terminate();
    }
}

impl Deref for EtcdServer {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for EtcdServer {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}
