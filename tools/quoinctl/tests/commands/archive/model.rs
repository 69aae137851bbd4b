//! Random writes and faults in a cluster; restores must equal a model.
//!
//! The number of faults is two thirds of `QUOIN_CRASH_ROUNDS`, and `QUOIN_CRASH_SEED` is the seed.
//! The first eight faults are one of each kind.

use super::contents::{Contents, restored};
use crate::clusters::restore_with;
use crate::store::Store;
use crate::workplace::client_of;
use quoin_client::ClientError;
use quoin_protocol::api::{
    Compare, CompareTarget, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RequestOp,
    TxnRequest,
};
use quoin_state::rng::Rng;
use quoin_testkit::{Cluster, retry, server::from_env};
use serde_json::Value;

struct Test {
    cluster: Cluster,
    store: Store,
    rng: Rng,
    archiver: usize,
    /// The contents by the revision; the last ones are current.
    history: Vec<Contents>,
    /// The histories that a restore has ended.
    abandoned: Vec<Vec<Contents>>,
}

/// Repeats a write that does no harm twice, until its outcome is known.
fn surely<T>(write: impl Fn() -> Result<T, ClientError>) {
    use quoin_protocol::api::Error::{LeaseExists, LeaseNotFound};
    retry(|| match write() {
        Ok(_) | Err(ClientError::Refused(LeaseExists | LeaseNotFound)) => Ok(()),
        Err(error) => Err(error),
    });
}

impl Test {
    fn revision(&self) -> i64 {
        self.history.len() as i64 - 1
    }

    fn current(&mut self) -> &mut Contents {
        self.history.last_mut().unwrap()
    }

    /// Puts or deletes keys. The key `n` makes sure that this happens once.
    fn write(&mut self) {
        let (mut next, revision) = (self.current().clone(), self.revision() + 1);
        let (key, value) = (
            format!("k{}", self.rng.below(30)),
            self.rng.below(u64::MAX).to_string(),
        );
        let lease = next
            .leases
            .keys()
            .nth(self.rng.below(6) as usize)
            .copied()
            .unwrap_or(0);
        let (end, is_delete) = (format!("{key}~"), self.rng.one_in(4));
        let change = if is_delete {
            next.keys.retain(|other, _| !other.starts_with(&key));
            RequestOp::DeleteRange(DeleteRangeRequest::new(key.as_bytes(), end.as_bytes()))
        } else {
            next.keys
                .insert(key.clone(), (value.clone(), lease, revision));
            RequestOp::Put(PutRequest {
                lease,
                ..PutRequest::new(key.as_bytes(), value.as_bytes())
            })
        };
        let before = next
            .keys
            .insert("n".into(), (value.clone(), 0, revision))
            .map_or(0, |it| it.2);
        let txn = TxnRequest {
            compare: vec![Compare::equal(b"n", CompareTarget::Mod(before))],
            success: vec![
                change,
                RequestOp::Put(PutRequest::new(b"n", value.as_bytes())),
            ],
            failure: Vec::new(),
        };
        surely(|| self.store.client.txn(txn.clone()));
        self.history.push(next);
    }

    fn change_lease(&mut self) {
        let (id, mut next) = (1 + self.rng.below(5) as i64, self.current().clone());
        if next.leases.remove(&id).is_some() {
            surely(|| self.store.client.lease_revoke(id));
            next.keys.retain(|_, pair| pair.1 != id);
        } else {
            let ttl = 100_000 + id;
            surely(|| {
                self.store
                    .client
                    .lease_grant_with(LeaseGrantRequest { ttl, id })
            });
            next.leases.insert(id, ttl);
        }
        if next.keys == self.current().keys {
            self.history.pop();
        }
        self.history.push(next);
    }

    fn change_user(&mut self) {
        let (kind, flag) = [("user", "--no-password"), ("role", "")][self.rng.below(2) as usize];
        let name = format!("{kind}{}", self.rng.below(3));
        let users = &mut self.current().users;
        let command = if users.remove(&name) {
            format!("quoinctl {kind} delete {name} 2>&1 | grep -E 'deleted|not found'")
        } else {
            users.insert(name.clone());
            format!("quoinctl {kind} add {name} {flag} 2>&1 | grep -E 'created|exists'")
        };
        self.store.wait_for(&command, "");
    }

    fn work(&mut self) {
        for _ in 0..5 + self.rng.below(20) {
            match self.rng.below(12) {
                0 => self.change_user(),
                1 | 2 => self.change_lease(),
                _ => self.write(),
            }
        }
    }

