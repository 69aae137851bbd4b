//! quoinctl operates a cluster: three members as real processes on this machine.

use super::ports::free_address;
use super::server::QUOINCTL;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

const NAMES: [&str; 3] = ["a", "b", "c"];

/// The time limit for a change at one member to reach all others.
const PATIENCE: Duration = Duration::from_secs(30);

/// Three members, each with the addresses for its peers and its clients.
struct Cluster {
    addresses: [(SocketAddr, SocketAddr); 3],
    members: Vec<Child>,
    /// More flags of each member.
    flags: &'static [&'static str],
    /// Whether the data directories were restored, and therefore list the members.
    is_restored: bool,
}

impl Cluster {
    /// Chooses the addresses of a cluster.
    fn new() -> Cluster {
        Cluster {
            addresses: NAMES.map(|_| (free_address(), free_address())),
            members: Vec::new(),
            flags: &[],
            is_restored: false,
        }
    }

    /// Starts the members, whose data directories are in `dir`, and waits until they serve.
    fn start(mut self, dir: &Path) -> Cluster {
        let logs = [0, 1, 2].map(|at| self.start_member(at, dir));
        // Members are ready only once there is a leader.
        logs.into_iter().for_each(wait_until_ready);
        self
    }

    /// Starts a member; returns its log.
    fn start_member(&mut self, at: usize, dir: &Path) -> impl Iterator<Item = String> + use<> {
        let mut member = self.member(at, dir).spawn().expect("it starts");
        let log = BufReader::new(member.stderr.take().expect("a pipe"));
        self.members.push(member);
        log.lines().map_while(Result::ok)
    }

    /// Kills the last member that runs.
    fn kill_last(&mut self) {
        let mut last = self.members.pop().expect("a member runs");
        last.kill().expect("it runs");
        last.wait().expect("it ends");
    }

    fn initial_cluster(&self) -> String {
        let members = NAMES.iter().zip(self.addresses);
        let members = members.map(|(name, (peers, _))| format!("{name}=http://{peers}"));
        members.collect::<Vec<_>>().join(",")
    }

    /// Returns the flags that say which member of which cluster this is.
    fn identity(&self, at: usize) -> [String; 6] {
        let (peers, _) = self.addresses[at];
        [
            "--name".to_owned(),
            NAMES[at].to_owned(),
            "--initial-cluster".to_owned(),
            self.initial_cluster(),
            "--initial-advertise-peer-urls".to_owned(),
            format!("http://{peers}"),
        ]
    }

    fn member(&self, at: usize, dir: &Path) -> Command {
        let (peers, clients) = self.addresses[at];
        let identity = self.identity(at);
        let needed = if self.is_restored { 2 } else { identity.len() };
        let program = Path::new(QUOINCTL).with_file_name("quoin");
        let mut command = Command::new(program);
        command
            .args(&identity[..needed])
            .args(self.flags)
            .args(["--listen-peer-urls", &format!("http://{peers}")])
            .args(["--listen-client-urls", &format!("http://{clients}")])
            .args(["--advertise-client-urls", &format!("http://{clients}")])
            .arg("--data-dir")
            .arg(dir.join(NAMES[at]))
            .stderr(Stdio::piped());
        command
    }

    /// Returns the response of a member to a GET request.
    fn get(&self, member: usize, path: &str) -> String {
        let mut stream = TcpStream::connect(self.addresses[member].1).expect("it serves");
        let timeout = Some(PATIENCE);
        stream.set_read_timeout(timeout).expect("a valid timeout");
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("it reads");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("it responds");
        text
    }

    fn metrics(&self, member: usize) -> String {
        self.get(member, "/metrics")
    }

    /// Runs quoinctl with one member as its endpoint; returns its output, or its errors.
    fn run(&self, member: usize, arguments: &[&str]) -> Result<String, String> {
        run(&self.addresses[member].1.to_string(), arguments)
    }

