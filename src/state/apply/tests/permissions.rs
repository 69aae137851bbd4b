//! Compares the verdicts on random requests with those of a plain model, which knows no intervals: it
//! asks for each single key whether some permission of some role names it.

use super::access::{add_user, grant_role};
use super::*;
use crate::auth::{Change, Class, Permission, PermissionCache};
use crate::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

const NAMES: [&str; 3] = ["a", "b", "c"];
const LEASES: i64 = 4;

/// A set of the keys of [`Keys::all`], one bit for each.
type Bits = u128;

/// The keys of requests and permissions have one or two of four bytes. Two unions of such intervals that
/// differ do so in a key of at most three.
struct Keys {
    short: Vec<Vec<u8>>,
    all: Vec<Vec<u8>>,
    /// The keys that each pair of a key and a range end names.
    named: BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Bits>>,
}

impl Keys {
    fn new() -> Keys {
        let mut all = vec![Vec::new()];
        for at in 0..21 {
            let longer = [0, b'a', b'b', 0xff].map(|byte| [&all[at][..], &[byte]].concat());
            all.extend(longer);
        }
        let ends = all[..21].to_vec();
        let (short, all) = (all[1..21].to_vec(), all[1..].to_vec());
        let bits = |key: &Vec<u8>, end: &Vec<u8>| {
            let is_named =
                |other: &Vec<u8>| other == key || other > key && (end == &[0] || other < end);
            (0..)
                .zip(&all)
                .filter(|(_, other)| is_named(other))
                .map(|(at, _)| 1u128 << at)
                .sum()
        };
        let of_key = |key| {
            ends.iter()
                .map(|end| (end.clone(), bits(key, end)))
                .collect()
        };
        let named = short.iter().map(|key| (key.clone(), of_key(key))).collect();
        Keys { short, all, named }
    }

    fn bits(&self, key: &[u8], range_end: &[u8]) -> Bits {
        self.named[key][range_end]
    }

    fn with_prefix(&self, prefix: &[u8]) -> Bits {
        let keys = self.all.iter().enumerate();
        let found = keys.filter(|(_, key)| key.starts_with(prefix));
        found.map(|(at, _)| 1u128 << at).sum()
    }

    fn prefixes(&self, rng: &mut Rng) -> ClaimPrefixes<'_> {
        ClaimPrefixes::new(self.key(rng), self.key(rng))
    }

    fn key(&self, rng: &mut Rng) -> &[u8] {
        &self.short[rng.below(20) as usize]
    }

    fn end(&self, rng: &mut Rng) -> &[u8] {
        match rng.below(6) {
            0..3 => b"",
            3 => &[0],
            _ => self.key(rng),
        }
    }

    fn op(&self, rng: &mut Rng, depth: u32) -> RequestOp<'_> {
        let (key, range_end, prev_kv) = (self.key(rng), self.end(rng), rng.one_in(3));
        let lease = if rng.one_in(3) { lease(rng) } else { 0 };
        match rng.below(64) {
            0 => return RequestOp::Add(AddRequest::new(key, 1).with_lease(lease)),
            1 => return RequestOp::Append(AppendRequest::new(key, b"").with_lease(lease)),
            2 => {
                let action = match lease {
                    0 => ClaimAction::Delete,
                    lease => ClaimAction::Mark { lease },
                };
                return RequestOp::Claim(ClaimRequest::new(self.prefixes(rng), 1, action));
            }
            _ => {}
        }
        match rng.below(if depth < 3 { 4 } else { 3 }) {
            0 => RequestOp::Range(RangeRequest::new(key, range_end)),
            1 => RequestOp::Put(PutRequest {
                lease,
                prev_kv,
                ..PutRequest::new(key, b"")
            }),
            2 => RequestOp::DeleteRange(DeleteRangeRequest {
                key,
                range_end,
                prev_kv,
            }),
            _ => {
                let compare = Compare {
                    range_end,
                    ..Compare::equal(key, CompareTarget::Create(0))
                };
                let mut ops = || (0..rng.below(2)).map(|_| self.op(rng, depth + 1)).collect();
                let (success, failure) = (ops(), ops());
                let compare = prev_kv.then_some(compare).into_iter().collect();
                RequestOp::Txn(TxnRequest {
                    compare,
                    success,
                    failure,
                })
            }
        }
    }
}

fn lease(rng: &mut Rng) -> i64 {
    1 + rng.below(LEASES as u64) as i64
}

