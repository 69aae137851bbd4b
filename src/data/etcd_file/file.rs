//! Reads the history, the leases and the users of a file.

use super::bolt::{Bolt, Entry, Source};
use super::error::FileError;
use super::schema;
use super::summary::Summary;
use super::users::Users;
use quoin_state::apply::replicated_limits::LEASE_TTL_MAX_S;
use quoin_storage::mvcc::lease::LeaseRecord;
use quoin_storage::mvcc::{Event, Revision};
use std::fs::File;
use std::path::Path;

/// A snapshot of etcd 3.4 to 3.7, or its file `member/snap/db`. The file is never changed or locked.
pub struct EtcdFile {
    pub(super) bolt: Bolt,
    summary: Summary,
}

/// The place of a change in a file.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    /// The offset of the change in the file.
    pub at: u64,
    /// How much of the file has been read up to this change; at most [`Summary::bytes`].
    pub bytes_read: u64,
}

impl EtcdFile {
    /// Opens a file, and reads its [`Summary`]. The time does not grow with the history.
    pub fn open(path: &Path) -> Result<EtcdFile, FileError> {
        EtcdFile::from_file(File::open(path)?)
    }

    /// Like [`EtcdFile::open`], for a regular file that is open already.
    pub fn from_file(file: File) -> Result<EtcdFile, FileError> {
        EtcdFile::from_source(Source::File(file))
    }

    /// Like [`EtcdFile::open`], for the contents of a file.
    pub fn from_bytes(bytes: Vec<u8>) -> Result<EtcdFile, FileError> {
        EtcdFile::from_source(Source::Memory(bytes))
    }

    fn from_source(source: Source) -> Result<EtcdFile, FileError> {
        let bolt = Bolt::open(source)?;
        let summary = Summary::read(&bolt)?;
        Ok(EtcdFile { bolt, summary })
    }

    /// Returns what the file says about itself.
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// Compares the file with the SHA-256 at its end. Returns `false` if it has none, like
    /// `member/snap/db`; then a changed byte within a key or a value cannot be noticed.
    pub fn check_sha256(&self) -> Result<bool, FileError> {
        self.bolt.check_sha256()
    }

    /// Visits the changes in the order of their revisions, including bump records
    /// ([`schema::decode_event`]) and compacted changes that etcd has not purged yet.
    pub fn events(&self, visit: &mut dyn FnMut(&Event<'_>)) -> Result<(), FileError> {
        self.try_events(|event, _| {
            visit(event);
            Ok(())
        })
    }

    /// Like [`EtcdFile::events`], until `visit` fails.
    pub fn try_events<E: From<FileError>>(
        &self,
        mut visit: impl FnMut(&Event<'_>, Position) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut last = Revision::NONE;
        self.bolt.each(schema::KEY, &mut |entry: &Entry<'_>| {
            let (at, bytes_read) = (entry.at, entry.bytes_read);
            let event = schema::decode_event(entry.key, entry.value);
            let event = event.map_err(|what| FileError::damaged(at, what))?;
            let revision = event.revision;
            // The changes of a transaction are numbered from 0. Only a compaction removes some.
            let next_sub = if revision.main == last.main {
                last.sub + 1
            } else {
                0
            };
            let has_gap = revision.main > self.summary.compacted && revision.sub != next_sub;
            if revision <= last || has_gap {
                let what = format!("the change {revision} cannot follow the change {last}");
                return Err(FileError::damaged(at, what).into());
            }
            last = revision;
            visit(&event, Position { at, bytes_read })
        })
    }

    /// Returns all leases, with the times that etcd has stored.
    pub fn leases(&self) -> Result<Vec<(i64, LeaseRecord)>, FileError> {
        let mut all = Vec::new();
        self.try_leases(|id, record| {
            all.push((id, record));
            Ok::<(), FileError>(())
        })?;
        Ok(all)
    }

    /// Visits each lease once, until `visit` fails.
    pub fn try_leases<E: From<FileError>>(
        &self,
        mut visit: impl FnMut(i64, LeaseRecord) -> Result<(), E>,
    ) -> Result<(), E> {
        self.bolt.each(
            schema::LEASE,
            &mut |entry: &Entry<'_>| match schema::decode_lease(entry.value) {
                Some((id, record))
                    if entry.key == id.to_be_bytes() && record.ttl <= LEASE_TTL_MAX_S =>
                {
                    visit(id, record)
                }
                _ => Err(FileError::damaged(entry.at, "a lease is invalid").into()),
            },
        )
    }

    /// Returns the users and roles.
    pub fn users(&self) -> Result<Users, FileError> {
        Users::read(&self.bolt)
    }
}
