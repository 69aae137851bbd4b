//! Counters that one thread writes and any other reads. Counting costs a load and a store, without a lock.

use std::sync::atomic::{AtomicU64, Ordering};

/// A counter that only one thread writes.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds to the counter. Only one thread may call this.
    pub fn add(&self, more: u64) {
        self.set(self.get().wrapping_add(more));
    }

    /// Replaces the value. Only one thread may call this.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Returns the value.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The upper bound of the first bucket of durations.
const FIRST_NS: u64 = 31_250;
/// The number of buckets of durations. Each bound is twice the previous one, up to 8.192 s, so that
/// etcd's bounds (1 ms to 8.192 s) are among them.
pub const BUCKETS: usize = 19;

/// A histogram of durations.
#[derive(Debug, Default)]
pub struct DurationHistogram {
    /// The last bucket is for durations beyond all bounds.
    buckets: [Counter; BUCKETS + 1],
    sum_ns: Counter,
}

impl DurationHistogram {
    /// Records one duration.
    pub fn record(&self, ns: u64) {
        self.buckets[bucket_of(ns)].add(1);
        self.sum_ns.add(ns);
    }

    /// Whether any duration was recorded.
    pub fn has_samples(&self) -> bool {
        self.buckets.iter().any(|bucket| bucket.get() > 0)
    }

    /// Returns the number of durations in each bucket, and the sum of all durations. The last
    /// bucket is for durations beyond all bounds.
    pub fn read(&self) -> ([u64; BUCKETS + 1], u64) {
        let counts = self.buckets.each_ref().map(Counter::get);
        (counts, self.sum_ns.get())
    }
}

fn bucket_of(ns: u64) -> usize {
    let beyond = ns.saturating_sub(1) / FIRST_NS;
    let bucket = u64::BITS - beyond.leading_zeros();
    (bucket as usize).min(BUCKETS)
}

/// Returns the upper bound of a bucket.
pub fn bucket_end_ns(bucket: usize) -> u64 {
    FIRST_NS << bucket
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_fall_into_their_classes() {
        for (ns, bucket) in [
            (0, 0),
            (1, 0),
            (FIRST_NS, 0),
            (FIRST_NS + 1, 1),
            (2 * FIRST_NS, 1),
            (1_000_000, 5),
            (1_000_001, 6),
            (8_192_000_000, BUCKETS - 1),
            (8_192_000_001, BUCKETS),
            (u64::MAX, BUCKETS),
        ] {
            assert_eq!(bucket_of(ns), bucket, "{ns}");
        }
        assert_eq!(bucket_end_ns(BUCKETS - 1), 8_192_000_000);
    }
}
