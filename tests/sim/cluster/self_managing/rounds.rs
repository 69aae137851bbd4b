//! One round of a server: what the threads of a real one do around the decisions.

use super::{NAMES, Site, TWIN, UNWANTED, World, empty_volume, listed};
use crate::SECOND;
use crate::cluster::member::{Member, Role};
use crate::node::CLUSTER;
use quoin_node::cluster::roster::Roster;
use quoin_node::cluster::self_managing::acceptor::Acceptor;
use quoin_node::cluster::self_managing::empty::{Applicant, ApplicantStep};
use quoin_node::cluster::self_managing::peer_statuses::{Answer, PeerStatuses};
use quoin_node::cluster::self_managing::stored::{StoredMember, StoredStep};
use quoin_node::cluster::self_managing::wait::Wait;
use quoin_node::messages::ReplicaInput;
use quoin_node::peer::server_status::{ClusterView, ServerStatus, StoreState};

const HISTORY_ID: u64 = 1;

fn view_of(member: &Member) -> Option<ClusterView> {
    Some(ClusterView {
        cluster: CLUSTER.0,
        history_id: HISTORY_ID,
        roster: member.roster()?,
        leader: member.replica().counts().leader,
        ..ClusterView::default()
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
            founders: Vec::new(),
            has_old_data: !self.servers[at].volume.old.is_empty(),
        }
    }

    fn stored(&self, at: usize, id: u64) -> StoredMember {
        let server = &self.servers[at];
        StoredMember {
            server: quoin_etcd::Member {
                id,
                ..server.description()
            },
            known: ClusterView {
                cluster: CLUSTER.0,
                history_id: HISTORY_ID,
                roster: Roster {
                    removed: Vec::from_iter(server.volume.is_removed.then_some(id)),
                    ..Roster::default()
                },
                ..ClusterView::default()
            },
            is_alone: false,
            is_blank: false,
        }
    }

    fn round_without_store(&mut self, at: usize, world: &mut World<'_>) {
        let statuses = self.ask_all(at, world);
        match self.applicant(at).next_step(&statuses) {
            ApplicantStep::Join { id, .. } => self.join(at, id, world),
            ApplicantStep::RenewDirectory => {
                self.servers[at].volume.directory = empty_volume(world.rng).directory
            }
            // With all volumes unmounted, that is right. A second cluster is left to the test of foundings.
            ApplicantStep::Agree(founders) => {
                for founder in founders {
                    let volume = &self.servers[self.server_at(&founder)].volume;
                    let is_empty = volume.member.is_none() && volume.old.is_empty();
                    assert!(
                        is_empty || founder.name == listed(NAMES[at]).name,
                        "a founding beside data"
                    );
                }
            }
            ApplicantStep::Found => panic!("a founding without an agreement"),
            ApplicantStep::Wait(Wait::NoMajority { .. }) => self.rows.without_majority += 1,
            ApplicantStep::Wait(Wait::NotWanted) => self.rows.not_wanted += 1,
            ApplicantStep::Wait(_) => {}
        }
    }

    fn round_with_idle_store(&mut self, at: usize, id: u64, world: &mut World<'_>) {
        let statuses = self.ask_all(at, world);
        match self.stored(at, id).next_step(&statuses) {
            StoredStep::Run => {
                world.member(id).role = self.parked.remove(&id).expect("it is parked")
            }
            StoredStep::SetAside(_) => {
                assert!(
                    world.newest.member(id).is_none(),
                    "member {id} gives up its data"
                );
                let volume = &mut self.servers[at].volume;
                let mut old = std::mem::replace(volume, empty_volume(world.rng)).old;
                old.push(id);
                volume.old = old;
                self.rows.set_aside += 1;
            }
            StoredStep::Discard => panic!("member {id} deletes its data"),
            StoredStep::Wait(_) => {}
        }
    }

    fn round_of_member(&mut self, at: usize, id: u64, world: &mut World<'_>) {
        let now_ns = world.now_ns;
        let member = world.member(id);
        if !member.is_awake(now_ns) || member.role == Role::Serving && !member.is_up() {
            return;
        }
        let view = view_of(member).unwrap_or_default();
        if view.roster.removed.contains(&id) {
            self.servers[at].volume.is_removed = true;
            return self.park(id, world);
        }
        if view.roster.voters.contains(&id) {
            for old in self.servers[at].volume.old.clone() {
                if self.stored(at, old).is_needless_for(&view) {
                    self.servers[at].volume.old.retain(|kept| *kept != old);
                    self.rows.deleted += 1;
                }
            }
        }
        if view.leader == 0 {
            let statuses = self.ask_all(at, world);
            if self.stored(at, id).next_step(&statuses) != StoredStep::Run {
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
        let answer = |asked: &quoin_etcd::Member| Answer {
            asked: asked.clone(),
            result: self.ask(at, asked, &list, world).ok_or_else(String::new),
        };
        let others = list.iter().filter(|other| **other != listed(own));
        let answers = others.map(answer).collect();
        PeerStatuses { list, answers }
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
            Some(asker) => acceptor.heard(asker, member.clock_ns),
            None if view.leader != 0 => self.receive(from, &view, member),
            None => {}
        }
        let state = StoreState::Store(view);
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
            &applicant.server,
            has_old_data,
            member.clock_ns,
        );
        if let Some(request) = offer.request.filter(|_| self.server_at(place) == from) {
            member.send(ReplicaInput::ChangeMembers {
                waiter: None,
                request,
            });
        }
    }
}
