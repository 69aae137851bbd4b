//! The experiments: measurements that a load alone cannot express, such as a restart or a
//! compaction under load.

pub mod api_servers;
pub mod archive;
pub mod busy;
pub mod caches;
pub mod checkpoint;
pub mod clients;
pub mod cliffs;
pub mod cold;
pub mod command_line;
pub mod commands;
pub mod compaction;
pub mod cpu;
pub mod dashboard;
pub mod deployed;
pub mod epoll;
pub mod expiry;
pub mod failover;
pub mod fronts;
pub mod hot_key;
pub mod idle_watches;
pub mod kubernetes;
pub mod latency;
pub mod leases;
pub mod listing;
pub mod live_move;
pub mod neighbour;
pub mod new_member;
pub mod one_client;
pub mod pair;
pub mod pods;
pub mod ranges;
pub mod regressions;
pub mod replica_core;
pub mod replica_cpu;
pub mod restart;
pub mod returning_follower;
pub mod scaling;
pub mod scattered;
pub mod scraped;
pub mod sessions;
pub mod shared;
pub mod slow_watcher;
pub mod stalled_watches;
pub mod storage;
pub mod sustained;
pub mod sweeps;
pub mod tls;
pub mod tmpfs;
pub mod tracing;
pub mod users;
pub mod volume;
pub mod watch_lag;

use super::contention::Contention;
use super::figure::Sample;
use super::load::Side;
use super::setup::Setup;
use super::sustained::scenario::Scenario;
use quoin_bench::options::Target;

#[derive(Debug, Clone, Copy)]
pub struct Experiment {
    /// The name, which differs from the names of all other experiments.
    pub name: &'static str,
    /// The name by which `--rows` selects all of its rows.
    pub group: &'static str,
    /// Whether it measures code that is linked into quoin-compare, rather than a server.
    pub in_process: bool,
    method: Method,
}

#[derive(Debug, Clone, Copy)]
enum Method {
    Once(fn(&Setup) -> Result<Sample, String>),
    Alone(fn(&Setup) -> Result<Sample, String>),
    OnServers(OnServer),
    OnSides(OnSide),
    Prepared(Prepare),
    Sustained(Scenario),
    Latency(latency::Case),
    Command(commands::Case),
    Contended(Contention, OnSide),
}

/// Measures one round on a server of its own.
type OnServer = fn(&Setup, Target) -> Result<Sample, String>;

/// Measures one round of one side.
pub type OnSide = fn(&Setup, Side) -> Result<Sample, String>;

/// Prepares an experiment on one side, for example by writing its data.
type Prepare = for<'a> fn(&'a Setup, Side) -> Result<Round<'a>, String>;

/// Measures one round. It keeps what the next round needs, such as the data. A sample without
/// figures means that everything was measured in earlier rounds.
pub type Round<'a> = Box<dyn FnMut() -> Result<Sample, String> + 'a>;

impl Experiment {
    /// Returns an experiment that measures only quoin, and only in the first round, because it takes
    /// long.
    pub const fn once(
        name: &'static str,
        measure: fn(&Setup) -> Result<Sample, String>,
    ) -> Experiment {
        Experiment::new(name, Method::Once(measure))
    }

    /// Returns an experiment that measures only quoin, anew in each round.
    pub const fn alone(
        name: &'static str,
        round: fn(&Setup) -> Result<Sample, String>,
    ) -> Experiment {
        Experiment::new(name, Method::Alone(round))
    }

    /// Returns an experiment that measures the server of each side, anew in each round.
    pub const fn on_servers(name: &'static str, round: OnServer) -> Experiment {
        Experiment::new(name, Method::OnServers(round))
    }

    /// Like [`Experiment::on_servers`], for an experiment that tells sides with the same kind of server apart.
    pub const fn on_sides(name: &'static str, round: OnSide) -> Experiment {
        Experiment::new(name, Method::OnSides(round))
    }

    /// Returns an experiment that is prepared on each side before its first round.
    pub const fn prepared(name: &'static str, prepare: Prepare) -> Experiment {
        Experiment::new(name, Method::Prepared(prepare))
    }

    /// Returns an experiment with a sustained load, which has one round.
    pub const fn sustained(name: &'static str, scenario: Scenario) -> Experiment {
        Experiment::new(name, Method::Sustained(scenario))
    }

    /// Returns its sustained load, if it has one.
    pub fn scenario(&self) -> Option<Scenario> {
        match self.method {
            Method::Sustained(scenario) => Some(scenario),
            _ => None,
        }
    }

    /// Returns an experiment that shares its server with the other cases of [`latency`].
    pub const fn latency(name: &'static str, case: latency::Case) -> Experiment {
        Experiment::new(name, Method::Latency(case)).in_group(latency::GROUP)
    }

    /// Returns its case of [`latency`], if it is one.
    pub fn latency_case(&self) -> Option<latency::Case> {
        match self.method {
            Method::Latency(case) => Some(case),
            _ => None,
        }
    }

    /// Returns an experiment that shares its servers with the other cases of [`commands`] on the same store.
    pub const fn command(name: &'static str, case: commands::Case) -> Experiment {
        Experiment::new(name, Method::Command(case))
    }

    /// Returns its case of [`commands`], if it is one.
    pub fn command_case(&self) -> Option<commands::Case> {
        match self.method {
            Method::Command(case) => Some(case),
            _ => None,
        }
    }

    /// Returns an experiment that measures each side under contention, anew in each round.
    pub const fn contended(
        name: &'static str,
        contention: Contention,
        round: OnSide,
    ) -> Experiment {
        Experiment::new(name, Method::Contended(contention, round))
    }

    /// Lets the name `group` select the experiment, together with others.
    pub const fn in_group(self, group: &'static str) -> Experiment {
        Experiment { group, ..self }
    }

    /// Marks the experiment as one that starts no server.
    pub const fn in_process(self) -> Experiment {
        Experiment {
            in_process: true,
            ..self
        }
    }

    const fn new(name: &'static str, method: Method) -> Experiment {
        Experiment {
            name,
            group: name,
            in_process: false,
            method,
        }
    }

    /// Prepares the experiment on one side.
    pub fn prepare<'a>(&self, setup: &'a Setup, side: Side) -> Result<Round<'a>, String> {
        match self.method {
            Method::Once(measure) => {
                let mut sample = Some(measure(setup)?);
                Ok(Box::new(move || Ok(sample.take().unwrap_or_default())))
            }
            Method::Alone(round) => Ok(Box::new(move || round(setup))),
            Method::OnServers(round) => {
                let target = side.target().ok_or("this side has no server")?;
                Ok(Box::new(move || round(setup, target)))
            }
            Method::OnSides(round) => Ok(Box::new(move || round(setup, side))),
            Method::Prepared(prepare) => prepare(setup, side),
            Method::Contended(contention, round) => {
                let setup = setup.under(contention);
                Ok(Box::new(move || round(&setup, side)))
            }
            Method::Sustained(_) => Err("a sustained load has no rounds".into()),
            Method::Latency(_) | Method::Command(_) => {
                Err("this experiment has no server of its own".into())
            }
        }
    }
}
