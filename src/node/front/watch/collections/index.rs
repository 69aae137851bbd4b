//! A hash table of ids that is divided into many parts. A table that grows moves all its entries at once, which would
//! make a turn long if it had millions; here only one part grows at a time.

use hashbrown::HashTable;
use std::fmt::Debug;

/// The number of parts. With the maximum number of watches in a front, a part contains some ten
/// thousand ids.
const SHARDS: usize = 256;

/// The bits of a hash from here on choose the part. Each part's table uses the lowest and the highest bits itself, and
/// would have many collisions if those were the same for all its entries.
const SHARD_SHIFT: u32 = 40;

/// Ids of slab entries, found by the hash of the entry's content.
#[derive(Debug)]
pub struct ShardedIndex<I> {
    shards: Box<[HashTable<I>]>,
}

impl<I: Copy + Eq + Debug> ShardedIndex<I> {
    pub fn new() -> Self {
        ShardedIndex {
            shards: (0..SHARDS).map(|_| HashTable::new()).collect(),
        }
    }

    /// Returns the id with that hash for which `same` returns true.
    pub fn find(&self, hash: u64, same: impl FnMut(&I) -> bool) -> Option<I> {
        self.shards[shard(hash)].find(hash, same).copied()
    }

    /// Returns whether there is an id with that hash. In rare cases it is true for other hashes, too.
    pub fn may_contain(&self, hash: u64) -> bool {
        self.find(hash, |_| true).is_some()
    }

    /// Returns the ids with that hash. In rare cases the result contains others, too.
    pub fn with_hash(&self, hash: u64) -> impl Iterator<Item = I> {
        self.shards[shard(hash)].iter_hash(hash).copied()
    }

    /// Returns all ids.
    pub fn ids(&self) -> impl Iterator<Item = I> {
        self.shards.iter().flatten().copied()
    }

    /// Adds an id, which must not be in the table.
    pub fn insert(&mut self, hash: u64, id: I, rehash: impl Fn(&I) -> u64) {
        self.shards[shard(hash)].insert_unique(hash, id, rehash);
    }

    /// Removes an id, which must be in the table.
    pub fn remove(&mut self, hash: u64, id: I) {
        let entry = self.shards[shard(hash)].find_entry(hash, |other| *other == id);
        entry.expect("the id is in the index").remove();
    }

    /// Returns the bytes of memory used.
    pub fn memory(&self) -> usize {
        let shards = self.shards.iter().map(HashTable::allocation_size);
        shards.sum::<usize>() + size_of_val(&*self.shards)
    }
}

#[inline]
fn shard(hash: u64) -> usize {
    (hash >> SHARD_SHIFT) as usize % SHARDS
}
