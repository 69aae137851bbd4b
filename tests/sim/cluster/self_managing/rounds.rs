//! One round of a server: what the threads of a real one do around the decisions.

use super::{NAMES, Site, TWIN, UNWANTED, World, empty_volume, listed};
use crate::SECOND;
use crate::cluster::member::{Member, Role};
use crate::node::CLUSTER;
use quoin_etcd::ids::{HistoryId, MemberId};
use quoin_node_base::messages::FrontMessage;
use quoin_replica::cluster::self_managing::acceptor::Acceptor;
use quoin_replica::cluster::self_managing::empty::{Applicant, ApplicantStep};
use quoin_replica::cluster::self_managing::old_store::KeptEntries;
use quoin_replica::cluster::self_managing::peer_statuses::{PeerStatuses, StatusResponse};
use quoin_replica::cluster::self_managing::store::{LocalStore, StoreStep};
use quoin_replica::cluster::self_managing::wait::Wait;
use quoin_replica::peer::server_status::{ClusterView, ServerStatus, StoreState};

/// Returns what is known of a store without reading it.
fn blank_view() -> ClusterView {
    ClusterView {
        cluster: CLUSTER,
        history: HistoryId::decode(1),
        ..ClusterView::default()
    }
}

fn view_of(member: &Member) -> Option<ClusterView> {
    member.roster()?;
    let view = blank_view().with_store(&member.node.as_ref()?.reader, MemberId(member.id));
    Some(ClusterView {
        leader: MemberId::decode(member.replica().counts().leader),
        ..view.expect("the store is readable")
    })
}

impl Site {
    pub(super) fn round(&mut self, at: usize, world: &mut World<'_>) {
        match self.servers[at].volume.member {
            None => self.round_without_store(at, world),
            Some(id) if self.parked.contains_key(&id) => self.round_with_idle_store(at, id, world),
            Some(id) => self.round_of_member(at, id, world),
        }
    }

    fn applicant(&self, at: usize) -> Applicant {
        Applicant {
            server: self.servers[at].description(),
            initial_members: Vec::new(),
            has_old_data: !self.servers[at].volume.old.is_empty(),
        }
    }

    /// Returns a store that does not run, or has no leader.
    fn stored(&self, at: usize, id: u64) -> LocalStore {
        let server = &self.servers[at];
        let mut view = ClusterView {
            log: server.volume.view.log.clone(),
            roster: server.volume.view.roster.clone(),
            list: (0..=UNWANTED).map(listed).collect(),
            ..blank_view()
        };
        view.roster
            .removed
            .extend(server.volume.is_removed.then_some(MemberId(id)));
        LocalStore {
            server: quoin_etcd::Member {
                id: MemberId(id),
                ..server.description()
            },
            // These members have no cluster file, so their stores lack URLs until they publish them.
            records_urls: view
                .roster
                .members
                .iter()
                .any(|it| !it.peer_urls.is_empty()),
            view,
            ..LocalStore::default()
        }
    }

    fn round_without_store(&mut self, at: usize, world: &mut World<'_>) {
        let statuses = self.ask_all(at, world);
        match self.applicant(at).next_step(&statuses) {
            ApplicantStep::Join { id, .. } => self.join(at, id.0, world),
            ApplicantStep::RenewDirectory => {
                self.servers[at].volume.directory = empty_volume(world.rng).directory
            }
            // With all volumes unmounted, that is right. A second cluster is left to the bootstrap test.
            ApplicantStep::Agree(initial_members) => {
                for initial_member in initial_members {
                    let volume = &self.servers[self.server_at(&initial_member)].volume;
                    let is_empty = volume.member.is_none() && volume.old.is_empty();
                    assert!(
                        is_empty || initial_member.name == listed(NAMES[at]).name,
                        "a bootstrap although data exists"
                    );
                }
            }
            ApplicantStep::Bootstrap => panic!("a bootstrap without an agreement"),
            ApplicantStep::Wait(Wait::NoMajority { .. }) => self.rows.without_majority += 1,
            ApplicantStep::Wait(Wait::NotWanted) => self.rows.not_wanted += 1,
            ApplicantStep::Wait(_) => {}
        }
    }

    fn round_with_idle_store(&mut self, at: usize, id: u64, world: &mut World<'_>) {
        let statuses = self.ask_all(at, world);
        match self.stored(at, id).next_step(&statuses) {
            StoreStep::Run => {
                world.member(id).role = self.parked.remove(&id).expect("it is parked")
            }
            StoreStep::SetAside(_) => {
                assert!(
                    world.newest.member(MemberId(id)).is_none(),
                    "member {id} gives up its data"
                );
                let entries = self.stored(at, id).entries_to_keep();
                let volume = &mut self.servers[at].volume;
                let mut old = std::mem::replace(volume, empty_volume(world.rng)).old;
                old.push(entries);
                volume.old = old;
                self.rows.set_aside += 1;
            }
            StoreStep::Fence(_) => panic!("member {id} is fenced, although no disk has gone back"),
            StoreStep::Discard => panic!("member {id} deletes its data"),
            StoreStep::Wait(_) => {}
        }
    }

