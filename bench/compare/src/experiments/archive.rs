//! `quoinctl archive`: its cost to a server's puts, how far it lags behind, and the speed of a
//! restore. The memory in these samples is that of `quoinctl`.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::Experiment;
use super::pair::Pair;
use crate::bucket::Bucket;
use crate::figure::{Figure, Sample};
use crate::launch::Mode;
use crate::load::DataSet;
use crate::quoinctl::{self, Process};
use crate::servers::Server;
use crate::setup::Setup;
use crate::tools::load_tool::output;
use crate::tools::ours;
use quoin_bench::background::while_running;
use quoin_bench::options::{Stop, Target, Workload};

const GROUP: &str = "archive";

pub const PUT: Experiment = Experiment::alone("archive-put", put).in_group(GROUP);
pub const LAG: Experiment =
    Experiment::alone("archive-lag", |setup| lag(setup, Storage::Directory)).in_group(GROUP);
pub const BUCKET_LAG: Experiment =
    Experiment::alone("archive-bucket-lag", |setup| lag(setup, Storage::Bucket)).in_group(GROUP);
pub const RESTORE: Experiment = Experiment::alone("archive-restore", |setup| {
    restore(setup, Storage::Directory, 1_000_000)
})
.in_group(GROUP);

/// Ten times the data. The archiver takes snapshots meanwhile, and the restore begins at the last.
pub const LARGE: Experiment = Experiment::once("archive-large", |setup| {
    restore(setup, Storage::Directory, 10_000_000)
});
pub const BUCKET_LARGE: Experiment = Experiment::once("archive-bucket-large", |setup| {
    restore(setup, Storage::Bucket, 10_000_000)
});

/// The puts per second while the lag is measured.
const LAG_RATE: f64 = 50_000.0;
/// Long enough for more than 256 MiB of changes, so that the lag includes a new snapshot.
const LAG_SPAN: Duration = Duration::from_secs(30);
/// Small enough that a million changes cause no new snapshot, and are restored from segments.
const RESTORED_VALUE_SIZE: usize = 128;
/// The pause between two reads of the archive's status, each of which starts a process.
const PAUSE: Duration = Duration::from_millis(50);
/// How long the archiver may take to reach the revision of an idle server.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(180);

#[derive(PartialEq)]
enum Storage {
    Directory,
    Bucket,
}

/// A running `archive run`; killed when this is dropped.
struct Archiver<'a> {
    setup: &'a Setup,
    server: &'a Server,
    process: Process,
    bucket: Option<Bucket>,
}

fn put(setup: &Setup) -> Result<Sample, String> {
    let pair = Pair::start(setup)?;
    let archiver = Archiver::start(setup, &pair.disturbed, Storage::Directory)?;
    let load = "puts 50x32 beside an archiver, and as many on a server without one, in turns";
    // A backlog would otherwise slow the other server's turn, and so improve the ratio.
    let catch_up = || archiver.catch_up();
    let total = setup.sizes.stalled_events;
    let sample = pair.load_with_pauses(Workload::Put, total, load, catch_up)?;
    Ok(sample.with(Figure::Memory, archiver.process.peak_memory()))
}

fn lag(setup: &Setup, storage: Storage) -> Result<Sample, String> {
    let server = setup.start_with(Target::Quoin, Mode::Usual, DataSet::SMALL)?;
    let archiver = Archiver::start(setup, &server, storage)?;
    server.settle()?;
    let mut puts = server.puts(DataSet::SMALL, 50, 32);
    puts.rate = Some(LAG_RATE);
    puts.stop = Stop::After(LAG_SPAN);
    let (rate, largest) = while_running(
        |ended| archiver.largest_lag(ended),
        || {
            let rate = ours::run(&puts)?.rate();
            archiver.catch_up()?;
            Ok(rate)
        },
    )?;
    if rate < 0.98 * LAG_RATE {
        return Err(format!("the puts reached {rate:.0}/s, not {LAG_RATE}/s"));
    }
    let load = format!("the largest age of a write that is not archived, at {LAG_RATE} puts/s");
    Ok(Sample::of(load).with(Figure::Seconds, largest.as_secs_f64()))
}

