//! Writes the audit log, on a thread of its own.
//!
//! The last position in the files says up to where they account for every change, by a record or by a
//! gap. After a start, the applier leaves out the changes up to there. If the store is ahead of that
//! position, the changes in between are never applied again, and become a gap.

use super::current::{self, CurrentFile};
use super::queue::{AuditQueue, Item};
use crate::config::AuditSettings;
use crate::logger;
use crate::runtime::machine::clock::unix_ms;
use quoin_data::audit_files::BackwardReader;
use quoin_data::rotation;
use quoin_data::start_error::StartError;
use quoin_state::audit::{ChangeRecorder, Event, JsonFields, LineFormatter, Position};
use quoin_state::limits;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The bytes of lines that are written at once.
const AUDIT_WRITE_BYTES: usize = 128 * limits::KIB;
/// How long written lines wait for a sync.
const AUDIT_SYNC_MS: u64 = 1_000;
/// The bytes that wait for a sync at most, so that no sync keeps the disk busy for long.
const AUDIT_SYNC_BYTES: u64 = 16 * limits::MIB as u64;

/// The position of a new audit log. The first entry of every cluster is empty.
const BEGINNING: Position = Position::end_of(1);

/// The pause before a write that has failed is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The state of a member at its start.
#[derive(Debug, Clone, Copy)]
pub struct MemberStart {
    pub cluster_id: u64,
    pub member_id: u64,
    /// The last entry that the store contains.
    pub applied_index: u64,
    /// The last entry of the log.
    pub last_index: u64,
}

/// Appends the queued records to the audit log, and syncs it.
pub struct AuditWriter {
    pub path: PathBuf,
    pub queue: Arc<AuditQueue>,
    file_bytes: u64,
    files_max: usize,
    file: CurrentFile,
    /// Why the file has to be opened again, if it has.
    reopening: Option<&'static str>,
    /// The fields that each event `open` repeats.
    about: JsonFields,
    /// Lines to write, and how many of their bytes the file has.
    text: String,
    text_written: usize,
    /// The positions of the last lines that were formatted, written and synced.
    formatted: Position,
    written: Position,
    synced: Position,
    unsynced_bytes: u64,
    synced_at: Instant,
    /// The entries whose lines a sync has failed to make durable, until a gap says so.
    not_durable: Option<(u64, u64)>,
}

fn formatter() -> LineFormatter {
    LineFormatter::new(|unix_ms| logger::format_time(UNIX_EPOCH + Duration::from_millis(unix_ms)))
}

/// Returns the last position in the files, and whether an incarnation has ended without its last
/// line.
fn read_end(path: &Path) -> io::Result<(Position, bool)> {
    let mut reader = BackwardReader::new(path, None)?;
    let mut has_crashed = None;
    while let Some(block) = reader.previous_block()? {
        for line in block.split_inclusive('\n').rev() {
            let has_crashed = *has_crashed.get_or_insert(!line.contains("\"event\":\"stop\""));
            if let Some(position) = Position::of_line(line) {
                return Ok((position, has_crashed));
            }
        }
    }
    Ok((BEGINNING, has_crashed.is_some()))
}

impl AuditWriter {
    /// Opens the audit log at `path`. Also returns the recorder for the applier.
    pub fn open(
        path: &Path,
        settings: &AuditSettings,
        start: MemberStart,
    ) -> Result<(AuditWriter, ChangeRecorder), StartError> {
        let failed = |error| {
            StartError::Audit(format!(
                "--audit-log: '{}' cannot be used: {error}",
                path.display()
            ))
        };
        let file = CurrentFile::open(path).map_err(failed)?;
        let (mut position, has_crashed) = read_end(path).map_err(failed)?;
        // A member applies only what its own log contains, so the files belong to other data. Its indexes
        // are about to be used again.
        if position.index > start.last_index.max(start.applied_index) {
            position = BEGINNING;
        }
        let mut about = JsonFields::default();
        about
            .number("format", 1)
            .id("cluster", start.cluster_id)
            .id("member", start.member_id);
        about.texts("prefixes", &settings.prefixes);
        let mut writer = AuditWriter {
            path: path.to_owned(),
            queue: Arc::new(AuditQueue::new(settings.buffer_bytes)),
            file_bytes: settings.file_bytes,
            files_max: settings.files,
            file,
            reopening: None,
            about,
            text: String::new(),
            text_written: 0,
            formatted: position,
            written: position,
            synced: position,
            unsynced_bytes: 0,
            synced_at: Instant::now(),
            not_durable: None,
        };
        writer.text = writer.opening("start");
        if has_crashed {
            writer.add_gap("crash", None, None);
        }
        if position < Position::end_of(start.applied_index) {
            let first = position.next_index();
            let last = start.applied_index;
            crate::log_warn!(
                "the audit log lacks the entries {first} to {last}, which the store already contains \
                 (quoin explain 'The audit log has a gap')"
            );
            writer.add_gap("unrecorded", Some((first, last)), None);
        }
        let recorder = ChangeRecorder::new(settings.prefixes.clone(), writer.formatted);
        Ok((writer, recorder))
    }

