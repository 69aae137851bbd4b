//! Creates a data directory from a snapshot.

use crate::data_dir::compression_queue::CompressionQueue;
use crate::data_dir::ids;
use crate::data_dir::new_tree::NewTree;
use crate::data_dir::unfinished::{self, NewFiles};
use crate::data_dir::{DataDir, Identity, MEMBERS};
use crate::etcd_file::FileError;
use crate::start_error::StartError;
use quoin_state::apply::{self, RestorePurpose};
use quoin_state::auth::Change;
use quoin_storage::disk::{Disk, RealDisk};
use quoin_storage::mvcc::{self, Event, Meta};
use quoin_storage::snapshot::{SnapshotError, SnapshotHeader, SnapshotReader};
use quoin_storage::tree::{TreeError, TreeWrite};
use std::fmt;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

/// How to restore a store.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// Added to the newest revision, so that new revisions are higher than any that a client has
    /// seen.
    pub bump_revision: i64,
    /// Whether everything before the newest revision is marked as compacted, so that watches must
    /// start again.
    pub mark_compacted: bool,
    /// Whether the first leader bumps the revision, after the changes above.
    pub is_bump_due: bool,
    /// Whether authentication is disabled in the new store. Users and roles stay.
    pub disable_auth: bool,
    /// Whether long values are compressed. The members of a cluster may differ in this.
    pub compress_values: bool,
    /// The peer URLs of the new member, from which its id is computed.
    pub peer_urls: Vec<String>,
    /// The peer URLs of the other members of the new cluster.
    pub other_members: Vec<Vec<String>>,
    /// All members of the new cluster in the form of `--initial-cluster`, if there are others.
    pub initial_cluster: String,
    /// The cluster's token, from which the ids are computed as well.
    pub cluster_token: String,
}

impl Default for RestoreOptions {
    fn default() -> RestoreOptions {
        RestoreOptions {
            bump_revision: 0,
            mark_compacted: false,
            is_bump_due: false,
            disable_auth: false,
            compress_values: true,
            peer_urls: vec!["http://localhost:2380".to_owned()],
            other_members: Vec::new(),
            initial_cluster: String::new(),
            cluster_token: "etcd-cluster".to_owned(),
        }
    }
}

impl RestoreOptions {
    /// Identifies the state that the members of a restored cluster begin with: the checksum of the
    /// snapshot, and the changes that were made to it. Never 0.
    fn restored_state_id(&self, snapshot: u64) -> u64 {
        let mut numbers = vec![
            snapshot,
            self.bump_revision as u64,
            self.mark_compacted.into(),
        ];
        numbers.extend(self.disable_auth.then_some(1));
        numbers.extend(self.is_bump_due.then_some(2));
        ids::hash_numbers(&numbers).max(1)
    }
}

