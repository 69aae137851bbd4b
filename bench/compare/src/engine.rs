//! Runs the measurements of some rows over several rounds. In each round the sides take turns, and
//! a different one begins.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::experiments::commands::{self, Fixtures};
use super::experiments::latency::{Case, ProbedServer};
use super::experiments::{Experiment, Round, regressions};
use super::figure::{Figure, Sample};
use super::load::{DataSet, Load, Side};
use super::result::ResultRow;
use super::rows::{Measurement, Row};
use super::samples::Samples;
use super::servers::{SavedData, Server};
use super::setup::Setup;
use super::tools::{self, load_tool::LoadTool};
use quoin_bench::background::while_running;
use quoin_bench::report::micros;

/// Measures what the rows compare.
pub fn measure(setup: &Setup, rows: &[Row]) -> Samples {
    let mut engine = Engine {
        setup,
        rows,
        samples: Samples::default(),
    };
    let loads = rows.iter().filter_map(|row| match row.measurement {
        Measurement::Load(load) => Some(load.data),
        Measurement::Experiment(_) => None,
    });
    for data in loads.collect::<BTreeSet<DataSet>>() {
        engine.run_loads(data);
        setup.clean();
    }
    engine.run_latency();
    engine.run_commands();
    for experiment in experiments(rows) {
        if experiment.latency_case().is_none() && experiment.command_case().is_none() {
            engine.run_experiment(experiment);
            engine.record_memory(experiment.name);
            setup.clean();
        }
    }
    engine.samples
}

struct Engine<'a> {
    setup: &'a Setup,
    rows: &'a [Row],
    samples: Samples,
}

/// A load of one side, with the tools that can send it.
type ReadyLoad = (Side, Load, Vec<LoadTool>);

