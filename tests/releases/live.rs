//! Tests with the running programs of releases. They build these from the repository's history, so
//! they run only on demand:
//!
//! ```text
//! cargo test --workspace --all-features --test releases live -- --ignored
//! ```

use crate::RELEASES;
use crate::cluster::ReleaseCluster;
use crate::contents::{self};
use crate::programs::{Programs, succeed};
use crate::server::ports::free_address;
use crate::server::refused;
use crate::stores::quoinctl;
use quoin::api::{
    DeleteRangeRequest, Error, PutRequest, RangeRequest, RequestOp, Response, TxnRequest,
};
use quoin::client::{BlockingClient, ClientError, ClientOptions};
use quoin_testkit::manual::{Machines, Section};
use quoin_testkit::{PATIENCE, retry, wait_until};
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

/// Writers of new keys, and readers that check each member.
#[derive(Default)]
struct Load {
    /// The key of each acknowledged write, by its revision. The value equals the key.
    acknowledged: Mutex<BTreeMap<i64, String>>,
    failed_writes: AtomicUsize,
    /// The number of checked reads of each member.
    reads: [AtomicUsize; 3],
    is_over: AtomicBool,
}

/// Ends the load when dropped, so that a failure in one thread does not leave the others running.
struct Running<'l>(&'l Load);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

