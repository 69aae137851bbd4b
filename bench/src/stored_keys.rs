//! What a load remembers about the keys in the store, if its requests depend on earlier ones.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use crate::keys::{Rng, write_key};

/// The mod revision of each key, by its number. Clones share the revisions.
#[derive(Debug, Clone, Default)]
pub struct ModRevisions(Arc<[AtomicI64]>);

impl ModRevisions {
    /// Creates the table from the revisions of all keys.
    pub fn new(revisions: impl Iterator<Item = i64>) -> ModRevisions {
        ModRevisions(revisions.map(AtomicI64::new).collect())
    }

    /// Removes the revision of a key for an update; returns 0 if an update is in flight already.
    pub fn take(&self, number: u64) -> i64 {
        self.0[number as usize].swap(0, Ordering::Relaxed)
    }

    /// Records the revision at which an update has succeeded.
    pub fn set(&self, number: u64, revision: i64) {
        self.0[number as usize].store(revision, Ordering::Relaxed);
    }
}

/// The keys of a load that creates a key and deletes another one in turn.
///
/// A new key is a random one of the usual keys, followed by a serial number. So the new keys spread
/// evenly over a store that was filled for any other load.
#[derive(Debug, Default)]
pub struct Churn {
    /// The number and the serial number of each key; 0 means that it has no serial number.
    keys: Vec<(u64, u64)>,
    newest_serial: u64,
    /// The key that the next request deletes.
    replaced: Option<(u64, u64)>,
    /// The last key, whose first `prefix_length` bytes never change.
    key: Vec<u8>,
    prefix_length: usize,
    /// The length of a key's number.
    digits: usize,
}

impl Churn {
    /// Creates an empty set of keys, each of which begins with `prefix` and a number of `digits` digits.
    pub fn new(prefix: &[u8], digits: usize) -> Churn {
        Churn {
            key: prefix.to_vec(),
            prefix_length: prefix.len(),
            digits,
            ..Churn::default()
        }
    }

    /// Adds a key of the store; returns `None` for a foreign key.
    pub fn add(&mut self, key: &[u8]) -> Option<()> {
        let key = key.strip_prefix(&self.key[..self.prefix_length])?;
        let (number, serial) = str::from_utf8(key).ok()?.split_at_checked(self.digits)?;
        let serial = match serial {
            "" => 0,
            _ => u64::from_str_radix(serial, 16).ok()?,
        };
        self.keys.push((number.parse().ok()?, serial));
        self.newest_serial = self.newest_serial.max(serial);
        Some(())
    }

    /// Returns the key of the next request, and whether it is put rather than deleted. The number of
    /// a new key is `number`.
    pub fn next(&mut self, number: u64, random: &mut Rng) -> (&[u8], bool) {
        let replaced = self.replaced.take();
        let (number, serial) = replaced.unwrap_or_else(|| self.replace(number, random));
        self.key.resize(self.prefix_length + self.digits, 0);
        write_key(number, &mut self.key[self.prefix_length..]);
        if serial > 0 {
            // Writing to a vector cannot fail.
            let _ = write!(self.key, "{serial:x}");
        }
        (&self.key, replaced.is_none())
    }

    /// Replaces a random key with a new one, which it returns.
    fn replace(&mut self, number: u64, random: &mut Rng) -> (u64, u64) {
        let count = self.keys.len() as u64;
        // The newest tenth stays, so that a delete does not overtake the put of its key.
        let settled = self.newest_serial.saturating_sub(count / 10);
        self.newest_serial += 1;
        loop {
            let key = &mut self.keys[random.below(count) as usize];
            if key.1 <= settled {
                self.replaced = Some(std::mem::replace(key, (number, self.newest_serial)));
                return *key;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn churn_puts_new_keys_and_deletes_existing_ones_in_each_run() {
        let mut store: BTreeSet<Vec<u8>> = (0..50).map(|it| format!("a/{it:02}").into()).collect();
        for _ in 0..2 {
            let (mut churn, mut random) = (Churn::new(b"a/", 2), Rng::new(1));
            store.iter().for_each(|key| churn.add(key).unwrap());
            for _ in 0..1000 {
                match churn.next(random.below(50), &mut random) {
                    (key, true) => assert!(store.insert(key.to_vec())),
                    (key, false) => assert!(store.remove(key)),
                }
            }
            assert_eq!(store.len(), 50);
        }
    }
}
