//! Writes a backup so that an interrupted command never leaves an incomplete one under its name.

use std::fs::File;
use std::io;
use std::path::Path;
use tempfile::NamedTempFile;

/// A file that only its owner may read, and that is removed when dropped. Each command has one of its
/// own, because several may save to the same path.
pub struct PartFile<'p> {
    part: NamedTempFile,
    path: &'p Path,
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

impl<'p> PartFile<'p> {
    /// Creates an empty file that is to become `path`.
    pub fn create(path: &'p Path) -> io::Result<PartFile<'p>> {
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(".");
        let part = tempfile::Builder::new()
            .prefix(&name)
            .suffix(".part")
            .tempfile_in(directory_of(path))?;
        Ok(PartFile { part, path })
    }

    pub fn file(&mut self) -> &mut File {
        self.part.as_file_mut()
    }

    /// Makes the file durable under its final name.
    pub fn complete(self) -> io::Result<()> {
        self.part.as_file().sync_all()?;
        self.part.persist(self.path).map_err(|error| error.error)?;
        File::open(directory_of(self.path))?.sync_all()
    }
}
