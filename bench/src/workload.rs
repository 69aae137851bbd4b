//! Creates the requests of a load one after the other, without copying values.

use crate::content::Content;
use crate::keys::{Distribution, KeyChooser, write_key};
use crate::options::{Leases, Options, Workload};
use crate::stored_keys::{Churn, ModRevisions};

/// A phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Grants all leases.
    Leases,
    /// Writes every key once.
    Keys,
    /// Runs the load itself.
    Load,
}

/// A request, which the drivers encode in their protocols.
#[derive(Debug, Clone, Copy)]
pub enum Op<'a> {
    /// Writes a key.
    Put {
        /// The key to write.
        key: &'a [u8],
        /// The new value.
        value: &'a [u8],
        /// The lease that the key is attached to; 0 means none.
        lease: i64,
    },
    /// Deletes a key.
    Delete {
        /// The key to delete.
        key: &'a [u8],
    },
    /// Grants a lease.
    Grant {
        /// The id of the lease.
        id: i64,
        /// The time to live in seconds.
        ttl: i64,
    },
    /// Renews a lease.
    KeepAlive {
        /// The id of the lease.
        id: i64,
    },
    /// Reads a key.
    Get {
        /// The key to read.
        key: &'a [u8],
        /// Whether the read is serializable, answered without contacting other members.
        serializable: bool,
    },
    /// Reads a range of keys.
    Range {
        /// The first key.
        key: &'a [u8],
        /// The end of the range, exclusive.
        end: &'a [u8],
        /// The maximum number of keys to return.
        limit: u64,
        /// Whether an empty result is correct: all instances of a service may have withdrawn.
        may_be_empty: bool,
        /// Whether the values are left out.
        keys_only: bool,
        /// Whether the read is serializable, answered without contacting other members.
        serializable: bool,
    },
    /// A transaction that writes the key and then reads it. Its condition, that the key's version
    /// is not negative, is always true.
    Txn {
        /// The key to write.
        key: &'a [u8],
        /// The new value.
        value: &'a [u8],
    },
    /// kube-apiserver's update.
    Update(Update<'a>),
    /// Adds 1 to the number that a key holds.
    Add {
        /// The key of the counter.
        key: &'a [u8],
    },
}

/// A transaction that writes a key if it has the expected mod revision, and otherwise reads it.
#[derive(Debug, Clone, Copy)]
pub struct Update<'a> {
    /// The key to write.
    pub key: &'a [u8],
    /// The new value.
    pub value: &'a [u8],
    /// The expected mod revision.
    pub revision: i64,
    /// The table in which the driver records the new mod revision.
    pub revisions: &'a ModRevisions,
    /// The number of the key in that table.
    pub number: u64,
}

/// Creates the requests of one worker in one phase.
#[derive(Debug)]
pub struct Generator {
    /// The keys in the store; the caller must add them for [`Workload::Churn`].
    pub churn: Churn,
    /// The revisions in the store; the caller must set them for [`Workload::Renew`].
    pub revisions: ModRevisions,
    chooser: KeyChooser,
    phase: Phase,
    workload: Workload,
    serializable: bool,
    keys: u64,
    range_keys: u64,
    keys_only: bool,
    leases: Leases,
    /// The length of the prefix of every key.
    prefix: usize,
    key: Vec<u8>,
    /// See [`Options::long_key_size`]. It is filled up with zeros after the usual key.
    long_key: Option<Vec<u8>>,
    end: Vec<u8>,
    value: Values,
}

/// The values, which are sections of one sequence of bytes.
#[derive(Debug)]
struct Values {
    pool: Vec<u8>,
    size: usize,
    /// The next value, if values begin with a time.
    timestamped: Option<Vec<u8>>,
}

/// The length of the time at the beginning of a value.
pub const TIMESTAMP_BYTES: usize = 8;

/// Returns the time at the beginning of a value.
pub fn timestamp(value: &[u8]) -> Option<u64> {
    value
        .first_chunk::<TIMESTAMP_BYTES>()
        .map(|time| u64::from_le_bytes(*time))
}

/// Returns the number that a value holds in decimal. A missing value counts as 0.
pub fn decimal(value: Option<&[u8]>) -> Result<u64, &'static str> {
    let parse = |value: &[u8]| str::from_utf8(value).ok()?.parse::<u64>().ok();
    value
        .map_or(Some(0), parse)
        .ok_or("the server has returned a value that is not a count")
}

/// How many in a hundred requests of a registry list a service, change an entry, or withdraw one;
/// the others renew a lease.
const LIST_PERCENT: u64 = 15;
const UPDATE_PERCENT: u64 = 8;
const DELETE_PERCENT: u64 = 1;