fn name(rng: &mut Rng) -> String {
    NAMES[rng.below(3) as usize].to_owned()
}

#[derive(Default)]
struct Model {
    /// Pairs of a user and a role.
    holders: BTreeSet<(String, String)>,
    /// The kind of each permission, by role, key and range end.
    permissions: BTreeMap<(String, Vec<u8>, Vec<u8>), i32>,
    /// The lease of each key.
    leases: BTreeMap<Vec<u8>, i64>,
}

impl Model {
    /// Makes a random change, here and on the server.
    fn change(&mut self, server: &mut Server, keys: &Keys, rng: &mut Rng) {
        let (user, role) = (name(rng), name(rng));
        let (key, range_end) = (keys.key(rng).to_vec(), keys.end(rng).to_vec());
        match rng.below(20) {
            0..8 => {
                let (kind, entry) = (
                    rng.below(4) as i32,
                    (role.clone(), key.clone(), range_end.clone()),
                );
                let is_valid = matches!(range_end[..], [] | [0]) || key < range_end;
                let permission = Permission {
                    kind,
                    key,
                    range_end,
                };
                assert_eq!(
                    server.change(Change::Grant { role, permission }).is_ok(),
                    is_valid
                );
                self.permissions.extend(is_valid.then_some((entry, kind)));
            }
            8..11 if !self.permissions.is_empty() => {
                let at = rng.below(self.permissions.len() as u64) as usize;
                let entry = self.permissions.keys().nth(at).unwrap().clone();
                self.permissions.remove(&entry);
                let permission = Permission {
                    kind: 0,
                    key: entry.1,
                    range_end: entry.2,
                };
                server
                    .change(Change::Revoke {
                        role: entry.0,
                        permission,
                    })
                    .unwrap();
            }
            8..14 => {
                server.change(grant_role(&user, &role)).unwrap();
                self.holders.insert((user, role));
            }
            14 => {
                let had_it = self.holders.remove(&(user.clone(), role.clone()));
                assert_eq!(
                    server.change(Change::RevokeRole { user, role }).is_ok(),
                    had_it
                );
            }
            15 if rng.one_in(2) => {
                self.holders.retain(|(_, held)| *held != role);
                self.permissions.retain(|(of, ..), _| *of != role);
                server
                    .change(Change::DeleteRole { role: role.clone() })
                    .unwrap();
                server.change(Change::AddRole { role }).unwrap();
            }
            _ => {
                let lease = if rng.one_in(2) { lease(rng) } else { 0 };
                let put = Request::Put(PutRequest {
                    lease,
                    ..PutRequest::new(&key, b"")
                });
                server.write_as(Origin::Replica, put).unwrap();
                self.leases.insert(key, lease);
            }
        }
    }

    fn user<'k>(&self, user: &str, keys: &'k Keys) -> Judge<'k> {
        let mut judge = Judge {
            keys,
            read: 0,
            write: 0,
            leases: [0; LEASES as usize + 1],
        };
        for ((role, key, range_end), kind) in &self.permissions {
            if self.holders.contains(&(user.to_owned(), role.clone())) {
                judge.read |= keys.bits(key, range_end) * Bits::from([0, 2].contains(kind));
                judge.write |= keys.bits(key, range_end) * Bits::from([1, 2].contains(kind));
            }
        }
        for (key, lease) in self.leases.iter().filter(|(_, lease)| **lease != 0) {
            judge.leases[*lease as usize] |= keys.bits(key, b"");
        }
        judge
    }
}

/// The keys that one user may read and write, and those of each lease.
struct Judge<'k> {
    keys: &'k Keys,
    read: Bits,
    write: Bits,
    leases: [Bits; LEASES as usize + 1],
}

