//! Steal time: the time for which a hypervisor withheld this machine's CPUs.

/// The clock ticks of all CPUs since boot.
#[derive(Debug, Clone, Copy, Default)]
pub struct CpuTicks {
    stolen: u64,
    total: u64,
}

impl CpuTicks {
    /// Reads the counters; they are zero if the kernel hides them.
    pub fn read() -> CpuTicks {
        CpuTicks::parse(&std::fs::read_to_string("/proc/stat").unwrap_or_default())
    }

    fn parse(stat: &str) -> CpuTicks {
        // Steal is the eighth counter. The later ones, for guests, are included in earlier ones.
        let fields = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
        CpuTicks {
            stolen: ticks.get(7).copied().unwrap_or(0),
            total: ticks.iter().sum(),
        }
    }

    /// Returns the stolen share of the time since `before`, from 0 to 1.
    pub fn steal_since(self, before: CpuTicks) -> f64 {
        let total = self.total.saturating_sub(before.total).max(1);
        self.stolen.saturating_sub(before.stolen) as f64 / total as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steal_is_a_share_of_all_time_without_guests() {
        let before = CpuTicks::parse("cpu  10 0 10 70 0 0 0 10 5 0\ncpu0 1");
        let after = CpuTicks::parse("cpu  60 0 20 85 0 0 0 35 50 0\ncpu0 1");
        assert_eq!(after.steal_since(before), 0.25);
        assert_eq!(CpuTicks::parse("").steal_since(before), 0.0);
    }
}