impl Engine<'_> {
    /// Runs all loads over one data set, which each server writes only once: every round starts the
    /// servers on copies.
    fn run_loads(&mut self, data: DataSet) {
        let order = turns(self.rows, data);
        let mut saved = BTreeMap::new();
        for round in 0..self.setup.rounds {
            for turn in 0..order.len() {
                let server = order[(turn + round) % order.len()];
                let loads = self.ready_loads(round, server, data);
                if loads.is_empty() {
                    continue;
                }
                let running = self.start(server, data, &mut saved);
                for (side, load, tools) in loads {
                    let sample = match &running {
                        Ok(Some(running)) => self.run_load(running, load, &tools),
                        Ok(None) => self.synced_writes(load),
                        Err(why) => Err(why.clone()),
                    };
                    self.samples.record(round, side, &load.name(), sample);
                    self.record_memory(&load.name());
                }
            }
        }
    }

    /// Returns the loads that the rows need of a server and that have not failed. Reads come first,
    /// while the server has only its data set.
    fn ready_loads(&mut self, round: usize, server: Side, data: DataSet) -> Vec<ReadyLoad> {
        let mut ready = Vec::new();
        for (side, load) in loads(self.rows, server, data) {
            if self.samples.failure(side, &load.name()).is_some() {
                continue;
            }
            match tools::for_load(self.setup, side, load) {
                Ok(tools) => ready.push((side, load, tools)),
                Err(why) => self.samples.record(round, side, &load.name(), Err(why)),
            }
        }
        ready
    }

    /// Starts a server on a copy of the data. If `saved` does not contain the data yet, writes it
    /// first. Returns `None` for a side without a server.
    fn start(
        &self,
        side: Side,
        data: DataSet,
        saved: &mut BTreeMap<Side, SavedData>,
    ) -> Result<Option<Server>, String> {
        let Some(target) = side.target() else {
            return Ok(None);
        };
        let saved = match saved.entry(side) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(self.setup.of(side).0.save(target, data)?),
        };
        saved.start().map(Some)
    }

    /// Runs the load with each tool; returns the best result.
    fn run_load(&self, server: &Server, load: Load, tools: &[LoadTool]) -> Result<Sample, String> {
        let samples = tools.iter().map(|tool| self.run_tool(server, load, tool));
        let samples = samples.collect::<Result<Vec<Sample>, String>>()?;
        let best = samples.into_iter().reduce(Sample::best);
        best.ok_or_else(|| "no load tool can send this load".into())
    }

    /// Warms up, then measures between two readings of the disk counters.
    fn run_tool(&self, server: &Server, load: Load, tool: &LoadTool) -> Result<Sample, String> {
        let server_of_load = if load.on_follower {
            server.followers.first().ok_or("there is no follower")?
        } else {
            server
        };
        let time = load.seconds.map_or(self.setup.span, Duration::from_secs);
        let length = tool.warm_up(server_of_load.address(), time)?;
        let read = || {
            if self.counts_checkpoints(load) {
                server.wait_for_checkpoints()?;
            }
            let disk = self.setup.disk.as_ref().ok();
            disk.map(|disk| disk.read()).transpose()
        };
        let before = read()?;
        let ((found, threads), ()) = while_running(
            |ended| compact_regularly(server, load.compact_every, ended),
            || server.time_threads(|| (tool.run)(server_of_load.address(), length)),
        )?;
        let written = read()?
            .zip(before)
            .map(|(after, before)| after.since(before));
        let written = written.filter(|_| load.writes());
        let requests = found.requests.max(1);
        // One sync cannot cover more requests than can be in flight at once.
        let least = requests / tool.in_flight as u64;
        let value_size = load.data.value_size as f64;
        let byte_rate = found.rate() * value_size;
        let mut figures = found.figures;
        if let Some(written) = written {
            let value_bytes = requests as f64 * value_size;
            figures.insert(Figure::ByteRate, byte_rate);
            figures.insert(Figure::DeviceBytes, written.bytes as f64 / value_bytes);
        }
        Ok(Sample {
            figures,
            threads,
            load: tool.name.clone(),
            disk_writes: written.map(|written| {
                let each = |count: u64| count as f64 / requests as f64;
                (each(written.syncs), each(written.bytes))
            }),
            doubt: match written {
                None if load.writes() => Some("syncs cannot be counted"),
                Some(written) if written.syncs < least => Some("fewer syncs than batches"),
                _ => None,
            },
            ..Sample::default()
        })
    }

    /// Whether a row needs the bytes that checkpoints write for this load.
    fn counts_checkpoints(&self, load: Load) -> bool {
        let needs = |row: &Row| match row.measurement {
            Measurement::Load(other) => other == load && row.figure == Figure::DeviceBytes,
            Measurement::Experiment(_) => false,
        };
        self.rows.iter().any(needs)
    }

    /// Measures synced writes to the disk without a server: of 4 KiB, or of 1 MiB if the load has
    /// large values.
    fn synced_writes(&self, load: Load) -> Result<Sample, String> {
        let block = match load.data.value_size {
            0..4096 => 4096,
            _ => 1 << 20,
        };
        let found = quoin_bench::floor::synced_write(&self.setup.data, block, self.setup.span)?;
        let p99 = found.latencies.value_at_quantile(0.99);
        let load = format!("serial synced writes of {} KiB", block >> 10);
        Ok(Sample::of(load)
            .with(Figure::Rate, found.rate)
            .with(Figure::P99, micros(p99))
            .with(Figure::ByteRate, found.rate * block as f64))
    }

    /// Records quoin's largest memory since the last call as that of a measurement.
    fn record_memory(&mut self, measurement: &str) {
        let bytes = self.setup.peak_memory.swap(0, Ordering::Relaxed);
        self.samples.record_memory(measurement, bytes);
    }

    /// Runs the cases of `latency`. Each round has one new server for each side and number of fronts.
    fn run_latency(&mut self) {
        let mut servers: BTreeMap<(u16, Side), BTreeMap<Case, &str>> = BTreeMap::new();
        for row in self.rows {
            if let Measurement::Experiment(experiment) = row.measurement
                && let Some(case) = experiment.latency_case()
            {
                for side in row.sides() {
                    let cases = servers.entry((case.fronts, side)).or_default();
                    cases.insert(case, experiment.name);
                }
            }
        }
        let mut order: Vec<_> = servers.into_iter().collect();
        for round in 0..self.setup.rounds {
            for ((fronts, side), cases) in &order {
                let target = side.target().expect("these rows compare servers");
                let server = ProbedServer::start(self.setup.of(*side).0, target, *fronts);
                for (case, name) in cases {
                    let sample = match &server {
                        Ok(server) => server.measure(case.bulk),
                        Err(why) => Err(why.clone()),
                    };
                    self.samples.record(round, *side, name, sample);
                    self.record_memory(name);
                }
                drop(server);
                self.setup.clean();
                // The last readings of its memory must not count for the next server.
                self.setup.peak_memory.store(0, Ordering::Relaxed);
            }
            order.reverse();
        }
    }

    /// Runs the cases of `commands`, one store after the other. All rounds of a store share its servers.
    fn run_commands(&mut self) {
        for store in commands::STORES {
            let cases = experiments(self.rows).into_iter().filter_map(|experiment| {
                let case = experiment.command_case().filter(|it| it.store == store)?;
                Some((experiment.name, case))
            });
            let cases = Vec::from_iter(cases);
            let fixtures = Fixtures::new(self.setup, store);
            for round in 0..self.setup.rounds {
                for &(name, case) in &cases {
                    let mut sides = self.sides(name);
                    let first = round % sides.len();
                    sides.rotate_left(first);
                    for side in sides {
                        if !self.is_futile(side, name) {
                            let sample = fixtures.measure(side, case);
                            self.samples.record(round, side, name, sample);
                        }
                    }
                    self.record_memory(name);
                }
            }
            drop(fixtures);
            self.setup.clean();
            // The last readings of their memory must not count for the next servers.
            self.setup.peak_memory.store(0, Ordering::Relaxed);
        }
    }

    /// Returns the sides that the rows of an experiment compare.
    fn sides(&self, experiment: &str) -> Vec<Side> {
        let rows = self.rows.iter();
        let rows = rows.filter(|row| row.measurement.name() == experiment);
        Vec::from_iter(BTreeSet::from_iter(rows.flat_map(Row::sides)))
    }

    /// Whether an experiment has failed on this side, or on quoin, whose figures every row needs.
    fn is_futile(&self, side: Side, experiment: &str) -> bool {
        let has_failed = |side| self.samples.failure(side, experiment).is_some();
        has_failed(Side::Quoin) || has_failed(side)
    }

    /// Returns whether an experiment needs another round after this many.
    fn needs_round(&self, experiment: Experiment, rounds: usize) -> bool {
        if self.setup.has_fixed_rounds || experiment.group != regressions::GROUP {
            return rounds < self.setup.rounds;
        }
        let mut rows = self
            .rows
            .iter()
            .filter(|row| row.measurement.name() == experiment.name);
        let looks_worse = rows.any(|row| ResultRow::new(row, &self.samples).looks_worse());
        rounds
            < if looks_worse {
                regressions::ROUNDS_MAX
            } else {
                regressions::ROUNDS_MIN
            }
    }

    fn run_experiment(&mut self, experiment: Experiment) {
        let sides = self.sides(experiment.name);
        let mut sides: Vec<(Side, Option<Round<'_>>)> =
            sides.into_iter().map(|side| (side, None)).collect();
        for round in 0.. {
            if !self.needs_round(experiment, round) {
                break;
            }
            for turn in 0..sides.len() {
                let at = (turn + round) % sides.len();
                let (side, prepared) = &mut sides[at];
                if self.is_futile(*side, experiment.name) {
                    continue;
                }
                let (setup, role) = self.setup.of(*side);
                let sample = match prepared {
                    Some(run) => run(),
                    None => experiment
                        .prepare(setup, role)
                        .and_then(|run| prepared.insert(run)()),
                };
                match sample {
                    // Everything was measured in earlier rounds.
                    Ok(sample) if sample.figures.is_empty() => {}
                    sample => self.samples.record(round, *side, experiment.name, sample),
                }
            }
        }
    }
}

