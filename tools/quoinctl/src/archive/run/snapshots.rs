//! Adds snapshots to a chain, so that a restore has little to replay, and old files can be deleted.

use super::restores;
use super::shared::{POLL, Shared, log_line};
use super::tasks::Task;
use crate::archive::chain::Chain;
use crate::archive::listing::SNAPSHOT;
use crate::archive::problems::Problems;
use crate::archive::segment::file_error;
use crate::archive::span::{Base, ChainState, Markers, Reach};
use crate::archive::storage::{Draft, Location};
use crate::archive::time::Time;
use crate::compression_flags::FileCompression;
use crate::data::backup_file::{read_changes, read_revisions};
use crate::data::backup_writer::BackupWriter;
use crate::error::CommandError;
use crate::output::format_bytes;
use crate::remote::Connection;
use quoin_etcd::{Method, maintenance, pb};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Segments cause a snapshot when they outweigh the last one, and this many bytes. All sizes are those
/// before compression, on which the time of a replay depends.
const SEGMENT_BYTES_MIN: u64 = 64 << 20;
/// The longest time between two snapshots.
const AGE_MAX: Duration = Duration::from_secs(24 * 3600);
/// The time limit for the next piece of a snapshot, which may have to wait for a purge.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// A snapshot is synced in parts of this size, because one long sync would delay those of the segments.
const SYNC_BYTES: usize = 32 << 20;
/// All files of the newest state are listed again after this many intervals, to notice a loss.
const ROUTINE_INTERVALS: u32 = 1800;
/// The longest pause between two scans while changes arrive, in intervals. A single scan may take
/// minutes, if it has to read the segments.
const PAUSE_INTERVALS_MAX: u32 = 60;

/// Takes snapshots until the session ends. The changes are archived even if this fails.
pub fn run(shared: &Shared<'_>) {
    let archiver = shared.archiver;
    let interval = archiver.arguments.interval;
    let routine = interval.saturating_mul(ROUTINE_INTERVALS);
    let mut saved: Option<Instant> = None;
    let mut backlog = Backlog::default();
    let mut relisted = Instant::now();
    // The last archiver may have ended between its snapshot and its decision.
    if shared.recorder().end.snapshot > 0 {
        restores::consider(shared);
    }
    loop {
        let began = Instant::now();
        let events = archiver.activity.events();
        if relisted.elapsed() >= routine {
            shared.chain.invalidate_from(shared.recorder().end.snapshot);
            relisted = began;
        }
        let due = next_due(shared, &mut backlog);
        // A scan takes longer the more files there are.
        let mut pause =
            (began.elapsed() * 50).clamp(interval, interval.saturating_mul(PAUSE_INTERVALS_MAX));
        let left = due.and_then(|due| match due {
            Due::After(left) => Ok(left.min(routine)),
            // Where no new file can be read either, snapshots must not follow each other all the time.
            Due::Unreadable if saved.is_some_and(|at| at.elapsed() < routine) => Ok(routine),
            Due::Unreadable | Due::Now => {
                take(shared)?;
                saved = Some(Instant::now());
                Ok(Duration::ZERO)
            }
        });
        if shared.ended.is_set() {
            return;
        }
        let next = began + *left.as_ref().unwrap_or(&Duration::ZERO);
        if left.is_err() {
            pause = (pause + began.elapsed()) * 5;
        }
        archiver.record(Task::Snapshots, left.map(drop));
        if shared.ends_with_snapshot {
            return shared.outdated.set();
        }
        let has_reason = || archiver.activity.events() != events || Instant::now() >= next;
        if shared.ended.wait(pause) || wait(shared, || has_reason().then_some(())).is_none() {
            return;
        }
    }
}

/// When the next snapshot is needed.
enum Due {
    Now,
    /// Now, unless the files can be read again soon.
    Unreadable,
    /// After this time, unless the segments grow.
    After(Duration),
}

/// The uncompressed size of the segments since a snapshot. No list shows it, so the segments that exist are
/// read once, and the recorder counts the later ones.
#[derive(Default)]
struct Backlog {
    /// The number of the snapshot; 0 until the segments are read.
    snapshot: u64,
    read_bytes: u64,
    /// The recorder's durable bytes at the last segment that was read.
    recorded_before: u64,
}

impl Backlog {
    /// Returns whether the segments since `base` call for a new snapshot.
    fn outweighs(
        &mut self,
        base: Base,
        chain: &Chain,
        shared: &Shared<'_>,
    ) -> Result<bool, CommandError> {
        let limit = base.bytes.max(SEGMENT_BYTES_MIN);
        let recorder = shared.recorder();
        let segments = base.number..=recorder.durable.number;
        let recorded = recorder.durable_bytes;
        drop(recorder);
        if self.snapshot != base.number {
            *self = Backlog {
                snapshot: base.number,
                read_bytes: chain.uncompressed_bytes(segments, limit)?,
                recorded_before: recorded,
            };
        }
        Ok(self.read_bytes + (recorded - self.recorded_before) > limit)
    }
}

