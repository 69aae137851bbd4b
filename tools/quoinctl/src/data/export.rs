//! Writes a backup in etcd's format.

use super::backup_file::{self, BUFFER_BYTES, Backup, snapshot_error};
use super::part_file::PartFile;
use super::read_ahead::ReadAhead;
use crate::error::{CommandError, failed};
use aws_lc_rs::digest;
use quoin_data::etcd_file::layout::is_bolt;
use quoin_data::etcd_file::write::{EtcdWriter, HEAD_BYTES};
use quoin_storage::mvcc::Event;
use quoin_storage::snapshot::{BackupConverter, FORMAT_UNPADDED, SnapshotReader, SnapshotRecord};
use std::collections::HashSet;
use std::fs::File;
use std::hash::BuildHasher;
use std::io::{self, BufReader, PipeReader, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;

/// Enough bytes to recognize a file of etcd.
const MAGIC_BYTES: u64 = 64;

/// Writes a backup to `path` in etcd's format.
pub fn export_backup(backup: &Path, path: &Path) -> Result<(), CommandError> {
    let input = backup_file::open(backup)?;
    let unwritable = |error| unwritable(path, error);
    let mut part = PartFile::create(path).map_err(unwritable)?;
    match input {
        Backup::Own(input) => {
            let (mut reader, check_sum) = backup_file::read_as_put(input.reader(backup)?)?;
            convert(&mut reader, part.file(), path)?;
            check_sum()?;
        }
        Backup::Etcd(snapshot) => {
            let has_sum = snapshot.check_sum()?;
            io::copy(&mut snapshot.checked_pages()?, part.file()).map_err(unwritable)?;
            // Without the sum, a restore still recognizes a copy of a database, which may lack writes.
            if has_sum {
                append_sum(part.file()).map_err(unwritable)?;
            }
        }
    }
    part.complete().map_err(unwritable)
}

/// Writes the snapshot that a server sends to `file` in etcd's format. Errors name `path`. The caller
/// must verify the server's checksums.
pub fn export_stream(input: PipeReader, file: &mut File, path: &Path) -> Result<(), CommandError> {
    let (is_etcd, mut input) = peek(input)?;
    if is_etcd {
        let copied = io::copy(&mut input, file);
        return copied.map(drop).map_err(|error| unwritable(path, error));
    }
    let mut reader = SnapshotReader::open(input).map_err(snapshot_error)?;
    if reader.header().format == FORMAT_UNPADDED {
        let (as_put, _) = ReadAhead::spawn(BackupConverter::new(reader)).map_err(failed)?;
        let mut reader = SnapshotReader::open(as_put).map_err(snapshot_error)?;
        return convert(&mut reader, file, path);
    }
    convert(&mut reader, file, path)?;
    // The server's SHA-256 follows.
    let skipped = io::copy(&mut reader.into_inner(), &mut io::sink());
    skipped.map(drop).map_err(failed)
}

fn unwritable(path: &Path, error: io::Error) -> CommandError {
    failed(format_args!("{}: {error}", path.display()))
}

/// Returns whether the input is in etcd's format, and the whole input.
fn peek(mut input: PipeReader) -> Result<(bool, impl Read), CommandError> {
    let mut head = Vec::new();
    let read = input.by_ref().take(MAGIC_BYTES).read_to_end(&mut head);
    read.map_err(|error| failed(format_args!("the snapshot could not be read: {error}")))?;
    let is_etcd = is_bolt(&head);
    let whole = io::Cursor::new(head).chain(input);
    Ok((is_etcd, BufReader::with_capacity(BUFFER_BYTES, whole)))
}

/// Reads the input once, so that it may be a pipe. The caller verifies the SHA-256 that follows.
fn convert(
    reader: &mut SnapshotReader<impl Read>,
    file: &mut File,
    path: &Path,
) -> Result<(), CommandError> {
    let unwritable = |error| unwritable(path, error);
    let mut writer = EtcdWriter::new(reader.header())
        .map_err(|_| snapshot_error(reader.damaged("the summary of users and roles is invalid")))?;
    let mut pages = vec![0; HEAD_BYTES];
    let mut purge_check = PurgeCheck::new(reader.header().compacted);
    while let Some(record) = reader.next_record().map_err(snapshot_error)? {
        if let SnapshotRecord::Event(event) = &record {
            purge_check.add(event);
        }
        if let Err(what) = writer.add(&record, &mut pages) {
            return Err(snapshot_error(reader.damaged(what)));
        }
        if pages.len() >= BUFFER_BYTES {
            file.write_all(&pages).map_err(unwritable)?;
            pages.clear();
        }
    }
    let mut head = Vec::new();
    writer
        .finish(purge_check.is_purged, &mut pages)
        .encode(&mut head);
    file.write_all(&pages).map_err(unwritable)?;
    file.write_all_at(&head, 0).map_err(unwritable)?;
    append_sum(file).map_err(unwritable)
}

/// Finds out whether a backup is free of the events that its compaction removes, which its header does not say.
struct PurgeCheck {
    compacted: i64,
    /// The hashes of the keys that have an event up to that revision. After a collision, etcd only repeats the purge.
    keys: HashSet<u64>,
    is_purged: bool,
}

impl PurgeCheck {
    fn new(compacted: i64) -> PurgeCheck {
        PurgeCheck {
            compacted,
            keys: HashSet::new(),
            is_purged: true,
        }
    }

    /// A compaction keeps the last event of each key, unless that is a deletion before its revision.
    fn add(&mut self, event: &Event<'_>) {
        let revision = event.revision.main;
        if self.is_purged && revision <= self.compacted {
            let is_first = self.keys.insert(self.keys.hasher().hash_one(event.key));
            self.is_purged = is_first && (!event.tombstone || revision == self.compacted);
        }
    }
}

/// Appends the SHA-256 of a file. It begins with the head, so it cannot be computed earlier. The disk writes the
/// pages meanwhile.
fn append_sum(file: &mut File) -> io::Result<()> {
    let sum = thread::scope(|scope| {
        let synced = scope.spawn(|| file.sync_data());
        let sum = sum_of(file);
        synced.join().expect("a sync does not panic").and(sum)
    })?;
    file.write_all(sum.as_ref())
}

/// Reads a file from its beginning to its end, and returns its SHA-256.
fn sum_of(mut file: &File) -> io::Result<digest::Digest> {
    file.rewind()?;
    let (mut input, _) = ReadAhead::spawn(file.try_clone()?)?;
    let mut sum = digest::Context::new(&digest::SHA256);
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(sum.finish()),
            count => sum.update(&buffer[..count]),
        }
    }
}
