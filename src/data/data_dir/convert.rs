//! Creates a data directory from a database of etcd, or from single changes. Alarms and members are
//! left out, because they belong to the old cluster.

use super::compression_queue::CompressionQueue;
use super::convert_state;
use super::new_tree::NewTree;
use super::restore::{self, RestoreError, RestoreOptions};
use super::unfinished::{self, NewDirectory, NewFiles};
use crate::data_dir::DataDir;
use crate::etcd_file::{EtcdFile, FileError, Users};
use crate::start_error::StartError;
use quoin_state::apply::{self, RestorePurpose, replicated_limits::LEASE_TTL_MAX_S};
use quoin_state::auth::AuthState;
use quoin_state::limits;
use quoin_storage::disk::{Disk, RealDisk};
use quoin_storage::mvcc::lease::{self, LeaseRecord};
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{self, Event, Purger, REVISION_MAX, Revision, Value, View};
use quoin_storage::tree::{TreeId, Txn};
use std::path::Path;
use std::sync::Arc;

/// Progress is reported whenever this much more of the file has been read.
const PROGRESS_BYTES: u64 = 4 * limits::MIB as u64;
/// The number of bump records that are remembered, the newest ones. Each compaction leaves only one.
const BUMP_RECORDS_MAX: usize = 64;
/// The changes that one step of a purge processes; a checkpoint can follow each.
const PURGE_EVENTS: usize = 4_096;
/// While changes are added, a purge follows when the store has grown by this many bytes, and by one part
/// in this many. Each purge may rewrite most leaves, so a large store needs few of them.
const PURGE_GROWTH_MIN: u64 = 8 * limits::MIB as u64;
const PURGE_GROWTH_SHARE: u64 = 4;

/// What a new store is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreUse {
    /// A server starts on it.
    Server {
        /// Whether long values are compressed.
        compress_values: bool,
    },
    /// It is read and then removed, so it reserves no disk space. Long values are compressed.
    Scratch,
}

/// How much of etcd's file has been converted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The bytes that have been read; `total_bytes` in the last report.
    pub done_bytes: u64,
    /// The size of the database.
    pub total_bytes: u64,
}

/// What a converted store contains.
#[derive(Debug, Clone, Default)]
pub struct Converted {
    /// The newest revision, including [`RestoreOptions::bump_revision`].
    pub revision: i64,
    /// The oldest readable revision; -1 if there was no compaction.
    pub compacted: i64,
    /// The number of changes in the history.
    pub events: u64,
    /// The number of leases.
    pub leases: u64,
    /// The leases that etcd had lost, although keys were attached to them. etcd never deletes such
    /// keys, so these leases were granted with the longest TTL.
    pub granted_leases: Vec<i64>,
    /// The state of authentication in etcd, before [`RestoreOptions::disable_auth`].
    pub auth: AuthState,
    /// The number of users.
    pub users: u64,
    /// The number of roles.
    pub roles: u64,
    /// See [`NewStore::bump_records`].
    pub bump_records: Vec<Revision>,
}

/// Converts a database of etcd into a data directory, ready for a server to start on; see
/// [`NewStore::import`] and [`NewStore::complete`].
pub fn convert(
    file: &EtcdFile,
    path: &Path,
    options: &RestoreOptions,
    ids: Option<(u64, u64)>,
    progress: &mut dyn FnMut(Progress),
) -> Result<Converted, RestoreError> {
    NewStore::import(file, path, options.compress_values, progress)?.complete(options, ids)
}

/// Makes all checks of [`convert`] that do not depend on its options. `scratch` is an empty directory
/// for temporary data about the keys; their values are not written there.
pub fn check(file: &EtcdFile, scratch: &Path) -> Result<Converted, RestoreError> {
    let disk = RealDisk::open_existing(scratch).map_err(StartError::from)?;
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let mut contents = Contents::read(file, &disk, StoreUse::Scratch, &mut |_| ())?;
    contents.finish(&RestoreOptions::default())?;
    Ok(contents.report)
}

/// A store that no server accepts yet. If it is dropped before it is completed,
/// which the caller must do after any error, the directory is left as it was.
pub struct NewStore {
    // The fields are dropped in this order: the files are closed, then removed, then unlocked.
    contents: Contents,
    files: NewFiles,
    directory: (DataDir, NewDirectory),
}

impl NewStore {
    /// Creates an empty store for a history that is compacted at `compacted`.
    pub fn create(
        path: &Path,
        compacted: i64,
        purpose: StoreUse,
    ) -> Result<NewStore, RestoreError> {
        let directory = unfinished::open_directory(path)?;
        let disk = Arc::new(directory.0.disk()?);
        let files = NewFiles::begin(&directory.0, disk)?.ok_or(RestoreError::NotEmpty)?;
        Ok(NewStore {
            contents: Contents::new(&files.disk, compacted, purpose)?,
            files,
            directory,
        })
    }