/// Archives the puts of new keys, and restores them. The memory is the larger of both commands'.
fn restore(setup: &Setup, storage: Storage, keys: u64) -> Result<Sample, String> {
    let mut server = setup.start(Target::Quoin, Mode::Usual)?;
    let archiver = Archiver::start(setup, &server, storage)?;
    let data = DataSet::new(keys, RESTORED_VALUE_SIZE);
    ours::write_data_set(Target::Quoin, server.address(), data)?;
    archiver.catch_up()?;
    let revision = server.revision()?;
    let archiver_memory = archiver.process.peak_memory();
    drop(archiver.process);
    let bucket = archiver.bucket;
    // Its checkpoints must not compete with the restore.
    server.kill();
    server.settle()?;

    let mut command = archive_command(setup, &server, bucket.as_ref(), "restore")?;
    command
        .arg("--data-dir")
        .arg(server.directory().join("new"));
    let restored = quoinctl::measure(&mut command)?;
    let changes = number_after("replayed ", &restored.stdout)?;
    if changes < keys || number_after("restored revision ", &restored.stdout)? != revision {
        return Err(format!(
            "expected {keys} changes up to revision {revision}: {}",
            restored.stdout
        ));
    }
    let load = format!(
        "{keys} puts of {RESTORED_VALUE_SIZE} B, archived with {} and restored with {} of memory",
        Figure::Memory.text(archiver_memory),
        Figure::Memory.text(restored.memory)
    );
    Ok(Sample::of(load)
        .with(Figure::Rate, changes as f64 / restored.seconds)
        .with(Figure::Memory, restored.memory.max(archiver_memory)))
}

/// Returns the number that follows `start` at the beginning of a line.
fn number_after(start: &str, text: &str) -> Result<u64, String> {
    text.lines()
        .find_map(|line| line.strip_prefix(start)?.split(' ').next()?.parse().ok())
        .ok_or_else(|| format!("quoinctl has not printed '{start}N': {text}"))
}

/// Returns the directory of a server's archive. It is below the server's own, so that both are removed together.
pub fn directory(server: &Server) -> PathBuf {
    server.directory().join("archive")
}

/// Runs an archiver until [`directory`] has the server's revision; returns its largest memory in bytes.
pub fn catch_up_once(setup: &Setup, server: &Server) -> Result<f64, String> {
    let archiver = Archiver::start(setup, server, Storage::Directory)?;
    Ok(archiver.process.peak_memory())
}

/// Returns a command on a server's archive.
fn archive_command(
    setup: &Setup,
    server: &Server,
    bucket: Option<&Bucket>,
    verb: &str,
) -> Result<Command, String> {
    let mut command = quoinctl::command(setup, server)?;
    command.args(["archive", verb]);
    match bucket {
        Some(bucket) => bucket.add_to(&mut command, server.directory()),
        None => {
            command.arg(directory(server));
        }
    }
    Ok(command)
}

impl<'a> Archiver<'a> {
    /// Starts an archiver, and waits for its first snapshot.
    fn start(
        setup: &'a Setup,
        server: &'a Server,
        storage: Storage,
    ) -> Result<Archiver<'a>, String> {
        let bucket = (storage == Storage::Bucket)
            .then(|| Bucket::start(setup, server.directory()))
            .transpose()?;
        let mut command = archive_command(setup, server, bucket.as_ref(), "run")?;
        let process = Process::spawn(command.stdout(Stdio::null()))?;
        let archiver = Archiver {
            setup,
            server,
            process,
            bucket,
        };
        archiver.catch_up()?;
        Ok(archiver)
    }

    /// Returns the newest revision that can be restored.
    fn revision(&self) -> Result<u64, String> {
        let mut command = archive_command(self.setup, self.server, self.bucket.as_ref(), "status")?;
        let text = output(command.args(["-w", "json"]))?;
        let status: Value = serde_json::from_str(&text).unwrap_or_default();
        let revision = status["revision"].as_u64();
        revision.ok_or_else(|| format!("the archive's status has no revision: {text}"))
    }

    /// Waits until the archive has the server's current revision.
    fn catch_up(&self) -> Result<(), String> {
        let wanted = self.server.revision()?;
        let began = Instant::now();
        loop {
            let state = match self.revision() {
                Ok(revision) if revision >= wanted => return Ok(()),
                Ok(revision) => format!("the archive ends at {revision}"),
                Err(error) => error,
            };
            if self.process.has_ended() {
                return Err(format!("the archiver has ended: {state}"));
            }
            if began.elapsed() > CATCH_UP_LIMIT {
                return Err(format!("revision {wanted} was not archived: {state}"));
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Returns the largest age of an acknowledged write that the archive lacks, until the end. It is
    /// an upper bound, too large by at most about two pauses.
    fn largest_lag(&self, ended: &AtomicBool) -> Result<Duration, String> {
        let began = Instant::now();
        // Every write with a higher revision was acknowledged after that time.
        let mut reads: Vec<(Instant, u64)> = Vec::new();
        let mut complete_until = began;
        let mut largest = Duration::ZERO;
        while !ended.load(Ordering::Relaxed) {
            std::thread::sleep(PAUSE);
            reads.push((Instant::now(), self.server.revision()?));
            let archived = self.revision()?;
            // The previous status may have been true until just now.
            largest = largest.max(complete_until.elapsed());
            let covered = reads.iter().rfind(|(_, revision)| *revision <= archived);
            complete_until = covered.map_or(began, |(at, _)| *at);
        }
        Ok(largest)
    }
}
