//! Members that do not manage themselves. Their cluster has grown, and their disks go back to snapshots from any stage.

use super::rounds::server_at;
use super::{SERVERS, SETTLING, Site};
use crate::SECOND;
use quoin_replica::cluster::self_managing::peer_statuses::PeerStatuses;

impl Site {
    /// Does what the monitor of a static member does, and what those of the members do that it asks.
    pub(super) fn static_round(&mut self, at: usize) {
        let Some(store) = self.servers[at].store().filter(|store| store.is_attached) else {
            return;
        };
        self.servers[at].follow_members(&store.view);
        let mut round =
            PeerStatuses::new(&store.server, Vec::new(), store.view.roster.members.clone());
        for response in &mut round.responses {
            let to = server_at(&response.asked);
            let Some(asked) = self.servers[to]
                .store()
                .filter(|_| self.network.reaches(at, to))
            else {
                continue;
            };
            if asked.view.roster.members.len() > 1 {
                response.result = Ok(asked.status());
            }
            if asked.is_attached && asked.is_fenced_by_asker(&store.status()) {
                self.fence("fenced by a question", to);
            }
        }
        match store.fenced_by(&round) {
            Some(_) => self.fence("fenced by a status", at),
            None => self.fetch_snapshot(at),
        }
    }
}

/// Returns a site whose servers have stopped, gone back, and started in a random order.
fn roll_back(seed: u64, servers: usize) -> Site {
    let mut site = Site::new(seed);
    site.run_for(5 * SECOND, |site| site.write(10));
    site.take_snapshot(0);
    site.calm_down();
    site.recover();
    site.run_for(5 * SECOND, |site| site.write(10));
    site.unmounted
        .retain(|(_, volume)| volume.store.as_ref().is_some_and(|store| !store.is_blank));
    for at in 0..SERVERS {
        site.crash(at);
        site.servers[at].is_static = true;
    }
    (0..servers).for_each(|at| site.restore(at));
    site.run_for(SETTLING, |site| site.write(10));
    site
}

#[test]
fn a_rollback_of_static_members_leaves_one_history_and_spares_an_untouched_majority() {
    let first = crate::number("QUOIN_SIM_FIRST_SEED").unwrap_or(0);
    let (begun, mut fences) = (std::time::Instant::now(), std::collections::BTreeSet::new());
    for seed in first.. {
        println!("QUOIN_SIM_FIRST_SEED={seed}");
        let mut site = roll_back(seed, 1 + seed as usize % 2);
        site.check();
        for at in (0..SERVERS).filter(|at| site.is_in_untouched_majority(*at)) {
            assert!(site.servers[at].leader().is_some(), "{}", site.describe());
        }
        fences.extend(site.events.into_keys());
        let has_both =
            fences.contains("fenced by a question") && fences.contains("fenced by a status");
        assert!(has_both || seed < first + 100, "{fences:?}");
        if has_both && begun.elapsed() >= crate::budget() / 6 {
            return;
        }
    }
}