/// Returns each experiment of the rows once, in their order.
fn experiments(rows: &[Row]) -> Vec<Experiment> {
    let mut seen = BTreeSet::new();
    let unseen = |row: &Row| match row.measurement {
        Measurement::Experiment(experiment) => seen.insert(experiment.name).then_some(experiment),
        Measurement::Load(_) => None,
    };
    rows.iter().filter_map(unseen).collect()
}

/// Compacts at an interval of `every` seconds until the end; never if `every` is `None`.
fn compact_regularly(
    server: &Server,
    every: Option<u64>,
    ended: &AtomicBool,
) -> Result<(), String> {
    let Some(every) = every.map(Duration::from_secs) else {
        return Ok(());
    };
    let mut last = Instant::now();
    while !ended.load(Ordering::Relaxed) {
        std::thread::sleep(Duration::from_millis(50));
        if last.elapsed() >= every {
            last += every;
            server.compact()?;
        }
    }
    Ok(())
}

/// Returns the sides that take turns with the loads over a data set. A side without loads is left
/// out, so that each of the others begins equally often.
fn turns(rows: &[Row], data: DataSet) -> Vec<Side> {
    let sides: BTreeSet<Side> = rows.iter().flat_map(Row::sides).map(Side::turn).collect();
    let has_loads = |side: &Side| !loads(rows, *side, data).is_empty();
    sides.into_iter().filter(has_loads).collect()
}