impl Load {
    fn acknowledged(&self) -> std::sync::MutexGuard<'_, BTreeMap<i64, String>> {
        self.acknowledged.lock().expect("no panic")
    }

    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }

    /// Starts a writer and a reader for each member.
    fn start<'s>(&'s self, scope: &'s thread::Scope<'s, '_>, cluster: &ReleaseCluster) {
        for member in 0..3 {
            let writer = BlockingClient::new(cluster.endpoints(member), ClientOptions::default());
            scope.spawn(move || self.write(member, &writer));
            // The usual deadline lets the reader of a dead member see the end of the load.
            let reader = cluster
                .client(member)
                .with_deadline(ClientOptions::default().deadline);
            scope.spawn(move || self.read(member, &reader));
        }
    }

    fn write(&self, writer: usize, client: &BlockingClient) {
        let _running = Running(self);
        for number in (0..).take_while(|_| !self.is_over()) {
            let key = format!("load/{writer}/{number}");
            let Ok(written) = client.put(&key, &key) else {
                self.failed_writes.fetch_add(1, Ordering::Relaxed);
                continue;
            };
            let other = self.acknowledged().insert(written.header.revision, key);
            assert_eq!(other, None, "two writes have the same revision");
        }
    }

    /// Reads the newest acknowledged write again and again. A member may fail to answer while it
    /// restarts, but it must never answer without that write.
    fn read(&self, member: usize, client: &BlockingClient) {
        let _running = Running(self);
        while !self.is_over() {
            let newest = self
                .acknowledged()
                .last_key_value()
                .map(|(at, key)| (*at, key.clone()));
            if let Some((revision, key)) = newest
                && let Ok(read) = client.get(&key)
            {
                let found = read.body.map(|pair| pair.mod_revision);
                assert_eq!(found, Some(revision), "m{member} has read a stale {key}");
                self.reads[member].fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Waits until there are many more writes, and many more reads of each member.
    fn wait_for_progress(&self) {
        self.wait_for_progress_of(3);
    }

    /// Like `wait_for_progress`, if only the first `members` run.
    fn wait_for_progress_of(&self, members: usize) {
        let counts = || {
            let reads = self.reads[..members]
                .iter()
                .map(|it| it.load(Ordering::Relaxed));
            reads.chain([self.acknowledged().len()]).collect::<Vec<_>>()
        };
        let before = counts();
        retry(|| {
            assert!(!self.is_over(), "the load has failed");
            let now = counts();
            let has_grown = now.iter().zip(&before).all(|(now, old)| *now > old + 1_000);
            has_grown.then_some(()).ok_or(now)
        });
    }

    fn assert_stored(&self, member: usize, client: &BlockingClient) {
        let all = client.range(RangeRequest::new(b"load/", b"load0"));
        let pairs = all.expect("a read").body.kvs.into_iter();
        let stored: BTreeMap<_, _> = pairs.map(|pair| (pair.mod_revision, pair)).collect();
        for (revision, key) in self.acknowledged().iter() {
            let found = stored.get(revision).map(|it| (&it.key[..], &it.value[..]));
            let written = (key.as_bytes(), key.as_bytes());
            assert_eq!(found, Some(written), "m{member} has lost {key}");
        }
    }
}

/// Writes a value that 7a8a845a does not accept through an upgraded member, and reads it from all.
fn check_large_value(cluster: &ReleaseCluster, upgraded: usize) {
    let client = |member| cluster.client(member);
    let value = contents::value(contents::LARGE_VALUE_BYTES + upgraded);
    client(upgraded).put("largest", &value).expect("a write");
    for member in 0..3 {
        let read = client(member).get("largest").expect("a read").body;
        assert!(read.is_some_and(|pair| pair.value == value), "m{member}");
    }
}

/// Returns the programs of all releases except the first, which has no clusters.
fn releases_with_clusters() -> impl Iterator<Item = Programs> {
    RELEASES[1..].iter().copied().map(Programs::of_release)
}

#[test]
#[ignore = "builds releases from the repository's history, which takes minutes"]
fn three_members_are_upgraded_one_by_one_under_load() {
    releases_with_clusters().for_each(|release| upgrade_under_load(&release));
}

fn upgrade_under_load(release: &Programs) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(release, dir.path());
    let load = &Load::default();
    thread::scope(|scope| {
        let _running = Running(load);
        load.start(scope, &cluster);
        load.wait_for_progress();
        for member in 0..3 {
            cluster.upgrade(member);
            load.wait_for_progress();
            check_large_value(&cluster, member);
        }
        load.wait_for_progress();
    });
    let failed = check_upgraded(&cluster, load);
    assert_eq!(failed, 0, "clients have noticed the upgrade");
}

/// docs/operating/upgrades.md promises this among the releases with the same cluster version.
#[test]
#[ignore = "builds releases from the repository's history, which takes minutes"]
fn three_upgraded_members_are_downgraded_in_place() {
    let mut newer = Vec::new();
    for old in ["1b0f7d45", "95c6cb5a", "2597739d", "8fdb1bfc"].map(Programs::of_release) {
        newer.iter().for_each(|new| downgrade_under_load(new, &old));
        newer.push(old);
    }
}

#[test]
#[ignore = "builds releases from the repository's history, which takes minutes"]
fn the_manual_upgrades_and_downgrades_its_cluster() {
    let last = Programs::of_release(RELEASES[RELEASES.len() - 1]);
    let mut machines = Machines::default();
    (0..3).for_each(|at| machines.install(at, last.server()));
    machines = machines.bootstrapped().with_key();
    let section = Section::of("upgrades.md", "Upgrade a server");
    machines.follow(0, "quoinctl snapshot save backup.db");
    // A rollback is possible until the last member is upgraded.
    let today = Programs::today();
    for (programs, members) in [(&today, 2), (&last, 2), (&today, 3)] {
        for at in 0..members {
            machines.install(at, programs.server());
            machines.restart(at);
            machines.retry(at, section.code("quoinctl endpoint health --cluster"));
        }
        machines.assert_recovered();
    }
}

fn downgrade_under_load(new: &Programs, old: &Programs) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(old, dir.path());
    let load = &Load::default();
    thread::scope(|scope| {
        let _running = Running(load);
        load.start(scope, &cluster);
        for programs in [new, old] {
            for member in 0..3 {
                cluster.switch(member, programs);
                load.wait_for_progress();
            }
        }
    });
    (0..3).for_each(|member| load.assert_stored(member, &cluster.client(member)));
    assert_eq!(load.failed_writes.load(Ordering::Relaxed), 0);
}

