//! Whole clusters in one thread, from one seed: members with the real front, replica, applier, log and
//! tree, each on a simulated disk; the network between them; and clients that write and read on any
//! member.
//!
//! While a run is in its safety phase, messages are lost, delayed, duplicated and reordered, the
//! network is partitioned, connections fail in silence, members stall, machines crash, and disks fail. With odd seeds an
//! [`Operator`] also changes the members, members fetch snapshots, and now and then all but one are
//! lost. After each turn of a member [`checker::StoreHistory`] and [`checker::Leaders`] check what must hold at any time. In
//! the liveness phase, without faults, the cluster has to serve again within bounded time. At the end
//! [`history::check_clients`] decides whether the clients' history is linearizable,
//! [`LeaseHolders::check`] whether a lease has ended early, and [`check_withdrawn`] whether a member
//! has repeated a write after its client had given up.
//!
//! `QUOIN_SIM_SEED` runs one seed. `QUOIN_SIM_SECONDS` sets how long seeds are tried (10 by
//! default); this test uses a third of that time, and all cores. It begins with the seed
//! `QUOIN_SIM_FIRST_SEED` (0 by default), and reports where the next run can continue.
//! `QUOIN_SIM_STEPS` sets the simulated seconds for each seed. `QUOIN_SIM_STRIDE=2` skips every
//! second seed, so that all runs change their members if the first seed is odd.

mod atomic;

mod bad_links;

mod bump;

mod checker;

mod client_front;
mod clients;

mod damaged_log;
mod damaged_tree;

mod disaster;

mod elections;

mod faults;

mod full_disk;

mod held_leases;

mod hung_disk;

mod lanes;

mod long_deletes;

mod member;

mod network;

mod older_copy;

mod operator;

mod order;

mod pacing;

mod priorities;

mod read_timer;

mod replaced_entries;

mod permissions;
mod scenarios;
mod self_managing;
mod sessions;
mod slow_start;

mod timed;

mod transfers;

mod versions;

mod watches;

mod withdrawn;

use super::{MS, SECOND, budget, number};
use atomic::AtomicClients;
use checker::{Leaders, StoreHistory};
use clients::{ALARMED, Clients};
use faults::Faults;
use full_disk::disarm;
use held_leases::LeaseHolders;
use history::check_clients;
use lanes::Lanes;
use member::{CLIENT_FRONT, Member, Outputs, WATCH_FRONT};
use network::Network;
use operator::Operator;
use order::check_order;
use permissions::PermissionClients;
use quoin_node_base::messages::FrontMessage;
use quoin_protocol::api::AlarmKind;
use quoin_replica::messages::{ProcessState, ReplicaInput};
use quoin_state::apply::{alarms, is_raised};
use quoin_state::limits;
use quoin_state::rng::Rng;
use quoin_testkit::history;
use self_managing::{Site, World};
use sessions::SessionClients;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Instant;
use transfers::Transfers;
use watches::Watches;
use withdrawn::check_withdrawn;

/// How long a healthy cluster may take until every client has been served and all members agree.
const RECOVERY: u64 = 60 * SECOND;

struct Cluster {
    rng: Rng,
    now_ns: u64,
    members: Vec<Member>,
    network: Network,
    /// The connections above the network; only in some runs.
    lanes: Option<Lanes>,
    faults: Faults,
    clients: Clients,
    lease_holders: LeaseHolders,
    leaders: Leaders,
    history: StoreHistory,
    /// Clients that watch; only in some runs, to save time.
    watches: Option<Watches>,
    /// Clients whose permissions change, in place of those that watch.
    permissions: Option<PermissionClients>,
    /// Clients that add, append and claim, likewise.
    atomic: Option<AtomicClients>,
    /// Clients whose writes happen once; only in random runs.
    sessions: Option<SessionClients>,
    /// Changes of the members, and snapshots; only in some runs.
    changes: Option<(Operator, Transfers)>,
    /// Servers that manage themselves, in the place of the operator; only in runs of their own.
    site: Option<Site>,
    /// The loads of pages for which entries have waited; pages are evicted only in some runs.
    loads: u64,
    /// The turns after which changes were buffered, although a pass of the flush had ended.
    flushes: u64,
    trace: u64,
}

