//! The start of quoin on a data directory of etcd, against etcd's own way from a snapshot to a
//! serving member: `etcdutl snapshot restore` and etcd's start.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Experiment, Round};
use crate::disk;
use crate::figure::{Figure, Sample};
use crate::launch::{Launch, Mode};
use crate::load::{DataSet, Side};
use crate::servers::{Server, remove};
use crate::setup::Setup;
use crate::tools::load_tool::output;
use quoin_bench::options::Target;

pub const CONVERSION: Experiment = Experiment::prepared("convert", prepare);

/// Eight times the data, against eight times the duration for a gibibyte.
pub const CONVERSION_LARGE: Experiment = Experiment::once("convert-large", measure_large);

/// How long a server may take to serve.
const START_LIMIT: Duration = Duration::from_secs(1800);

/// A snapshot of etcd.
struct Snapshot<'a> {
    setup: &'a Setup,
    /// Contains the snapshot and the restored servers; removed when this is dropped.
    directory: PathBuf,
    /// etcd's response to a count of all keys.
    counted: Value,
}

/// The cost of serving a snapshot.
struct Cost {
    restore_seconds: f64,
    start_seconds: f64,
    /// The largest anonymous memory in bytes, if the server is quoin.
    memory: f64,
}

fn prepare(setup: &Setup, _: Side) -> Result<Round<'_>, String> {
    let snapshot = Snapshot::save(setup, 1)?;
    Ok(Box::new(move || {
        let quoin = snapshot.serve(Target::Quoin)?;
        let etcd = snapshot.serve(Target::Etcd)?;
        let peer_seconds = etcd.restore_seconds + etcd.start_seconds;
        Ok(sample(&quoin, peer_seconds, 1))
    }))
}

fn measure_large(setup: &Setup) -> Result<Sample, String> {
    let small = Snapshot::save(setup, 1)?.serve(Target::Quoin)?;
    let large = Snapshot::save(setup, 8)?.serve(Target::Quoin)?;
    Ok(sample(&large, 8.0 * small.start_seconds, 8))
}

fn sample(quoin: &Cost, peer_seconds: f64, gibibytes: u64) -> Sample {
    let load = format!("a start on etcd's data directory with {gibibytes} GiB of values");
    Sample::of(load)
        .compared(Figure::Seconds, quoin.start_seconds, peer_seconds)
        .with(Figure::Memory, quoin.memory)
}

/// Returns the number of keys and the revision.
fn count(server: &Server) -> Result<Value, String> {
    let all = json!({"key": "AA==", "range_end": "AA==", "count_only": true});
    let response = server.call("kv/range", &all)?;
    Ok(json!([response["count"], response["header"]["revision"]]))
}

fn etcdctl(setup: &Setup) -> Result<&Path, &'static str> {
    let program = setup.programs.etcdctl.as_deref();
    program.ok_or("etcdctl is missing")
}

impl Snapshot<'_> {
    fn save(setup: &Setup, gibibytes: u64) -> Result<Snapshot<'_>, String> {
        let data = DataSet::new(gibibytes << 20, 1 << 10);
        let etcd = setup.start_with(Target::Etcd, Mode::Usual, data)?;
        let snapshot = Snapshot {
            setup,
            directory: etcd.directory().with_extension("snapshot"),
            counted: count(&etcd)?,
        };
        let directory = &snapshot.directory;
        fs::create_dir_all(directory)
            .map_err(|error| format!("{}: {error}", directory.display()))?;
        let mut save = Command::new(etcdctl(setup)?);
        save.arg(format!("--endpoints={}", etcd.address()));
        output(save.args(["snapshot", "save"]).arg(directory.join("db")))?;
        let written = etcd.directory().to_owned();
        drop(etcd);
        remove(&written)?;
        Ok(snapshot)
    }

    /// Restores the snapshot with etcdutl, and starts a server on the result.
    fn serve(&self, target: Target) -> Result<Cost, String> {
        let directory = self.directory.join("server");
        remove(&directory)?;
        disk::wait_until_steady(&self.directory)?;
        let mut restore = Command::new(etcdctl(self.setup)?.with_file_name("etcdutl"));
        restore
            .args(["snapshot", "restore"])
            .arg(self.directory.join("db"));
        let began = Instant::now();
        output(restore.arg("--data-dir").arg(directory.join("data")))?;
        let restore_seconds = began.elapsed().as_secs_f64();
        disk::wait_until_steady(&self.directory)?;

        let program = self.setup.programs.server(target)?;
        let memory = Arc::new(AtomicU64::new(0));
        let launch =
            Launch::members(target, program, &directory, Mode::Usual, 1, &memory).remove(0);
        let began = Instant::now();
        let mut server = Server::spawn(launch)?;
        server.retry(Duration::from_millis(10), began + START_LIMIT, Server::read)?;
        let cost = Cost {
            restore_seconds,
            start_seconds: began.elapsed().as_secs_f64(),
            memory: memory.load(Ordering::Relaxed) as f64,
        };
        match count(&server)? {
            found if found == self.counted => Ok(cost),
            found => Err(format!(
                "keys and revision are {found}, not {}",
                self.counted
            )),
        }
    }
}

impl Drop for Snapshot<'_> {
    fn drop(&mut self) {
        // An error is ignored, because leftover files only use space.
        let _ = remove(&self.directory);
    }
}
