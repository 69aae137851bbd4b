//! Temporary data below `TMPDIR`.

use crate::error::{CommandError, failed};
use quoin_data::data_dir::convert::{NewStore, StoreUse};
use quoin_storage::page::PAGE_SIZE;
use std::fmt::Display;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;
use tempfile::TempDir;

/// Returns the error for temporary data that could not be written or read.
pub fn scratch_error(error: impl Display) -> CommandError {
    let place = std::env::temp_dir();
    failed(format_args!(
        "temporary data in {}: {error}; set TMPDIR to use another directory",
        place.display()
    ))
}

/// Creates a temporary directory that only its owner may read, because it will hold keys.
pub fn private_directory() -> Result<TempDir, CommandError> {
    let private = Permissions::from_mode(0o700);
    tempfile::Builder::new()
        .permissions(private)
        .tempdir()
        .map_err(scratch_error)
}

/// Copies a file, and leaves a hole for each page of zeros. A tree file keeps its length when it returns space.
pub fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    const CHUNK_BYTES: usize = 256 * PAGE_SIZE;
    let source = File::open(from)?;
    let copy = File::create_new(to)?;
    let len = source.metadata()?.len();
    let mut buffer = vec![0; CHUNK_BYTES];
    for start in (0..len).step_by(CHUNK_BYTES) {
        let chunk = &mut buffer[..(len - start).min(CHUNK_BYTES as u64) as usize];
        source.read_exact_at(chunk, start)?;
        for (offset, page) in (start..).step_by(PAGE_SIZE).zip(chunk.chunks(PAGE_SIZE)) {
            if page != [0; PAGE_SIZE] {
                copy.write_all_at(page, offset)?;
            }
        }
    }
    copy.set_len(len)
}

/// A store that disappears when it is dropped.
pub struct Scratch {
    pub store: NewStore,
    _directory: TempDir,
}

impl Scratch {
    /// Creates an empty store for a history that is compacted at `compacted`.
    pub fn new(compacted: i64) -> Result<Scratch, CommandError> {
        let directory = private_directory()?;
        Ok(Scratch {
            store: NewStore::create(directory.path(), compacted, StoreUse::Scratch)
                .map_err(scratch_error)?,
            _directory: directory,
        })
    }
}
