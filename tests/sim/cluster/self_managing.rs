//! Members that manage themselves, with the real decisions of servers and leaders, under all faults of a random
//! run. The operator only wants 1, 3 or 5 members. Volumes are unmounted, lost and mounted again; one name has a
//! second process; and one server is never wanted. No volume is copied; `volumes` does that.

mod rounds;

use super::member::{Member, Role};
use super::network::Network;
use super::operator::{LOG_BYTES_KEPT, Operator};
use super::order::Front;
use super::{Cluster, SECOND, finish, run_with};
use quoin_etcd::cluster::{MemberRequest, WantMode, WantedMembers};
use quoin_etcd::ids::{DirectoryId, MemberId};
use quoin_node_base::messages::FrontMessage;
use quoin_node_base::roster::Roster;
use quoin_replica::cluster::self_managing::acceptor::Acceptor;
use quoin_replica::cluster::self_managing::old_store::KeptEntries;
use quoin_replica::cluster::self_managing::roster_changes::{self, Change};
use quoin_replica::peer::server_status::ClusterView;
use quoin_state::rng::Rng;
use std::collections::BTreeMap;

/// The name that two servers have, and the one that is never wanted.
const TWIN: usize = 1;
const UNWANTED: usize = 5;
/// The names of the servers.
const NAMES: [usize; 7] = [0, 1, 2, 3, 4, UNWANTED, TWIN];

/// What a data directory holds.
#[derive(Debug, Default)]
struct Volume {
    directory: Option<DirectoryId>,
    /// The member whose store it has.
    member: Option<u64>,
    is_removed: bool,
    /// What its store has said when it last ran.
    view: ClusterView,
    /// The entries of the stores that it has set aside; `None` for one that was blank.
    old: Vec<Option<KeptEntries>>,
}

#[derive(Debug)]
struct Server {
    name: usize,
    volume: Volume,
    unmounted: Option<Volume>,
}

/// How often each row of the manual's table has occurred.
#[derive(Debug, Default, Clone, Copy)]
struct Rows {
    joined: u64,
    replaced: u64,
    removed: u64,
    set_aside: u64,
    deleted: u64,
    without_majority: u64,
    not_wanted: u64,
}

/// The servers, and the operator's desired member list.
pub struct Site {
    servers: Vec<Server>,
    /// Whether the URL of [`TWIN`] leads to its second server.
    leads_to_twin: bool,
    size: usize,
    /// The roles of the members whose stores do not run.
    parked: BTreeMap<u64, Role>,
    acceptors: BTreeMap<Front, Acceptor>,
    /// Whether volumes and the desired member list stay as they are.
    pub is_calm: bool,
    rows: Rows,
    /// The newest members at the last step.
    roster: Roster,
}

/// What the servers work with.
pub struct World<'w> {
    pub members: &'w mut Vec<Member>,
    pub network: &'w Network,
    /// The members after the newest entry that any member has applied.
    pub newest: &'w Roster,
    pub now_ns: u64,
    pub rng: &'w mut Rng,
}

impl World<'_> {
    fn member(&mut self, id: u64) -> &mut Member {
        let found = self.members.iter_mut().find(|member| member.id == id);
        found.expect("the store of a volume keeps its position")
    }
}

fn listed(name: usize) -> quoin_etcd::Member {
    quoin_etcd::Member {
        id: MemberId(name as u64 + 1),
        name: format!("m{name}"),
        peer_urls: vec![format!("http://m{name}:1")],
        ..Default::default()
    }
}

fn empty_volume(rng: &mut Rng) -> Volume {
    Volume {
        directory: Some(DirectoryId::from_random(rng.next_u64())),
        ..Volume::default()
    }
}

impl Site {
    fn new(initial_members: &mut [Member], rng: &mut Rng) -> Site {
        let server = |name| Server {
            name,
            volume: empty_volume(rng),
            unmounted: None,
        };
        let mut servers = Vec::from(NAMES.map(server));
        for (initial_member, server) in initial_members.iter_mut().zip(&mut servers) {
            server.volume.member = Some(initial_member.id);
            initial_member.description = server.description();
        }
        Site {
            servers,
            leads_to_twin: false,
            size: initial_members.len(),
            parked: BTreeMap::new(),
            acceptors: BTreeMap::new(),
            is_calm: false,
            rows: Rows::default(),
            roster: Roster::default(),
        }
    }

