//! Does regularly what `archive check` does, and marks the damaged files. If the newest state needs one of
//! them, a new snapshot follows. If the server has another hash, its state is saved as another history.

use super::shared::{Archiver, Shared, say};
use super::tasks::Task;
use crate::archive::catalog::{CHECKED, Catalog, last_check};
use crate::archive::check::find_damage;
use crate::archive::listing::Marker;
use crate::archive::place::Place;
use crate::archive::problems::{FileError, Problems};
use crate::archive::proof::{self, Proof};
use crate::archive::replay::Replay;
use crate::archive::span::{Reach, Span};
use crate::archive::time::Time;
use crate::archive::ways::{self, Stop, Way};
use crate::error::{CommandError, refusal};
use quoin_transport::sync::lock;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The pause after a check that has failed. A new archiver waits that long, too, and catches up first.
const PAUSE: Duration = Duration::from_secs(300);
/// So often in each interval, the time of the last check is read. While a file is unreadable, a check
/// follows each time.
const LOOKS_PER_INTERVAL: u32 = 12;
/// How long the server may take for its hash.
const HASH_PATIENCE: Duration = Duration::from_secs(3600);

/// Checks until the session ends.
pub fn run(shared: &Shared<'_>) {
    let (archiver, dir) = (shared.archiver, shared.dir());
    let interval = archiver.arguments.check_interval;
    let mut pause = PAUSE
        .min(interval)
        .saturating_sub(archiver.started.elapsed());
    while !shared.ended.wait(pause) {
        let began = Instant::now();
        let left = check_if_due(shared, &dir);
        pause = match left {
            Ok(left) => left.min(interval / LOOKS_PER_INTERVAL),
            // A check that fails late must not take all the time.
            Err(_) => (PAUSE + began.elapsed() * 10).min(interval),
        };
        if !shared.ended.is_set() {
            archiver.record(Task::Checking, left.map(drop));
        }
    }
}

/// Returns the time until the next check is due.
fn check_if_due(shared: &Shared<'_>, dir: &Place) -> Result<Duration, CommandError> {
    let mut interval = shared.archiver.arguments.check_interval;
    if shared.archiver.tasks.is_reported(Task::Reading) {
        interval /= LOOKS_PER_INTERVAL;
    }
    let names = dir.names()?;
    match interval.checked_sub(Time::now().distance(last_check(&names))) {
        Some(left) => Ok(left),
        None => check(shared, dir, names).map(|()| interval),
    }
}

fn check(shared: &Shared<'_>, dir: &Place, mut names: Vec<String>) -> Result<(), CommandError> {
    let found = find_damage(dir)?;
    let catalog = Catalog::without(dir, &found, Reach::Whole)?;
    for (file, text) in catalog.problems.damaged() {
        if found.0.contains_key(file) {
            shared.archiver.mark_damage(file, text)?;
        }
    }
    record_unreadable(shared, &catalog.problems)?;

    let damaged = catalog.problems.damage_texts().len();
    let mut result = format!("{damaged} files are damaged or missing");
    let difference = match catalog.histories.chosen(Some(&shared.chain.name)) {
        Ok(history) => check_ways(shared.archiver, &due_ways(ways::stops(history))),
        // The chain has no snapshot yet.
        Err(_) => Ok(None),
    };
    let mut spans = catalog.spans();
    let comparison = match spans.rfind(|span| span.chain.name == shared.chain.name) {
        Some(span) => compare(shared, span)?,
        None => None,
    };
    // A snapshot that differs has the server's hash, which then is no good news.
    if let Some(finding) = difference?.or(comparison) {
        result += &format!("; {finding}");
    }
    dir.join(&format!("{CHECKED}{}", Time::now().0)).mark()?;
    say(format_args!("checked the archive: {result}"));
    names.retain(|name| last_check(std::slice::from_ref(name)).0 != 0);
    let removed = dir.remove(&names);
    (shared.archiver).attempt("the times of earlier checks were not deleted", removed);
    Ok(())
}

/// Reports the files that cannot be read, and asks for a snapshot if the newest state needs one.
fn record_unreadable(shared: &Shared<'_>, problems: &Problems) -> Result<(), CommandError> {
    let first = problems.unreadable_texts().first().map(refusal);
    let is_sound = first.is_none();
    (shared.archiver).record(Task::Reading, first.map_or(Ok(()), Err));
    if is_sound {
        return Ok(());
    }
    let files = shared.chain.reopen(&shared.dir()).list()?;
    let newest = files.snapshots.keys().next_back().copied().unwrap_or(0);
    let mut unreadable = problems.unreadable();
    if unreadable.any(|file| file.chain == shared.chain.name && file.number >= newest) {
        shared.needs_snapshot.store(true, Ordering::Relaxed);
        shared.archiver.activity.record_news();
    }
    Ok(())
}

/// Returns the ways between these snapshots that have no result yet.
pub fn due_ways<'h>(stops: impl Iterator<Item = Stop<'h>>) -> Vec<Way<'h>> {
    let mut ways = ways::unchecked(stops);
    ways.retain(|way| !way.was_disputed());
    ways
}

/// Checks ways, and marks each with its result. Returns a sentence if one has a difference.
pub fn check_ways(
    archiver: &Archiver<'_>,
    ways: &[Way<'_>],
) -> Result<Option<String>, CommandError> {
    let mut result = None;
    for way in ways {
        let chain = &way.to.span.chain;
        match way.find_difference() {
            Ok(None) => {
                let marked = way.agreement().map_or(Ok(()), |it| chain.mark(it));
                archiver.attempt("a check was not recorded", marked);
            }
            Ok(Some(difference)) => {
                chain.mark(way.dispute())?;
                result = Some(format!("{difference}; both states are kept"));
            }
            Err(error) => {
                // Once a damaged file is marked, the ways lead around it.
                if let Some(damage) = way.read_files().err().filter(FileError::is_damage) {
                    archiver.mark_damage(&damage.0, &damage.1.to_string())?;
                }
                return result.map(Some).ok_or(error);
            }
        }
    }
    Ok(result)
}

/// Compares the newest state with the server; returns a sentence, unless the server has compacted too much.
fn compare(shared: &Shared<'_>, span: &Span) -> Result<Option<String>, CommandError> {
    let replay = Replay::to_end(span, span.newest_base());
    let proof = proof::compare(&shared.server, &replay, HASH_PATIENCE)?;
    Ok(match proof {
        Proof::Same(_) => Some(format!(
            "the server has the same hash at revision {}",
            replay.revision
        )),
        Proof::Compacted => None,
        Proof::Different(how) => {
            span.chain.mark(Marker::Disputed(span.end.number))?;
            // No snapshot has the server's state yet.
            let endpoint = shared.server.remote.endpoint.clone();
            *lock(&shared.archiver.dissenter) = Some(endpoint);
            shared.outdated.set();
            Some(format!("{how}; both states are kept"))
        }
    })
}
