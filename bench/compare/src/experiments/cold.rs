//! Data that is not in memory: many clients read random keys, while a neighbour reads one key that
//! is in memory. The same load on the warm store is the undisturbed measurement.
//!
//! The rows need root. They fail if more than 1 % of the store stays in memory after an eviction, or if the
//! warm store does not fit in memory.

use std::time::Duration;

use super::{Experiment, Round};
use crate::figure::{Figure, Figures, Sample};
use crate::launch::Mode;
use crate::load::{DataSet, Side};
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::ours;
use quoin_bench::background::while_running;
use quoin_bench::keys::Distribution;
use quoin_bench::options::{Leases, Options, Stop, Target, Workload};
use quoin_bench::report::format_count;

/// The pages of a running server are evicted. Both sides are driven over gRPC.
pub const EVICTED: Experiment =
    Experiment::prepared("cold-evicted", prepare_evicted).in_group("cold");

/// A server with a larger store starts with none of it in memory.
pub const START: Experiment = Experiment::prepared("cold-start", prepare_start).in_group("cold");

/// The pages of three members are evicted; clients also write, and renew leases.
pub const CLUSTER: Experiment =
    Experiment::prepared("cold-cluster", prepare_cluster).in_group("cold");

/// The connections that read random keys, and the requests in flight on each.
const READERS: usize = 50;
const READS_EACH: usize = 8;
/// The neighbour's gets per second.
const NEIGHBOUR_RATE: f64 = 200.0;
/// Enough that slow responses do not hold back its next requests.
const NEIGHBOUR_IN_FLIGHT: usize = 1000;
/// The puts per second in a cluster.
const PUT_RATE: f64 = 1000.0;
/// The leases in a cluster; each is renewed once a second.
const LEASES: u64 = 200;
/// The time to live of these leases in seconds.
const TTL: u64 = 3;

fn prepare_evicted(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let store = Store::write(setup, side, setup.sizes.cold_keys, 1)?;
    Ok(Box::new(move || {
        store.warm_up()?;
        let warm = store.read(Target::Etcd, setup.span)?;
        store.evict()?;
        let cold = store.read(Target::Etcd, setup.span)?;
        Ok(store.sample(cold, warm, "over gRPC, after an eviction"))
    }))
}

fn prepare_start(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let mut store = Store::write(setup, side, setup.sizes.cold_start_keys, 1)?;
    let protocol = store.leader.target();
    Ok(Box::new(move || {
        store.restart_cold()?;
        let cold = store.read(protocol, setup.span)?;
        // A store that does not fit into memory still has a rate after its start.
        let warm = match store.warm_up() {
            Ok(()) => store.read(protocol, setup.span)?,
            Err(why) => {
                eprintln!("{why}");
                Figures::default()
            }
        };
        Ok(store.sample(cold, warm, "after a cold start"))
    }))
}

fn prepare_cluster(setup: &Setup, side: Side) -> Result<Round<'_>, String> {
    let store = Store::write(setup, side, setup.sizes.cold_keys, 3)?;
    // A lease can expire only if the load lasts longer than its time to live.
    let time = setup.span.max(Duration::from_secs(3 * TTL));
    Ok(Box::new(move || {
        store.warm_up()?;
        let warm = store.read_write_and_renew(time);
        let warm = warm.map_err(|why| format!("warm: {why}"))?;
        store.members().try_for_each(Server::wait_for_checkpoints)?;
        store.evict()?;
        let cold = store.read_write_and_renew(time);
        let cold = cold.map_err(|why| format!("cold: {why}"))?;
        let how = format!(
            "on three members, after an eviction, with {PUT_RATE} puts a second; no election, and \
             none of {LEASES} leases of {TTL} s expired"
        );
        Ok(store.sample(cold, warm, &how))
    }))
}

/// A server or a cluster with its keys. It serves all rounds, because copies would take long.
struct Store {
    leader: Server,
    data: DataSet,
}

impl Store {
    fn write(setup: &Setup, side: Side, keys: u64, members: usize) -> Result<Store, String> {
        let target = side.target().ok_or("no server to read from")?;
        let data = DataSet {
            members,
            ..DataSet::new(keys, 1024)
        };
        let leader = setup.start_with(target, Mode::Usual, data)?;
        // Pages that are only in the server's own memory cannot be evicted.
        leader.wait_for_checkpoints()?;
        Ok(Store { leader, data })
    }

    fn members(&self) -> impl Iterator<Item = &Server> {
        self.leader.members()
    }

    /// Returns the bytes that may be in memory after an eviction: a hundredth of the values.
    fn cached_bytes_max(&self) -> u64 {
        self.data.keys * self.data.value_size as u64 / 100
    }

