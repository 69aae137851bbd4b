//! Self-managing servers bootstrap a cluster, with the real decisions. Their responses are late or lost,
//! they crash between any two steps, and a minority loses its volumes, or has them unmounted for a while.

use quoin_etcd::Member;
use quoin_etcd::ids::{ClusterId, DirectoryId, MemberId};
use quoin_node_base::roster::Roster;
use quoin_replica::cluster::self_managing::empty::{
    Applicant, ApplicantStep, bootstrapped_cluster,
};
use quoin_replica::cluster::self_managing::peer_statuses::{PeerStatuses, StatusResponse};
use quoin_replica::peer::server_status::{ClusterView, ServerStatus, StoreState};
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// What a data directory holds.
#[derive(Clone)]
struct Volume {
    applicant: Applicant,
    /// Whether it has the store of an initial member; the applicant then says of which cluster.
    has_store: bool,
}

struct Server {
    volume: Volume,
    unmounted: Volume,
    /// The responses of the current round.
    responses: Vec<StatusResponse>,
}

struct Bootstrapping {
    rng: Rng,
    list: Vec<Member>,
    servers: Vec<Server>,
    /// For each cluster, the servers that have ever had a store of it.
    initial_members: BTreeMap<ClusterId, BTreeSet<usize>>,
}

fn empty_volume(listed: &Member, rng: &mut Rng) -> Volume {
    let server = Member {
        id: MemberId::NONE,
        directory: Some(DirectoryId::from_random(rng.next_u64())),
        ..listed.clone()
    };
    Volume {
        applicant: Applicant {
            server,
            ..Applicant::default()
        },
        has_store: false,
    }
}

impl Volume {
    fn status(&self, list: &[Member]) -> ServerStatus {
        let mut status = self.applicant.status(list);
        if self.has_store {
            let initial_members = &self.applicant.initial_members;
            status.state = StoreState::Store(Box::new(ClusterView {
                cluster: bootstrapped_cluster(initial_members).expect("it has initial members"),
                roster: Roster {
                    members: initial_members.clone(),
                    ..Roster::default()
                },
                ..ClusterView::default()
            }));
        }
        status
    }
}

impl Bootstrapping {
    fn new(seed: u64) -> Bootstrapping {
        let mut rng = Rng::new(seed);
        let listed = |id| Member {
            id: MemberId(id),
            name: format!("m{id}"),
            peer_urls: vec![format!("http://m{id}:1")],
            ..Member::default()
        };
        let list = Vec::from_iter((1..=[3, 3, 5][rng.below(3) as usize]).map(listed));
        let server = |listed| Server {
            volume: empty_volume(listed, &mut rng),
            unmounted: empty_volume(listed, &mut rng),
            responses: Vec::new(),
        };
        Bootstrapping {
            servers: list.iter().map(server).collect(),
            list,
            rng,
            initial_members: BTreeMap::new(),
        }
    }

    /// Lets a server receive its next answer, or act on all of them.
    fn work(&mut self, at: usize, is_lost: bool) {
        if self.servers[at].volume.has_store {
            return;
        }
        let others = (0..self.list.len()).filter(|other| *other != at);
        if let Some(other) = others.into_iter().nth(self.servers[at].responses.len()) {
            let status = self.servers[other].volume.status(&self.list);
            return self.servers[at].responses.push(StatusResponse {
                asked: self.list[other].clone(),
                result: (!is_lost).then_some(status).ok_or_else(String::new),
            });
        }
        let Server {
            volume, responses, ..
        } = &mut self.servers[at];
        let statuses = PeerStatuses {
            list: self.list.clone(),
            responses: std::mem::take(responses),
        };
        match volume.applicant.next_step(&statuses) {
            ApplicantStep::Agree(initial_members) => {
                volume.applicant.initial_members = initial_members
            }
            ApplicantStep::Bootstrap => {
                volume.has_store = true;
                let cluster =
                    bootstrapped_cluster(&volume.applicant.initial_members).expect("it has agreed");
                self.initial_members.entry(cluster).or_default().insert(at);
            }
            ApplicantStep::RenewDirectory => *volume = empty_volume(&self.list[at], &mut self.rng),
            ApplicantStep::Join { .. } => panic!("nobody was added"),
            ApplicantStep::Wait(_) => {}
        }
    }

    /// Ends a server's process. If it belongs to the minority, its volume may go, too.
    fn crash(&mut self, at: usize, volumes_return: bool) {
        let server = &mut self.servers[at];
        server.responses.clear();
        // A reservation outlasts its process only with an agreement.
        if server.volume.applicant.initial_members.is_empty() {
            server.volume = empty_volume(&self.list[at], &mut self.rng);
        }
        if at >= self.list.len() / 2 {
            return;
        }
        if volumes_return {
            std::mem::swap(&mut server.volume, &mut server.unmounted);
        } else {
            server.volume = empty_volume(&self.list[at], &mut self.rng);
        }
    }

    /// Returns the number of clusters that could ever elect a leader.
    fn majorities(&self) -> usize {
        let initial_members = self.initial_members.values();
        initial_members
            .filter(|servers| servers.len() > self.list.len() / 2)
            .count()
    }
}

#[test]
fn servers_bootstrap_exactly_one_cluster() {
    let mut abandoned = 0;
    for seed in 0..4_000 {
        let mut bootstrap = Bootstrapping::new(seed);
        let (size, volumes_return) = (bootstrap.list.len(), seed % 4 != 0);
        for _ in 0..30 * size {
            // Servers work in bursts, so that the responses which the others hold become old.
            let at = bootstrap.rng.below(size as u64) as usize;
            for _ in 0..=bootstrap.rng.below(2 * size as u64) {
                let is_lost = bootstrap.rng.one_in(20);
                bootstrap.work(at, is_lost);
            }
            if bootstrap.rng.one_in(4) {
                bootstrap.crash(at, volumes_return);
            }
        }
        for step in 0..6 * size * size {
            bootstrap.work(step % size, false);
        }
        assert!(
            bootstrap.majorities() <= 1,
            "seed {seed} has bootstrapped two clusters"
        );
        // A volume that returns with the store of an abandoned bootstrap counts as data, and all wait.
        assert!(
            volumes_return || bootstrap.majorities() == 1,
            "seed {seed} has bootstrapped no cluster"
        );
        abandoned += usize::from(bootstrap.initial_members.len() > 1);
    }
    assert!(abandoned > 0, "no bootstrap was interrupted");
}
