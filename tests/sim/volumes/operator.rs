//! What people do to servers and volumes, and how they recover.

use super::server::{Server, listed};
use super::volume::{Store, Volume};
use super::{SERVERS, Site};
use crate::SECOND;
use quoin_etcd::Member;
use quoin_etcd::cluster::{MemberRequest, WantMode, WantedMembers};
use quoin_etcd::ids::{ClusterId, DirectoryId};

/// The operator gives the servers this long after each remedy, and has this many attempts.
const PATIENCE: u64 = 15 * SECOND;
const REMEDIES_MAX: usize = 8;

/// With whose volumes people tamper.
#[derive(Clone, Copy)]
pub enum Tampering {
    Nobody,
    One(usize),
    Anybody,
}

impl Site {
    pub(super) fn pick(&mut self) -> usize {
        self.rng.below(SERVERS as u64) as usize
    }

    /// Ends a server's process for up to three seconds.
    pub(super) fn crash(&mut self, at: usize) {
        self.servers[at].stop(self.rng.one_in(2));
        self.servers[at].down_until_ns = self.now_ns + self.rng.below(3 * SECOND);
    }

    /// Restarts a server on another volume; returns the one that it had.
    fn mount(&mut self, at: usize, volume: Volume) -> Volume {
        self.crash(at);
        self.servers[at].is_untouched = false;
        std::mem::replace(&mut self.servers[at].volume, volume)
    }

    /// Now and then causes a fault, lengthens a list, runs the chart's job, or tampers with volumes.
    pub(super) fn disturb(&mut self, tampering: Tampering) {
        let at = self.pick();
        match self.rng.below(1_500) {
            0..4 => self.crash(at),
            4..6 => self.network.isolated = Some(at),
            6..11 => self.network.isolated = None,
            11..17 => self.servers[at].listed = SERVERS,
            17..23 => self.want_all(at),
            23..28 => self.take_snapshot(at),
            28..32 => match tampering {
                Tampering::Nobody => {}
                Tampering::One(at) => self.restore(at),
                Tampering::Anybody => self.tamper(at),
            },
            _ => {}
        }
    }

    pub(super) fn take_snapshot(&mut self, at: usize) {
        self.unmounted
            .push((at, self.servers[at].volume.snapshot()));
    }

    /// Restores the backup, lets a member replace itself, and restores the backup again.
    pub(super) fn restore_backup_twice(&mut self) {
        self.restore_backup();
        let at = self.pick();
        self.mount(at, Volume::default());
        self.recover();
        self.restore_backup();
    }

    /// Gives all servers new stores, whose ids are the same each time. The backup is empty, so clients write to them.
    fn restore_backup(&mut self) {
        self.note("restored from the backup", 0);
        let directories = [(); SERVERS].map(|()| DirectoryId::from_random(self.rng.next_u64()));
        let members = Vec::from_iter((0..SERVERS).map(|at| Member {
            directory: Some(directories[at]),
            ..listed(at)
        }));
        for (at, directory) in directories.into_iter().enumerate() {
            self.hide(at);
            self.servers[at].volume.store = Some(Store {
                initial_members: members.iter().map(|member| member.id).collect(),
                is_blank: false,
                ..Store::joining(ClusterId(1), listed(at).id, directory, members.clone())
            });
        }
        self.calm_down();
        self.run_for(6 * SECOND, |site| site.write(10));
        self.recover();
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
                self.servers[other].is_untouched = false;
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

    /// Mounts a snapshot or a hidden volume of a server, mostly a recent one.
    pub(super) fn restore(&mut self, at: usize) {
        let mut own = self.unmounted.iter().rev().filter(|(from, _)| *from == at);
        let recent = [2, 8, usize::MAX][self.rng.below(3) as usize];
        let skipped = self.rng.below(own.clone().count().clamp(1, recent) as u64) as usize;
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
                    return self
                        .servers
                        .iter_mut()
                        .for_each(|server| server.is_untouched = true);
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