    /// Brings the whole store into the memory of each member.
    fn warm_up(&self) -> Result<(), String> {
        for member in self.members() {
            member.mapped_files()?.load()?;
            // The first access to a cached page is still a page fault.
            ours::run(&Options {
                distribution: Distribution::Sequential,
                serializable: true,
                stop: Stop::Total(self.data.keys),
                workload: Workload::Get,
                ..member.puts(self.data, 16, 32)
            })?;
        }
        Ok(())
    }

    /// Evicts the store from the memory of the running members.
    fn evict(&self) -> Result<(), String> {
        let evict = |member: &Server| {
            let files = member.mapped_files()?;
            files.evict(Some(member.process()), self.cached_bytes_max())
        };
        self.members().try_for_each(evict)?;
        // Freeing much memory can delay the disk. Meanwhile a server may read pages again.
        self.leader.settle()?;
        self.members().try_for_each(evict)
    }

    /// Kills the server, evicts its store, and starts it again.
    fn restart_cold(&mut self) -> Result<(), String> {
        let files = self.leader.mapped_files()?;
        self.leader.kill();
        files.evict(None, self.cached_bytes_max())?;
        self.leader.settle()?;
        self.leader.kill_and_resume().map(drop)
    }

    /// Returns gets of random keys from the leader.
    fn gets(&self, protocol: Target, connections: usize, in_flight: usize) -> Options {
        Options {
            target: protocol,
            workload: Workload::Get,
            ..self.leader.puts(self.data, connections, in_flight)
        }
    }

    /// Returns the same load, spread over all members, for `time`.
    fn on_all_members(&self, load: Options, time: Duration) -> Options {
        Options {
            endpoints: self.members().map(Server::address).collect(),
            stop: Stop::After(time),
            ..load
        }
    }

    /// Returns the rate of the random gets, and the latencies of the neighbour.
    fn read(&self, protocol: Target, time: Duration) -> Result<Figures, String> {
        let mut neighbour = Options {
            keys: 1,
            stop: Stop::Total(1),
            ..self.gets(protocol, 1, NEIGHBOUR_IN_FLIGHT)
        };
        // This brings the neighbour's key into memory.
        ours::run(&neighbour)?;
        neighbour.rate = Some(NEIGHBOUR_RATE);
        neighbour.stop = Stop::After(time);
        let readers = self.on_all_members(self.gets(protocol, READERS, READS_EACH), time);
        let (mut neighbour, readers) =
            while_running(|_| ours::run(&readers), || ours::run(&neighbour))?;
        neighbour.figures.insert(Figure::Rate, readers.rate());
        Ok(neighbour.figures)
    }

    /// Like [`Store::read`], while random keys are written and leases are renewed. Fails if the
    /// cluster holds an election, or if a lease expires.
    fn read_write_and_renew(&self, time: Duration) -> Result<Figures, String> {
        let protocol = self.leader.target();
        let mut puts = self.leader.puts(self.data, 6, 32);
        puts.rate = Some(PUT_RATE);
        let puts = self.on_all_members(puts, time);
        let each_lease = Options {
            workload: Workload::KeepAlive,
            distribution: Distribution::Sequential,
            leases: Leases::new(LEASES, TTL as i64),
            stop: Stop::Total(LEASES),
            ..self.leader.puts(self.data, 3, 32)
        };
        let mut renewals = self.on_all_members(each_lease.clone(), time);
        renewals.preload = true;
        renewals.rate = Some(LEASES as f64);
        let renew = || {
            // The last renewal of each lease also finds those that expired at the very end.
            let renewed = ours::run(&renewals).and_then(|_| ours::run(&each_lease));
            renewed.map_err(|why| format!("renewing leases: {why}"))
        };
        let before = self.term()?;
        let result = while_running(
            |_| renew(),
            || while_running(|_| ours::run(&puts), || self.read(protocol, time)),
        );
        // An election also fails requests, so it is the better explanation.
        match self.term()? {
            term if term == before => result.map(|((figures, _), _)| figures),
            term => Err(format!(
                "an election raised the term from {before} to {term}"
            )),
        }
    }

    /// Returns the highest Raft term of all members.
    fn term(&self) -> Result<u64, String> {
        self.members().try_fold(0, |highest: u64, member| {
            let status = member.status()?;
            let term = status["raftTerm"].as_str().and_then(|it| it.parse().ok());
            Ok(highest.max(term.ok_or("a member's status has no raftTerm")?))
        })
    }

    fn sample(&self, cold: Figures, warm: Figures, how: &str) -> Sample {
        let keys = format_count(self.data.keys as f64);
        Sample {
            figures: cold,
            undisturbed: warm,
            load: format!(
                "a neighbour's gets beside random gets {READERS}x{READS_EACH} of {keys} keys of \
                 1 KiB, {how}"
            ),
            ..Sample::default()
        }
    }
}
