//! Writes a backup so that an interrupted command never leaves an incomplete one under its name.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// A file that only its owner may read, and that is removed when dropped. Each command has one of its
/// own, because several may save to the same path.
pub struct PartFile {
    part: NamedTempFile,
    path: PathBuf,
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

impl PartFile {
    /// Creates an empty file that is to become `path`.
    pub fn create(path: &Path) -> io::Result<PartFile> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".");
        let part = tempfile::Builder::new()
            .prefix(&name)
            .suffix(".part")
            .tempfile_in(directory_of(path))?;
        Ok(PartFile {
            part,
            path: path.to_owned(),
        })
    }

    pub fn file(&mut self) -> &mut File {
        self.part.as_file_mut()
    }

    /// Makes the file durable under its final name.
    pub fn complete(self) -> io::Result<()> {
        self.part.as_file().sync_all()?;
        self.part.persist(&self.path)?;
        sync_name(&self.path)
    }

    /// Like [`PartFile::complete`], but fails if a file has that name.
    pub fn complete_new(self) -> io::Result<()> {
        self.part.as_file().sync_all()?;
        self.part.persist_noclobber(&self.path)?;
        sync_name(&self.path)
    }

    /// Returns where the file is until it is complete.
    pub fn path(&self) -> &Path {
        self.part.path()
    }
}

/// Makes the name of a new file or directory durable.
pub fn sync_name(path: &Path) -> io::Result<()> {
    File::open(directory_of(path))?.sync_all()
}