    /// Lets one server take a round, and now and then changes a volume or the desired member list.
    pub fn step(&mut self, world: &mut World<'_>) {
        // The simulated initial members know each other's URLs only from the log.
        if world
            .newest
            .members
            .iter()
            .all(|member| !member.peer_urls.is_empty())
            && !world.newest.members.is_empty()
        {
            self.disturb(world);
        }
        assert!(
            world.newest.place_of(&listed(UNWANTED)).is_none(),
            "the unwanted server has a place"
        );
        for (change, _) in roster_changes::changes(&self.roster, world.newest) {
            self.rows.replaced += u64::from(change == Change::Replaced);
            self.rows.removed += u64::from(change == Change::Removed);
        }
        self.roster.clone_from(world.newest);
        if world.rng.one_in(5) {
            let at = world.rng.below(NAMES.len() as u64) as usize;
            self.round(at, world);
        }
    }

    fn disturb(&mut self, world: &mut World<'_>) {
        let at = world.rng.below(NAMES.len() as u64) as usize;
        let newest = world.newest;
        let is_member = |volume: &Volume| {
            volume
                .member
                .is_some_and(|id| newest.member(MemberId(id)).is_some())
        };
        let lacks_member = |server: &Server| server.unmounted.as_ref().is_some_and(is_member);
        let is_needed = lacks_member(&self.servers[at]);
        // Without a quorum nothing happens, so a second volume goes less often, and is soon back.
        let steps_between = match self.servers.iter().filter(|it| lacks_member(it)).count() {
            0 => 200,
            2.. if is_needed => 50,
            _ => 600,
        };
        if self.is_calm {
            if is_needed {
                self.swap_volumes(at, world);
            }
        } else if world.rng.one_in(steps_between) {
            // A volume is lost for good only when the cluster has coped without it.
            if !is_needed && world.rng.one_in(3) {
                self.servers[at].unmounted = None;
            }
            self.swap_volumes(at, world);
        } else if world.rng.one_in(2_000) {
            self.size = [1, 3, 3, 5][world.rng.below(4) as usize];
        } else if world.rng.one_in(2_000) {
            self.leads_to_twin ^= true;
        }
        if world.rng.one_in(200) && !self.is_wanted(newest) {
            let wanted =
                WantedMembers::new((0..self.size).map(listed).collect(), WantMode::Exactly);
            let request = MemberRequest::Want(wanted.expect("the list is valid"));
            let at = world.rng.below(world.members.len() as u64) as usize;
            world.members[at].send(FrontMessage::ChangeMembers {
                waiter: None,
                request,
            });
        }
    }

    fn swap_volumes(&mut self, at: usize, world: &mut World<'_>) {
        if let Some(id) = self.servers[at].volume.member {
            self.park(id, world);
        }
        let server = &mut self.servers[at];
        let other = server
            .unmounted
            .take()
            // The reservation of an empty volume ends with its process.
            .filter(|other| other.member.is_some() || !other.old.is_empty())
            .unwrap_or_else(|| empty_volume(world.rng));
        server.unmounted = Some(std::mem::replace(&mut server.volume, other));
    }

    /// Ends the process of a member, and keeps it from starting.
    fn park(&mut self, id: u64, world: &mut World<'_>) {
        let power_fails = world.rng.one_in(2);
        let member = world.member(id);
        member.end_process(power_fails, 0);
        let role = std::mem::replace(&mut member.role, Role::Gone);
        self.parked.entry(id).or_insert(role);
    }

