//! The record that a member must never vote again with its log. The file is empty, so that even a full disk
//! takes it.

use quoin_data::data_dir::directory::FENCED;
use quoin_storage::disk::{Disk, DiskError};

/// Returns whether the store in this directory is fenced.
pub fn is_set(disk: &dyn Disk) -> Result<bool, DiskError> {
    Ok(disk.list()?.iter().any(|name| name == FENCED))
}

/// Fences the store, durably.
pub fn set(disk: &dyn Disk) -> Result<(), DiskError> {
    disk.write_small(FENCED, &[])
}

/// Removes the record, durably, for a store that is new or has begun a history of its own.
pub fn lift(disk: &dyn Disk) -> Result<(), DiskError> {
    if is_set(disk)? {
        disk.remove(FENCED)?;
        disk.sync_dir()?;
    }
    Ok(())
}
