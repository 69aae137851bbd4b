//! A hash table of small numbers that is divided into many parts, because a table takes long to
//! grow if it is large.

use hashbrown::HashTable;

/// The number of parts. With the maximum number of watches in a front, a part contains some ten
/// thousand numbers.
const SHARDS: usize = 256;

/// Indexes of slab entries, found by the hash of the entry's content.
#[derive(Debug)]
pub(super) struct ShardedIndex {
    shards: Box<[HashTable<u32>]>,
}

impl ShardedIndex {
    pub fn new() -> ShardedIndex {
        ShardedIndex {
            shards: (0..SHARDS).map(|_| HashTable::new()).collect(),
        }
    }

    /// The hash table uses the lowest and the highest bits itself, so other bits choose the part.
    fn shard(hash: u64) -> usize {
        (hash >> 40) as usize % SHARDS
    }

    /// Returns the number with that hash for which `same` returns true.
    pub fn find(&self, hash: u64, same: impl FnMut(&u32) -> bool) -> Option<u32> {
        self.shards[ShardedIndex::shard(hash)]
            .find(hash, same)
            .copied()
    }

    /// Returns the numbers with that hash. In rare cases the result contains others, too.
    pub fn with_hash(&self, hash: u64) -> impl Iterator<Item = u32> {
        self.shards[ShardedIndex::shard(hash)]
            .iter_hash(hash)
            .copied()
    }

    /// Adds a number, which must not be in the table.
    pub fn insert(&mut self, hash: u64, number: u32, rehash: impl Fn(&u32) -> u64) {
        self.shards[ShardedIndex::shard(hash)].insert_unique(hash, number, rehash);
    }

    /// Removes a number, which must be in the table.
    pub fn remove(&mut self, hash: u64, number: u32) {
        let entry =
            self.shards[ShardedIndex::shard(hash)].find_entry(hash, |other| *other == number);
        entry.expect("the number is in the index").remove();
    }

    /// Returns the bytes of memory used.
    pub fn memory(&self) -> usize {
        let shards = self.shards.iter().map(HashTable::allocation_size);
        shards.sum::<usize>() + size_of_val(&*self.shards)
    }
}