    /// Copies the history, leases, users and roles of a file into a directory, which must not hold a
    /// store. The caller checks the file's SHA-256.
    pub fn import(
        file: &EtcdFile,
        path: &Path,
        compress_values: bool,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<NewStore, RestoreError> {
        NewStore::import_into(
            file,
            unfinished::open_directory(path)?,
            compress_values,
            progress,
        )
    }

    /// Like [`NewStore::import`], for a directory that is locked.
    pub fn import_into(
        file: &EtcdFile,
        directory: (DataDir, NewDirectory),
        compress_values: bool,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<NewStore, RestoreError> {
        let disk = Arc::new(directory.0.disk()?);
        let files = NewFiles::begin(&directory.0, disk)?.ok_or(RestoreError::NotEmpty)?;
        let purpose = StoreUse::Server { compress_values };
        let mut contents = Contents::read(file, &files.disk, purpose, progress)?;
        contents.tree.flush()?;
        let total_bytes = file.summary().bytes;
        progress(Progress {
            done_bytes: total_bytes,
            total_bytes,
        });
        Ok(NewStore {
            contents,
            files,
            directory,
        })
    }

    /// Returns the newest revision.
    pub fn revision(&self) -> i64 {
        self.contents.tree.meta.revision
    }

    /// Returns the oldest readable revision; -1 if there was no compaction.
    pub fn compacted(&self) -> i64 {
        self.contents.tree.meta.compacted
    }

    /// Returns the revisions of the records that `etcdutl snapshot restore --bump-revision` has left
    /// in the file. They change no key, so the store lacks them, but etcd's `HashKV` includes the last.
    pub fn bump_records(&self) -> &[Revision] {
        &self.contents.report.bump_records
    }

    /// Adds the changes of whole revisions after the newest one, in order.
    pub fn append(&mut self, events: &[Event<'_>]) -> Result<(), RestoreError> {
        let mut main = self.revision();
        let mut next_sub = None;
        for event in events {
            let revision = event.revision;
            let follows = match revision.sub {
                0 => (main + 1..REVISION_MAX).contains(&revision.main),
                sub => (revision.main, Some(sub)) == (main, next_sub),
            };
            if !follows || event.key.is_empty() {
                let what = "a change that cannot follow the newest one";
                return Err(mvcc::Error::corrupt(TreeId::Key, event.key, what).into());
            }
            (main, next_sub) = (revision.main, revision.sub.checked_add(1));
            self.contents.add(event)?;
        }
        Ok(())
    }

    /// Adds a change. The caller has checked that it has a key, and comes after all others.
    pub fn add(&mut self, event: &Event<'_>) -> Result<(), RestoreError> {
        Ok(self.contents.add(event)?)
    }

    /// Lets the store compact and purge the history before `revision` while changes are added, so that its
    /// size does not grow with their number. Some of that history may remain.
    pub fn allow_compaction(&mut self, revision: i64) {
        self.contents.compaction_limit = revision;
    }

    /// Makes `revision` the newest one, unless a newer one is.
    pub fn advance(&mut self, revision: i64) {
        self.contents.tree.meta.revision = revision.max(self.revision());
    }

    /// Removes the compacted history, which would count against the quota at the server's start.
    pub fn purge(&mut self) -> Result<(), RestoreError> {
        Ok(self.contents.purge()?)
    }

    /// Grants the leases that keys have and the store lacks, each with the seconds that `ttl_of` returns.
    pub fn grant_missing_leases(
        &mut self,
        ttl_of: impl FnMut(i64) -> i64,
    ) -> Result<(), RestoreError> {
        let tree = &mut self.contents.tree;
        tree.edit(|txn, meta| convert_state::grant_missing_leases(txn, meta, ttl_of))?;
        Ok(())
    }

    /// Gives a store without users those of a snapshot: their summary, and the name and value of each
    /// record. [`NewStore::complete`] checks them.
    pub fn add_users(
        &mut self,
        summary: AuthState,
        records: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<(), RestoreError> {
        self.contents.tree.edit(|txn, meta| {
            if summary != AuthState::default() {
                summary.store(meta);
            }
            for (name, value) in records {
                state::put(txn, StateKind::AUTH, name, value)?;
            }
            Ok(())
        })
    }

    /// Makes `revision` the oldest readable one, unless a newer one is.
    pub fn compact(&mut self, revision: i64) -> Result<(), RestoreError> {
        if revision > self.compacted() {
            mvcc::compact(&mut self.contents.tree.meta, revision)?;
        }
        Ok(())
    }

    /// Replaces all leases.
    pub fn set_leases(&mut self, leases: &[(i64, LeaseRecord)]) -> Result<(), RestoreError> {
        let tree = &mut self.contents.tree;
        tree.edit(|txn, meta| convert_state::remove_leases(txn, meta))?;
        for (id, record) in leases {
            tree.edit(|txn, meta| convert_state::put_lease(txn, meta, *id, *record))?;
        }
        Ok(())
    }

    /// Replaces all users and roles, and the state of authentication.
    pub fn set_users(&mut self, users: &Users) -> Result<(), RestoreError> {
        Ok(self.contents.set_users(users)?)
    }

    /// Records from where in an archive the store was restored.
    pub fn set_parent(&mut self, record: &[u8; 24]) -> Result<(), RestoreError> {
        let tree = &mut self.contents.tree;
        Ok(tree.edit(|txn, _| apply::set_parent(txn, record))?)
    }

    /// Reads the store.
    pub fn read<T>(
        &mut self,
        read: impl FnOnce(&View<'_, Txn<'_>>) -> Result<T, mvcc::Error>,
    ) -> Result<T, RestoreError> {
        let tree = &mut self.contents.tree;
        Ok(tree.edit(|txn, meta| read(&View::new(&*txn, meta.horizon())))?)
    }

    /// Writes all changes to the disk, so that [`NewStore::complete`] has little left to write.
    pub fn flush(&mut self) -> Result<(), RestoreError> {
        Ok(self.contents.tree.flush()?)
    }

    /// Makes the store durable, and then gives it its identity. `ids` are those of the cluster and of
    /// the member; without them, they follow from `options`. The time grows with the leases and
    /// users, but not with the keys.
    pub fn complete(
        mut self,
        options: &RestoreOptions,
        ids: Option<(u64, u64)>,
    ) -> Result<Converted, RestoreError> {
        self.contents.finish(options)?;
        let checksum = self.contents.checksum()?;
        self.contents.tree.flush()?;
        restore::write_identity(&*self.files.disk, checksum, options, ids)?;
        self.files.keep(&self.directory.0)?;
        Ok(self.contents.report)
    }
}

/// The tree of a new store, and what has been written to it.
struct Contents {
    tree: NewTree,
    compress_values: bool,
    /// See [`NewStore::allow_compaction`].
    compaction_limit: i64,
    /// The size of the store after the last purge, as the quota counts it.
    bytes_after_purge: u64,
    report: Converted,
    history_crc: crc32fast::Hasher,
}

impl Contents {
    fn new(
        disk: &Arc<dyn Disk>,
        compacted: i64,
        purpose: StoreUse,
    ) -> Result<Contents, RestoreError> {
        Ok(Contents {
            tree: NewTree::create(disk, compacted, purpose != StoreUse::Scratch)?,
            compress_values: match purpose {
                StoreUse::Server { compress_values } => compress_values,
                StoreUse::Scratch => true,
            },
            compaction_limit: compacted,
            bytes_after_purge: 0,
            report: Converted::default(),
            history_crc: crc32fast::Hasher::new(),
        })
    }

    /// Copies a file into a new tree. A tree that no server will use gets empty values.
    fn read(
        file: &EtcdFile,
        disk: &Arc<dyn Disk>,
        purpose: StoreUse,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Contents, RestoreError> {
        let summary = file.summary();
        let users = file.users()?;
        let mut contents = Contents::new(disk, summary.compacted, purpose)?;
        contents.set_users(&users)?;
        file.try_leases(|id, record| {
            let tree = &mut contents.tree;
            let granted = tree.edit(|txn, meta| convert_state::put_lease(txn, meta, id, record));
            granted.map_err(RestoreError::from)
        })?;
        let mut next_report = 0;
        let total_bytes = summary.bytes;
        let mut queue = CompressionQueue::new(contents.compress_values);
        file.try_events(|event, position| -> Result<(), RestoreError> {
            if position.bytes_read >= next_report {
                next_report = position.bytes_read + PROGRESS_BYTES;
                progress(Progress {
                    done_bytes: position.bytes_read,
                    total_bytes,
                });
            }
            if event.key.is_empty() {
                contents.note_bump_record(event.revision);
                return Ok(());
            }
            let value = match purpose {
                StoreUse::Server { .. } => event.value,
                StoreUse::Scratch => Value::default(),
            };
            let event = Event { value, ..*event };
            contents.note_event(&event)?;
            queue.push(&event, position.at, &mut |event, at| {
                contents.write_from_file(event, at)
            })
        })?;
        queue.flush(&mut |event, at| contents.write_from_file(event, at))?;
        contents.tree.meta.revision = summary.revision;
        Ok(contents)
    }

    fn note_bump_record(&mut self, revision: Revision) {
        let records = &mut self.report.bump_records;
        if records.len() == BUMP_RECORDS_MAX {
            records.remove(0);
        }
        records.push(revision);
    }

    /// Writes the change at the offset `at` of a file.
    fn write_from_file(&mut self, event: &Event<'_>, at: u64) -> Result<(), RestoreError> {
        let written = self.write(event);
        match apply::event_problem(event, written)? {
            Some(what) => Err(FileError::damaged(at, what).into()),
            None => Ok(()),
        }
    }

    fn add(&mut self, event: &Event<'_>) -> Result<(), mvcc::Error> {
        self.note_event(event)?;
        let purpose = RestorePurpose::NewCluster {
            compress_values: self.compress_values,
        };
        apply::with_stored_form(event, purpose, |event| self.write(event))
    }

    /// Counts a change, and adds it to the checksum of the history.
    fn note_event(&mut self, event: &Event<'_>) -> Result<(), mvcc::Error> {
        let numbers = [event.revision.main, event.version, event.lease].map(i64::to_le_bytes);
        let value = event.value.decompress(event.key)?;
        for part in [numbers.as_flattened(), event.key, &value] {
            self.history_crc.update(part);
        }
        self.report.events += 1;
        Ok(())
    }

    /// Writes a change whose value has the form that the store keeps.
    fn write(&mut self, event: &Event<'_>) -> Result<(), mvcc::Error> {
        // Only whole revisions can be compacted.
        if event.revision.main > self.tree.meta.revision {
            self.compact_if_due()?;
        }
        self.tree.add(event)
    }

    fn compact_if_due(&mut self) -> Result<(), mvcc::Error> {
        let meta = &mut self.tree.meta;
        let revision = meta.revision.min(self.compaction_limit);
        let growth = PURGE_GROWTH_MIN.max(self.bytes_after_purge / PURGE_GROWTH_SHARE);
        if revision > meta.compacted && meta.live_bytes >= self.bytes_after_purge + growth {
            mvcc::compact(meta, revision)?;
            let bytes_before = meta.live_bytes;
            self.purge()?;
            // The pages that an open transaction has freed cannot be reused.
            if bytes_before - self.bytes_after_purge >= growth / 2 {
                self.tree.flush()?;
            }
        }
        Ok(())
    }

    fn purge(&mut self) -> Result<(), mvcc::Error> {
        let mut purger = Purger::default();
        while purger.is_pending(&self.tree.meta) {
            self.tree
                .edit(|txn, meta| purger.step(txn, meta, PURGE_EVENTS))?;
        }
        self.bytes_after_purge = self.tree.meta.live_bytes;
        Ok(())
    }

    fn set_users(&mut self, users: &Users) -> Result<(), mvcc::Error> {
        let tree = &mut self.tree;
        let report = &mut self.report;
        (report.users, report.roles) = (users.users.len() as u64, users.roles.len() as u64);
        report.auth = tree.edit(|txn, meta| convert_state::set_users(txn, meta, users))?;
        Ok(())
    }

    /// Grants the leases that are missing, checks the state, and applies the options.
    fn finish(&mut self, options: &RestoreOptions) -> Result<(), RestoreError> {
        let report = &mut self.report;
        self.tree.edit(|txn, meta| {
            // etcd keeps the keys of a missing lease for ever.
            report.granted_leases =
                convert_state::grant_missing_leases(txn, meta, |_| LEASE_TTL_MAX_S)?;
            report.leases = lease::count(&*txn)?;
            apply::check_state(&*txn, meta)?;
            let from = meta.revision;
            let changes = (options.bump_revision, options.mark_compacted);
            apply::set_restored_revision(meta, from, changes)?;
            (report.revision, report.compacted) = (meta.revision, meta.compacted);
            restore::apply_bump_and_auth_options(txn, meta, options)
        })
    }

    /// Returns a checksum of the whole store, by which the members of a new cluster notice that they
    /// were restored from different files.
    fn checksum(&mut self) -> Result<u64, mvcc::Error> {
        let mut crc = crc32fast::Hasher::new();
        self.tree.edit(|txn, meta| {
            crc.update(&meta.encode_for_cluster_id());
            [StateKind::LEASE, StateKind::AUTH]
                .into_iter()
                .try_for_each(|kind| {
                    state::scan(&*txn, kind, b"", &mut |name, value| {
                        crc.update(name);
                        crc.update(value);
                        true
                    })
                })
        })?;
        let history = self.history_crc.clone().finalize();
        Ok(u64::from(history) << 32 | u64::from(crc.finalize()))
    }
}
