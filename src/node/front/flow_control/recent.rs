//! A sum in which old amounts count less and less, to measure a recent rate without keeping samples.

/// After this time, an amount counts half.
const HALF_LIFE_NS: u64 = 1 << 29;

/// A sum with exponential decay. It is roughly proportional to the rate at which amounts were added in the last second
/// or two, so comparing two sums compares these rates.
#[derive(Debug, Clone, Copy, Default)]
pub struct RecentSum {
    sum: u32,
    /// The number of the half-life in which `sum` was set.
    epoch: u32,
}

impl RecentSum {
    #[inline]
    pub fn get(self, now_ns: u64) -> u64 {
        let halvings = epoch(now_ns).saturating_sub(self.epoch);
        self.sum.checked_shr(halvings).unwrap_or(0).into()
    }

    #[inline]
    pub fn add(&mut self, amount: u64, now_ns: u64) {
        self.set(self.get(now_ns) + amount, now_ns);
    }

    /// Becomes the larger of the two.
    #[inline]
    pub fn raise_to(&mut self, other: RecentSum, now_ns: u64) {
        self.set(self.get(now_ns).max(other.get(now_ns)), now_ns);
    }

    #[inline]
    fn set(&mut self, sum: u64, now_ns: u64) {
        self.sum = u32::try_from(sum).unwrap_or(u32::MAX);
        self.epoch = self.epoch.max(epoch(now_ns));
    }
}

#[inline]
fn epoch(now_ns: u64) -> u32 {
    (now_ns / HALF_LIFE_NS) as u32
}
