//! Decides how much of the process's address space the map of a page file takes.

use crate::disk::error::{DiskError, DiskErrorKind};
use crate::disk::mmap::Mapping;
use rustix::process::{Resource, getrlimit};
use std::fs::File;
use std::io;

/// The map of a page file is not made smaller than this: a tree needs some space beyond its reserve.
pub const MAP_BYTES_MIN: u64 = 512 << 20;

/// Maps `wanted` bytes of addresses for a file, or fewer if the process does not have that many.
pub(super) fn map(name: &str, file: &File, wanted: u64) -> Result<Mapping, DiskError> {
    let failed = |kind| DiskError::new(name, "map", None, kind);
    let metadata = file.metadata();
    let len = metadata
        .map_err(|e| DiskError::from_io(name, "open", None, e))?
        .len();
    if len > wanted {
        return Err(failed(DiskErrorKind::BadSize(len)));
    }
    let bytes_min = len.max(MAP_BYTES_MIN).min(wanted);
    let mut bytes = within_limit(getrlimit(Resource::As).current, len).min(wanted);
    while bytes >= bytes_min {
        let addresses = usize::try_from(bytes).map_err(|_| io::ErrorKind::OutOfMemory.into());
        match addresses.and_then(|addresses| Mapping::of_file(file, addresses)) {
            Ok(mapping) => return Ok(mapping),
            // The kernel has fewer address bits. Small steps lose little of what there is.
            Err(e) if e.kind() == io::ErrorKind::OutOfMemory => bytes = whole_mib(bytes / 4 * 3),
            Err(e) => return Err(DiskError::from_io(name, "map", None, e)),
        }
    }
    Err(failed(DiskErrorKind::AddressSpace(bytes_min)))
}

/// Returns the bytes that a map may take of a process with this limit, if the file has `len` bytes.
///
/// That is a third: the tree of a received snapshot needs another, and the last is for memory. A
/// file that would have no space to grow takes the share of the snapshot, too.
fn within_limit(limit: Option<u64>, len: u64) -> u64 {
    let Some(limit) = limit else {
        return u64::MAX;
    };
    let third = whole_mib(limit / 3).max(MAP_BYTES_MIN);
    if len <= third / 32 * 31 {
        third
    } else {
        third.max(whole_mib(limit / 3 * 2))
    }
}

fn whole_mib(bytes: u64) -> u64 {
    bytes >> 20 << 20
}

#[cfg(test)]
mod tests {
    use super::within_limit;

    #[test]
    fn a_map_leaves_a_third_of_a_limit_for_memory() {
        const GIB: u64 = 1 << 30;
        assert_eq!(within_limit(None, GIB), u64::MAX);
        assert_eq!(within_limit(Some(6 * GIB), GIB), 2 * GIB);
        assert_eq!(within_limit(Some(6 * GIB), 2 * GIB), 4 * GIB);
        assert_eq!(within_limit(Some(6 * GIB), 5 * GIB), 4 * GIB);
        assert_eq!(within_limit(Some(GIB), 0), GIB / 2);
    }
}
