//! Sorts any number of pairs with bounded memory: an external merge sort, whose sorted runs wait in a temporary file.

use crate::data::scratch::scratch_error;
use crate::error::CommandError;
use quoin_etcd::pb::{self, Malformed};
use quoin_etcd::range_chunks::put_pair;
use quoin_protocol::api::{OwnedKeyValue, SortOrder, SortTarget};
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;

/// The bytes of pairs that are sorted in memory.
const RUN_BYTES: usize = 32 << 20;
/// A run is written and read in blocks of about this size. The merge holds one block of each run.
const BLOCK_BYTES: usize = 64 << 10;

/// The order of the pairs.
#[derive(Clone, Copy)]
struct Order {
    target: SortTarget,
    is_descending: bool,
}

impl Order {
    /// As in the server, pairs with equal fields are in the ascending order of their keys.
    fn compare(self, a: &OwnedKeyValue, b: &OwnedKeyValue) -> Ordering {
        let (first, second) = if self.is_descending { (b, a) } else { (a, b) };
        let by_field = match self.target {
            SortTarget::Key => first.key.cmp(&second.key),
            SortTarget::Version => first.version.cmp(&second.version),
            SortTarget::Create => first.create_revision.cmp(&second.create_revision),
            SortTarget::Mod => first.mod_revision.cmp(&second.mod_revision),
            SortTarget::Value => first.value.cmp(&second.value),
        };
        by_field.then_with(|| a.key.cmp(&b.key))
    }
}

/// Collects pairs, and returns the first of them in some order.
pub struct Sorter {
    order: Order,
    limit: usize,
    run_bytes: usize,
    /// The pairs that are in no run yet, and their size.
    pairs: Vec<OwnedKeyValue>,
    bytes: usize,
    /// `None` while all pairs fit in memory. The file has no name, so it disappears with the process.
    file: Option<File>,
    runs: Vec<Run>,
}

impl Sorter {
    /// Creates a sorter that returns at most `limit` pairs.
    pub fn new(target: SortTarget, order: SortOrder, limit: usize) -> Sorter {
        Sorter {
            order: Order {
                target,
                is_descending: order == SortOrder::Descend,
            },
            limit,
            run_bytes: RUN_BYTES,
            pairs: Vec::new(),
            bytes: 0,
            file: None,
            runs: Vec::new(),
        }
    }

    pub fn add(&mut self, pair: OwnedKeyValue) -> Result<(), CommandError> {
        self.bytes += bytes_of(&pair);
        self.pairs.push(pair);
        if self.bytes >= self.run_bytes {
            self.sort();
            // If the limit has removed most pairs, the others can stay in memory.
            if self.bytes >= self.run_bytes / 2 {
                self.write_run().map_err(scratch_error)?;
            }
        }
        Ok(())
    }

    /// Passes the pairs to `visit` in their order.
    pub fn finish(
        mut self,
        mut visit: impl FnMut(OwnedKeyValue) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        self.sort();
        let Some(file) = self.file else {
            return self.pairs.into_iter().try_for_each(visit);
        };
        self.runs.push(Run {
            pairs: self.pairs.into(),
            blocks: VecDeque::new(),
        });
        let (order, runs) = (self.order, self.runs.len());
        // The next pair of each run, with the number of the run. The first in the order is at the end.
        let mut heads: Vec<(OwnedKeyValue, usize)> = Vec::new();
        let mut advance = |heads: &mut Vec<(OwnedKeyValue, usize)>, run: usize| {
            if let Some(pair) = self.runs[run].next_pair(&file)? {
                let at = heads.partition_point(|(head, _)| order.compare(head, &pair).is_gt());
                heads.insert(at, (pair, run));
            }
            Ok::<(), CommandError>(())
        };
        for run in 0..runs {
            advance(&mut heads, run)?;
        }
        for _ in 0..self.limit {
            let Some((pair, run)) = heads.pop() else {
                break;
            };
            visit(pair)?;
            advance(&mut heads, run)?;
        }
        Ok(())
    }