    /// Runs quoinctl until its output is as expected.
    fn wait_for(&self, member: usize, arguments: &[&str], expected: impl Fn(&str) -> bool) {
        let since = Instant::now();
        loop {
            let found = self.run(member, arguments);
            if found.as_ref().is_ok_and(|found| expected(found)) {
                return;
            }
            assert!(since.elapsed() < PATIENCE, "{arguments:?}: {found:?}");
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// Returns the ids of the members and whether each leads, in the order of the names.
    fn roles(&self) -> Vec<(String, bool)> {
        let status = |at| {
            let line = self.run(at, &["endpoint", "status"]).expect("a status");
            let fields: Vec<&str> = line.trim().split(", ").collect();
            (fields[1].to_owned(), fields.contains(&"true"))
        };
        (0..NAMES.len()).map(status).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}

/// Reads the log of a member until the member serves.
fn wait_until_ready(mut log: impl Iterator<Item = String> + Send + 'static) {
    let is_ready = |line: String| line.contains("ready to serve client requests");
    assert!(log.any(is_ready), "the member serves");
    discard(log);
}

/// Reads the log of a member, so that it does not fill the pipe.
fn discard(log: impl Iterator<Item = String> + Send + 'static) {
    thread::spawn(move || log.for_each(drop));
}

fn run(endpoints: &str, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(QUOINCTL);
    let output = command.args(["--endpoints", endpoints]).args(arguments);
    let output = output.output().expect("quoinctl runs");
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

#[test]
fn every_member_answers_what_operators_ask() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::new().start(dir.path());
    // Each member publishes its addresses to the others.
    let clients = cluster
        .addresses
        .map(|(_, clients)| format!("http://{clients}"));
    for member in 0..3 {
        cluster.wait_for(member, &["member", "list"], |list| {
            clients.iter().all(|url| list.contains(url)) && list.lines().count() == 3
        });
    }
    let lists = [0, 1, 2].map(|member| cluster.run(member, &["member", "list"]));
    assert!(lists.iter().all(|list| *list == lists[0]), "{lists:?}");

    for member in 0..3 {
        let metrics = cluster.metrics(member);
        let active = metrics
            .lines()
            .filter(|line| line.starts_with("etcd_network_active_peers{") && line.ends_with("} 1"));
        assert_eq!(active.count(), 2, "{metrics}");
    }

    let granted = cluster.run(0, &["lease", "grant", "600"]).expect("a lease");
    let lease = granted.split(' ').nth(1).expect("an id").to_owned();
    for member in 0..3 {
        cluster.wait_for(member, &["lease", "list"], |list| list.contains(&lease));
    }
}

#[test]
fn the_member_with_the_highest_priority_leads_and_priorities_are_listed() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::new();
    cluster.flags = &["--leader-priority", "-1", "--election-timeout=500"];
    let mut cluster = cluster.start(dir.path());
    let list = ["member", "list", "--priorities"];
    cluster.kill_last();
    // This needs a leader, so the last member cannot win an election when it returns.
    cluster.wait_for(0, &list, |list| {
        list.matches(", false, -1\n").count() == 2 && list.contains(", false, unknown\n")
    });
    cluster.flags = &["--leader-priority=7", "--election-timeout=500"];
    wait_until_ready(cluster.start_member(2, dir.path()));
    cluster.wait_for(2, &["endpoint", "status"], |line| line.contains("true"));
    for (format, expected) in [
        ("simple", ", false, 7\n"),
        ("json", "\"leaderPriority\":7}"),
        ("fields", "\"LeaderPriority\" : 7\n"),
        ("table", " PRIORITY "),
    ] {
        let arguments = ["member", "list", "-w", format, "--priorities"];
        cluster.wait_for(0, &arguments, |list| list.contains(expected));
        cluster.wait_for(0, &arguments[..4], |list| !list.contains(expected));
    }
}

#[test]
fn the_leader_is_moved_on_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = Cluster::new().start(dir.path());
    let roles = cluster.roles();
    let leader = roles
        .iter()
        .position(|(_, leads)| *leads)
        .expect("a leader");
    let (next, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let moved = cluster.run(leader, &["move-leader", &roles[next].0]);
    assert!(
        moved
            .expect("it moves")
            .starts_with("Leadership transferred from")
    );
    cluster.wait_for(next, &["endpoint", "status"], |line| line.contains("true"));
    let unknown = cluster.run(next, &["move-leader", "123"]);
    assert!(
        unknown
            .expect_err("no member")
            .contains("bad leader transferee")
    );
    let elsewhere = cluster.run(other, &["move-leader", &roles[leader].0]);
    assert!(
        elsewhere
            .expect_err("no leader")
            .contains("no leader endpoint")
    );
}

#[test]
fn a_member_that_is_far_behind_catches_up_with_a_snapshot() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::new();
    // With these flags, the log keeps no old entries for members that are behind. Only the newest
    // 16 MiB stay in memory, and the puts below write more than that.
    cluster.flags = &["--catch-up-log-bytes=0", "--snapshot-count=5"];
    let mut cluster = cluster.start(dir.path());
    cluster.kill_last();
    let value = "v".repeat(120_000);
    for number in 0..160 {
        // If the killed member was the leader, the others need a moment to elect a new one.
        cluster.wait_for(0, &["put", &number.to_string(), &value], |_| true);
    }
    let mut log = cluster.start_member(2, dir.path());
    // The member starts itself again in the same process, so its log goes on in the same pipe.
    let (installed, has_installed) = std::sync::mpsc::channel();
    thread::spawn(move || {
        let _ = installed.send(log.any(|line| line.contains("installed the snapshot")));
        log.for_each(drop);
    });
    assert_eq!(has_installed.recv_timeout(PATIENCE), Ok(true));
    cluster.wait_for(2, &["get", "159"], |read| read.contains(&value));
    assert!(cluster.metrics(2).contains("\nquoin_needs_snapshot 0\n"));
    cluster.run(2, &["put", "key", "value"]).expect("a write");
    let backup = dir.path().join("backup.db");
    let save = ["snapshot", "save", backup.to_str().expect("a path")];
    cluster.run(2, &save).expect("a backup");
}

/// Restores the data directory of a member.
fn restore(cluster: &Cluster, at: usize, backup: &str, dir: &Path) {
    let data = dir.join(NAMES[at]);
    let mut restore = vec!["snapshot", "restore", backup, "--data-dir"];
    restore.push(data.to_str().expect("a path"));
    let identity = cluster.identity(at);
    restore.extend(identity.iter().map(String::as_str));
    run("", &restore).expect("it is restored");
}

/// Restores a backup into a new cluster, whose data directories are in `dir`, and starts it.
fn start_restored(backup: &str, dir: &Path) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.is_restored = true;
    for at in 0..NAMES.len() {
        restore(&cluster, at, backup, dir);
    }
    cluster.start(dir)
}

