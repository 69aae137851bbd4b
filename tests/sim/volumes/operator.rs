//! What people do to servers and volumes, and how they recover.

use super::server::{Server, listed};
use super::volume::Volume;
use super::{SERVERS, Site};
use crate::SECOND;
use quoin_etcd::cluster::{MemberRequest, WantMode, WantedMembers};

/// The operator gives the servers this long after each remedy, and has this many attempts.
const PATIENCE: u64 = 15 * SECOND;
const REMEDIES_MAX: usize = 8;

impl Site {
    fn pick(&mut self) -> usize {
        self.rng.below(SERVERS as u64) as usize
    }

    /// Ends a server's process for up to three seconds.
    fn crash(&mut self, at: usize) {
        self.servers[at].stop(self.rng.one_in(2));
        self.servers[at].down_until_ns = self.now_ns + self.rng.below(3 * SECOND);
    }

    /// Restarts a server on another volume; returns the one that it had.
    fn mount(&mut self, at: usize, volume: Volume) -> Volume {
        self.crash(at);
        std::mem::replace(&mut self.servers[at].volume, volume)
    }

    /// Now and then causes a fault, lengthens a list, runs the chart's job, or tampers with volumes.
    pub(super) fn disturb(&mut self, tampers: bool) {
        let at = self.pick();
        match self.rng.below(1_500) {
            0..4 => self.crash(at),
            4..6 => self.network.isolated = Some(at),
            6..11 => self.network.isolated = None,
            11..17 => self.servers[at].listed = SERVERS,
            17..23 => self.want_all(at),
            23..28 => self
                .unmounted
                .push((at, self.servers[at].volume.snapshot())),
            28..32 if tampers => self.tamper(at),
            _ => {}
        }
    }

    fn tamper(&mut self, at: usize) {
        let other = (at + 1 + self.rng.below(SERVERS as u64 - 1) as usize) % SERVERS;
        match self.rng.below(8) {
            0 => {
                self.note("gets a clone", at);
                self.mount(at, self.servers[other].volume.snapshot());
            }
            1 => {
                self.note("swaps its volume", at);
                self.crash(other);
                let theirs = std::mem::take(&mut self.servers[other].volume);
                self.servers[other].volume = self.mount(at, theirs);
            }
            2 => self.hide(at),
            3 => (0..SERVERS).for_each(|at| self.hide(at)),
            4 => self.restore(at),
            5 => (0..SERVERS).for_each(|at| self.restore(at)),
            6 => [at, other].into_iter().for_each(|at| self.restore(at)),
            _ => {
                self.note("gets old settings", at);
                self.servers[at].listed = at + 1;
                self.servers[at].is_to_force = self.rng.one_in(2);
                self.crash(at);
            }
        }
    }

    fn hide(&mut self, at: usize) {
        self.note("loses its mount", at);
        let hidden = self.mount(at, Volume::default());
        self.unmounted.push((at, hidden));
    }

    /// Mounts one of the last two snapshots or hidden volumes of a server.
    fn restore(&mut self, at: usize) {
        let skipped = self.rng.below(2) as usize;
        let mut own = self.unmounted.iter().rev().filter(|(from, _)| *from == at);
        if let Some(volume) = own.nth(skipped).map(|(_, volume)| volume.snapshot()) {
            self.note("gets an old volume", at);
            self.mount(at, volume);
        }
    }

    fn want_all(&mut self, at: usize) {
        let wanted = WantedMembers::new((0..SERVERS).map(listed).collect(), WantMode::Also);
        self.request(at, MemberRequest::Want(wanted.expect("the list is valid")));
    }

    /// Ends all faults, and completes all lists.
    pub(super) fn calm_down(&mut self) {
        self.network.isolated = None;
        for server in &mut self.servers {
            server.down_until_ns = 0;
            server.listed = SERVERS;
        }
    }

    /// Does what the servers ask for, until they are one healthy cluster.
    pub(super) fn recover(&mut self) {
        for _ in 0..REMEDIES_MAX {
            let end_ns = self.now_ns + PATIENCE;
            while self.now_ns < end_ns {
                if self.is_healthy() {
                    return;
                }
                (0..SERVERS).for_each(|at| self.want_all(at));
                self.run_for(SECOND, |_| {});
            }
            self.remedy();
        }
        panic!("the cluster does not recover\n{}", self.describe());
    }

    fn remedy(&mut self) {
        let needs_choice = |server: &Server| {
            server
                .wait()
                .is_some_and(|it| it.reason() == "two-clusters")
        };
        if self.servers.iter().any(needs_choice) {
            return self.keep_some_history();
        }
        if !self.serving().is_empty() {
            return;
        }
        let has_data = |at: &usize| self.servers[*at].node().is_some();
        // `quoinctl recover` names a store that was given up only if there is no other.
        let rank = |at: &usize| {
            let reason = self.servers[*at].wait().map(|wait| wait.reason());
            (
                !matches!(reason, Some("not-wanted" | "copy")),
                self.servers[*at].keys().len(),
            )
        };
        let survivor = (0..SERVERS).filter(has_data).max_by_key(rank);
        let Some(survivor) = survivor else {
            self.note("all volumes are emptied", 0);
            return (0..SERVERS).for_each(|at| drop(self.mount(at, Volume::default())));
        };
        for (at, server) in self.servers.iter_mut().enumerate() {
            server.stop(false);
            server.is_to_force = at == survivor;
            server.down_until_ns = self.now_ns + u64::from(at != survivor) * 11 * SECOND;
        }
        self.run_for(12 * SECOND, |_| {});
    }

    /// Tells one server to keep one of the histories.
    fn keep_some_history(&mut self) {
        let views = Vec::from_iter(self.servers.iter().filter_map(Server::view));
        let first = self.pick();
        for at in (first..first + SERVERS).map(|at| at % SERVERS) {
            let Some(store) = self.servers[at].store() else {
                continue;
            };
            let kept = views[self.rng.below(views.len() as u64) as usize].history_key();
            if let Ok(ended) = store.histories_besides(kept, &self.ask_about(at, &store)) {
                self.servers[at].volume.ended.extend(ended);
                return self.note("history kept", at);
            }
        }
    }
}