/// The counts of one run, or of several.
#[derive(Debug, Default)]
struct Totals {
    simulated_ns: u64,
    operations: usize,
    acknowledged: usize,
    faults: u64,
    terms: usize,
    /// The leases that clients have held.
    leases: usize,
    /// How often members have compared all their data since they were last started.
    comparisons: u64,
    /// The events that watches have received.
    events: u64,
    /// The results that sessions have kept for lost replies.
    results: u64,
    loads: u64,
    flushes: u64,
    /// The connections that were given up because they were silent.
    silent_connections: u64,
    /// Acknowledged changes of the members, stored snapshots, repairs, and disasters.
    changes: [u64; 4],
}

impl Totals {
    fn add(&mut self, other: &Totals) {
        self.simulated_ns += other.simulated_ns;
        self.operations += other.operations;
        self.acknowledged += other.acknowledged;
        self.faults += other.faults;
        self.terms += other.terms;
        self.leases += other.leases;
        self.comparisons += other.comparisons;
        self.events += other.events;
        self.results += other.results;
        self.loads += other.loads;
        self.flushes += other.flushes;
        self.silent_connections += other.silent_connections;
        self.changes = [0, 1, 2, 3].map(|at| self.changes[at] + other.changes[at]);
    }
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        let mut rng = Rng::new(seed);
        let size = if rng.one_in(4) { 5 } else { 3 };
        let ids: Vec<u64> = (1..=size).collect();
        let members = ids.iter().map(|id| Member::new(*id, &ids, &mut rng));
        Cluster {
            members: members.collect(),
            network: Network::new(&mut rng),
            lanes: None,
            faults: Faults::new(&mut rng),
            clients: Clients::new(&mut rng),
            lease_holders: LeaseHolders::default(),
            leaders: Leaders::default(),
            history: StoreHistory::default(),
            watches: None,
            permissions: None,
            atomic: None,
            sessions: None,
            changes: None,
            site: None,
            now_ns: SECOND,
            loads: 0,
            flushes: 0,
            trace: 0,
            rng,
        }
    }

    /// Lets a few milliseconds pass, in which every member may run.
    fn step(&mut self) {
        let passed_ns = (1 + self.rng.below(10)) * MS;
        self.now_ns += passed_ns;
        let Cluster { rng, now_ns, .. } = self;
        self.faults
            .inject(&mut self.members, &mut self.network, *now_ns, rng);
        if let Some(sessions) = &mut self.sessions {
            sessions.act(&mut self.members, *now_ns);
        }
        if let Some(atomic) = &mut self.atomic {
            atomic.act(&mut self.members, *now_ns);
        }
        self.clients.act(&mut self.members, *now_ns, rng);
        if let Some((operator, transfers)) = &mut self.changes {
            operator.act(&mut self.members, *now_ns, rng);
            transfers.step(&mut self.members, &self.network, *now_ns, rng);
            if let Some(site) = &mut self.site {
                site.step(&mut World {
                    members: &mut self.members,
                    network: &self.network,
                    newest: operator.roster(),
                    now_ns: *now_ns,
                    rng,
                });
            }
        }
        if let Some(lanes) = &mut self.lanes {
            for message in lanes.step(&mut self.members, &self.network, *now_ns) {
                self.network.send(message, *now_ns, rng);
            }
        }
        for message in self.network.take_due(*now_ns) {
            if let Some(to) = self.members.iter_mut().find(|to| to.id == message.to) {
                to.receive(message);
            }
        }
        self.report_ended();
        let first = self.rng.below(self.members.len() as u64) as usize;
        if self.rng.one_in(40) {
            self.members[first].publish();
        }
        for offset in 0..self.members.len() {
            let at = (first + offset) % self.members.len();
            self.run(at, passed_ns);
        }
    }

    /// Reports to some member that the process of another one has ended. A few reports are wrong.
    fn report_ended(&mut self) {
        let size = self.members.len() as u64;
        let (of, to) = (self.rng.below(size), self.rng.below(size));
        if !self.members[of as usize].is_up() || self.rng.one_in(2_000) {
            let member = self.members[of as usize].id;
            let state = ProcessState::Ended;
            self.members[to as usize].send(ReplicaInput::MemberProcess { member, state });
        }
    }

    fn run(&mut self, at: usize, passed_ns: u64) {
        let is_altered = self.members.iter().any(|member| member.is_altered);
        let member = &mut self.members[at];
        let was_down = !member.is_up();
        if was_down {
            self.leaders.restarted(member.id);
            self.history.restarted(member.id);
        }
        let mut outputs = member.run(self.now_ns, passed_ns, &mut self.rng);
        self.loads += outputs.loads;
        if let Some(node) = &member.node {
            let store = node.replica().state_machine().store();
            self.flushes += u64::from(store.flush_passes() > 0 && store.has_flush_work());
        }
        // Like `PeerSenders`, drops messages for which the queue to another member has no space.
        let mut sent = BTreeMap::<u64, usize>::new();
        for message in outputs.messages.drain(..) {
            let count = sent.entry(message.to).or_default();
            *count += 1;
            let passed = match &mut self.lanes {
                _ if *count > limits::PEER_QUEUE_MESSAGES => None,
                Some(lanes) => lanes.send(member.front(), message),
                None => Some(message),
            };
            if let Some(message) = passed {
                self.network.send(message, self.now_ns, &mut self.rng);
            }
        }
        if let Some(node) = &member.node {
            if was_down {
                self.leaders.started(member.id, node.first_term);
            }
            self.leaders.check(member.id, node.replica().led_term());
            self.leaders.check_entries(member.id, &outputs.entries);
            if !member.is_altered {
                self.history.check(member.id, node, self.now_ns);
            }
            let meta = node.replica().state_machine().meta();
            let is_alarmed = is_raised(meta, AlarmKind::Corrupt);
            assert!(is_altered || !is_alarmed, "a false alarm about the data");
            let seen = meta.applied_index ^ meta.revision.cast_unsigned() << 20 ^ member.id << 50;
            self.trace = (self.trace.rotate_left(5) ^ seen).wrapping_mul(0x0100_0000_01b3);
        }
        self.serve_clients(at, outputs);
    }

    /// Passes the outputs of the member at `at` to its clients, and to the operator.
    fn serve_clients(&mut self, at: usize, mut outputs: Outputs) {
        let member = &mut self.members[at];
        let changes = self.changes.as_ref();
        let disasters = changes.map_or(0, |(operator, _)| operator.disasters);
        if let Some(watches) = &mut self.watches {
            watches.run(member, &mut self.rng);
        } else if let Some(permissions) = &mut self.permissions {
            permissions.run(member, self.now_ns, &mut self.rng);
        } else if let Some(atomic) = &mut self.atomic {
            atomic.receive(member, &mut outputs.inputs, disasters);
        }
        if let Some(sessions) = &mut self.sessions {
            sessions.receive(member, &mut outputs.inputs, disasters);
        }
        self.clients.receive(member, outputs.inputs);
        self.clients.run_front(member);
        if let Some((operator, _)) = &mut self.changes {
            operator.observe(&self.members, at, &outputs.changes);
        }
    }

    /// Ends all faults, and waits until the cluster has recovered from them.
    fn recover(&mut self) {
        self.faults.end(&mut self.members, &mut self.network);
        if let Some(lanes) = &mut self.lanes {
            lanes.mend();
        }
        if let Some((operator, _)) = &mut self.changes {
            operator.has_left = true;
        }
        if let Some(site) = &mut self.site {
            site.is_calm = true;
        }
        if let Some(sessions) = &mut self.sessions {
            sessions.is_paused = true;
        }
        if let Some(atomic) = &mut self.atomic {
            atomic.is_paused = true;
        }
        let deadline_ns = self.now_ns + RECOVERY;
        let begun_ns = self.now_ns;
        let all = self.clients.count();
        while !self.has_recovered(begun_ns) {
            if self.now_ns > deadline_ns {
                let members: Vec<_> = self.members.iter().map(Member::describe).collect();
                panic!(
                    "liveness: after {} s without faults {} of {all} clients were served, and the \
                     leases {:?} live\n{}",
                    RECOVERY / SECOND,
                    self.clients.served_since(begun_ns),
                    self.history.leases.living.keys(),
                    members.join("\n")
                );
            }
            if self.is_alarmed() && self.rng.one_in(100) {
                let at = self.rng.below(self.members.len() as u64) as usize;
                for alarmed in self.alarmed(at) {
                    disarm(&mut self.members[at], alarmed);
                }
            }
            if self.clients.served_since(begun_ns) == all {
                self.clients.pause();
            }
            self.replace_leader();
            self.step();
        }
        self.clients.pause();
    }

    /// Makes a member with a complete log the leader, as an operator can, if the disk of the current
    /// one was full: its log may lack entries that others need.
    fn replace_leader(&mut self) {
        let leader = self.leader();
        let is_unsuitable = |at: &usize| self.members[*at].had_full_disk;
        let Some(leader) = leader.filter(is_unsuitable) else {
            return;
        };
        let complete = self.listed().filter(|member| !member.had_full_disk);
        let next = complete.max_by_key(|member| member.applied());
        if let Some(to) = next.map(|member| member.id)
            && self.rng.one_in(200)
        {
            self.members[leader].send(FrontMessage::TransferLeader { to });
        }
    }

    /// Returns whether everything works again after the faults that ended at `since_ns`.
    fn has_recovered(&self, since_ns: u64) -> bool {
        let has_compared = |member: &Member| member.comparisons() > 0;
        let leases_have_ended = self.history.leases.living.is_empty();
        leases_have_ended
            && !self.is_alarmed()
            && self.clients.served_since(since_ns) == self.clients.count()
            && self.agree()
            && (self.listed().any(has_compared) || self.listed().count() == 1)
            && self.changes.as_ref().is_none_or(|(operator, _)| {
                let is_as_wanted = |site: &Site| site.is_settled(operator.roster());
                operator.is_settled(&self.members) && self.site.as_ref().is_none_or(is_as_wanted)
            })
            && self.watches.as_ref().is_none_or(Watches::are_complete)
            && self.atomic.as_ref().is_none_or(AtomicClients::are_served)
            && self
                .sessions
                .as_ref()
                .is_none_or(SessionClients::are_served)
    }

    /// Returns the position of the member that leads the newest term.
    fn leader(&self) -> Option<usize> {
        let term = |member: &Member| member.node.as_ref()?.replica().led_term();
        let terms = self.members.iter().map(term).enumerate();
        terms
            .max_by_key(|(_, term)| *term)
            .filter(|(_, term)| term.is_some())
            .map(|(at, _)| at)
    }

    /// Returns whether a member has applied the alarm *no space*.
    fn is_alarmed(&self) -> bool {
        let is_alarmed = |member: &Member| {
            let node = member.node.as_ref();
            let meta = node.map(|node| node.replica().state_machine().meta());
            meta.is_some_and(|meta| is_raised(meta, AlarmKind::NoSpace))
        };
        self.listed().any(is_alarmed)
    }

    /// Returns the members whose alarm *no space* the operator clears through the member at `at`.
    /// Only in a cluster that shrinks can those with a full disk become a majority, and raise it.
    fn alarmed(&self, at: usize) -> Vec<u64> {
        let node = self.members[at].node.as_ref();
        let Some(node) = node.filter(|_| self.changes.is_some()) else {
            return vec![ALARMED];
        };
        let raised = alarms(&node.reader.pin(), Some(AlarmKind::NoSpace)).expect("readable alarms");
        raised.iter().map(|alarm| alarm.member_id).collect()
    }

    /// Returns the members that belong to the cluster.
    fn listed(&self) -> impl Iterator<Item = &Member> {
        let operator = self.changes.as_ref().map(|(operator, _)| operator);
        let members = self.members.iter();
        members.filter(move |member| operator.is_none_or(|operator| operator.lists(member)))
    }

    fn agree(&self) -> bool {
        let first = self.listed().next().and_then(Member::applied);
        first.is_some() && self.listed().all(|member| member.applied() == first)
    }

    /// Prepares a random run.
    fn varied(seed: u64) -> Cluster {
        let mut cluster = Cluster::new(seed);
        cluster.clients.some_are_hasty = true;
        for member in &mut cluster.members {
            member.steps_per_turn = 2 * member.id;
            // The members of a cluster differ in how their workers are laid out, and in how soon their inboxes are full.
            let layout = (seed / 2 + member.id) as usize % 4;
            member.shared_front = [None, None, Some(WATCH_FRONT), Some(CLIENT_FRONT)][layout];
            member.inbox_capacity = [usize::MAX, 8, 8, usize::MAX][layout];
        }
        if seed % 7 >= 4 {
            // Members that are added later have the priority 0, which is between these.
            for member in &mut cluster.members {
                member.priority = cluster.rng.below(5) as i32 - 2;
                member.hides_priority = cluster.rng.one_in(5);
            }
        }
        if seed % 8 < 2 {
            cluster.watches = Some(Watches::new(cluster.members.len()));
        }
        if seed % 2 == 1 {
            cluster.changes = Some(Default::default());
            for member in &mut cluster.members {
                member.log_bytes_kept = operator::LOG_BYTES_KEPT;
                if !cluster.rng.one_in(6) {
                    member.heal();
                }
            }
        }
        cluster
    }
}