#[test]
#[ignore = "builds a release from the repository's history, which takes minutes"]
fn members_of_two_releases_evict_the_same_sessions() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(&Programs::of_release("1c5bc396"), dir.path());
    let value = vec![1; 200_000];
    let put = PutRequest {
        prev_kv: true,
        ..PutRequest::new(b"large", &value)
    };
    for (upgraded, version) in [4, 4, 8].into_iter().enumerate() {
        cluster.upgrade(upgraded);
        let sample = format!("quoin_cluster_version {version}");
        wait_until(&sample, || (0..3).all(|at| cluster.shows(at, &sample)));
        // Their results exceed the space of all sessions. A member that has evicted another session than
        // the others executes other writes in the second round.
        let clients = Vec::from_iter((0..100).map(|at| cluster.client(at % 3)));
        for client in clients.iter().chain(&clients) {
            client.put_with(put.clone()).expect("no write fails");
        }
        drop(clients);
        for member in 0..3 {
            let stored = retry(|| cluster.client(member).get("large")).body;
            assert_eq!(
                stored.expect("it exists").version,
                200 * (upgraded as i64 + 1)
            );
        }
        let hash =
            |at| cluster.post(at, "maintenance/hash", &serde_json::json!({}))["hash"].as_u64();
        wait_until("the states are equal", || {
            hash(0).is_some() && hash(0) == hash(1) && hash(0) == hash(2)
        });
    }
}

#[test]
#[ignore = "builds a release from the repository's history, which takes minutes"]
fn a_transaction_deletes_many_keys_once_all_members_are_upgraded() {
    let release = Programs::of_release("7a8a845a");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(&release, dir.path());
    let run = |cluster: &ReleaseCluster, member, success: Vec<RequestOp<'_>>| {
        let client = cluster.client(member);
        retry(|| client.get("is ready"));
        let txn = TxnRequest {
            success,
            ..TxnRequest::default()
        };
        client.txn(txn).map(|response| response.body.responses)
    };
    let delete = |from, to| vec![RequestOp::DeleteRange(DeleteRangeRequest::new(from, to))];
    let keys: Vec<String> = (0..100_101).map(|number| format!("k{number:06}")).collect();
    let client = cluster.client(0);
    for keys in keys.chunks(128) {
        let puts = keys
            .iter()
            .map(|key| RequestOp::Put(PutRequest::new(key.as_bytes(), b"")));
        let txn = TxnRequest {
            success: puts.collect(),
            ..TxnRequest::default()
        };
        retry(|| client.txn(txn.clone()));
    }
    for member in 0..2 {
        cluster.upgrade(member);
    }
    // The member of the release could not apply a command without the bound.
    let refused = run(&cluster, 0, delete(b"k", b"l"));
    assert!(
        matches!(refused, Err(ClientError::Refused(Error::TxnTooCostly))),
        "{refused:?}"
    );
    retry(|| run(&cluster, 0, delete(b"k", b"k000100")));
    let survivor = cluster.client(2);
    assert_eq!(retry(|| survivor.get("k000099")).body, None);
    cluster.upgrade(2);
    let responses = retry(|| run(&cluster, 0, delete(b"k", b"l")));
    assert!(
        matches!(&responses[..], [Response::DeleteRange(done)] if done.deleted == 100_001),
        "{responses:?}"
    );
    for member in 0..3 {
        let client = cluster.client(member);
        assert_eq!(retry(|| client.get("k100100")).body, None);
    }
}

#[test]
#[ignore = "builds the newest release from the repository's history, which takes minutes"]
fn a_new_member_installs_a_snapshot_from_the_newest_release() {
    let release = Programs::of_release(RELEASES.last().expect("a release"));
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(&release, dir.path());
    let client = cluster.client(0);
    contents::write_first_part(&client);
    cluster.stop(2);
    cluster.replace(2);
    retry(|| cluster.client(2).get("config"));
    let installed = contents::describe(&cluster.client(2));
    assert_eq!(installed, contents::describe(&client));
}

