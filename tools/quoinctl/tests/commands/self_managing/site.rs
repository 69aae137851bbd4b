//! Machines that start, stop and lose their volumes, with nobody to look after the members.

use quoin_testkit::server::{READY, ask, client};
use quoin_testkit::{Cluster, Process, programs, succeed, wait_for, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

/// The server at position 0 is `m0`, and so on.
pub struct Site {
    processes: Vec<Option<Process>>,
    /// The addresses and the commands.
    pub cluster: Cluster,
}

impl Site {
    /// Prepares machines, of which the first `listed` are in the list. Starts none.
    pub fn new(cluster: Cluster, listed: usize) -> Site {
        let list = cluster.dir().join("list");
        let urls = Vec::from_iter((0..cluster.addresses.len()).map(|at| cluster.peer_url(at)));
        let dir = cluster.dir().to_owned();
        let cluster = cluster
            .without_bootstrap_flags()
            .with_commands(move |at, command| {
                command.arg("--initial-cluster-state=auto");
                command.arg("--initial-cluster-file").arg(&list);
                command.args(["--initial-advertise-peer-urls", &urls[at]]);
                command
                    .arg("--audit-log")
                    .arg(dir.join(format!("audit{at}")));
            });
        let site = Site {
            processes: cluster.addresses.iter().map(|_| None).collect(),
            cluster,
        };
        site.list(listed);
        site
    }

    /// Bootstraps a cluster on the first `size` of `machines`, with the key `key`.
    pub fn bootstrapped(size: usize, machines: usize) -> Site {
        let mut site = Site::new(Cluster::direct(machines), size);
        site.start_ready(0..size);
        site.cluster.put(0, "key", "value");
        // A store that is killed before it has recorded its history is never deleted. Only then does the
        // cluster file have version 2.
        for at in (0..size).filter(|_| size > 1) {
            let file = site.cluster.data_dir(at).join("member/cluster");
            wait_until("the member has recorded its history", || {
                fs::read(&file).is_ok_and(|bytes| bytes.get(8) == Some(&2))
            });
        }
        site
    }

    /// Lists the first machines, as people write such a file.
    pub fn list(&self, size: usize) {
        let entry = |at| format!("m{at}={} # machine {at}\r\n", self.cluster.peer_url(at));
        let new = self.cluster.dir().join("list.new");
        fs::write(&new, String::from_iter((0..size).map(entry))).unwrap();
        fs::rename(new, self.cluster.dir().join("list")).unwrap();
    }

    /// Lists and wants the first machines.
    pub fn want(&self, size: usize) {
        let entry = |at| format!("m{at}={}", self.cluster.peer_url(at));
        let wanted = Vec::from_iter((0..size).map(entry)).join(",");
        self.ctl(&format!("member want {wanted} --wait 100s"));
        self.list(size);
    }

    pub fn start(&mut self, at: usize) {
        self.start_with(at, &[]);
    }

    pub fn start_with(&mut self, at: usize, flags: &[&str]) {
        self.start_as(at, self.cluster.command(at).args(flags));
    }

    pub fn start_as(&mut self, at: usize, command: &mut Command) {
        let process = Process::start(command);
        assert!(self.processes[at].replace(process).is_none());
    }

    /// Starts servers, and waits until they are ready.
    pub fn start_ready(&mut self, servers: Range<usize>) {
        servers.clone().for_each(|at| self.start(at));
        servers.for_each(|at| self.wait_ready(at));
    }

    pub fn process(&self, at: usize) -> &Process {
        self.processes[at].as_ref().expect("it runs")
    }

    pub fn kill(&mut self, at: usize) {
        self.processes[at].take().expect("it runs").kill();
    }

    pub fn stop(&mut self, at: usize) {
        let mut process = self.processes[at].take().expect("it runs");
        process.terminate();
    }

    /// Kills a server, and destroys its volume.
    pub fn lose(&mut self, at: usize) {
        self.kill(at);
        fs::remove_dir_all(self.cluster.data_dir(at)).unwrap();
    }

    /// Moves a volume that is not in use to another position, in place of the one there.
    pub fn move_volume(&self, from: usize, to: usize) {
        let _ = fs::remove_dir_all(self.cluster.data_dir(to));
        fs::rename(self.cluster.data_dir(from), self.cluster.data_dir(to)).unwrap();
    }

    /// Like `move_volume`, with a copy whose files have new times.
    pub fn copy_volume(&self, from: usize, to: usize) {
        let _ = fs::remove_dir_all(self.cluster.data_dir(to));
        let paths = [from, to].map(|at| self.cluster.data_dir(at));
        succeed(Command::new("cp").arg("-r").args(paths));
    }

    /// Takes a snapshot of the disk of a server that runs.
    pub fn snapshot(&self, at: usize, to: usize) {
        self.process(at).freeze();
        self.copy_volume(at, to);
        self.process(at).resume();
    }

    /// Restarts a server on another volume.
    pub fn remount(&mut self, at: usize, volume: usize) {
        self.kill(at);
        self.move_volume(volume, at);
        self.start(at);
    }

    /// Returns the leader of three members.
    pub fn leader(&self) -> usize {
        let leads = |at: &usize| self.cluster.shows(*at, "etcd_server_is_leader 1");
        wait_for("a member leads", || (0..3).find(leads))
    }

    /// Makes another one of three members the leader.
    pub fn move_leader(&self) {
        let leader = self.leader();
        let request = json!({"targetID": self.ids((leader + 1) % 3).1});
        self.cluster
            .post(leader, "maintenance/transfer-leadership", &request);
        wait_until("another member leads", || self.leader() != leader);
    }

    /// Returns the response of `/readyz`.
    pub fn readiness(&self, at: usize) -> String {
        let address = self.cluster.addresses[at].clients;
        ask(address, "GET /readyz HTTP/1.0\r\n\r\n").unwrap_or_default()
    }

    #[track_caller]
    pub fn wait_ready(&self, at: usize) {
        wait_for(&format!("m{at} is ready"), || match self.readiness(at) {
            text if text.trim() == "ok" => Ok(()),
            text => Err(text),
        });
    }

    /// Like `wait_ready`, also for a learner, whose `/readyz` always fails.
    pub fn wait_until_serves(&self, at: usize) {
        self.process(at).wait_for_log(READY);
    }

    /// Waits until a server says that it waits, in its log and in `/readyz`.
    #[track_caller]
    pub fn wait_until_says(&self, at: usize, text: &str) {
        wait_for(&format!("m{at} says: {text}"), || {
            match self.readiness(at) {
                said if said.contains(text) => Ok(()),
                said => Err(said),
            }
        });
        self.process(at).wait_for_log(text);
    }

    /// Returns the ids of a server's cluster and member.
    pub fn ids(&self, at: usize) -> (String, String) {
        let header = &self.cluster.post(at, "maintenance/status", &json!({}))["header"];
        let text = |name: &str| header[name].as_str().unwrap_or_default().to_owned();
        (text("cluster_id"), text("member_id"))
    }

    /// Returns the sorted names of the members.
    pub fn members(&self) -> Vec<String> {
        let list: Value = serde_json::from_str(&self.ctl("member want -w json")).unwrap();
        let members = list["members"].as_array().unwrap().iter();
        let mut names =
            Vec::from_iter(members.map(|it| it["name"].as_str().unwrap_or_default().to_owned()));
        names.sort();
        names
    }

    /// Returns the stores that a server has set aside.
    pub fn old_stores(&self, at: usize) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.cluster.data_dir(at).join("member")).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        paths
            .filter(|path| path.to_string_lossy().contains("set-aside"))
            .collect()
    }

    /// Waits until a server's audit log has a line with all these texts.
    #[track_caller]
    pub fn wait_for_audit(&self, at: usize, texts: &[&str]) {
        wait_until(&format!("audit{at} has {texts:?}"), || {
            let log = fs::read_to_string(self.cluster.dir().join(format!("audit{at}"))).unwrap();
            log.lines()
                .any(|line| texts.iter().all(|text| line.contains(text)))
        });
    }

    /// Returns quoinctl for the servers that run, in the directory with the list.
    pub fn command(&self, arguments: &str) -> Command {
        let running = (0..self.processes.len()).filter(|at| self.processes[*at].is_some());
        let endpoints = running.map(|at| self.cluster.addresses[at].clients.to_string());
        let mut command = Command::new(programs::quoinctl());
        command
            .current_dir(self.cluster.dir())
            .args(arguments.split(' '));
        command.env("QUOINCTL_ENDPOINTS", Vec::from_iter(endpoints).join(","));
        command
    }

    pub fn attempt(&self, arguments: &str) -> Output {
        self.command(arguments).output().unwrap()
    }

    #[track_caller]
    pub fn ctl(&self, arguments: &str) -> String {
        let output = self.attempt(arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Starts a client that writes through all machines. None of its calls may fail.
    pub fn start_writer(&self) -> Writer {
        let (client, must_end) = (
            client(self.cluster.endpoints(0)),
            Arc::new(AtomicBool::new(false)),
        );
        let ends = Arc::clone(&must_end);
        let thread = thread::spawn(move || {
            let mut count = 0;
            while !ends.load(Ordering::Relaxed) {
                client.put(format!("written/{count}"), "").unwrap();
                count += 1;
                // A light load leaves the CPU to the servers.
                thread::sleep(std::time::Duration::from_millis(10));
            }
            count
        });
        Writer { must_end, thread }
    }

    /// Ends a writer, and checks that each of its writes has happened exactly once.
    pub fn check(&self, writer: Writer) {
        writer.must_end.store(true, Ordering::Relaxed);
        let count = writer.thread.join().expect("no call has failed");
        let read: Value = serde_json::from_str(&self.ctl("get written/ --prefix -w json")).unwrap();
        let pairs = read["kvs"].as_array().unwrap();
        assert_eq!(pairs.len(), count);
        assert!(pairs.iter().all(|pair| pair["version"] == 1), "{read}");
    }
}

/// See [`Site::start_writer`].
pub struct Writer {
    must_end: Arc<AtomicBool>,
    thread: JoinHandle<usize>,
}
