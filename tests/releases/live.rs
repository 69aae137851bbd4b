//! Tests with the running programs of releases. They build these from the repository's history, so
//! they run only on demand:
//!
//! ```text
//! cargo test --workspace --all-features --test releases live -- --ignored
//! ```

use crate::LAST_RELEASE;
use crate::cluster::ReleaseCluster;
use crate::contents;
use crate::programs::Programs;
use crate::server::ports::free_address;
use quoin::api::{
    AddRequest, AddResponse, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, Error,
    RangeRequest, Request, RequestOp, Response, TxnRequest,
};
use quoin::client::{BlockingClient, ClientError, ClientOptions};
use quoin_testkit::manual::{Machines, Section};
use quoin_testkit::{retry, wait_until};
use std::collections::BTreeMap;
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

/// Writes a large value through one member, and reads it from all.
fn check_large_value(cluster: &ReleaseCluster, upgraded: usize) {
    let client = |member| cluster.client(member);
    let value = contents::value(contents::LARGE_VALUE_BYTES + upgraded);
    client(upgraded).put("largest", &value).expect("a write");
    for member in 0..3 {
        let read = client(member).get("largest").expect("a read").body;
        assert!(read.is_some_and(|pair| pair.value == value), "m{member}");
    }
}

#[track_caller]
fn assert_needs_upgrade(client: &BlockingClient, request: &Request<'_>) {
    let error = client.request(request).expect_err("a member is old");
    let is_too_low = matches!(error, ClientError::Refused(Error::ClusterVersionTooLow));
    assert!(is_too_low, "{request:?}: {error:?}");
    let message = error.to_string();
    assert!(
        message.contains("upgrade the remaining members"),
        "{message}"
    );
}

fn last_release() -> Programs {
    Programs::of_release(LAST_RELEASE)
}

#[test]
#[ignore = "builds releases from the repository's history, which takes minutes"]
fn three_members_are_upgraded_one_by_one_under_load() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(&last_release(), dir.path());
    let load = &Load::default();
    thread::scope(|scope| {
        let _running = Running(load);
        load.start(scope, &cluster);
        load.wait_for_progress();
        // A rollback is possible until the last member is upgraded.
        for programs in [Programs::today(), last_release()] {
            for member in 0..2 {
                cluster.switch(member, &programs);
                load.wait_for_progress();
                check_large_value(&cluster, member);
            }
        }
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

#[test]
#[ignore = "builds the last release from the repository's history, which takes minutes"]
fn atomic_operations_work_only_after_the_last_member_is_upgraded() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(&last_release(), dir.path());
    let add = Request::Add(AddRequest::new(b"counter", 1));
    let append = Request::Append(AppendRequest::new(b"items/", b"item"));
    let prefixes = ClaimPrefixes::new(b"items/", b"marks/");
    let claim = Request::Claim(ClaimRequest::new(prefixes, 10, ClaimAction::Delete));
    let txn = Request::Txn(TxnRequest {
        success: vec![RequestOp::Add(AddRequest::new(b"counter", 1))],
        ..TxnRequest::default()
    });
    for upgraded in 0..2 {
        cluster.upgrade(upgraded);
        let (client, of_old_member) = (cluster.client(upgraded), cluster.client(2));
        for request in [&add, &append, &claim, &txn] {
            assert_needs_upgrade(&client, request);
            assert_needs_upgrade(&of_old_member, request);
        }
        // The client's session goes on, and the old member still understands the log.
        let revision = client
            .put("after", "refusals")
            .expect("a write")
            .header
            .revision;
        let read = of_old_member.get("after").expect("a read").body;
        assert_eq!(read.map(|pair| pair.mod_revision), Some(revision));
    }

    cluster.upgrade(2);
    for (member, sum) in (0..3).zip(1..) {
        let client = cluster.client(member);
        // The last member has to publish its version first. No refused request has had an effect.
        let added = retry(|| client.request(&add)).body;
        assert_eq!(added, Response::Add(AddResponse::new(sum)));
        client.request(&append).expect("an append");
        let claimed = client.request(&claim).expect("a claim").body;
        assert!(
            matches!(&claimed, Response::Claim(it) if it.kvs.len() == 1),
            "{claimed:?}"
        );
    }
    let last = cluster.client(0).request(&txn).expect("a transaction").body;
    let sums = [Response::Add(AddResponse::new(4))];
    assert!(
        matches!(&last, Response::Txn(it) if it.responses == sums),
        "{last:?}"
    );
}

#[test]
#[ignore = "builds releases from the repository's history, which takes minutes"]
fn the_manual_upgrades_and_downgrades_its_cluster() {
    let last = last_release();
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

#[test]
#[ignore = "builds the newest release from the repository's history, which takes minutes"]
fn a_new_member_installs_a_snapshot_from_the_newest_release() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(&last_release(), dir.path());
    let client = cluster.client(0);
    contents::write_first_part(&client);
    cluster.stop(2);
    cluster.replace(2);
    retry(|| cluster.client(2).get("config"));
    let installed = contents::describe(&cluster.client(2));
    assert_eq!(installed, contents::describe(&client));
}

#[test]
#[ignore = "builds releases from the repository's history, which takes minutes"]
fn a_member_that_is_dead_during_the_upgrade_is_replaced() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = ReleaseCluster::start(&last_release(), dir.path());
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

/// Restarts today's server under the load of the last release's client, and returns the client's errors.
fn errors_during_restarts() -> String {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let address = free_address();
    let start = || crate::server::Server::start_at(&dir.path().join("data"), address);
    let mut server = start();
    let arguments = ["writes", &address.to_string(), "60"];
    let mut client = last_release().start_client(&arguments);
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
#[ignore = "builds the last release's client from the repository's history, which takes minutes"]
fn the_client_of_the_last_release_understands_a_server_that_stops() {
    assert_eq!(errors_during_restarts(), "");
}

#[test]
#[ignore = "builds the last release from the repository's history, which takes minutes"]
fn the_client_of_today_uses_the_server_of_the_last_release() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = last_release().serve(&dir.path().join("data"), &[]);
    // With several addresses, the client also searches for the leader.
    let addresses = [(); 2].map(|()| server.address.to_string());
    let client = BlockingClient::new(addresses, ClientOptions::default());
    contents::write_first_part(&client);
    contents::write_second_part(&client);
    contents::raise_alarm(&client);
    let recorded = crate::Fixtures::of(LAST_RELEASE).read("stopped.txt");
    assert_eq!(contents::describe(&client), recorded);
}
