//! The record that `--force-new-cluster` has acted on a store. It names the time at which the store's directory was
//! created. No copy keeps that time, so the flag acts again on a copy that the operator has put back.

use quoin_data::data_dir::DataDir;
use quoin_data::data_dir::directory::FORCED;
use quoin_storage::disk::{Disk, DiskError};
use std::time::UNIX_EPOCH;

/// Returns the nanoseconds from 1970 to the creation of the store's directory; nothing if the file system does not
/// record that.
fn creation(dir: &DataDir) -> Vec<u8> {
    let created = dir.store_path().metadata().and_then(|it| it.created());
    let age = created
        .ok()
        .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    age.map_or(Vec::new(), |age| age.as_nanos().to_le_bytes().to_vec())
}

/// Writes the record, durably.
pub fn record(dir: &DataDir, disk: &dyn Disk) -> Result<(), DiskError> {
    disk.write_small(FORCED, &creation(dir))
}

/// Returns whether the record was written in another directory.
pub fn is_copied(dir: &DataDir, disk: &dyn Disk) -> Result<bool, DiskError> {
    let recorded = disk.read_small(FORCED, size_of::<u128>())?;
    Ok(recorded.is_some_and(|recorded| !recorded.is_empty() && recorded != creation(dir)))
}