/// One in this many keys is long, if the load has such keys.
const LONG_KEY_DISTANCE: u64 = 100;

/// Returns the number of different values. Objects would compress too well together if they overlapped much.
fn value_count(content: Content) -> usize {
    match content {
        Content::Random => 4096,
        Content::Objects => 16 << 20,
    }
}

impl Generator {
    /// Creates the generator of worker `worker`. Before the load itself, the workers divide all
    /// leases and keys among themselves.
    pub fn new(options: &Options, phase: Phase, worker: usize) -> Generator {
        let workers = options.threads as u64;
        let distribution = match phase {
            Phase::Load => options.distribution,
            Phase::Leases | Phase::Keys => Distribution::Sequential,
        };
        let space = match (phase, options.workload) {
            (Phase::Leases, _) | (Phase::Load, Workload::KeepAlive) => options.leases.count,
            _ => options.keys,
        };
        let prefix = options.prefix.as_bytes();
        let mut key = vec![0; options.key_size];
        let mut end = vec![0; options.key_size + 1];
        key[..prefix.len()].copy_from_slice(prefix);
        end[..prefix.len()].copy_from_slice(prefix);
        Generator {
            churn: Churn::new(prefix, options.key_size - prefix.len()),
            revisions: ModRevisions::default(),
            chooser: KeyChooser::new(distribution, space, options.seed, worker as u64, workers),
            phase,
            workload: options.workload,
            serializable: options.serializable,
            keys: options.keys,
            range_keys: options.range_keys,
            keys_only: options.keys_only,
            leases: options.leases,
            prefix: prefix.len(),
            key,
            long_key: options.long_key_size.map(|size| vec![b'0'; size]),
            end,
            value: Values::new(options),
        }
    }

    /// Returns the next request; its latency counts from `start`, in nanoseconds of the run.
    pub fn next(&mut self, start: u64) -> Op<'_> {
        let number = self.chooser.next_key();
        match self.phase {
            Phase::Leases => Op::Grant {
                id: self.lease(number),
                ttl: self.leases.ttl_at(start),
            },
            Phase::Keys => self.put(number, start),
            Phase::Load => self.load(number, start),
        }
    }

    fn load(&mut self, number: u64, start: u64) -> Op<'_> {
        let workload = self.workload;
        match workload {
            Workload::Mixed { reads } if self.chooser.random().unit() < reads => self.get(number),
            Workload::Put | Workload::Mixed { .. } => self.put(number, start),
            Workload::Get => self.get(number),
            Workload::Range => {
                let first = number.min(self.keys.saturating_sub(self.range_keys));
                self.range(first)
            }
            Workload::Txn => {
                write_key(number, &mut self.key[self.prefix..]);
                Op::Txn {
                    key: &self.key,
                    value: self.value.next(&mut self.chooser, start),
                }
            }
            Workload::KeepAlive => Op::KeepAlive {
                id: self.lease(number),
            },
            Workload::Registry => self.registry(number, start),
            Workload::Churn => match self.churn.next(number, self.chooser.random()) {
                (key, true) => Op::Put {
                    key,
                    value: self.value.next(&mut self.chooser, start),
                    lease: 0,
                },
                (key, false) => Op::Delete { key },
            },
            Workload::Renew => self.update(number, start),
            Workload::Add => {
                write_key(number, &mut self.key[self.prefix..]);
                Op::Add { key: &self.key }
            }
        }
    }

    fn update(&mut self, mut number: u64, start: u64) -> Op<'_> {
        let mut revision = self.revisions.take(number);
        // A key whose last update has no response yet misses its turn.
        let mut skipped = 0;
        while revision == 0 && skipped < self.keys {
            number = self.chooser.next_key();
            revision = self.revisions.take(number);
            skipped += 1;
        }
        write_key(number, &mut self.key[self.prefix..]);
        Op::Update(Update {
            key: &self.key,
            value: self.value.next(&mut self.chooser, start),
            revision,
            revisions: &self.revisions,
            number,
        })
    }

    fn registry(&mut self, instance: u64, start: u64) -> Op<'_> {
        match self.chooser.random().below(100) {
            0..LIST_PERCENT => self.range(instance - instance % self.range_keys),
            roll if roll < LIST_PERCENT + UPDATE_PERCENT => self.put(instance, start),
            roll if roll < LIST_PERCENT + UPDATE_PERCENT + DELETE_PERCENT => {
                write_key(instance, &mut self.key[self.prefix..]);
                Op::Delete { key: &self.key }
            }
            _ => Op::KeepAlive {
                id: self.lease(instance),
            },
        }
    }

    fn lease(&self, number: u64) -> i64 {
        self.leases.first + number as i64
    }

    fn put(&mut self, number: u64, start: u64) -> Op<'_> {
        write_key(number, &mut self.key[self.prefix..]);
        let lease = match self.leases.count {
            0 => 0,
            count => self.lease(number % count),
        };
        let key = match &mut self.long_key {
            Some(long_key) if number.is_multiple_of(LONG_KEY_DISTANCE) => {
                long_key[..self.key.len()].copy_from_slice(&self.key);
                long_key
            }
            _ => &self.key,
        };
        Op::Put {
            key,
            value: self.value.next(&mut self.chooser, start),
            lease,
        }
    }

    fn get(&mut self, number: u64) -> Op<'_> {
        write_key(number, &mut self.key[self.prefix..]);
        Op::Get {
            key: &self.key,
            serializable: self.serializable,
        }
    }

    /// Returns a request for the range that begins with key `first`.
    fn range(&mut self, first: u64) -> Op<'_> {
        let last = self.keys.min(first.saturating_add(self.range_keys)) - 1;
        write_key(first, &mut self.key[self.prefix..]);
        // The end is exclusive, so it is the last key followed by a zero byte.
        let digits = self.end.len() - 1;
        write_key(last, &mut self.end[self.prefix..digits]);
        Op::Range {
            key: &self.key,
            end: &self.end,
            limit: self.range_keys,
            keys_only: self.keys_only,
            may_be_empty: self.workload == Workload::Registry,
            serializable: self.serializable,
        }
    }
}