/// Why a restore failed.
#[derive(Debug)]
pub enum RestoreError {
    /// The snapshot or the requested revision is invalid, or the tree could not be written.
    Contents(apply::RestoreError),
    /// A database of etcd is damaged, or could not be read.
    EtcdFile(FileError),
    /// The directory already contains a store. Other files in it do no harm.
    NotEmpty,
    /// The directory could not be created or written.
    Directory(StartError),
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RestoreError::Contents(error) => error.fmt(f),
            RestoreError::EtcdFile(error) => error.fmt(f),
            RestoreError::NotEmpty => f.write_str(
                "the data directory already contains a store; restore into another directory",
            ),
            RestoreError::Directory(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for RestoreError {}

impl From<apply::RestoreError> for RestoreError {
    fn from(error: apply::RestoreError) -> RestoreError {
        RestoreError::Contents(error)
    }
}

impl From<SnapshotError> for RestoreError {
    fn from(error: SnapshotError) -> RestoreError {
        RestoreError::Contents(error.into())
    }
}

impl From<FileError> for RestoreError {
    fn from(error: FileError) -> RestoreError {
        RestoreError::EtcdFile(error)
    }
}

impl From<mvcc::Error> for RestoreError {
    fn from(error: mvcc::Error) -> RestoreError {
        RestoreError::Contents(error.into())
    }
}

impl From<StartError> for RestoreError {
    fn from(error: StartError) -> RestoreError {
        RestoreError::Directory(error)
    }
}

impl From<TreeError> for RestoreError {
    fn from(error: TreeError) -> RestoreError {
        RestoreError::Contents(mvcc::Error::from(error).into())
    }
}

/// Creates a data directory from a snapshot, ready for a server to start on; returns the snapshot's
/// header. The directory must not hold a store. If the restore fails, the directory is left as it
/// was.
pub fn restore(
    input: &mut dyn Read,
    path: &Path,
    options: &RestoreOptions,
) -> Result<SnapshotHeader, RestoreError> {
    restore_verified(input, path, options, || Ok(()))
}

/// Like [`restore`], but calls `verify` after the last byte of the snapshot, and keeps the store only if
/// that succeeds. So the caller can compute a checksum in the same pass.
pub fn restore_verified(
    input: &mut dyn Read,
    path: &Path,
    options: &RestoreOptions,
    verify: impl FnOnce() -> io::Result<()>,
) -> Result<SnapshotHeader, RestoreError> {
    let mut reader = SnapshotReader::open(input)?;
    let (dir, _created) = unfinished::open_directory(path)?;
    let disk: Arc<dyn Disk> = Arc::new(dir.disk()?);
    create_store(&dir, &disk, &mut reader, options, verify)?;
    Ok(*reader.header())
}

/// Creates the files of a store. If that fails, removes those that it has created.
fn create_store<R: Read>(
    dir: &DataDir,
    disk: &Arc<dyn Disk>,
    reader: &mut SnapshotReader<R>,
    options: &RestoreOptions,
    verify: impl FnOnce() -> io::Result<()>,
) -> Result<(), RestoreError> {
    let files = NewFiles::begin(dir, Arc::clone(disk))?.ok_or(RestoreError::NotEmpty)?;
    let compress_values = options.compress_values;
    write_tree(
        disk,
        reader,
        options,
        RestorePurpose::NewCluster { compress_values },
    )?;
    verify().map_err(SnapshotError::Io)?;
    write_identity(&**disk, reader.checksum(), options, None)?;
    Ok(files.keep(dir)?)
}

/// Records to which member and cluster the store belongs. `snapshot` is the snapshot's checksum.
/// `given_ids` are those of the cluster and of the member, if they do not follow from `options`.
pub(super) fn write_identity(
    disk: &dyn Disk,
    snapshot: u64,
    options: &RestoreOptions,
    given_ids: Option<(u64, u64)>,
) -> Result<(), RestoreError> {
    // An old member, or a member with another backup, must not take part in the new cluster: their
    // histories differ.
    let mut restored_state = 0;
    if !options.other_members.is_empty() {
        restored_state = options.restored_state_id(snapshot);
        // Store the member list, so that the server needs no --initial-cluster, as with etcd.
        let members = format!("{}\n{}", options.initial_cluster, options.cluster_token);
        let written = disk.write_small(MEMBERS, members.as_bytes());
        written.map_err(StartError::from)?;
    }
    let id = |peer_urls: &Vec<String>| ids::member_id(peer_urls, &options.cluster_token);
    let member_id = id(&options.peer_urls);
    let others = options.other_members.iter().map(id);
    let members: Vec<u64> = others.chain([member_id]).collect();
    let cluster_id = ids::cluster_id(&members, restored_state);
    let (cluster_id, member_id, restored_state) = match given_ids {
        Some((cluster_id, member_id)) => (cluster_id, member_id, 0),
        None => (cluster_id, member_id, restored_state),
    };
    // The identity comes last: only now does the directory belong to a member.
    let identity = Identity {
        cluster_id,
        member_id,
        log_id: ids::random()?,
        renewed_log_id: 0,
        restored_state,
        initialized: false,
    };
    Ok(identity.write(disk)?)
}

/// Checks a whole snapshot: makes all checks of [`restore`] that do not depend on its options.
/// `scratch` is an empty directory for temporary data about the keys; their values are not written
/// there.
pub fn check<R: Read>(reader: &mut SnapshotReader<R>, scratch: &Path) -> Result<(), RestoreError> {
    let disk = RealDisk::open_existing(scratch).map_err(StartError::from)?;
    let disk: Arc<dyn Disk> = Arc::new(disk);
    write_tree(
        &disk,
        reader,
        &RestoreOptions::default(),
        RestorePurpose::Check,
    )
}

/// Writes the tree file of a store and makes it durable.
fn write_tree<R: Read>(
    disk: &Arc<dyn Disk>,
    reader: &mut SnapshotReader<R>,
    options: &RestoreOptions,
    purpose: RestorePurpose,
) -> Result<(), RestoreError> {
    let has_reserve = purpose != RestorePurpose::Check;
    let mut tree = NewTree::create(disk, reader.header().compacted, has_reserve)?;
    while tree.edit(|txn, meta| {
        apply::restore_state_batch(txn, meta, reader, purpose).map_err(RestoreError::from)
    })? {}
    write_events(&mut tree, reader, purpose)?;
    tree.edit(|txn, meta| {
        let revisions = (options.bump_revision, options.mark_compacted);
        apply::finish_restore(&*txn, meta, reader, revisions)?;
        apply_bump_and_auth_options(txn, meta, options)
    })?;
    Ok(tree.flush()?)
}

/// Reads the events of a snapshot, up to its end, and adds them to the tree.
fn write_events<R: Read>(
    tree: &mut NewTree,
    reader: &mut SnapshotReader<R>,
    purpose: RestorePurpose,
) -> Result<(), RestoreError> {
    let compresses = purpose
        == RestorePurpose::NewCluster {
            compress_values: true,
        };
    let mut write = |event: &Event<'_>, at: u64| -> Result<(), RestoreError> {
        let added = if compresses {
            // The queue has given the value its form. One that did not shrink is not tried again.
            let checked = event.value.check_stored(event.key);
            checked.and_then(|()| tree.add(event))
        } else {
            apply::with_stored_form(event, purpose, |event| tree.add(event))
        };
        match apply::event_problem(event, added)? {
            Some(what) => Err(SnapshotError::Damaged { at, what }.into()),
            None => Ok(()),
        }
    };
    let mut queue = CompressionQueue::new(compresses);
    while let Some((event, at)) = reader.next_event()? {
        queue.push(&event, at, &mut write)?;
    }
    queue.flush(&mut write)
}

/// Records in a new store whether a bump is due, and disables authentication if the options say so.
pub(super) fn apply_bump_and_auth_options(
    tree: &mut impl TreeWrite,
    meta: &mut Meta,
    options: &RestoreOptions,
) -> Result<(), RestoreError> {
    meta.set_bump_due(options.is_bump_due);
    if options.disable_auth {
        apply::change_users(tree, meta, &Change::Disable).map_err(StartError::from)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_dir::TREE;
    use quoin_storage::disk::sim::{Fault, SimDisk};
    use quoin_storage::mvcc::{View, WriteTxn};
    use quoin_storage::snapshot::SnapshotWriter;
    use quoin_storage::tree::{self, TreeOptions};
    use std::collections::BTreeSet;

    /// Returns a snapshot of a store whose newest revision is 2.
    fn snapshot() -> Vec<u8> {
        let disk = Arc::new(SimDisk::new(1));
        let (mut writer, shared) = tree::open(disk, TREE, TreeOptions::default()).unwrap();
        let mut meta = Meta::default();
        let mut txn = writer.begin();
        let mut write = WriteTxn::begin(&mut txn, &mut meta);
        write.put(b"key", b"value", 0).unwrap();
        write.finish();
        txn.commit(&meta.encode());
        let reader = shared.reader().unwrap();
        let tree = reader.pin();
        let mut snapshot = SnapshotWriter::begin(&tree, &meta, 1, 2).unwrap();
        let view = View::new(&tree, meta.horizon());
        let mut file = Vec::new();
        while snapshot.remaining() > 0 {
            snapshot.step(&view, &meta, (1, 100), &mut file).unwrap();
        }
        file
    }

    #[test]
    fn a_restored_cluster_differs_from_the_old_one_and_from_other_restores() {
        let changes: [fn(&mut RestoreOptions); 5] = [
            |_| {},
            |options| options.bump_revision = 1,
            |options| options.mark_compacted = true,
            |options| options.is_bump_due = true,
            |options| options.disable_auth = true,
        ];
        let mut states = vec![0, RestoreOptions::default().restored_state_id(8)];
        for change in changes {
            let mut options = RestoreOptions::default();
            change(&mut options);
            states.push(options.restored_state_id(7));
        }
        let clusters = states.iter().map(|state| ids::cluster_id(&[1, 2], *state));
        assert_eq!(BTreeSet::from_iter(clusters).len(), states.len());
    }

    /// Repeats a restore, and lets the disk be full at each operation in turn.
    #[test]
    fn a_full_disk_leaves_a_whole_store_or_nothing() {
        let file = snapshot();
        let options = RestoreOptions {
            other_members: vec![vec!["http://b:2380".to_owned()]],
            ..RestoreOptions::default()
        };
        for operation in 1.. {
            let directory = tempfile::tempdir().unwrap();
            let dir = DataDir::open(directory.path()).unwrap();
            let disk = SimDisk::new(operation);
            disk.fail_at(operation, Fault::NoSpace);
            let mut reader = SnapshotReader::open(&file[..]).unwrap();
            let handle: Arc<dyn Disk> = Arc::new(disk.clone());
            let created = create_store(&dir, &handle, &mut reader, &options, || Ok(()));
            if created.is_err() {
                let left = disk.list().unwrap();
                assert!(left.is_empty(), "operation {operation}: {left:?}");
                continue;
            }
            let is_last = disk.operations() < operation;
            let disk = disk.crash();
            assert!(dir.identity(&disk).unwrap().is_some());
            let opened = tree::open(Arc::new(disk), TREE, TreeOptions::default());
            let (writer, _shared) = opened.unwrap();
            let meta = Meta::decode(writer.user_data()).unwrap();
            assert_eq!(meta.revision, 2, "operation {operation}");
            if is_last {
                assert!(operation > 10, "no operation has failed");
                return;
            }
        }
    }
}