    /// Gives a server's volume the store of a new member, at the position of one that no volume has any more.
    fn join(&mut self, at: usize, id: u64, world: &mut World<'_>) {
        assert!(
            world.members.iter().all(|member| member.id != id),
            "two stores have one id"
        );
        let volumes = self
            .servers
            .iter()
            .flat_map(|it| it.unmounted.iter().chain([&it.volume]));
        let held = Vec::from_iter(volumes.filter_map(|volume| volume.member));
        let is_free = |member: &Member| {
            !held.contains(&member.id) && world.newest.member(MemberId(member.id)).is_none()
        };
        let free = world.members.iter().position(is_free);
        let mut member = Member::joining(id, free.unwrap_or(world.members.len()) % 6, world.rng);
        member.log_bytes_kept = LOG_BYTES_KEPT;
        member.description = self.servers[at].description();
        self.servers[at].volume.member = Some(id);
        match free {
            Some(free) => world.members[free] = member,
            None => world.members.push(member),
        }
        self.rows.joined += 1;
    }

    fn is_wanted(&self, roster: &Roster) -> bool {
        roster.wanted().count() == self.size
            && (0..self.size).all(|name| roster.place_of(&listed(name)).is_some())
    }

    /// Returns whether the cluster has the wanted members, and these keep no old data.
    pub fn is_settled(&self, roster: &Roster) -> bool {
        let is_member = |server: &&Server| {
            server
                .volume
                .member
                .is_some_and(|id| roster.member(MemberId(id)).is_some())
        };
        let mut members = self.servers.iter().filter(is_member);
        self.is_wanted(roster)
            && roster.vacancies.is_empty()
            && members.all(|it| it.volume.old.is_empty())
    }
}

impl Server {
    fn description(&self) -> quoin_etcd::Member {
        quoin_etcd::Member {
            id: MemberId::NONE,
            directory: self.volume.directory,
            ..listed(self.name)
        }
    }
}

fn run(seed: u64) -> Rows {
    let mut cluster = Cluster::new(seed);
    for member in &mut cluster.members {
        member.log_bytes_kept = LOG_BYTES_KEPT;
        member.heal();
    }
    cluster.site = Some(Site::new(&mut cluster.members, &mut cluster.rng));
    cluster.changes = Some((Operator::absent(), Default::default()));
    run_with(&mut cluster, seed);

    // While nothing fails, nobody is replaced, whichever process a URL leads to.
    let newest = |cluster: &Cluster| {
        cluster
            .changes
            .as_ref()
            .expect("it is set")
            .0
            .roster()
            .voters
            .clone()
    };
    let settled = newest(&cluster);
    for second in 0..10 {
        cluster.site.as_mut().expect("it is set").leads_to_twin = second >= 5;
        let end_ns = cluster.now_ns + SECOND;
        while cluster.now_ns < end_ns {
            cluster.step();
        }
    }
    assert_eq!(newest(&cluster), settled, "a member that runs was replaced");
    let rows = cluster.site.as_ref().expect("it is set").rows;
    finish(cluster);
    rows
}

/// Returns how often each row has occurred.
fn totals(all: &[Rows]) -> [u64; 7] {
    let counts: [fn(&Rows) -> u64; 7] = [
        |rows| rows.joined,
        |rows| rows.replaced,
        |rows| rows.removed,
        |rows| rows.set_aside,
        |rows| rows.deleted,
        |rows| rows.without_majority,
        |rows| rows.not_wanted,
    ];
    counts.map(|count| all.iter().map(count).sum())
}

#[test]
fn members_manage_themselves() {
    if let Some(seed) = crate::number("QUOIN_SIM_SEED") {
        return println!("{:?}", run(seed));
    }
    let first = crate::number("QUOIN_SIM_FIRST_SEED").unwrap_or(0);
    let (begun, mut all) = (std::time::Instant::now(), Vec::new());
    while totals(&all).contains(&0) || begun.elapsed() < crate::budget() / 3 {
        assert!(
            all.len() < 40 || !totals(&all).contains(&0),
            "a row has not occurred: {all:?}"
        );
        let seed = first + all.len() as u64;
        // The output appears only if the test fails.
        println!("QUOIN_SIM_SEED={seed}");
        all.push(run(seed));
    }
    println!("{} clusters: {:?}", all.len(), totals(&all));
}