fn next_due(shared: &Shared<'_>, backlog: &mut Backlog) -> Result<Due, CommandError> {
    let chain = shared.chain.reopen(&shared.dir());
    let durable = shared.recorder().durable.number;
    let mut problems = Problems::default();
    let mut newest_base = || {
        problems = Problems::default();
        let state = ChainState::read(
            chain.clone(),
            &mut problems,
            Markers::Trusted,
            Reach::Newest,
        );
        let span = state?.spans.pop().filter(|span| span.end.number >= durable);
        Ok::<_, CommandError>(span.map(|span| span.newest_base()))
    };
    // A list may miss files that are being merged.
    let base = match newest_base()? {
        None => newest_base()?,
        found => found,
    };
    let is_needed = |number: u64| base.is_none_or(|base| number >= base.number);
    if problems.unreadable().any(|file| is_needed(file.number)) {
        return Ok(Due::Unreadable);
    }
    let Some(base) = base.filter(|_| !shared.needs_snapshot.load(Ordering::Relaxed)) else {
        return Ok(Due::Now);
    };
    let keep = shared.archiver.arguments.keep;
    let age_max = keep.map_or(AGE_MAX, |keep| AGE_MAX.min(keep / 2));
    let Some(left) = age_max.checked_sub(Time::now().distance(base.time)) else {
        return Ok(Due::Now);
    };
    Ok(match backlog.outweighs(base, &chain, shared) {
        Ok(false) => Due::After(left),
        Ok(true) | Err(CommandError::Damaged(_)) => Due::Now,
        Err(CommandError::Unreadable(_) | CommandError::Failed(_)) => Due::Unreadable,
        Err(error) => return Err(error),
    })
}

/// Waits until `poll` has a result; `None` if the session ends first.
fn wait<T>(shared: &Shared<'_>, poll: impl Fn() -> Option<T>) -> Option<T> {
    loop {
        let result = poll();
        if result.is_some() || shared.ended.wait(POLL) {
            return result;
        }
    }
}

fn take(shared: &Shared<'_>) -> Result<(), CommandError> {
    let Some(number) = wait(shared, || shared.recorder().begin_base()) else {
        return Ok(());
    };
    let path = shared.chain.reopen(&shared.dir()).path(number, SNAPSHOT);
    shared.is_downloading.store(true, Ordering::Relaxed);
    let part = download(&shared.server, &path, shared.archiver.arguments.compression);
    shared.is_downloading.store(false, Ordering::Relaxed);
    let part = part?;
    read_changes(part.path(), &mut |_| Ok(()))?;
    let revision = *read_revisions(part.path())?.end();
    // A snapshot gets its name only when it can be restored.
    let durable = || {
        Some(shared.recorder().durable).filter(|end| end.number >= number && end.marked >= revision)
    };
    if wait(shared, durable).is_some() {
        part.complete()?;
        shared.needs_snapshot.store(false, Ordering::Relaxed);
        shared.recorder().add_snapshot(number);
        log_line(format_args!("saved a snapshot of revision {revision}"));
        restores::consider(shared);
    }
    Ok(())
}

/// Passes on the pieces of a snapshot, each with the most bytes that follow it, while `receive` returns true.
pub fn each_piece(
    server: &Connection,
    request: &[u8],
    mut receive: impl FnMut(&[u8], u64) -> Result<bool, CommandError>,
) -> Result<(), CommandError> {
    server.stream(Method::Snapshot, request, None, TIMEOUT, |response| {
        let [left] = pb::numbers_of(response, [2])?;
        let [piece] = pb::bytes_of(response, [3])?;
        receive(piece, left as u64)
    })
}

/// Estimates how long the rest of a snapshot is. The server counts the rest with its values as they were put,
/// even if it sends them compressed.
#[derive(Default)]
struct Forecast {
    received: u64,
    /// The length of the whole snapshot, as the server has counted it in the first piece.
    counted: Option<u64>,
}

impl Forecast {
    /// Returns about how many bytes follow a piece, after which the server counts `left`.
    fn bytes_after(&mut self, piece: &[u8], left: u64) -> u64 {
        self.received += piece.len() as u64;
        let counted = *self
            .counted
            .get_or_insert(left.saturating_add(self.received));
        let progress = counted.saturating_sub(left).max(1);
        (left as f64 * (self.received as f64 / progress as f64)) as u64
    }
}

/// Receives a snapshot into the file that is to appear at a location.
pub fn download(
    server: &Connection,
    location: &Location,
    compression: FileCompression,
) -> Result<Draft, CommandError> {
    let path = &location.draft_dir();
    let unwritable = |error| file_error(path, error);
    let mut part = location.draft().map_err(unwritable)?;
    let disk = rustix::fs::fstatvfs(part.file())
        .ok()
        .filter(|disk| disk.f_blocks > 0);
    let free = disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    let mut unsynced = 0;
    let mut forecast = Forecast::default();
    let mut backup = BackupWriter::new(compression.is_on());
    let request = if compression.keeps_stored_values() {
        maintenance::encode_snapshot_unpadded()
    } else {
        Vec::new()
    };
    each_piece(server, &request, |piece, left| {
        let left = backup.space_for(forecast.bytes_after(piece, left));
        // The rest of the disk is of more use to the segments.
        if free.is_some_and(|free| free < left) {
            return Err(file_error(
                path,
                format_args!(
                    "the disk has no space for {}; free some, or lower --keep",
                    format_bytes(left)
                ),
            ));
        }
        backup.write(piece, part.file()).map_err(unwritable)?;
        unsynced += piece.len();
        if unsynced >= SYNC_BYTES {
            unsynced = 0;
            part.file().sync_data().map_err(unwritable)?;
        }
        Ok(true)
    })?;
    backup.finish(part.file()).map_err(unwritable)?;
    Ok(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_of_a_snapshot_shrinks_as_its_received_part_has() {
        for (second_left, expected) in [(800, 800), (200, 50)] {
            let mut forecast = Forecast::default();
            assert_eq!(forecast.bytes_after(&[0; 100], 900), 900);
            assert_eq!(forecast.bytes_after(&[0; 100], second_left), expected);
        }
    }
}