#[test]
#[ignore = "builds a release from the repository's history, which takes minutes"]
fn the_way_back_to_0_5_0_is_a_backup_that_is_not_compressed() {
    let (old, new) = (Programs::of_release("2247202c"), Programs::today());
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [data, backup, back] = ["data", "backup", "back"].map(|name| dir.path().join(name));
    let server = new.serve(&data, &[]);
    server.client().put("pod", [7; 10_000]).expect("a write");
    let endpoints = format!("--endpoints={}", server.address);
    let save = [&endpoints, "snapshot", "save", "--compress=false"];
    succeed(new.command("quoinctl").args(save).arg(&backup));
    server.stop();

    let start = ["--listen-client-urls=http://127.0.0.1:0", "--data-dir"];
    let (_, why) = refused(old.command("quoin").args(start).arg(&data));
    assert!(why.contains("format 4"), "{why}");
    let restore = ["snapshot", "restore", "--data-dir"];
    succeed(old.command("quoinctl").args(restore).args([&back, &backup]));
    for server in [old.serve(&back, &[]), new.serve(&data, &[])] {
        let pair = server.client().get("pod").expect("a read").body;
        assert_eq!(pair.expect("it exists").value, [7; 10_000]);
    }
}

#[test]
#[ignore = "builds a release from the repository's history, which takes minutes"]
fn members_compress_only_when_all_are_upgraded() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(&Programs::of_release("2247202c"), dir.path());
    for (upgraded, version) in [5, 5, 7].into_iter().enumerate() {
        cluster.upgrade(upgraded);
        let sample = format!("quoin_cluster_version {version}");
        wait_until(&sample, || (0..3).all(|at| cluster.shows(at, &sample)));
        let value = vec![upgraded as u8; 10_000];
        retry(|| cluster.client(upgraded).put("pod", &value));
        for member in 0..3 {
            let pair = retry(|| cluster.client(member).get("pod")).body;
            assert_eq!(pair.expect("it exists").value, value);
        }
        let has_not_compressed =
            || cluster.shows(upgraded, "quoin_compression_input_bytes_total 0");
        wait_until("the metric", || has_not_compressed() == (version == 5));
    }
}

#[test]
#[ignore = "builds releases from the repository's history, which takes minutes"]
fn a_member_that_is_dead_during_the_upgrade_is_replaced() {
    releases_with_clusters().for_each(|release| upgrade_with_a_dead_member(&release));
}

fn upgrade_with_a_dead_member(release: &Programs) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(release, dir.path());
    let load = &Load::default();
    thread::scope(|scope| {
        let _running = Running(load);
        load.start(scope, &cluster);
        load.wait_for_progress();
        cluster.kill(2);
        load.wait_for_progress_of(2);
        for member in 0..2 {
            cluster.upgrade(member);
            load.wait_for_progress_of(2);
        }
        cluster.replace(2);
        load.wait_for_progress();
        check_large_value(&cluster, 2);
        // Without the first member, writes need the vote of the new one.
        cluster.stop(0);
        let client = cluster.client(2);
        retry(|| client.put("voted", "yes"));
        cluster.restart(0);
        load.wait_for_progress();
    });
    // Writes may fail here: a member is killed, and each upgrade then interrupts the quorum.
    check_upgraded(&cluster, load);
}

/// Checks that all members run today's server and have every acknowledged write. Returns the number
/// of failed writes.
fn check_upgraded(cluster: &ReleaseCluster, load: &Load) -> usize {
    for member in 0..3 {
        let client = cluster.client(member);
        let version = client.status().expect("a reply").body;
        assert_eq!(version, env!("CARGO_PKG_VERSION"));
        load.assert_stored(member, &client);
    }
    let (writes, failed) = (
        load.acknowledged().len(),
        load.failed_writes.load(Ordering::Relaxed),
    );
    println!("{writes} writes, {failed} failed; reads {:?}", load.reads);
    failed
}

