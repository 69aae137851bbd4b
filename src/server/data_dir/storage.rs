//! Opens the log and the tree of a data directory, and initializes those of a new member.

use crate::data_dir::log_directory::log_of_other_data;
use crate::data_dir::tree_file::TreeFile;
use quoin_data::data_dir::{DataDir, Identity};
use quoin_data::start_error::StartError;
use quoin_replica::consensus::RecoveredLog;
use quoin_state::apply::Failure;
use quoin_state::limits::LOG_TAIL_BYTES;
use quoin_storage::disk::Disk;
use quoin_storage::log::{LogError, LogOptions, LogWriter};
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::{TreeHandle, TreeOptions, Writer};
use std::sync::Arc;

/// The recovered log and tree of a data directory.
pub struct Storage {
    /// Writes to the log.
    pub log: LogWriter,
    /// The Raft state and the entries that were recovered from the log.
    pub recovered: RecoveredLog,
    /// Writes the tree.
    pub writer: Writer,
    /// Reads the tree.
    pub shared: TreeHandle,
    /// Whether the tree file had damage that is repaired.
    pub is_repaired: bool,
}

impl Storage {
    /// Recovers the log and the tree; `disks` are the directories of the tree and of the log.
    ///
    /// A member's first start may be interrupted at any point. Until the log has its first entry,
    /// the next start initializes the member again. After that entry, the identity file records
    /// that the member is initialized, and only then may the member acknowledge anything. From then
    /// on, an empty log means that the log was lost.
    pub fn open(
        dir: &DataDir,
        disk: Arc<dyn Disk>,
        log_disk: Arc<dyn Disk>,
        identity: Identity,
        mut log_options: LogOptions,
        tree_options: &TreeOptions,
    ) -> Result<Storage, StartError> {
        // Fail if the tree file was lost, because a missing one is created below.
        dir.has_tree(&*disk, &identity)?;
        // The tree comes first: it determines which entries of the log are applied already.
        let TreeFile {
            writer,
            shared,
            is_repaired,
        } = TreeFile::open(&disk, tree_options)?;
        let meta = Meta::decode(writer.user_data()).map_err(Failure::from)?;
        log_options.applied_index = meta.applied_index;
        let opened = RecoveredLog::open(log_disk, log_options, LOG_TAIL_BYTES);
        let (mut log, mut recovered) = opened.map_err(|error| match error {
            LogError::Foreign { .. } if !identity.initialized => log_of_other_data(),
            error => error.into(),
        })?;
        if !identity.initialized {
            if writer.full() {
                // A new member could not store anything. An existing member continues with the
                // space that it has.
                return Err(StartError::Full);
            }
            // Replaying an older log over a restored or a new tree would mix two histories.
            if recovered.terms.base().index != 0 || recovered.last_index > 1 {
                return Err(log_of_other_data());
            }
            recovered.bootstrap(&mut log)?;
            let initialized = Identity {
                initialized: true,
                ..identity
            };
            initialized.write(&*disk)?;
        }
        Ok(Storage {
            log,
            recovered,
            writer,
            shared,
            is_repaired,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_data::data_dir;
    use quoin_etcd::ids::ClusterId;
    use quoin_replica::{Replica, ReplicaConfig};
    use quoin_state::apply::{BatchLimits, StateMachine};
    use quoin_state::command::Incarnation;
    use quoin_storage::disk::sim::SimDisk;
    use quoin_storage::tree;
    use std::sync::atomic::{AtomicU64, Ordering};

    const NEW_IDENTITY: Identity = Identity {
        cluster_id: 1,
        member_id: 2,
        log_id: 3,
        renewed_log_id: 0,
        restored_state: 0,
        initialized: false,
    };

    fn tree_options() -> TreeOptions {
        TreeOptions {
            address_space_bytes: 256 << 20,
            reserve_file_bytes: 1 << 20,
            ..TreeOptions::default()
        }
    }

    /// Opens the member as a starting server does before it serves clients.
    fn start(disk: &SimDisk) -> Result<(), String> {
        // The files are on the simulated disk.
        let directory = tempfile::tempdir().unwrap();
        let dir = &DataDir::open(directory.path()).unwrap();
        let text = |error: StartError| error.to_string();
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let stored = dir.identity(disk).map_err(text)?;
        if stored.is_none() {
            NEW_IDENTITY.write(disk).map_err(text)?;
        }
        let identity = stored.unwrap_or(NEW_IDENTITY);
        // Gives each start a different number.
        static STARTS: AtomicU64 = AtomicU64::new(0);
        let number = STARTS.fetch_add(1, Ordering::Relaxed);
        let mut log_options = LogOptions::new(identity.log_id, number);
        log_options.segment_bytes = 64 << 10;
        let disk = Arc::clone(&shared);
        let storage = Storage::open(dir, disk, shared, identity, log_options, &tree_options())
            .map_err(text)?;
        let applier = StateMachine::open(storage.writer, BatchLimits::default())
            .map_err(|failure| failure.to_string())?;
        let incarnation = Incarnation {
            member: 2,
            boot: number,
        };
        let config = ReplicaConfig::single_member(ClusterId(1), incarnation, 1);
        Replica::new(config, storage.recovered, applier, 1, 0)
            .map_err(|error| error.to_string())?;
        Ok(())
    }

    /// Interrupts the first start on `begun` at each of its disk operations in turn, and starts
    /// again after each interruption.
    fn break_off_everywhere(begun: &SimDisk) {
        for operation in 1.. {
            let disk = begun.kill();
            disk.cut_at(disk.operations() + operation);
            let finished = start(&disk);
            for (how, after) in [("kill", disk.kill()), ("power cut", disk.crash())] {
                start(&after).unwrap_or_else(|why| panic!("{how} in operation {operation}: {why}"));
            }
            if finished.is_ok() {
                assert!(operation > 10, "the start was not broken off");
                return;
            }
        }
    }

    #[test]
    fn a_first_start_that_is_broken_off_anywhere_is_begun_anew() {
        break_off_everywhere(&SimDisk::new(1));
    }

    /// Returns a disk with what a restore writes.
    fn restored() -> SimDisk {
        let disk = SimDisk::new(2);
        let (mut writer, _shared) =
            tree::open(Arc::new(disk.clone()), data_dir::TREE, tree_options()).unwrap();
        let mut meta = Meta::to_restore(0);
        meta.revision = 7;
        writer.begin().commit(&meta.encode());
        writer.checkpoint_now().unwrap();
        drop(writer);
        NEW_IDENTITY.write(&disk).unwrap();
        disk
    }

    #[test]
    fn so_is_the_first_start_after_a_restore() {
        break_off_everywhere(&restored());
    }

    #[test]
    fn a_restored_tree_that_was_lost_is_not_created_anew() {
        let disk = restored();
        for has_started in [false, true] {
            if has_started {
                start(&disk).unwrap();
            }
            let disk = disk.kill();
            disk.remove(data_dir::TREE).unwrap();
            let files = disk.list().unwrap();
            let refused = start(&disk).unwrap_err();
            assert!(refused.contains("/tree is missing"), "{refused}");
            assert_eq!(disk.list().unwrap(), files);
        }
    }

    #[test]
    fn a_bootstrapped_member_without_its_log_is_not_bootstrapped_anew() {
        let disk = SimDisk::new(3);
        start(&disk).unwrap();
        for name in disk.list().unwrap() {
            if name.starts_with(quoin_storage::log::FILE_PREFIX) {
                disk.remove(&name).unwrap();
            }
        }
        let refused = start(&disk).unwrap_err();
        assert!(refused.contains("its log and data are gone"), "{refused}");
    }
}