    /// Runs until the server stops.
    pub fn run(mut self) {
        let mut formatter = formatter();
        let mut flushed = 0;
        let piece_bytes = AUDIT_WRITE_BYTES.min((self.file_bytes / 4) as usize);
        self.write();
        loop {
            let work = self.queue.take();
            for item in work.items {
                match item {
                    Item::Lost(loss) => self.add_gap("overflow", loss.indexes, Some(loss.records)),
                    Item::Records(batch) => {
                        formatter.batch(&batch, unix_ms(), |line, position| {
                            self.add_line(line, position);
                            if self.text.len() >= piece_bytes {
                                self.write();
                            }
                        });
                        self.queue.metrics.records.fetch_add(batch.lines(), Relaxed);
                        self.queue.release(batch);
                    }
                }
            }
            if let Some(indexes) = self.not_durable.take() {
                self.add_gap("sync", Some(indexes), None);
            }
            let is_flush = std::mem::replace(&mut flushed, work.flush) != work.flush;
            let applied = Position::end_of(work.applied_index);
            let is_last = is_flush && work.is_last;
            // Entries without records must not look like a gap at the next start.
            if is_last || is_flush && applied > self.formatted {
                self.add_event(
                    Event::new(if is_last { "stop" } else { "progress" }),
                    applied,
                );
            }
            self.write();
            if is_flush || self.synced_at.elapsed() >= Duration::from_millis(AUDIT_SYNC_MS) {
                self.sync();
            }
            self.queue.finish(work.flush);
            if is_last {
                return;
            }
        }
    }

    #[inline]
    fn add_line(&mut self, line: &str, position: Option<Position>) {
        self.text.push_str(line);
        self.formatted = self.formatted.max(position.unwrap_or_default());
    }

    /// Adds an event after which the audit log accounts for the changes up to `position`, at least.
    fn add_event(&mut self, mut event: Event, position: Position) {
        event.position = Some(self.formatted.max(position));
        self.add_line(formatter().event(&event, unix_ms()), event.position);
    }

    fn add_gap(&mut self, reason: &str, indexes: Option<(u64, u64)>, records: Option<u64>) {
        let mut event = Event::new("gap");
        event.fields.text("reason", reason);
        if let Some(records) = records {
            event.fields.number("records", records);
        }
        if let Some((first, last)) = indexes {
            event
                .fields
                .number("from_index", first)
                .number("to_index", last);
        }
        self.queue.metrics.gaps.fetch_add(1, Relaxed);
        self.add_event(event, Position::end_of(indexes.map_or(0, |(_, last)| last)));
    }

    /// Returns the first line after the file has been opened.
    fn opening(&self, reason: &str) -> String {
        let mut event = Event::new("open");
        (event.fields, event.position) = (self.about.clone(), Some(self.written));
        event.fields.text("reason", reason);
        formatter().event(&event, unix_ms()).to_owned()
    }

    /// Writes the lines, however long that takes. So a disk that is full has the same effect as a slow one.
    fn write(&mut self) {
        if self.text.is_empty() {
            return;
        }
        while let Err(error) = self.try_write() {
            self.queue.fail();
            if self.queue.metrics.is_failing.swap(1, Relaxed) == 0 {
                crate::log_error!(
                    "the audit log '{}' cannot be written: {error}; its records wait in memory while they \
                     fit (quoin explain 'The audit log has a gap')",
                    self.path.display()
                );
            }
            std::thread::sleep(RETRY_PAUSE);
        }
        if self.queue.metrics.is_failing.swap(0, Relaxed) == 1 {
            crate::log_info!("the audit log is writable again");
        }
        self.unsynced_bytes += self.text.len() as u64;
        (self.written, self.text_written) = (self.formatted, 0);
        self.text.clear();
        if self.unsynced_bytes >= AUDIT_SYNC_BYTES {
            self.sync();
        }
    }

    fn try_write(&mut self) -> io::Result<()> {
        let is_full = rotation::is_due(self.file.bytes, self.text.len(), self.file_bytes);
        if self.reopening.is_none() && !self.file.is_at(&self.path) {
            crate::log_warn!(
                "another process has moved, removed or truncated the audit log, so a new file begins"
            );
            self.sync();
            self.reopening = Some("replaced");
        } else if self.reopening.is_none() && is_full && self.text_written == 0 {
            // Otherwise a power cut could take the end of this file, and leave the next one.
            self.sync();
            current::rotate(&self.path, self.files_max)?;
            self.reopening = Some("rotation");
        }
        if let Some(reason) = self.reopening {
            self.file.reopen(&self.path)?;
            self.text.insert_str(0, &self.opening(reason));
            (self.reopening, self.text_written) = (None, 0);
        }
        while self.text_written < self.text.len() {
            self.text_written += self
                .file
                .append(&self.text.as_bytes()[self.text_written..])?;
        }
        Ok(())
    }

    fn sync(&mut self) {
        self.synced_at = Instant::now();
        if std::mem::take(&mut self.unsynced_bytes) == 0 {
            return;
        }
        // The kernel may have dropped the lines, so a later sync that succeeds proves nothing.
        if let Err(error) = self.file.sync() {
            crate::log_error!(
                "the audit log '{}' cannot be synced: {error} (quoin explain 'The audit log has a gap')",
                self.path.display()
            );
            let first = self
                .not_durable
                .map_or(self.synced.index, |(first, _)| first);
            self.not_durable = Some((first, self.written.index));
        }
        self.synced = self.written;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entries_of_a_failed_sync_become_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let settings = AuditSettings {
            file_bytes: 1 << 20,
            files: 2,
            ..AuditSettings::default()
        };
        let start = MemberStart {
            cluster_id: 1,
            member_id: 2,
            applied_index: 0,
            last_index: 1,
        };
        let (mut writer, _) = AuditWriter::open(&path, &settings, start).unwrap();
        for index in [5, 9] {
            writer.add_event(Event::new("progress"), Position::end_of(index));
            writer.write();
            writer.sync();
            writer.file.break_disk();
        }
        let queue = Arc::clone(&writer.queue);
        let thread = std::thread::spawn(move || writer.run());
        queue.close();
        thread.join().unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(
            text.contains(r#""reason":"sync","from_index":5,"to_index":9,"#),
            "{text}"
        );
    }
}
