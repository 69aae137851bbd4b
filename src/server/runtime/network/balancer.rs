//! Limits the number of connections, and chooses the front for each new one.

use crate::runtime::machine::{memory, os};
use crate::runtime::observability::metrics::WorkerMetrics;
use quoin_node_base::messages::FrontId;
use quoin_state::limits;
use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Counts the open connections of all listeners, by front.
pub struct Balancer {
    fronts: Vec<FrontLoad>,
    /// The number of connections that the server may have.
    pub limit: usize,
    /// The number of connections that each front may have.
    pub per_front: usize,
    /// The front that wins a tie, so that short connections are spread, too.
    next: Cell<usize>,
}

struct FrontLoad {
    /// Each open connection holds a clone, so the number of references shows how many are open.
    open: Arc<()>,
    counters: Arc<WorkerMetrics>,
}

/// Counts as an open connection until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit(#[expect(dead_code, reason = "it is only counted")] Arc<()>);

impl FrontLoad {
    fn connections(&self) -> usize {
        // One of the references is this struct's own.
        Arc::strong_count(&self.open) - 1
    }

    /// Returns the connections, with a new one, for each part of the core that is idle. The CPU time alone would
    /// send a whole burst of connections to one front, because it is a second old.
    fn cost(&self) -> usize {
        let busy_tenths = self.counters.busy_percent.load(Ordering::Relaxed) / 10;
        let idle_tenths = 10 - busy_tenths.min(9) as usize;
        (self.connections() + 1) * 100 / idle_tenths
    }
}

impl Balancer {
    /// Allows as many connections as there are free file descriptors now, minus a reserve for the
    /// server's own files. `fronts` has the counters of each front's worker.
    pub fn new(fronts: &[Arc<WorkerMetrics>]) -> io::Result<Balancer> {
        let reserved = os::open_files()? + limits::DESCRIPTORS_RESERVED;
        let limit = os::open_files_limit()?.saturating_sub(reserved);
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        Ok(Balancer::with_limit(fronts, limit))
    }

    /// The fronts share only seven eighths of the limit, because a new connection is accepted before the one
    /// that it replaces is closed.
    fn with_limit(fronts: &[Arc<WorkerMetrics>], limit: usize) -> Balancer {
        let per_front = (limit - limit / 8) / fronts.len();
        let load = |counters| FrontLoad {
            open: Arc::default(),
            counters,
        };
        Balancer {
            fronts: fronts.iter().cloned().map(load).collect(),
            limit,
            per_front: per_front.clamp(1, memory::plan(fronts.len()).front.connections),
            next: Cell::new(0),
        }
    }

    /// Returns the front for a new connection; `None` if too many are open. Full fronts take turns, and only if
    /// all are full.
    pub fn assign(&self) -> Option<(FrontId, ConnectionPermit)> {
        let open: usize = self.fronts.iter().map(FrontLoad::connections).sum();
        if open >= self.limit {
            return None;
        }
        let next = self.next.get();
        let in_turn = (next..self.fronts.len()).chain(0..next);
        let with_capacity = in_turn.filter(|at| self.fronts[*at].connections() < self.per_front);
        let chosen = with_capacity
            .min_by_key(|at| self.fronts[*at].cost())
            .unwrap_or(next);
        self.next.set((chosen + 1) % self.fronts.len());
        let permit = ConnectionPermit(Arc::clone(&self.fronts[chosen].open));
        Some((FrontId(chosen as u16), permit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_front_gets_few_connections_until_the_others_are_full() {
        let fronts = [0, 95, 0].map(|percent| {
            let counters = Arc::new(WorkerMetrics::default());
            counters.busy_percent.store(percent, Ordering::Relaxed);
            counters
        });
        let balancer = Balancer::with_limit(&fronts, 96);
        let open = || Vec::from_iter(balancer.fronts.iter().map(FrontLoad::connections));
        let connect = |count| Vec::from_iter((0..count).map_while(|_| balancer.assign()));
        let mut permits = connect(42);
        assert_eq!(open(), [20, 2, 20]);

        permits.retain(|(front, _)| *front != FrontId(2));
        permits.extend(connect(20));
        assert_eq!(open(), [20, 2, 20]);

        permits.extend(connect(42));
        assert_eq!(open(), [balancer.per_front; 3]);
        permits.extend(connect(100));
        assert_eq!(open(), [32; 3]);
    }
}