/// Runs a seed; returns a hash of everything that happened, and the counts.
fn run(seed: u64) -> (u64, Totals) {
    let mut cluster = Cluster::varied(seed);
    run_with(&mut cluster, seed);
    finish(cluster)
}

/// Lets clients and faults work on a cluster, and then waits until it has recovered.
fn run_with(cluster: &mut Cluster, seed: u64) {
    let seconds = number("QUOIN_SIM_STEPS").unwrap_or(60);
    cluster.sessions = Some(SessionClients::new(seed));
    cluster.lanes = (seed % 11).is_multiple_of(2).then(|| Lanes::faulty(seed));
    let end_ns = cluster.now_ns + seconds * SECOND;
    let has_disaster = seed % 6 == 3 && cluster.site.is_none();
    let mut disaster_ns =
        has_disaster.then(|| cluster.now_ns + cluster.rng.below(seconds * SECOND));
    while cluster.now_ns < end_ns {
        if disaster_ns
            .take_if(|at_ns| *at_ns <= cluster.now_ns)
            .is_some()
        {
            cluster.lose_all_but_one();
        }
        cluster.step();
        let Cluster {
            members,
            clients,
            lease_holders,
            now_ns,
            rng,
            ..
        } = &mut *cluster;
        if rng.one_in(20) {
            let at = rng.below(members.len() as u64) as usize;
            clients.send_background(&mut members[at], rng);
            lease_holders.act(&mut members[at], *now_ns, rng);
            if seed.is_multiple_of(5) && now_ns.is_multiple_of(4 * MS) {
                members[at].disk.evict();
            }
        }
    }
    cluster.recover();
}

