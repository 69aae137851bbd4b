//! Opens a log: recovers the one in a directory, or creates one.

use super::{LogEnd, LogWriter, activate, salt};
use crate::disk::Disk;
use crate::log::api::{
    Entry, EntryId, Eviction, HardState, LogError, LogOptions, RecoveryReport, SegmentNumber,
};
use crate::log::batch::Batch;
use crate::log::format::{SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, SegmentHeader, is_segment_size};
use crate::log::recover::{Outcome, Recovery, Repair, recover};
use crate::log::replay::Replay;
use crate::log::segments::{SegmentFile, SpareJob, slot_of};
use crate::log::terms::Terms;
use std::collections::VecDeque;
use std::sync::Arc;

/// The contents of a log when it was opened.
#[derive(Debug)]
pub struct Recovered {
    /// The newest hard state.
    pub hard_state: HardState,
    /// The terms of all entries. Their base is the last truncated entry.
    pub terms: Terms,
    /// The index of the last entry.
    pub last_index: u64,
    /// The entries up to the last one, without a gap, but none up to
    /// [`LogOptions::applied_index`], and none that an [`Eviction`] has left on disk.
    pub entries: Vec<Entry>,
    /// The problems that recovery found and repaired.
    pub report: RecoveryReport,
}

impl LogWriter {
    /// Recovers the log in a directory, or creates one.
    ///
    /// A damaged log is refused and left as it is. A batch that was torn by a crash, and therefore
    /// never acknowledged, is erased before this returns.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: LogOptions,
    ) -> Result<(LogWriter, Recovered), LogError> {
        LogWriter::open_with(disk, options, None)
    }

    /// Like [`LogWriter::open`]. With an `eviction`, the memory does not depend on the length of the log.
    pub fn open_with(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        eviction: Option<Eviction<'_>>,
    ) -> Result<(LogWriter, Recovered), LogError> {
        assert!(
            is_segment_size(options.segment_bytes),
            "segments have {SEGMENT_BYTES_MIN} to {SEGMENT_BYTES_MAX} bytes in whole blocks"
        );
        // An earlier process may have crashed after renaming a segment and before making the new
        // name durable.
        disk.sync_dir()?;
        let recovery = match recover(&*disk, &options, Repair::Yes, eviction)? {
            Outcome::Fresh(free) => create(&disk, &options, free)?,
            Outcome::Recovered(recovery) => *recovery,
        };
        let (mut writer, recovered) = Self::resume(disk, options, recovery)?;
        writer.remove_surplus_segments()?;
        // Confirms what was recovered, so that later corruption of it is not mistaken for a torn
        // write.
        writer.confirm_last_write()?;
        if let Some(job) = writer.spare() {
            match job.run() {
                // On a full disk an existing log continues with the segments that it has. A new log
                // needs two: with only one, nothing could be truncated to make space for the next.
                Err(LogError::NoSpace) if !recovered.report.fresh => writer.spare_pending = false,
                made => writer.add_spare(made)?,
            }
        }
        Ok((writer, recovered))
    }

    fn resume(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        recovery: Recovery,
    ) -> Result<(LogWriter, Recovered), LogError> {
        let replay = recovery.replay;
        let log_end = LogEnd {
            hard_state: replay.hard_state,
            last: replay.last,
        };
        let next_slot = next_slot(&*disk)?;
        let writer = LogWriter {
            disk,
            options,
            active: recovery.active,
            sealed: recovery.sealed,
            unconfirmed: recovery.unconfirmed,
            free: recovery.free,
            spare_pending: false,
            next_slot,
            durable: log_end,
            staged: log_end,
            terms: replay.terms.clone(),
            batch: Batch::new(),
            batch_max_index: 0,
            failed: false,
        };
        let recovered = Recovered {
            hard_state: replay.hard_state,
            terms: replay.terms,
            last_index: replay.last.index,
            entries: replay.entries.into(),
            report: recovery.report,
        };
        Ok((writer, recovered))
    }
}

/// Creates an empty log with one segment; `free` are files that it may reuse.
fn create(
    disk: &Arc<dyn Disk>,
    options: &LogOptions,
    mut free: Vec<SegmentFile>,
) -> Result<Recovery, LogError> {
    free.retain(|file| file.bytes == options.segment_bytes);
    let file = match free.pop() {
        Some(file) => file,
        None => {
            let slot = next_slot(&**disk)?;
            SpareJob::new(disk, options, slot).run()?.file
        }
    };
    let header = SegmentHeader {
        log_id: options.log_id,
        bytes: file.bytes,
        sequence: SegmentNumber(1),
        oldest: SegmentNumber(1),
        salt: salt(options.seed, SegmentNumber(1)),
        slot: file.slot,
        previous_end: 0,
        last: EntryId::default(),
        hard_state: HardState::default(),
        truncation: EntryId::default(),
    };
    let report = RecoveryReport {
        fresh: true,
        ..RecoveryReport::default()
    };
    Ok(Recovery {
        replay: Replay::new(&header, 0),
        active: activate(file, header)?,
        sealed: VecDeque::new(),
        unconfirmed: false,
        free,
        report,
    })
}

/// Returns a number above those in the names of all segment files.
fn next_slot(disk: &dyn Disk) -> Result<u32, LogError> {
    let names = disk.list()?;
    let slots = names.iter().filter_map(|name| slot_of(name));
    Ok(slots.max().unwrap_or(0) + 1)
}
