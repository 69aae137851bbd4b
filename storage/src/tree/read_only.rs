//! Opens a tree file without changing it.

use super::api::TreeError;
use super::memory::Frames;
use super::meta_pages::MetaPages;
use super::open::{TreeHandle, frames_of, require_file, share, without_keys};
use crate::disk::Disk;
use std::sync::Arc;

/// Address space reserved for a file that is only read.
const ADDRESS_SPACE: u64 = if cfg!(miri) { 1 << 22 } else { 1 << 40 };

/// Opens the file `name`, which must exist, for reading.
pub(super) fn open_existing(disk: &dyn Disk, name: &str) -> Result<Arc<Frames>, TreeError> {
    require_file(disk, name)?;
    frames_of(disk.open_pages(name, ADDRESS_SPACE)?)
}

/// Opens the tree file `name` to read its newest durable state.
pub fn open_read_only(disk: &dyn Disk, name: &str) -> Result<TreeHandle, TreeError> {
    let frames = open_existing(disk, name)?;
    Ok(share(&frames, &MetaPages::read(&frames)?.newest, 0)?.0)
}

/// Like [`open_read_only`], but the key tree appears empty, so damage to it or to the journal has no
/// effect. That is enough for a snapshot.
pub fn open_without_keys(disk: &dyn Disk, name: &str) -> Result<TreeHandle, TreeError> {
    let frames = open_existing(disk, name)?;
    Ok(share(&frames, &without_keys(&MetaPages::read(&frames)?.newest), 0)?.0)
}

/// Returns the user data of the newest durable state of the tree file `name`; reads only its meta pages.
pub fn read_user_data(disk: &dyn Disk, name: &str) -> Result<Vec<u8>, TreeError> {
    let frames = open_existing(disk, name)?;
    Ok(MetaPages::read(&frames)?.newest.user_data)
}