/// Checks what the clients have seen; returns a hash of everything that happened, and the counts.
fn finish(mut cluster: Cluster) -> (u64, Totals) {
    let operations = cluster.clients.operations();
    if let Err(violation) = check_clients(operations, &cluster.history.changes) {
        panic!("not linearizable: {violation}");
    }
    let ordered = check_order(cluster.clients.fronts(), &cluster.history.changes);
    ordered.expect("the order of each front");
    let terms = cluster.history.terms();
    check_withdrawn(&cluster.clients.withdrawn, &terms, &cluster.history.changes)
        .expect("no write takes place late");
    let ended = &cluster.history.leases.ended;
    let kept = cluster.lease_holders.check(&cluster.clients.renewed, ended);
    kept.expect("the time of each lease");
    let (operator, transfers) = cluster.changes.take().unwrap_or_default();
    operator.check_refusals();
    let totals = Totals {
        changes: [
            operator.changes,
            transfers.count,
            operator.repairs,
            operator.disasters,
        ],
        simulated_ns: cluster.now_ns,
        loads: cluster.loads,
        flushes: cluster.flushes,
        silent_connections: cluster.lanes.as_ref().map_or(0, |lanes| lanes.given_up),
        operations: operations.len(),
        acknowledged: cluster.clients.acknowledged(),
        faults: cluster.faults.count(),
        terms: cluster.leaders.terms(),
        leases: ended.len(),
        comparisons: cluster.members.iter().map(Member::comparisons).sum(),
        events: cluster.watches.as_ref().map_or(0, Watches::events),
        results: cluster.sessions.as_ref().map_or(0, SessionClients::check),
    };
    (cluster.trace, totals)
}