    fn round_of_member(&mut self, at: usize, id: u64, world: &mut World<'_>) {
        let now_ns = world.now_ns;
        let member = world.member(id);
        if !member.is_awake(now_ns) || member.role == Role::Serving && !member.is_up() {
            return;
        }
        let view = view_of(member).unwrap_or_default();
        if view.roster.removed.contains(&MemberId(id)) {
            self.servers[at].volume.is_removed = true;
            return self.park(id, world);
        }
        let volume = &mut self.servers[at].volume;
        if view.roster.voters.contains(&MemberId(id)) {
            let is_needless =
                |old: &mut Option<KeptEntries>| old.as_ref().is_none_or(|it| it.are_in(&view));
            self.rows.deleted += volume.old.extract_if(.., is_needless).count() as u64;
        }
        if view.log.is_some() {
            volume.view = view.clone();
        }
        if view.leader.is_none() {
            let statuses = self.ask_all(at, world);
            if self.stored(at, id).next_step(&statuses) != StoreStep::Run {
                self.park(id, world);
            }
        }
    }

    /// Returns the server to which the URL of a member leads.
    fn server_at(&self, member: &quoin_etcd::Member) -> usize {
        let name = (0..=UNWANTED).find(|name| listed(*name).shares_url(member));
        match name.expect("all URLs have servers") {
            TWIN if self.leads_to_twin => NAMES.len() - 1,
            name => name,
        }
    }

    /// A server's list has the wanted names, those that are not removed yet, and its own.
    fn ask_all(&mut self, at: usize, world: &mut World<'_>) -> PeerStatuses {
        let own = NAMES[at];
        let stays = |name| world.newest.place_of(&listed(name)).is_some();
        let names = (0..=UNWANTED).filter(|name| *name < self.size || *name == own || stays(*name));
        let list = Vec::from_iter(names.map(listed));
        let response = |asked: &quoin_etcd::Member| StatusResponse {
            asked: asked.clone(),
            result: self.ask(at, asked, &list, world).ok_or_else(String::new),
        };
        let others = list.iter().filter(|other| **other != listed(own));
        let responses = others.map(response).collect();
        PeerStatuses { list, responses }
    }

    fn ask(
        &mut self,
        from: usize,
        asked: &quoin_etcd::Member,
        list: &[quoin_etcd::Member],
        world: &mut World<'_>,
    ) -> Option<ServerStatus> {
        if !self.is_calm && world.rng.one_in(10) {
            return None;
        }
        let (to, now_ns) = (self.server_at(asked), world.now_ns);
        let Some(id) = self.servers[to].volume.member else {
            return Some(self.applicant(to).status(list));
        };
        let server = self.stored(to, id).server;
        if self.parked.contains_key(&id) {
            return Some(self.stored(to, id).status());
        }
        let asker = self.servers[from].volume.member;
        if asker.is_some_and(|asker| !world.network.connects(asker, id)) {
            return None;
        }
        let member = world.member(id);
        let view = view_of(member).filter(|_| member.runs(now_ns))?;
        let acceptor = self.acceptors.entry(member.front());
        let acceptor = acceptor.or_insert_with(|| Acceptor::new(SECOND));
        acceptor.follow(&view.roster, member.clock_ns);
        match asker {
            Some(asker) => acceptor.heard(MemberId(asker), member.clock_ns),
            None if view.leader.is_some() => self.receive(from, &view, member),
            None => {}
        }
        let state = StoreState::Store(view.into());
        Some(ServerStatus { server, state })
    }

    /// Lets a member act on the question of an empty server.
    fn receive(&self, from: usize, view: &ClusterView, member: &mut Member) {
        let applicant = self.applicant(from);
        let Some(place) = view.roster.place_of(&applicant.server) else {
            return;
        };
        let acceptor = &self.acceptors[&member.front()];
        let has_old_data = applicant.has_old_data;
        let offer = acceptor.offer(
            &view.roster,
            place,
            applicant.server.directory.expect("it has reserved one"),
            has_old_data,
            member.clock_ns,
        );
        if let Some(request) = offer.request.filter(|_| self.server_at(place) == from) {
            member.send(FrontMessage::ChangeMembers {
                waiter: None,
                request,
            });
        }
    }
}
