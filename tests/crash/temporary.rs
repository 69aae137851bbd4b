//! Servers with `--temporary`: what they print, when they end, and which directories they remove.

use crate::programs::{quoin, quoinctl};
use crate::server::{self, READY, Server, refused, under_own_profile};
use crate::values::incompressible;
use quoin_testkit::gateway::Gateway;
use quoin_testkit::{Process, succeed, wait_until};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// The `TMPDIR` and the working directory of a test's servers.
struct Base(TempDir);

impl Base {
    fn new() -> Base {
        Base(tempfile::tempdir().expect("a temporary directory"))
    }

    fn command_of(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env("TMPDIR", self.0.path()).current_dir(&self.0);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        command
    }

    fn command(&self) -> Command {
        let mut command = self.command_of(quoin());
        command.arg("--temporary");
        command
    }

    fn start(&self) -> Server {
        Server::start_as(&mut self.command())
    }

    fn entries(&self) -> BTreeSet<PathBuf> {
        entries(self.0.path()).collect()
    }

    /// Returns the directory of a server that was killed.
    fn abandon(&self) -> PathBuf {
        let before = self.entries();
        self.start().kill();
        (&self.entries() - &before).pop_first().expect("it stays")
    }

    #[track_caller]
    fn assert_empty(&self) {
        assert_eq!(self.entries(), BTreeSet::new());
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let found = fs::read_dir(directory).into_iter().flatten().flatten();
    found.map(|entry| entry.path())
}

/// Returns the disk space of a file, or of a directory with its contents.
fn disk_bytes(path: &Path) -> u64 {
    let own = fs::metadata(path).map_or(0, |found| found.blocks() * 512);
    own + entries(path).map(|inner| disk_bytes(&inner)).sum::<u64>()
}

#[test]
fn it_prints_only_its_url_and_leaves_nothing_after_a_signal() {
    for signal in [libc::SIGTERM, libc::SIGINT] {
        let base = Base::new();
        let mut server = Server::start_as(under_own_profile(&mut base.command()));
        server.assert_start_logged("ALL ITS DATA IS DELETED");
        let mut lines = BufReader::new(server.take_stdout()).lines();
        let url = lines.next().expect("a line").expect("text");
        assert_eq!(url, format!("http://127.0.0.1:{}", server.address.port()));
        server::client([url]).put("k", "v").expect("it serves");
        assert_eq!(base.entries().len(), 1);
        server.signal(signal);
        assert_eq!(server.ended().0, Some(0));
        assert!(lines.next().is_none());
        base.assert_empty();
    }
}

#[test]
fn it_takes_little_disk_space_and_accepts_the_largest_requests() {
    let base = Base::new();
    let server = base.start();
    let largest = incompressible(quoin_state::limits::REQUEST_BYTES_DEFAULT - 1);
    server.client().put("k", &largest).expect("it fits");
    wait_until("the log has a spare segment", || {
        disk_bytes(base.0.path()) > 8 << 20
    });
    let bytes = disk_bytes(base.0.path());
    assert!(bytes < 16_000_000, "{bytes}");
    // Each of these takes a block of the log.
    let client = server.client();
    for _ in 0..5_000 {
        client.put("k", "v").expect("it serves");
    }
    let bytes = disk_bytes(base.0.path());
    assert!(bytes < 16_000_000, "{bytes}");
    server.stop();

    let server = Server::start_as(base.command().arg("--max-request-bytes=8000000"));
    let larger = incompressible(7_000_000);
    server.client().put("k", &larger).expect("it fits");
    server.stop();
    base.assert_empty();
}

#[test]
fn several_run_at_once_and_each_stays_alone() {
    let base = Base::new();
    let starting = [(); 4].map(|()| Process::start(&mut base.command()));
    let servers = starting.map(Server::ready);
    for server in &servers {
        let put = server.client().put("k", "v").expect("it serves");
        assert_eq!(put.header.revision, 2, "the store is its own");
        let gateway = Gateway::new(server.address);
        let (_, members) = gateway.send("/v3/cluster/member/list", "{}");
        let advertised = format!(r#"["http://{}"]"#, server.address);
        assert!(members.contains(&advertised), "{members}");
        let other = format!(r#"{{"peerURLs":["http://{}"]}}"#, server.address);
        let (_, refusal) = gateway.send("/v3/cluster/member/add", &other);
        assert!(refusal.contains("temporary server runs alone"), "{refusal}");
    }
    assert_eq!(base.entries().len(), servers.len());
    servers.into_iter().for_each(Server::stop);
    base.assert_empty();
}

#[test]
fn it_ends_with_its_parent_process() {
    let base = Base::new();
    let mut shell = base.command_of("sh");
    let script = r#""$0" --temporary & wait"#;
    let mut parent = Process::start(shell.args(["-c", script]).arg(quoin()));
    parent.wait_for_log(READY);
    parent.kill();
    parent.wait_for_log("the parent process has ended");
    // The server shares the log, so this waits for its end.
    parent.wait();
    base.assert_empty();
}

#[test]
fn it_outlives_the_thread_that_has_started_it() {
    let base = Base::new();
    let started = std::thread::scope(|scope| scope.spawn(|| base.start()).join());
    let server = started.expect("it starts");
    server.client().put("k", "v").expect("it serves");
    assert!(!server.log().contains("stopping"));
    server.stop();
}

#[test]
fn it_ends_if_it_cannot_print_its_url() {
    let base = Base::new();
    let full = File::options().write(true).open("/dev/full");
    let (_, log) = refused(base.command().stdout(full.expect("a device")));
    assert!(log.contains("the URL cannot be written"), "{log}");
    base.assert_empty();
}

#[test]
fn the_next_server_removes_what_a_killed_one_has_left_and_nothing_else() {
    let base = Base::new();
    let named = |name: &str| base.0.path().join(format!("quoin-temporary-{name}"));
    let running = base.start();
    fs::rename(base.abandon(), named("renamed")).expect("it is ours");
    fs::create_dir_all(named("unmarked/data")).expect("it is ours");

    // A copy takes the place of the original.
    let replaced = base.abandon();
    fs::rename(&replaced, named("original")).expect("it is ours");
    let mut copy = Command::new("cp");
    succeed(copy.arg("-a").arg(named("original")).arg(&replaced));

    // A link takes the place of the original.
    let linked = base.abandon();
    fs::rename(&linked, named("target")).expect("it is ours");
    symlink(named("target"), &linked).expect("it is ours");

    let others = base.entries();
    assert_eq!(others.len(), 7, "{others:?}");
    let abandoned = base.abandon();
    assert!(abandoned.join("data/member/tree").exists());
    base.start().stop();
    assert_eq!(base.entries(), others);
    assert!(others.iter().all(|other| other.join("data").exists()));
    running.client().put("k", "v").expect("it serves");
    running.stop();
}

#[test]
fn a_refused_start_leaves_nothing_and_deletes_nothing() {
    let base = Base::new();
    let without_files = [
        "--listen-client-urls=https://127.0.0.1:0",
        "--cert-file=missing.crt",
        "--key-file=missing.key",
    ];
    let (code, log) = refused(base.command().args(without_files));
    assert!(code == Some(1) && log.contains("missing."), "{log}");
    let (code, log) = refused(base.command().env("TMPDIR", base.0.path().join("missing")));
    assert!(code == Some(1) && log.contains("set TMPDIR"), "{log}");
    base.assert_empty();

    let data = base.0.path().join("data");
    fs::create_dir(&data).expect("it is ours");
    let (code, log) = refused(base.command().env("ETCD_DATA_DIR", &data));
    assert!(log.contains("ETCD_DATA_DIR contradicts"), "{log}");
    assert_eq!((code, base.entries()), (Some(1), BTreeSet::from([data])));
}

#[test]
fn the_script_in_the_guide_gets_a_server() {
    let page = include_str!("../../docs/guide/etcd-clients.md");
    let (_, rest) = page.split_once("```bash\n").expect("the script");
    let (script, _) = rest.split_once("```").expect("its end");
    let base = Base::new();
    let programs = quoinctl().with_file_name("");
    let script = format!("PATH=$0:$PATH\n{script}");
    let mut shell = base.command_of("bash");
    shell.env("ETCDCTL_COMMAND_TIMEOUT", "120s");
    // The server shares the log, so this waits for its end, too.
    let printed = succeed(shell.args(["-ec", &script]).arg(programs));
    assert_eq!(printed, "OK\n");
    base.assert_empty();
}
