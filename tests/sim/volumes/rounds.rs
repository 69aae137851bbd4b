//! One round of a server: what the thread of a real one does around the decisions.

use super::server::{Process, listed};
use super::volume::{OldStore, Store};
use super::{SERVERS, Site};
use crate::SECOND;
use quoin_etcd::Member;
use quoin_etcd::cluster::MemberRequest;
use quoin_etcd::ids::DirectoryId;
use quoin_node_base::messages::FrontMessage;
use quoin_replica::cluster::self_managing::empty::{
    Applicant, ApplicantStep, bootstrapped_cluster,
};
use quoin_replica::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_replica::cluster::self_managing::store::{LocalStore, Repair, StoreStep};
use quoin_replica::cluster::self_managing::wait::Wait;
use quoin_replica::messages::ReplicaInput;
use quoin_replica::peer::server_status::{ClusterView, Contents, ServerStatus};

/// How long a server that is to force a cluster waits for silent ones.
const PATIENCE: u64 = 10 * SECOND;

pub fn server_at(member: &Member) -> usize {
    let found = (0..SERVERS).find(|at| listed(*at).shares_url(member));
    found.expect("all URLs have servers")
}

impl Site {
    fn process(&mut self, at: usize) -> &mut Process {
        self.servers[at].process.as_mut().expect("it runs")
    }

    pub(super) fn round(&mut self, at: usize) {
        if self.servers[at].is_static {
            return self.static_round(at);
        }
        if self.servers[at].volume.store.is_none() {
            return self.round_without_store(at);
        }
        let Some(store) = self.servers[at].store() else {
            return;
        };
        let mut statuses = self.ask_about(at, &store);
        if self.servers[at].is_to_force && !store.is_attached && store.view.log.is_some() {
            return self.decide_force(at, &store, &statuses);
        }
        if !store.is_attached {
            statuses.fill_in_from(&self.process(at).statuses);
        }
        self.servers[at]
            .volume
            .ended
            .extend(store.newly_ended(&statuses));
        self.process(at).found_elsewhere = store.members_found_elsewhere(&statuses);
        let store = self.servers[at].store().expect("it has not changed");
        match store.next_step(&statuses) {
            StoreStep::Run if store.is_attached => return self.run_attached(at, &store, &statuses),
            StoreStep::Run => {
                assert!(!store.view.is_fenced, "a fenced store is attached");
                self.servers[at].send(ReplicaInput::Attach);
                self.process(at).is_attached = true;
                self.process(at).wait = None;
            }
            StoreStep::Fence(_) => self.fence("fenced by a status", at),
            _ if store.is_attached => self.servers[at].stop(false),
            StoreStep::Wait(wait) => self.wait(at, wait),
            StoreStep::SetAside(_) => self.set_aside(at, &store),
            StoreStep::Discard => {
                assert!(self.servers[at].node().is_none(), "m{at} deletes its data");
                self.servers[at].stop(false);
                self.servers[at].volume.store = None;
            }
        }
        if let Some(process) = &mut self.servers[at].process {
            process.statuses = statuses;
        }
    }

    fn wait(&mut self, at: usize, wait: Wait) {
        if self.servers[at].wait() != Some(&wait) {
            self.note(wait.reason(), at);
        }
        self.process(at).wait = Some(wait);
    }

    fn decide_force(&mut self, at: usize, store: &LocalStore, statuses: &PeerStatuses) {
        let silent = store.awaited_before_force(statuses);
        let has_time = self.now_ns < self.process(at).started_ns + PATIENCE;
        if store.can_recover_unforced(statuses) {
            self.note("force refused", at);
        } else if let Some(silent) = silent.filter(|_| has_time) {
            return self.wait(at, Wait::Forcing(silent.label()));
        } else {
            self.note("forced", at);
            self.servers[at].force(&mut self.rng);
        }
        self.servers[at].is_to_force = false;
    }

    fn set_aside(&mut self, at: usize, store: &LocalStore) {
        self.note("set aside", at);
        let has_ended = self
            .servers
            .iter()
            .any(|server| server.volume.ended.contains(&store.view.history_key()));
        let may_go = has_ended
            || store.view.contents != Contents::Written
            || !self.is_in_untouched_majority(at);
        assert!(
            may_go,
            "the current m{at} is set aside\n{}",
            self.describe()
        );
        self.servers[at].is_untouched = false;
        let server = &mut self.servers[at];
        let old = OldStore {
            keys: server.keys(),
            is_blank: server.node().is_none(),
            entries: store.entries_to_keep(),
        };
        server.stop(false);
        server.volume.store = None;
        server.volume.old.push(old);
    }

    fn run_attached(&mut self, at: usize, store: &LocalStore, statuses: &PeerStatuses) {
        let known = self.servers[at]
            .volume
            .store
            .as_ref()
            .map(|store| &store.known);
        let is_changing = known != Some(&store.view.roster.members);
        self.servers[at].follow_members(&store.view);
        if is_changing && self.rng.one_in(2) {
            self.note("snapshot during a change", at);
            self.take_snapshot(at);
        }
        if store.view.leader.is_some() && store.view.roster.voters.contains(&store.server.id) {
            self.delete_old_stores(at, &store.view);
        }
        match store.repair(statuses) {
            Some(Repair::SetAside) => return self.set_aside(at, store),
            Some(Repair::Request(request)) => {
                if matches!(request, MemberRequest::Relocate { .. }) {
                    self.note("repaired", at);
                }
                self.request(at, request);
            }
            None => {}
        }
        self.fetch_snapshot(at);
    }