/// The restored data would differ from that of the other members.
#[test]
fn a_member_that_is_restored_alone_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let backup = dir.path().join("backup.db");
    let backup = backup.to_str().expect("a path");
    let mut cluster = Cluster::new().start(&dir.path().join("old"));
    cluster.run(0, &["put", "key", "saved"]).expect("a write");
    cluster
        .run(0, &["snapshot", "save", backup])
        .expect("a backup");
    cluster.kill_last();
    let new = dir.path().join("new");
    restore(&cluster, 2, backup, &new);
    let mut log = cluster.start_member(2, &new);
    let refusal = "restored from the same backup";
    let line = log.find(|line| line.contains(refusal) || line.contains("ready to serve"));
    let line = line.expect("the member runs");
    assert!(line.contains(refusal), "{line}");
}

#[test]
fn a_backup_becomes_a_new_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let backup = dir.path().join("backup.db");
    let backup = backup.to_str().expect("a path");
    let old = Cluster::new().start(&dir.path().join("old"));
    old.run(0, &["put", "key", "saved"]).expect("a write");
    old.run(1, &["snapshot", "save", backup]).expect("a backup");
    drop(old);

    let cluster = start_restored(backup, &dir.path().join("new"));
    for (member, name) in NAMES.iter().enumerate() {
        let read = cluster.run(member, &["get", "key"]).expect("a read");
        assert_eq!(read, "key\nsaved\n");
        let key = format!("from {name}");
        cluster.run(member, &["put", &key, "new"]).expect("a write");
        for other in 0..NAMES.len() {
            let read = cluster.run(other, &["get", &key]).expect("a read");
            assert_eq!(read, format!("{key}\nnew\n"));
        }
    }
}

#[test]
fn the_last_member_gives_its_data_to_a_new_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let backup = dir.path().join("backup.db");
    let backup = backup.to_str().expect("a path");
    let old = dir.path().join("old");
    let mut cluster = Cluster::new().start(&old);
    cluster.run(2, &["put", "key", "saved"]).expect("a write");
    // Only with this write does the log record that the first one is committed.
    cluster.run(2, &["put", "later", "value"]).expect("a write");
    (0..3).for_each(|_| cluster.kill_last());
    for lost in &NAMES[..2] {
        fs::remove_dir_all(old.join(lost)).expect("it is ours");
    }
    discard(cluster.start_member(2, &old));
    cluster.wait_for(2, &["endpoint", "status"], |_| true);
    assert!(cluster.get(2, "/livez").starts_with("HTTP/1.1 200 "));
    assert!(cluster.get(2, "/readyz").starts_with("HTTP/1.1 503 "));
    assert!(cluster.metrics(2).contains("\netcd_server_has_leader 0\n"));
    let address = cluster.addresses[2].1.to_string();
    let mut save = Command::new(QUOINCTL);
    save.args(["--endpoints", &address, "snapshot", "save", backup]);
    let saved = save.output().expect("quoinctl runs");
    let notes = String::from_utf8_lossy(&saved.stderr);
    assert!(saved.status.success(), "{notes}");
    assert!(notes.contains("has no leader"), "{notes}");
    drop(cluster);

    let cluster = start_restored(backup, &dir.path().join("new"));
    let read = cluster.run(0, &["get", "key"]).expect("a read");
    assert_eq!(read, "key\nsaved\n");
}
