//! Deletes the files that `--keep` does not need.

use super::shared::{Flag, RunArgs, say};
use crate::archive::catalog::Catalog;
use crate::archive::chain::{Chain, FIRST, SEGMENT, SNAPSHOT};
use crate::archive::moment;
use crate::archive::segment::file_error;
use crate::archive::time::Time;
use crate::data::part_file::sync_name;
use crate::error::CommandError;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

/// The longest time between two looks at the archive.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Deletes old files from time to time, until the flag is set.
pub fn run(arguments: &RunArgs, end: &Flag) {
    let Some(keep) = arguments.keep else { return };
    loop {
        if let Err(error) = expire(&arguments.dir, keep) {
            say(format_args!("old files were not deleted: {error}"));
        }
        if end.wait(PAUSE_MAX.min(keep / 8).max(arguments.interval)) {
            return;
        }
    }
}

/// Deletes all that precedes the newest snapshot which is older than `keep`, and can be restored.
fn expire(dir: &Path, keep: Duration) -> Result<(), CommandError> {
    let catalog = Catalog::read(dir)?;
    let bases = catalog
        .spans
        .iter()
        .flat_map(|span| span.bases.iter().map(move |base| (span, *base)));
    // If a clock was wrong, a snapshot may seem older than one before it, which is still needed. One
    // from the future says nothing about that.
    let old = bases
        .filter(|(_, base)| base.time <= Time::now())
        .take_while(|(_, base)| Time::now().since(base.time) >= keep);
    let Some((span, base)) = old.last() else {
        return Ok(());
    };
    let mut older = Chain::all(dir)?;
    older.retain(|chain| *chain < span.chain);
    let files = span.chain.list()?;
    let is_first = files.firsts.last().copied().unwrap_or(1) >= base.number;
    if older.is_empty() && is_first && files.segments.first() >= Some(&base.number) {
        return Ok(());
    }
    moment::verify(span, base)?;
    older.iter().try_for_each(|chain| delete(chain, None))?;
    delete(&span.chain, Some(base.number))?;
    say(format_args!("deleted the files from before {}", base.time));
    Ok(())
}

/// Deletes the files of a chain below a number, or the whole chain. The intent is durable first, so that
/// no file seems lost after a crash.
pub fn delete(chain: &Chain, below: Option<u64>) -> Result<(), CommandError> {
    let files = chain.list()?;
    let last = files.segments.last().max(files.snapshots.last());
    let first = below.unwrap_or(last.map_or(1, |last| last + 1));
    let marker = chain.path(first, FIRST);
    let created = File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(&marker);
    match created.and_then(|_| sync_name(&marker)) {
        // To delete is what helps then, and the next look creates the file.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded
            ) => {}
        marked => marked.map_err(|error| file_error(&marker, error))?,
    }
    for (numbers, extension) in [
        (&files.snapshots, SNAPSHOT),
        (&files.segments, SEGMENT),
        (&files.firsts, FIRST),
    ] {
        let mut old = numbers
            .iter()
            .filter(|number| **number < first || below.is_none());
        old.try_for_each(|number| remove(&chain.path(*number, extension)))?;
    }
    if below.is_none() {
        files
            .parts
            .iter()
            .chain([&marker])
            .try_for_each(|path| remove(path))?;
        // The folder stays if another program has put files there.
        let _ = fs::remove_dir(&chain.dir);
    }
    Ok(())
}

/// Deletes a file, if it exists.
pub fn remove(path: &Path) -> Result<(), CommandError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(file_error(path, error)),
        _ => Ok(()),
    }
}
