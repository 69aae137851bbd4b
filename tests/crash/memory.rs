//! A server's memory depends on what it holds now, not on what it has done before: not on the
//! number of versions of its keys, on leases that have ended, or on transactions.
//!
//! `storage/tests/tree_memory.rs` tests the same for keys and values of all sizes.

use std::collections::VecDeque;
use std::ops::Range;

use crate::server::{self, Server};
use quoin::api::{
    CompactRequest, Compare, CompareTarget, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    Request, RequestOp, TxnRequest,
};
use quoin::client::{BlockingClient, PendingRequest};
use quoin_testkit::wait_until;
use tempfile::TempDir;

/// Number of operations in a large transaction.
const OPS: u64 = 100;
/// The most by which the memory may vary without a cause.
const NOISE_KIB: u64 = 2 << 10;
/// Memory that grows by this much for each version, transaction or lease counts as a leak.
const LEAK_BYTES: u64 = 32;

struct Store {
    server: Server,
    client: BlockingClient,
    in_flight: VecDeque<PendingRequest>,
    compacted: i64,
    _dir: TempDir,
}

impl Store {
    fn start() -> Store {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut command = server::command(&dir.path().join("data"));
        // Otherwise jemalloc returns freed pages only after a while.
        let server = Server::start_as(command.env("_RJEM_MALLOC_CONF", "dirty_decay_ms:0"));
        let mut store = Store {
            client: server.client(),
            server,
            in_flight: VecDeque::new(),
            compacted: 1,
            _dir: dir,
        };
        // Create revisions for the first compactions.
        (0..32).for_each(|_| store.send(&Request::Put(put(b"key", 0))));
        store
    }

    /// Sends a request while up to 256 others are in flight. All have to succeed.
    fn send(&mut self, request: &Request<'_>) {
        if self.in_flight.len() == 256 {
            self.finish_one();
        }
        let submitted = self.client.submit(request).expect("a live server");
        self.in_flight.push_back(submitted);
    }

    fn finish_one(&mut self) {
        if let Some(submitted) = self.in_flight.pop_front() {
            submitted.wait().expect("it is served");
        }
    }

    /// Returns the memory that the server uses when nothing is in flight, no change waits for the
    /// flush, and all pages are in the file.
    fn memory_kib(&mut self) -> u64 {
        while !self.in_flight.is_empty() {
            self.finish_one();
        }
        // A busy server would collect the changes of many rounds, up to tens of megabytes.
        wait_until("the flush ends", || {
            self.server.metric("quoin_waiting_changes_bytes") == 0
        });
        // Each physical compaction waits for a checkpoint, and the second checkpoint frees the
        // pages that the first one replaced. The compactions themselves remove hardly anything.
        for _ in 0..2 {
            self.compacted += 1;
            let compact = CompactRequest {
                revision: self.compacted,
                physical: true,
            };
            self.client.compact(compact).expect("an old revision");
        }
        self.server.resident_kib()
    }

    /// Fails if the memory grows with rounds of `work`, each of which handles this many `items`.
    ///
    /// The first round fills the buffers. Each measurement empties them, so no round needs more than
    /// another. Then the number of rounds is doubled, so that even a leak into a hash table has to show. A
    /// buffer may still take a step late, if the load on the machine changes. So the number is doubled again
    /// after a growth; only a leak keeps up with that.
    fn does_not_grow(&mut self, name: &str, items: u64, mut work: impl FnMut(&mut Store)) {
        let mut round = || {
            work(self);
            self.memory_kib()
        };
        let mut sizes = vec![round()];
        for rounds in [1, 2, 4] {
            let before = sizes[rounds - 1];
            sizes.extend((0..rounds).map(|_| round()));
            let grown_bytes = sizes[2 * rounds - 1].saturating_sub(before) * 1024;
            if grown_bytes < rounds as u64 * items * LEAK_BYTES {
                println!("rounds of {items} {name}: {sizes:?} KiB");
                return;
            }
        }
        panic!("the memory grows with the rounds of {items} {name}: {sizes:?} KiB");
    }
}

fn put<'a>(key: &'a [u8], lease: i64) -> PutRequest<'a> {
    PutRequest {
        key,
        value: b"value",
        lease,
        ..PutRequest::default()
    }
}

/// Returns a transaction that puts these keys, with a lease each.
fn put_all(keys: &[([u8; 8], i64)]) -> Request<'_> {
    let puts = keys.iter().map(|(key, lease)| put(key, *lease));
    Request::Txn(TxnRequest {
        success: puts.map(RequestOp::Put).collect(),
        ..TxnRequest::default()
    })
}

#[test]
fn versions_and_large_transactions_take_no_memory() {
    let keys: Vec<_> = (0..OPS).map(|key| (key.to_be_bytes(), 0)).collect();
    Store::start().does_not_grow("versions", 4_000 * OPS, |store| {
        (0..4_000).for_each(|_| store.send(&put_all(&keys)));
    });
}

#[test]
fn small_transactions_take_no_memory() {
    Store::start().does_not_grow("transactions", 40_000, |store| {
        for _ in 0..40_000 {
            store.send(&Request::Txn(TxnRequest {
                compare: vec![Compare::equal(b"absent", CompareTarget::Version(0))],
                success: vec![RequestOp::Put(put(b"key", 0))],
                ..TxnRequest::default()
            }));
        }
    });
}

/// Grants leases with one key each.
fn grant(store: &mut Store, leases: Range<i64>) {
    for id in leases.clone() {
        store.send(&Request::LeaseGrant(LeaseGrantRequest { id, ttl: 3_600 }));
    }
    let keys: Vec<_> = leases.map(|id| (id.to_be_bytes(), id)).collect();
    for keys in keys.chunks(OPS as usize) {
        store.send(&put_all(keys));
    }
}

#[test]
fn a_lease_takes_little_memory_until_it_ends() {
    const LEASES: i64 = 5_000;
    /// The most that a lease with one key may take.
    const LEASE_BYTES: u64 = 512;
    let (mut store, mut first) = (Store::start(), 1);
    store.does_not_grow("leases with keys", 4 * LEASES as u64, |store| {
        for _ in 0..4 {
            let leases = first..first + LEASES;
            first = leases.end;
            grant(store, leases.clone());
            for id in leases {
                store.send(&Request::LeaseRevoke(LeaseRevokeRequest { id }));
            }
        }
    });
    let before = store.memory_kib();
    grant(&mut store, first..first + 4 * LEASES);
    let after = store.memory_kib();
    println!("20 000 leases with keys: {before} KiB, then {after} KiB");
    let most = before + 4 * LEASES as u64 * LEASE_BYTES / 1024 + NOISE_KIB;
    assert!(after <= most, "{before} KiB have become {after} KiB");
}