impl Values {
    fn new(options: &Options) -> Values {
        let (size, content) = (options.value_size, options.content);
        Values {
            // Each additional byte beyond a value's length allows another value.
            pool: content.bytes(size + value_count(content), options.seed ^ 0x5EED),
            size,
            timestamped: options
                .timestamped
                .then(|| vec![0; size.max(TIMESTAMP_BYTES)]),
        }
    }

    fn next(&mut self, chooser: &mut KeyChooser, start: u64) -> &[u8] {
        let at = chooser.random().below((self.pool.len() - self.size) as u64) as usize;
        let value = &self.pool[at..at + self.size];
        match &mut self.timestamped {
            None => value,
            Some(timestamped) => {
                timestamped[..self.size].copy_from_slice(value);
                timestamped[..TIMESTAMP_BYTES].copy_from_slice(&start.to_le_bytes());
                timestamped
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::parse_line;

    fn generator(workload: Workload, text: &str) -> Generator {
        let options = Options::from_args(workload, &parse_line(text).unwrap()).unwrap();
        Generator::new(&options, Phase::Load, 0)
    }

    #[test]
    fn keys_and_values_have_their_sizes() {
        let mut puts = generator(Workload::Put, "--keys 10 --key-size 7 --value-size 33");
        for _ in 0..100 {
            let Op::Put { key, value, .. } = puts.next(0) else {
                panic!("not a put")
            };
            assert_eq!((key.len(), value.len()), (7, 33));
            assert!(key.starts_with(b"000000"));
        }
        let mut objects = generator(Workload::Put, "--value-size 10k --values objects");
        assert!(
            matches!(objects.next(0), Op::Put { value, .. } if value.len() == 10_000 && value.is_ascii())
        );
        let mut empty = generator(Workload::Put, "--value-size 0");
        assert!(matches!(empty.next(0), Op::Put { value: b"", .. }));
    }

    #[test]
    fn ranges_stay_inside_the_key_space() {
        let mut ranges = generator(Workload::Range, "--keys 12 --key-size 2 --range-keys 5");
        for _ in 0..100 {
            let Op::Range {
                key, end, limit, ..
            } = ranges.next(0)
            else {
                panic!("no range")
            };
            let number = |key: &[u8]| std::str::from_utf8(key).unwrap().parse::<u64>().unwrap();
            assert_eq!(number(&end[..2]) - number(key) + 1, limit);
            assert!(number(&end[..2]) < 12 && end[2] == 0);
        }
        let mut all = generator(Workload::Range, "--keys 3 --key-size 1 --range-keys 5");
        assert!(matches!(
            all.next(0),
            Op::Range {
                key: b"0",
                end: b"2\0",
                ..
            }
        ));
    }

    #[test]
    fn a_mix_keeps_its_ratio() {
        let mut mixed = generator(Workload::Mixed { reads: 0.0 }, "--rw-ratio 3");
        let reads = (0..10_000)
            .filter(|_| matches!(mixed.next(0), Op::Get { .. }))
            .count();
        assert!((7200..7800).contains(&reads), "{reads}");
    }
}