/// Restarts today's server under the load of a release's client, and returns the client's errors.
fn errors_during_restarts(commit: &str, deadline_s: &str) -> String {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let address = free_address();
    let start = || crate::server::Server::start_at(&dir.path().join("data"), address);
    let mut server = start();
    let arguments = ["writes", &address.to_string(), deadline_s];
    let mut client = Programs::of_release(commit).start_client(&arguments);
    client.wait_until_ready();
    for _ in 0..10 {
        let observer = server.client();
        let revision = || observer.ping().expect("a reply").revision;
        let goal = revision() + 200;
        wait_until("more writes", || revision() >= goal);
        server.stop();
        server = start();
    }
    client.end()
}

#[test]
#[ignore = "builds the clients of all releases from the repository's history, which takes minutes"]
fn the_clients_of_releases_understand_a_server_that_stops() {
    // The first release never repeats a write, so it reports those that the server has refused.
    let errors = errors_during_restarts(RELEASES[0], "60");
    println!("{errors}");
    let is_expected = |line: &str| line.starts_with("put: ") && !line.contains("Malformed");
    assert!(errors.lines().all(is_expected), "{errors}");
    for commit in &RELEASES[1..] {
        // A deadline of 100 s does not fit in a frame, so those requests show no feature.
        for deadline_s in ["60", "100"] {
            let errors = errors_during_restarts(commit, deadline_s);
            assert_eq!(errors, "", "{commit} with a deadline of {deadline_s} s");
        }
    }
}

#[test]
#[ignore = "builds all releases from the repository's history, which takes minutes"]
fn the_client_of_today_uses_the_servers_of_releases() {
    for commit in RELEASES {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let server = Programs::of_release(commit).serve(&dir.path().join("data"), &[]);
        // With several addresses, the client also searches for the leader.
        let addresses = [(); 2].map(|()| server.address.to_string());
        let client = BlockingClient::new(addresses, ClientOptions::default());
        contents::write_first_part(&client);
        contents::write_second_part(&client);
        contents::raise_alarm(&client);
        let recorded = crate::Fixtures::of(commit).read("stopped.txt");
        assert_eq!(contents::describe(&client), recorded, "{commit}");
    }
}

#[test]
#[ignore = "builds all releases from the repository's history, which takes minutes"]
fn a_moved_store_is_refused_by_releases_until_it_is_moved_back() {
    let mut blocks = include_str!("../../docs/release-notes.md").split("```");
    let way_back = blocks.find_map(|block| block.strip_prefix("sh\nrm -f"));
    let way_back = format!("rm -f{}", way_back.expect("the manual has the commands"));
    let newest = Programs::of_release("cf319b91");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let server = newest.serve(&data, &[]);
    contents::write_first_part(&server.client().with_deadline(PATIENCE));
    let expected = contents::describe(&server.client());
    server.stop();
    succeed(quoinctl(dir.path()).args(["data", "move", "data"]));
    for commit in ["4e4b940", "7a8a845a", "cf319b91"] {
        let mut command = Programs::of_release(commit).command("quoin");
        command.arg("--data-dir").arg(&data).stderr(Stdio::piped());
        let (code, log) = refused(command.arg("--listen-client-urls=http://127.0.0.1:0"));
        assert!(code != Some(0) && !log.contains("delete"), "{log}");
        assert!(commit != "cf319b91" || log.contains("format 3"), "{log}");
    }
    let server = Programs::today().serve(&data, &[]);
    assert_eq!(contents::describe(&server.client()), expected);
    server.stop();
    succeed(
        Command::new("sh")
            .args(["-ec", &way_back])
            .env("DIR", &data),
    );
    let server = newest.serve(&data, &[]);
    assert_eq!(contents::describe(&server.client()), expected);
}
