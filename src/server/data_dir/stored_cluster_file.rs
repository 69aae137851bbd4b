//! The file with what a member knows about its cluster.

use quoin_data::start_error::StartError;
use quoin_replica::cluster::cluster_file::{CLUSTER_FILE, CLUSTER_FILE_BYTES_MAX, ClusterFile};
use quoin_storage::disk::{Disk, DiskError};
use quoin_transport::sync::lock;
use std::sync::{Arc, Mutex};

/// The file, which several threads change. A server that has always run alone has none.
pub struct StoredClusterFile {
    disk: Arc<dyn Disk>,
    /// The contents in memory, and those of the file.
    state: Mutex<(ClusterFile, Option<ClusterFile>)>,
}

impl StoredClusterFile {
    /// Reads the file of the data directory with this log id, if it has one.
    pub fn read(
        disk: &Arc<dyn Disk>,
        log_id: u64,
    ) -> Result<Option<StoredClusterFile>, StartError> {
        let Some(bytes) = disk.read_small(CLUSTER_FILE, CLUSTER_FILE_BYTES_MAX)? else {
            return Ok(None);
        };
        let cluster_file = ClusterFile::decode(&bytes).ok_or_else(|| {
            StartError::Storage(format!(
                "the file '{CLUSTER_FILE}' in the data directory is damaged, or a newer release has written it"
            ))
        })?;
        // The file may be left from an earlier store in the same directory.
        Ok((cluster_file.log_id == log_id).then(|| StoredClusterFile {
            disk: Arc::clone(disk),
            state: Mutex::new((cluster_file.clone(), Some(cluster_file))),
        }))
    }

    /// Prepares a file, which the first [`StoredClusterFile::update`] with several members writes.
    pub fn new(disk: &Arc<dyn Disk>, cluster_file: ClusterFile) -> StoredClusterFile {
        StoredClusterFile {
            disk: Arc::clone(disk),
            state: Mutex::new((cluster_file, None)),
        }
    }

    /// Returns the contents.
    pub fn get(&self) -> ClusterFile {
        lock(&self.state).0.clone()
    }

    /// Returns whether the member has, or has had, others.
    pub fn has_had_others(&self) -> bool {
        let (cluster_file, stored) = &*lock(&self.state);
        stored.is_some() || cluster_file.members.len() > 1
    }

    /// Changes the contents, and makes them durable. After an error, the next call tries that again.
    pub fn update(&self, change: impl FnOnce(&mut ClusterFile)) -> Result<(), DiskError> {
        let (cluster_file, stored) = &mut *lock(&self.state);
        change(cluster_file);
        if stored
            .as_ref()
            .map_or(cluster_file.members.len() > 1, |stored| {
                stored != cluster_file
            })
        {
            self.disk
                .write_small(CLUSTER_FILE, &cluster_file.encode())?;
            *stored = Some(cluster_file.clone());
        }
        Ok(())
    }
}
