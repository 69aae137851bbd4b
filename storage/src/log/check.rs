//! Checks or reads a log as recovery does, without changing anything.

use super::api::{Eviction, LogError, LogOptions, RecoveryReport};
use super::live_files::find_newest;
use super::recover::{Outcome, Repair, recover, recover_files};
use super::segments::candidates;
use super::writer::Recovered;
use crate::disk::Disk;

/// Checks a log in the same way as [`super::LogWriter::open`]. Returns the report, or the reason
/// why the log would be refused.
pub fn check(disk: &dyn Disk, options: &LogOptions) -> Result<RecoveryReport, LogError> {
    // The check applies no entries, so it does not keep any in memory.
    let options = LogOptions {
        applied_index: u64::MAX,
        ..options.clone()
    };
    match recover(disk, &options, Repair::No, None)? {
        Outcome::Fresh(_) => Ok(RecoveryReport {
            fresh: true,
            ..RecoveryReport::default()
        }),
        Outcome::Recovered(recovery) => Ok(recovery.report),
    }
}

/// Reads only the headers of the segments, and refuses those of another log or an unknown version.
pub fn check_headers(disk: &dyn Disk, log_id: u64) -> Result<(), LogError> {
    find_newest(&candidates(disk, false)?, log_id).map(drop)
}

/// Returns what [`super::LogWriter::open`] would; `None` if there is no log. This takes no locks, so a
/// writer may have the log open, provided that it does not write.
pub fn read(disk: &dyn Disk, options: &LogOptions) -> Result<Option<Recovered>, LogError> {
    read_with(disk, options, None)
}

/// Like [`read`], but returns what [`super::LogWriter::open_with`] would.
pub fn read_with(
    disk: &dyn Disk,
    options: &LogOptions,
    eviction: Option<Eviction<'_>>,
) -> Result<Option<Recovered>, LogError> {
    let outcome = recover_files(candidates(disk, false)?, options, Repair::No, eviction)?;
    let Outcome::Recovered(recovery) = outcome else {
        return Ok(None);
    };
    Ok(Some(Recovered {
        hard_state: recovery.replay.hard_state,
        terms: recovery.replay.terms,
        last_index: recovery.replay.last.index,
        entries: recovery.replay.entries.into(),
        report: recovery.report,
    }))
}