    /// Sorts the pairs in memory, and drops those beyond the limit.
    fn sort(&mut self) {
        let order = self.order;
        self.pairs.sort_unstable_by(|a, b| order.compare(a, b));
        self.pairs.truncate(self.limit);
        self.bytes = self.pairs.iter().map(bytes_of).sum();
    }

    /// Moves the sorted pairs from memory to the end of the file.
    fn write_run(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile()?),
        };
        let mut run = Run::default();
        let mut block = Vec::new();
        let mut pairs = std::mem::take(&mut self.pairs).into_iter();
        while let Some(pair) = pairs.next() {
            put_pair(&mut block, &pair.borrow());
            if block.len() >= BLOCK_BYTES || pairs.len() == 0 {
                run.blocks.push_back((file.stream_position()?, block.len()));
                file.write_all(&block)?;
                block.clear();
            }
        }
        self.runs.push(run);
        self.bytes = 0;
        Ok(())
    }
}

fn bytes_of(pair: &OwnedKeyValue) -> usize {
    size_of::<OwnedKeyValue>() + pair.key.len() + pair.value.len()
}

/// Pairs in their order.
#[derive(Default)]
struct Run {
    /// The first ones, which are in memory.
    pairs: VecDeque<OwnedKeyValue>,
    /// The offset and the length of each unread block in the file.
    blocks: VecDeque<(u64, usize)>,
}

impl Run {
    fn next_pair(&mut self, file: &File) -> Result<Option<OwnedKeyValue>, CommandError> {
        if self.pairs.is_empty()
            && let Some((offset, length)) = self.blocks.pop_front()
        {
            let mut block = vec![0; length];
            let read = file.read_exact_at(&mut block, offset);
            read.map_err(scratch_error)?;
            self.pairs = decode(&block).map_err(scratch_error)?;
        }
        Ok(self.pairs.pop_front())
    }
}

/// Reads the pairs that [`put_pair`] has written.
fn decode(block: &[u8]) -> Result<VecDeque<OwnedKeyValue>, Malformed> {
    let decode_pair = |pair: &[u8]| {
        let [key, value] = pb::bytes_of(pair, [1, 5])?.map(<[u8]>::to_vec);
        let [create_revision, mod_revision, version, lease] = pb::numbers_of(pair, [2, 3, 4, 6])?;
        Ok(OwnedKeyValue {
            key,
            create_revision,
            mod_revision,
            version,
            value,
            lease,
        })
    };
    let pairs = pb::elements_of(block, 2)?;
    pairs.into_iter().map(decode_pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cmp::Reverse;

    #[test]
    fn the_result_does_not_depend_on_the_memory() {
        let pair = |number: i64| OwnedKeyValue {
            key: format!("{number:04}").into_bytes(),
            create_revision: number + 2,
            mod_revision: number + 3,
            version: number * 7 % 13,
            value: vec![number as u8; number as usize % 900],
            lease: -number,
        };
        let pairs: Vec<OwnedKeyValue> = (0..2_000).map(pair).collect();
        let mut expected = pairs.clone();
        expected.sort_by_key(|pair| Reverse(pair.version));
        for (run_bytes, limit, needs_file) in [
            (RUN_BYTES, usize::MAX, false),
            (200_000, usize::MAX, true),
            (200_000, 700, true),
            (200_000, 10, false),
            (1, usize::MAX, true),
        ] {
            let mut sorter = Sorter::new(SortTarget::Version, SortOrder::Descend, limit);
            sorter.run_bytes = run_bytes;
            for pair in &pairs {
                sorter.add(pair.clone()).unwrap();
                assert!(sorter.bytes < run_bytes);
            }
            assert_eq!(sorter.file.is_some(), needs_file, "{run_bytes} {limit}");
            let mut sorted = Vec::new();
            let finished = sorter.finish(|pair| {
                sorted.push(pair);
                Ok(())
            });
            finished.unwrap();
            let is_equal = sorted == expected[..limit.min(pairs.len())];
            assert!(is_equal, "{run_bytes} {limit}");
        }
    }
}