/// Runs the simulation with a seed, and returns the counts; `None` if it has failed. Every tenth seed
/// runs twice, and both runs must be the same.
fn check(seed: u64) -> Option<Totals> {
    let once = catch_unwind(AssertUnwindSafe(|| {
        let (trace, totals) = run(seed);
        if seed % 20 < 2 {
            assert_eq!(trace, run(seed).0, "one seed, two histories");
        }
        totals
    }));
    if once.is_err() {
        eprintln!(
            "seed {seed} failed; run it alone with \
             QUOIN_SIM_SEED={seed} cargo test -p quoin-sim cluster"
        );
    }
    once.ok()
}

#[test]
fn clusters_keep_their_promises() {
    if let Some(seed) = number("QUOIN_SIM_SEED") {
        println!("{:?}", check(seed).expect("the seed succeeds"));
        return;
    }
    let budget = budget() / 3;
    let first = number("QUOIN_SIM_FIRST_SEED").unwrap_or(0);
    let (begun, next) = (Instant::now(), AtomicU64::new(first));
    let stride = number("QUOIN_SIM_STRIDE").unwrap_or(1);
    let has_failed = AtomicBool::new(false);
    let try_seeds = || {
        let mut counts = Totals::default();
        while !has_failed.load(Relaxed)
            && (next.load(Relaxed) < first + 6 * stride || begun.elapsed() < budget)
        {
            match check(next.fetch_add(stride, Relaxed)) {
                Some(totals) => counts.add(&totals),
                None => has_failed.store(true, Relaxed),
            }
        }
        counts
    };
    let cores = thread::available_parallelism().map_or(1, |cores| cores.get());
    let mut all = Totals::default();
    thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(try_seeds)).collect();
        for thread in threads {
            all.add(&thread.join().expect("panics are caught"));
        }
    });
    assert!(!has_failed.into_inner(), "a seed has failed");
    assert!(
        all.events > 0 && all.loads > 0 && all.flushes > 0 && all.silent_connections > 0,
        "{all:?}"
    );
    let next = next.into_inner();
    println!(
        "{} clusters on {cores} cores, {:.2} hours: {} calls, {} of them acknowledged, {} faults, \
         {} terms, {} leases, {} comparisons of all data, {:?} changes of members, snapshots, \
         repairs and disasters, {:.1} s; QUOIN_SIM_FIRST_SEED={next} \
         continues",
        (next - first) / stride,
        all.simulated_ns as f64 / (3600 * SECOND) as f64,
        all.operations,
        all.acknowledged,
        all.faults,
        all.terms,
        all.leases,
        all.comparisons,
        all.changes,
        begun.elapsed().as_secs_f64()
    );
    assert!(all.acknowledged > all.operations / 4, "{all:?}");
    assert!(all.leases > 0 && all.results > 0, "{all:?}");
    assert!(all.changes.iter().all(|count| *count > 0), "{all:?}");
}
