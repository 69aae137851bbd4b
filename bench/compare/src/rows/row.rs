//! A row: what it measures, what it compares with, and the names that select it.

use crate::experiments::idle_watches::IDLE_WATCHES;
use crate::experiments::{
    Experiment, busy, cliffs, commands, fronts, latency, neighbour, regressions, replica_core,
    replica_cpu, scaling, scattered, volume, watch_lag,
};
use crate::figure::Figure;
use crate::load::{Load, Side};
use crate::sustained::scenario::Scenario;

/// The bar against a release: no regression, beyond the noise between rounds.
pub const PARITY: f64 = 0.9;

/// The most anonymous memory (RssAnon) that a quoin server may need at any time of a measurement, in
/// bytes; see [`Row::memory_limit`] for the exceptions.
pub const MEMORY_LIMIT: u64 = 300_000_000;

/// A row: a figure of quoin, and what it is compared with.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    pub name: &'static str,
    pub measurement: Measurement,
    pub figure: Figure,
    pub peer: Peer,
    /// How many times better quoin must be than its peer.
    pub bar: Option<f64>,
}

/// What is measured.
#[derive(Debug, Clone, Copy)]
pub enum Measurement {
    /// Requests of a load tool to a running server.
    Load(Load),
    /// Anything else.
    Experiment(Experiment),
}

/// The figure with which quoin's is compared.
#[derive(Debug, Clone, Copy)]
pub enum Peer {
    /// The same figure of another side.
    Side(Side),
    /// The same figure of quoin without the disturbance.
    Undisturbed(&'static str),
    /// A fixed limit.
    Limit(&'static str, f64),
    /// The same figure of another side; a figure up to the limit reaches the bar, too.
    SideOrLimit(&'static str, Side, f64),
}

impl Measurement {
    /// Returns the name, which differs from the names of all other measurements.
    pub fn name(&self) -> String {
        match self {
            Measurement::Load(load) => load.name(),
            Measurement::Experiment(experiment) => experiment.name.to_string(),
        }
    }
}

impl Peer {
    /// Returns the name in the table.
    pub fn name(self) -> &'static str {
        match self {
            Peer::Side(side) => side.name(),
            Peer::Undisturbed(name) | Peer::Limit(name, _) | Peer::SideOrLimit(name, ..) => name,
        }
    }
}

impl Row {
    /// Returns the sides that must be measured: quoin, and perhaps another one.
    pub fn sides(&self) -> impl Iterator<Item = Side> {
        let peer = match self.peer {
            Peer::Side(side) | Peer::SideOrLimit(_, side, _) => Some(side),
            _ => None,
        };
        [Side::Quoin].into_iter().chain(peer)
    }

    /// Returns its sustained load, if it has one.
    pub fn scenario(&self) -> Option<Scenario> {
        match self.measurement {
            Measurement::Experiment(experiment) => experiment.scenario(),
            Measurement::Load(_) => None,
        }
    }

    /// Returns the most anonymous memory that the server may need, in bytes.
    pub fn memory_limit(&self) -> u64 {
        let Measurement::Experiment(experiment) = self.measurement else {
            return MEMORY_LIMIT;
        };
        match experiment.group {
            // A million watches may take 150 B each, besides the memory for the puts.
            group if group == IDLE_WATCHES.group => MEMORY_LIMIT + 150_000_000,
            // Misbehaving clients exhaust the server's budgets.
            neighbour::GROUP => 1 << 30,
            // The responses alone have hundreds of megabytes.
            cliffs::GROUP => 1 << 30,
            // These compare the memory with that of the release.
            regressions::GROUP => u64::MAX,
            // Each front has buffers of its own.
            fronts::GROUP | replica_cpu::GROUP | scaling::GROUP => 1 << 30,
            _ if experiment.name == watch_lag::STARVED.name => 1 << 30,
            _ => MEMORY_LIMIT,
        }
    }

    /// Whether it belongs to the group `release`.
    pub fn finds_regressions(&self) -> bool {
        self.is_named(regressions::GROUP)
    }

    /// Whether the table shows the CPU time of each kind of thread below the row.
    pub fn prints_threads(&self) -> bool {
        let groups = [
            fronts::GROUP,
            replica_core::GROUP,
            replica_cpu::GROUP,
            scattered::GROUP,
        ];
        let saturating = ["sustained-3m", "pods-max", "put-50x32", "get-50x32"];
        saturating.contains(&self.name) || groups.iter().any(|group| self.is_named(group))
    }

    /// Whether this name in `--rows` selects the row.
    pub fn is_named(&self, name: &str) -> bool {
        let group = match self.measurement {
            Measurement::Load(_) if self.name.starts_with("baseline-") => "baseline",
            // The names of a load's rows differ only in these endings.
            Measurement::Load(_) => self.name.trim_end_matches("-p99").trim_end_matches("-max"),
            // Any leading words of these names select the rows.
            Measurement::Experiment(experiment)
                if matches!(
                    experiment.group,
                    busy::GROUP
                        | commands::GROUP
                        | commands::TENFOLD_GROUP
                        | latency::GROUP
                        | volume::GROUP
                ) =>
            {
                let rest = self.name.strip_prefix(name);
                return rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
            }
            Measurement::Experiment(experiment) => experiment.group,
        };
        name == self.name || name == group || name == self.measurement.name()
    }
}

/// Returns a row; the arguments are the columns of a table of rows.
pub const fn row(
    name: &'static str,
    measurement: Measurement,
    figure: Figure,
    peer: Peer,
    bar: Option<f64>,
) -> Row {
    Row {
        name,
        measurement,
        figure,
        peer,
        bar,
    }
}