impl Judge<'_> {
    fn reads(&self, keys: Bits) -> bool {
        keys & !self.read == 0
    }

    fn writes(&self, keys: Bits) -> bool {
        keys & !self.write == 0
    }

    /// Judges an atomic operation that may touch these keys.
    fn changes(&self, keys: Bits, lease: i64) -> bool {
        self.reads(keys) && self.writes(keys | self.leases[lease as usize])
    }

    fn queue(&self, prefixes: ClaimPrefixes<'_>) -> Bits {
        self.keys.with_prefix(prefixes.items) | self.keys.with_prefix(prefixes.marks)
    }

    fn permits(&self, op: &RequestOp<'_>) -> bool {
        let bits = |key, range_end| self.keys.bits(key, range_end);
        match op {
            RequestOp::Range(range) => self.reads(bits(range.key, range.range_end)),
            RequestOp::Put(put) => {
                self.writes(bits(put.key, b"") | self.leases[put.lease as usize])
                    && (!put.prev_kv || self.reads(bits(put.key, b"")))
            }
            RequestOp::DeleteRange(delete) => {
                let keys = bits(delete.key, delete.range_end);
                self.writes(keys) && (!delete.prev_kv || self.reads(keys))
            }
            RequestOp::Add(add) => self.changes(bits(add.key, b""), add.lease),
            RequestOp::Append(append) => {
                self.changes(self.keys.with_prefix(append.prefix), append.lease)
            }
            RequestOp::Claim(claim) => self.changes(self.queue(claim.prefixes), claim.lease()),
            RequestOp::Txn(txn) => {
                txn.compare
                    .iter()
                    .all(|compare| self.reads(bits(compare.key, compare.range_end)))
                    && txn
                        .success
                        .iter()
                        .chain(&txn.failure)
                        .all(|op| self.permits(op))
            }
        }
    }

    /// Returns a random request, and whether it is permitted.
    fn request(&self, rng: &mut Rng) -> (Request<'_>, bool) {
        let id = lease(rng);
        let of_lease = self.leases[id as usize];
        match rng.below(16) {
            0 => (
                Request::LeaseRevoke(LeaseRevokeRequest { id }),
                self.writes(of_lease),
            ),
            1 => (
                Request::LeaseKeepAlive(LeaseKeepAliveRequest { id }),
                self.writes(of_lease),
            ),
            2 => {
                let query = LeaseTimeToLiveRequest {
                    id,
                    keys: rng.one_in(2),
                    limit: 0,
                    after: b"",
                };
                let is_permitted = !query.keys || self.reads(of_lease);
                (Request::LeaseTimeToLive(query), is_permitted)
            }
            3 => (
                Request::Leases,
                self.leases.iter().all(|keys| self.reads(*keys)),
            ),
            4 if rng.one_in(4) => {
                let prefixes = self.keys.prefixes(rng);
                let wait = ClaimWaitRequest::new(prefixes, 0);
                (Request::ClaimWait(wait), self.reads(self.queue(prefixes)))
            }
            _ => {
                let op = self.keys.op(rng, 0);
                let is_permitted = self.permits(&op);
                let request = match op {
                    RequestOp::Range(range) => Request::Range(range),
                    RequestOp::Put(put) => Request::Put(put),
                    RequestOp::DeleteRange(delete) => Request::DeleteRange(delete),
                    RequestOp::Txn(txn) => Request::Txn(txn),
                    RequestOp::Add(add) => Request::Add(add),
                    RequestOp::Append(append) => Request::Append(append),
                    RequestOp::Claim(claim) => Request::Claim(claim),
                };
                (request, is_permitted)
            }
        }
    }
}

#[test]
fn a_million_requests_get_the_verdicts_of_the_model() {
    let (keys, mut verdicts) = (Keys::new(), [0; 2]);
    assert_eq!(keys.all.len(), 84);
    for seed in 0..100 {
        let (rng, mut server, mut model) = (&mut Rng::new(seed), Server::new(), Model::default());
        let mut cache = PermissionCache::default();
        for name in NAMES {
            server.change(add_user(name)).unwrap();
            server
                .change(Change::AddRole { role: name.into() })
                .unwrap();
        }
        for id in 1..=LEASES {
            server
                .serve(&Request::LeaseGrant(LeaseGrantRequest { ttl: 60, id }))
                .unwrap();
        }
        for _ in 0..100 {
            model.change(&mut server, &keys, rng);
            let (user, tree) = (name(rng), &server.machine.store().tree);
            let (judge, permissions) = (
                model.user(&user, &keys),
                cache.get((tree, server.users()), &user).unwrap(),
            );
            for _ in 0..100 {
                let (request, is_permitted) = judge.request(rng);
                let refusal = permissions.refusal(tree, Class::of(&request)).unwrap();
                assert_eq!(
                    refusal.is_none(),
                    is_permitted,
                    "seed {seed}: {request:?} for {permissions:?}"
                );
                verdicts[usize::from(is_permitted)] += 1;
            }
        }
    }
    assert!(
        verdicts.iter().all(|count| *count > 200_000),
        "{verdicts:?}"
    );
}
