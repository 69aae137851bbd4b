//! Counts the records that the cache reads.

use super::*;
use crate::auth::records::Record;
use crate::auth::role_group::GROUPS_MAX;
use crate::auth::{Permission, Role, User};
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::tree::model::ModelTree;
use quoin_storage::tree::{Interval, ScanMode, TreeError, TreeId};
use std::cell::Cell;

const USERS: usize = 100;

/// Users and roles in a tree that counts its look-ups.
#[derive(Default)]
struct Store {
    tree: ModelTree,
    reads: Cell<usize>,
}

impl TreeRead for Store {
    fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        self.reads.set(self.reads.get() + 1);
        self.tree.get(tree, key)
    }

    fn scan_with<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError> {
        self.tree.scan_with(tree, interval, mode, visit)
    }

    fn count(&self, tree: TreeId, interval: Interval<'_>) -> Result<u64, TreeError> {
        self.tree.count(tree, interval)
    }
}

impl Store {
    /// Returns a store whose users each have a large common role, and `own_roles` small ones.
    fn new(own_roles: usize) -> Store {
        let mut store = Store::default();
        store.add_role("common", 3_000);
        for user in 0..USERS {
            let mut record = User::default();
            for role in 0..own_roles {
                let role = format!("{user}-{role:03}");
                store.add_role(&role, 1);
                record.roles.push(role);
            }
            record.roles.push("common".into());
            store.put(&user.to_string(), &record);
        }
        store
    }

    fn add_role(&mut self, name: &str, keys: usize) {
        let permission = |number| Permission {
            kind: Permission::READ_WRITE,
            key: key(name, number),
            range_end: Vec::new(),
        };
        let role = Role {
            permissions: (0..keys).map(permission).collect(),
            ..Role::default()
        };
        self.put(name, &role);
    }

    fn put<R: Record>(&mut self, name: &str, record: &R) {
        state::put(
            &mut self.tree,
            StateKind::AUTH,
            &R::key(name),
            &record.encode(),
        )
        .unwrap();
    }

    /// Checks the permissions of each user in turn; returns the number of look-ups.
    fn round(&self, cache: &mut PermissionCache) -> usize {
        for user in 0..USERS {
            let root = (self, AuthState::default());
            let permissions = cache.get(root, &user.to_string()).unwrap();
            let may_use = |role: &String| permissions.may_read(&key(role, 0), b"");
            assert!(permissions.roles.iter().all(may_use));
            assert!(!may_use(&format!("{}-000", user + 1)));
            assert!(permissions.groups.len() <= GROUPS_MAX);
        }
        self.reads.take()
    }
}

fn key(role: &str, number: usize) -> Vec<u8> {
    format!("/{role}/{number:020}").into_bytes()
}

#[test]
fn a_role_is_read_once_for_all_its_users() {
    let (store, cache) = (Store::new(1), &mut PermissionCache::default());
    assert_eq!(store.round(cache), 2 * USERS + 1);
    assert_eq!(store.round(cache), 0);
}

#[test]
fn users_with_many_roles_share_the_largest() {
    for own_roles in [GROUPS_MAX - 1, GROUPS_MAX, 3 * GROUPS_MAX] {
        let (store, cache) = (Store::new(own_roles), &mut PermissionCache::default());
        store.round(cache);
        assert_eq!(store.round(cache), 0);
    }
}

#[test]
fn a_full_cache_still_serves_most_users() {
    let (store, cache) = (Store::new(1), &mut PermissionCache::default());
    let all_reads = store.round(cache);
    for _ in 0..USERS / 10 {
        cache.evict();
    }
    cache.bytes_max = cache.bytes;
    for _ in 0..10 {
        let reads = store.round(cache);
        assert!((1..all_reads / 3).contains(&reads), "{reads}");
    }
    while !cache.users.is_empty() {
        cache.evict();
    }
    assert_eq!((cache.bytes, cache.groups.len()), (0, 0));
}