    fn restore_older_backup(&mut self) {
        let first = self.cluster.addresses[0].clients;
        // After the read, this member has all writes.
        let save =
            format!("QUOINCTL_ENDPOINTS={first}; quoinctl get n; quoinctl snapshot save backup.db");
        self.store.wait_for(&save, "");
        let saved = self.history.clone();
        self.work();
        self.abandoned
            .push(std::mem::replace(&mut self.history, saved));
        for at in 0..3 {
            self.cluster.kill(at);
            std::fs::remove_dir_all(self.cluster.data_dir(at)).unwrap();
            // The archive must tell histories apart even if they have the same revisions.
            restore_with(&self.store, &self.cluster, at, "--keep-history");
        }
        self.cluster.start_all();
    }

    /// Causes a fault amid writes; returns whether it may leave a gap.
    fn fault(&mut self, kind: u64) -> bool {
        let kills_archiver = kind == 0 || self.rng.one_in(3);
        self.work();
        if kills_archiver {
            self.store.kill(self.archiver);
            self.work();
        }
        match kind {
            1..=4 => {
                let victim = if kind <= 2 {
                    self.cluster.leader()
                } else {
                    self.rng.below(3) as usize
                };
                self.cluster.kill(victim);
                self.work();
                self.cluster.restart(victim);
            }
            5 | 6 => {
                let revision = (self.revision() - self.rng.below(20) as i64).max(1);
                self.store.wait_for(
                    &format!("quoinctl compaction {revision} 2>&1 | grep compacted"),
                    "",
                );
            }
            7 => self.restore_older_backup(),
            _ => {}
        }
        self.work();
        if kills_archiver {
            self.archiver = self.store.archive();
        }
        kind >= 5
    }

    /// Waits until the archive has seen the leases and users; returns its status.
    fn settle(&mut self) -> Value {
        // Of marks with three different times, the last was begun after the first was written.
        let mut status = self.store.status();
        for _ in 0..3 {
            self.write();
            let time = |status: &Value| {
                status["intervals"]
                    .as_array()
                    .and_then(|all| Some(all.last()?["last_time"].clone()))
            };
            status = self.store.wait_for_status(|it| {
                it["revision"] == self.revision() && time(it) != time(&status)
            });
        }
        self.write();
        status
    }
}

#[test]
fn restores_equal_the_model_after_random_faults() {
    let (rounds, seed) = (
        from_env("QUOIN_CRASH_ROUNDS", 12),
        from_env("QUOIN_CRASH_SEED", 20261228),
    );
    println!("QUOIN_CRASH_SEED={seed} QUOIN_CRASH_ROUNDS={rounds}");
    // With these timeouts, a killed leader is soon replaced.
    let flags = ["--election-timeout=500", "--heartbeat-interval=50"];
    let (cluster, mut store) = (
        Cluster::direct(3).with_flags(&flags).started(),
        Store::new(),
    );
    store.exports += &format!(" QUOINCTL_ENDPOINTS={}", cluster.endpoints(0).join(","));
    store.client = client_of(cluster.endpoints(0));
    let mut test = Test {
        archiver: store.archive(),
        store,
        rng: Rng::new(seed),
        cluster,
        history: vec![Contents::default(); 2],
        abandoned: Vec::new(),
    };

    test.settle();
    let (mut settled, mut intervals) = (Vec::new(), 1);
    for round in 0..rounds * 2 / 3 {
        let kind = if round < 8 { round } else { test.rng.below(8) };
        let may_leave_gap = test.fault(kind);
        let status = test.settle();
        let count = status["intervals"].as_array().unwrap().len();
        assert!(
            count == intervals || may_leave_gap,
            "round {round}: {status}"
        );
        intervals = count;
        let (chain, revision) = (
            &status["intervals"][count - 1]["chain"],
            test.revision() - 1,
        );
        assert_eq!(status["undecided"], kind == 7, "round {round}: {status}");
        test.store
            .ctl(&format!("archive accept archive --chain {chain}"));
        settled.push((
            format!("--chain {chain} --revision {revision}"),
            test.history[revision as usize].clone(),
        ));
    }
    test.store
        .wait_for("quoinctl archive check archive 2>&1", "same hash");
    for (flags, expected) in settled {
        assert_eq!(restored(&test.store, &flags), expected, "{flags}");
    }
    test.abandoned.push(test.history);
    for interval in test.store.status()["intervals"].as_array().unwrap() {
        let [first, last] =
            ["first_revision", "last_revision"].map(|end| interval[end].as_u64().unwrap());
        let random = (0..(last - first) / 16).map(|_| first + test.rng.below(last - first));
        let mut histories = Vec::from_iter(&test.abandoned);
        for revision in random.chain([first, last]) {
            let flags = format!(
                "--chain {} --revision {revision} --keep-history",
                interval["chain"]
            );
            let found = restored(&test.store, &flags);
            histories.retain(|history| {
                history
                    .get(revision as usize)
                    .is_some_and(|it| it.keys == found.keys)
            });
            assert!(
                !histories.is_empty(),
                "{flags} is not of one history: {found:?}"
            );
        }
    }
}