/// Returns the loads over a data set that the rows need of a server, in the order in which they run.
fn loads(rows: &[Row], server: Side, data: DataSet) -> Vec<(Side, Load)> {
    let mut wanted = BTreeSet::new();
    for row in rows {
        if let Measurement::Load(load) = row.measurement
            && load.data == data
        {
            wanted.extend(
                row.sides()
                    .filter(|side| side.turn() == server)
                    .map(|side| (load, side)),
            );
        }
    }
    wanted
        .into_iter()
        .map(|(load, side)| (side, load))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::{Arc, OnceLock};

    use super::*;
    use crate::programs::Programs;
    use crate::release;
    use crate::rows::{self, Peer};
    use crate::setup::Sizes;

    #[test]
    fn each_server_gets_each_load_once_and_reads_first() {
        let rows = rows::select(None).unwrap();
        let all = loads(&rows, Side::Quoin, DataSet::SMALL);
        let name = |(side, load): &(Side, Load)| (*side, load.name());
        assert_eq!(BTreeSet::from_iter(all.iter().map(name)).len(), all.len());
        let first_write = all.iter().position(|(_, load)| load.writes()).unwrap();
        assert!(first_write > 0 && all[first_write..].iter().all(|(_, load)| load.writes()));
        let of = |server| -> Vec<(Side, String)> {
            loads(&rows, server, DataSet::SMALL)
                .iter()
                .map(name)
                .collect()
        };
        assert!(of(Side::Etcd).contains(&(Side::EtcdByH2load, "put 50x32".into())));
        let on_redis = ["get 50x32", "put 50x32"].map(|name| (Side::Redis, name.into()));
        assert_eq!(of(Side::Redis), on_redis);
        assert_eq!(of(Side::Disk), [(Side::Disk, "put 1x1".into())]);
    }

    #[test]
    fn other_data_is_measured_on_servers_of_its_own() {
        let mut rows = rows::select(Some(&["put-64x1"])).unwrap();
        rows.truncate(1);
        let data = DataSet {
            value_size: 4096,
            ..DataSet::SMALL
        };
        let Measurement::Load(load) = &mut rows[0].measurement else {
            panic!("put-64x1 is a load");
        };
        load.data = data;
        assert_eq!(loads(&rows, Side::Quoin, DataSet::SMALL), []);
        assert_eq!(loads(&rows, Side::Quoin, data).len(), 1);
    }

    #[test]
    fn a_single_measurement_is_one_round_and_its_memory_counts() {
        let once = Experiment::once("once", |setup| {
            setup.peak_memory.store(400_000_000, Ordering::Relaxed);
            Ok(Sample::default().with(Figure::Rate, 2.0))
        });
        let row = Row {
            name: "once",
            measurement: Measurement::Experiment(once),
            figure: Figure::Rate,
            peer: Peer::Limit("limit", 1.0),
            bar: None,
        };
        let directory = tempfile::tempdir().unwrap();
        let samples = measure(&setup(directory.path()), &[row]);
        let result = ResultRow::new(&row, &samples).to_json();
        assert_eq!(result["rounds"], 1);
        assert_eq!(result["reached"], false);
    }

    #[test]
    fn a_release_takes_turns_with_quoin_and_gets_the_same_loads() {
        let rows = release::select(Some(&["put-50x32", "put-1x1"])).unwrap();
        assert_eq!(turns(&rows, DataSet::SMALL), [Side::Quoin, Side::Release]);
        let of = |side| -> Vec<Load> {
            let loads = loads(&rows, side, DataSet::SMALL);
            loads.into_iter().map(|(_, load)| load).collect()
        };
        assert_eq!(of(Side::Quoin).len(), 2);
        assert_eq!(of(Side::Quoin), of(Side::Release));
    }

    #[test]
    fn a_release_has_its_own_program_data_and_memory() {
        let experiment = Experiment::alone("own", |setup| {
            let program = setup.programs.quoin.as_ref();
            let is_release = program.is_some_and(|program| program.ends_with("old-quoin"));
            assert_eq!(is_release, setup.data.ends_with("release"));
            let (rate, memory) = if is_release { (4.0, 1 << 40) } else { (3.0, 1) };
            setup.peak_memory.fetch_max(memory, Ordering::Relaxed);
            Ok(Sample::default().with(Figure::Rate, rate))
        });
        let row = Row {
            name: "own",
            measurement: Measurement::Experiment(experiment),
            figure: Figure::Rate,
            peer: Peer::Side(Side::Release),
            bar: None,
        };
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("old-quoin");
        let missing = setup(directory.path())
            .with_release(&program)
            .err()
            .unwrap();
        assert!(missing.contains("old-quoin: there is no such binary"));
        std::fs::write(&program, "").unwrap();
        let setup = setup(directory.path()).with_release(&program).unwrap();
        let result = ResultRow::new(&row, &measure(&setup, &[row]));
        assert_eq!(result.rounds, [(3.0, 4.0); 5]);
        assert_eq!(result.invalid, None);
    }

    fn setup(directory: &Path) -> Setup {
        Setup {
            programs: Programs::find(directory),
            data: directory.to_path_buf(),
            disk: Err("no server runs".into()),
            rounds: 5,
            has_fixed_rounds: false,
            span: Duration::from_secs(1),
            client_counts: Vec::new(),
            sizes: Sizes {
                restart_keys: 1,
                cold_keys: 1,
                cold_start_keys: 1,
                many: 1,
                stalled_events: 1,
                expiring: 1,
            },
            kubernetes_rate: OnceLock::new(),
            peak_memory: Arc::default(),
            release: None,
            has_volumes: false,
            contention: None,
            is_brief: false,
            layout: Default::default(),
        }
    }
}