    fn delete_old_stores(&mut self, at: usize, view: &ClusterView) {
        for old in std::mem::take(&mut self.servers[at].volume.old) {
            if old.is_blank || old.entries.as_ref().is_some_and(|it| it.are_in(view)) {
                let is_needless = self.servers[at].keys().starts_with(&old.keys);
                assert!(is_needless, "m{at} deletes keys\n{}", self.describe());
                self.note("deleted", at);
            } else {
                *self.events.entry("kept aside").or_default() += 1;
                self.servers[at].volume.old.push(old);
            }
        }
    }

    pub(super) fn request(&mut self, at: usize, request: MemberRequest) {
        let waiter = None;
        self.servers[at].send(FrontMessage::ChangeMembers { waiter, request });
    }

    fn applicant(&self, at: usize) -> Option<Applicant> {
        let server = &self.servers[at];
        let reserved = (server.process.as_ref()?.reserved, Vec::new());
        let is_own = |(directory, initial_members): &(DirectoryId, Vec<Member>)| {
            let is_initial_member =
                |it: &Member| it.directory == Some(*directory) && server_at(it) == at;
            initial_members.iter().any(is_initial_member)
        };
        let (directory, initial_members) = server
            .volume
            .agreement
            .clone()
            .filter(is_own)
            .unwrap_or(reserved);
        Some(Applicant {
            server: Member {
                directory: Some(directory),
                ..server.description()
            },
            initial_members,
            has_old_data: !server.volume.old.is_empty(),
        })
    }

    fn round_without_store(&mut self, at: usize) {
        let applicant = self.applicant(at).expect("it runs");
        let directory = applicant.server.directory.expect("it has reserved one");
        let askers = self.process(at).askers.clone();
        let statuses = self.ask_all(at, &applicant.status(&self.servers[at].list()), askers);
        let store = match applicant.next_step(&statuses) {
            ApplicantStep::Wait(wait) => return self.wait(at, wait),
            ApplicantStep::Agree(initial_members) => {
                return self.servers[at].volume.agreement = Some((directory, initial_members));
            }
            ApplicantStep::RenewDirectory => None,
            ApplicantStep::Join { id, view } => Some(Store {
                history: view.history,
                ..Store::joining(view.cluster, id, directory, view.roster.members)
            }),
            ApplicantStep::Bootstrap => {
                let cluster =
                    bootstrapped_cluster(&applicant.initial_members).expect("it has agreed");
                Some(Store {
                    initial_members: applicant.initial_members.iter().map(|it| it.id).collect(),
                    is_blank: false,
                    ..Store::joining(cluster, listed(at).id, directory, applicant.initial_members)
                })
            }
        };
        self.servers[at].stop(false);
        self.servers[at].volume.agreement = None;
        self.servers[at].volume.store = store;
    }

    pub(super) fn ask_about(&mut self, at: usize, store: &LocalStore) -> PeerStatuses {
        let unlisted = store.unlisted_peers(self.process(at).askers.clone());
        self.ask_all(at, &store.question(), unlisted)
    }

    fn ask_all(&mut self, at: usize, own: &ServerStatus, unlisted: Vec<Member>) -> PeerStatuses {
        let mut round = PeerStatuses::new(&own.server, self.servers[at].list(), unlisted);
        for response in &mut round.responses {
            let to = server_at(&response.asked);
            if self.network.reaches(at, to) && self.servers[to].process.is_some() {
                response.result = self.response(to, own).ok_or_else(String::new);
            }
        }
        round
    }

    /// Returns the status of a server, which then does for the asker what a real one does.
    fn response(&mut self, at: usize, asker: &ServerStatus) -> Option<ServerStatus> {
        let (now_ns, description) = (self.now_ns, self.servers[at].description());
        let askers = &mut self.process(at).askers;
        askers.retain(|known| !known.shares_url(&asker.server));
        if asker.view().is_some_and(|view| view.wants(&description)) {
            askers.push(asker.server.clone());
        }
        if self.servers[at].volume.store.is_none() {
            return Some(self.applicant(at)?.status(&self.servers[at].list()));
        }
        let store = self.servers[at].store()?;
        let (roster, acceptor) = (&store.view.roster, &mut self.process(at).acceptor);
        acceptor.follow(roster, now_ns);
        let is_member = roster
            .member(asker.server.id)
            .is_some_and(|it| it.directory == asker.server.directory);
        if is_member && asker.view().is_some_and(|view| !view.is_fenced) {
            acceptor.heard(asker.server.id, now_ns);
        }
        if let (Some(empty), Some(place)) = (asker.empty(), roster.place_of(&asker.server))
            && store.view.leader.is_some()
        {
            let directory = asker.server.directory.expect("it has reserved one");
            let offer = acceptor.offer(roster, place, directory, empty.has_old_data, now_ns);
            if let Some(request) = offer.request {
                self.request(at, request);
            }
        }
        Some(store.status())
    }

    /// Returns whether `quoinctl recover` would explain why a server has no leader.
    pub(super) fn lacks_quorum(&mut self, at: usize) -> bool {
        let store = self.servers[at].store();
        store.is_some_and(|store| !store.can_recover_unforced(&self.ask_about(at, &store)))
    }
}
