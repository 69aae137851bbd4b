//! Small state that is stored next to the keys: leases, members, alarms. Each kind has its own key
//! prefix in the state tree, and changes in the same transaction as everything else.

use super::error::Error;
use crate::tree::{Interval, TreeId, TreeRead, TreeWrite};

/// A kind of state; the first byte of its keys. The numbers are part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StateKind(pub u8);

impl StateKind {
    /// Leases by id: see [`super::lease`].
    pub const LEASE: StateKind = StateKind(1);
    /// The keys attached to each lease.
    pub const LEASE_KEY: StateKind = StateKind(2);

    /// Alarms by kind and member.
    pub const ALARM: StateKind = StateKind(3);
    /// How far the purge has progressed: see [`super::Purger`]. It can differ between members with
    /// equal contents, so hashes of the state leave it out.
    pub const PURGE: StateKind = StateKind(4);
    /// The hash of the changes that the last compaction purges.
    pub const COMPACTION_HASH: StateKind = StateKind(5);
    /// How each member can be reached, by its id.
    pub const MEMBER: StateKind = StateKind(6);
    /// What changes of the membership have decided about each member, by its id; under the empty
    /// name, the lowest version that the cluster may have.
    pub const ROSTER: StateKind = StateKind(7);
    /// Users and roles, each under a letter for its kind and its name.
    pub const AUTH: StateKind = StateKind(8);
    /// Under the empty name, the key that signs tokens. Backups leave it out.
    pub const TOKEN_KEY: StateKind = StateKind(9);
    /// The sessions of clients by id, and under the empty name their cost. Backups leave them out.
    pub const SESSION: StateKind = StateKind(10);
    /// The long replies that sessions keep, by session and number.
    pub const SESSION_REPLY: StateKind = StateKind(11);

    pub(super) fn key(self, name: &[u8]) -> Vec<u8> {
        let mut key = Vec::with_capacity(1 + name.len());
        key.push(self.0);
        key.extend_from_slice(name);
        key
    }
}

/// Returns the value stored under a name.
pub fn get<'a, T: TreeRead>(
    tree: &'a T,
    kind: StateKind,
    name: &[u8],
) -> Result<Option<&'a [u8]>, Error> {
    Ok(tree.get(TreeId::State, &kind.key(name))?)
}

/// Sets the value of a name.
pub fn put<T: TreeWrite>(
    tree: &mut T,
    kind: StateKind,
    name: &[u8],
    value: &[u8],
) -> Result<(), Error> {
    Ok(tree.insert(TreeId::State, &kind.key(name), &[value], true)?)
}

/// Removes a name; returns whether it existed.
pub fn remove<T: TreeWrite>(tree: &mut T, kind: StateKind, name: &[u8]) -> Result<bool, Error> {
    Ok(tree.remove(TreeId::State, &kind.key(name))?)
}

/// Visits (name, value) of all names with a prefix in ascending order, until `visit` returns
/// `false`.
pub fn scan<T: TreeRead>(
    tree: &T,
    kind: StateKind,
    prefix: &[u8],
    visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
) -> Result<(), Error> {
    scan_from(tree, kind, prefix, prefix, visit)
}

/// Like [`scan`], starting with the name `from`, which has the prefix or sorts after all names that
/// do.
pub fn scan_from<T: TreeRead>(
    tree: &T,
    kind: StateKind,
    from: &[u8],
    prefix: &[u8],
    visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
) -> Result<(), Error> {
    let start = kind.key(from);
    let end = prefix_end(&kind.key(prefix));
    let interval = Interval {
        start: &start,
        end: end.as_deref(),
    };
    Ok(tree.scan(TreeId::State, interval, &mut |key, value| {
        visit(&key[1..], value)
    })?)
}

/// Returns the number of names with a prefix.
pub fn count<T: TreeRead>(tree: &T, kind: StateKind, prefix: &[u8]) -> Result<u64, Error> {
    let start = kind.key(prefix);
    let end = prefix_end(&start);
    let interval = Interval {
        start: &start,
        end: end.as_deref(),
    };
    Ok(tree.count(TreeId::State, interval)?)
}

/// Returns the first key after all keys that start with `prefix`; `None` if there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::model::ModelTree;

    #[test]
    fn spaces_and_prefixes_keep_apart() {
        let mut tree = ModelTree::new();
        let (a, b) = (StateKind(1), StateKind(255));
        put(&mut tree, a, b"x1", b"1").unwrap();
        put(&mut tree, a, b"x2", b"2").unwrap();
        put(&mut tree, a, b"y", b"3").unwrap();
        put(&mut tree, b, b"\xff", b"4").unwrap();
        assert_eq!(get(&tree, a, b"x1").unwrap(), Some(&b"1"[..]));
        assert_eq!(get(&tree, b, b"x1").unwrap(), None);
        let names = |kind, prefix: &[u8]| {
            let mut names = Vec::new();
            scan(&tree, kind, prefix, &mut |name, _| {
                names.push(name.to_vec());
                true
            })
            .unwrap();
            assert_eq!(count(&tree, kind, prefix).unwrap(), names.len() as u64);
            names
        };
        assert_eq!(names(a, b"x"), [b"x1", b"x2"]);
        assert_eq!(names(a, b"").len(), 3);
        assert_eq!(names(b, b"\xff"), [b"\xff"]);
        assert!(remove(&mut tree, a, b"y").unwrap());
        assert!(!remove(&mut tree, a, b"y").unwrap());
    }

    #[test]
    fn the_end_of_a_prefix() {
        assert_eq!(prefix_end(b"a\xff"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"ab"), Some(b"ac".to_vec()));
        assert_eq!(prefix_end(b"\xff\xff"), None);
        assert_eq!(prefix_end(b""), None);
    }
}
