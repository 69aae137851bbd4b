//! A file on the real disk that only occupies space.

use super::file_system::{Feature, FileSystem, allocated_bytes};
use crate::disk::api::SpareFile;
use crate::disk::error::DiskError;
use rustix::fs::{fdatasync, syncfs};
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// The number of bytes in one write, and in one allocation on a copy-on-write file system.
const PIECE_BYTES: u64 = 1 << 20;

pub(super) struct RealSpareFile {
    pub(super) name: String,
    pub(super) file: File,
    pub(super) file_system: Arc<FileSystem>,
}

impl RealSpareFile {
    fn error(&self, call: &'static str, offset: Option<u64>, error: io::Error) -> DiskError {
        DiskError::from_io(&self.name, call, offset, error)
    }

    /// Returns whether the blocks were allocated without writing them.
    fn allocate(&self, offset: u64, len: u64) -> io::Result<bool> {
        let file = &self.file;
        let file_system = &self.file_system;
        if file_system.has(Feature::Overwrite) {
            return file_system.allocate(file, offset, len);
        }
        file_system.check_headroom(file, len)?;
        // btrfs frees the space of an allocation only as a whole.
        for at in (offset..offset + len).step_by(PIECE_BYTES as usize) {
            file_system.allocate(file, at, PIECE_BYTES.min(offset + len - at))?;
        }
        Ok(allocated_bytes(file)? >= offset + len)
    }

    /// Writes noise, because a file system that compresses or deduplicates stores no zeros.
    fn fill(&self, offset: u64, len: u64) -> io::Result<()> {
        // Finding out by writing would take all space from other writers for a moment.
        if self.file_system.free_bytes(&self.file)? < len {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut state = RandomState::new().hash_one(offset) | 1;
        let mut piece = Vec::new();
        for at in (offset..offset + len).step_by(PIECE_BYTES as usize) {
            piece.resize(PIECE_BYTES.min(offset + len - at) as usize, 0);
            for word in piece.as_chunks_mut().0 {
                // Marsaglia's xorshift generator.
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                *word = state.to_le_bytes();
            }
            self.file.write_all_at(&piece, at)?;
        }
        // A network file system reports a lack of space only here.
        Ok(fdatasync(&self.file)?)
    }
}

impl SpareFile for RealSpareFile {
    fn held(&self) -> Result<u64, DiskError> {
        let held = || Ok(allocated_bytes(&self.file)?.min(self.file.metadata()?.len()));
        held().map_err(|e| self.error("stat", None, e))
    }

    fn grow(&self, held: u64, len: u64) -> Result<(), DiskError> {
        let failed = |e| self.error("allocate", Some(held), e);
        if !self.allocate(held, len).map_err(failed)?
            && let Err(error) = self.fill(held, len)
        {
            self.truncate(held)?;
            return Err(failed(error));
        }
        Ok(())
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        let result = self.file.set_len(len);
        result.map_err(|e| self.error("truncate", Some(len), e))
    }

    fn wanted_back(&self) -> Result<u64, DiskError> {
        let missing = || self.file_system.missing_headroom(&self.file, 0);
        let missing = missing().and_then(|bytes| {
            if bytes == 0 {
                return Ok(0);
            }
            // btrfs counts freed space only after its next commit. Without one, the result is too
            // high, and the reserve takes the excess back later.
            let _ = syncfs(&self.file);
            missing()
        });
        let missing = missing.map_err(|e| self.error("statvfs", None, e))?;
        Ok(missing.next_multiple_of(PIECE_BYTES))
    }
}
