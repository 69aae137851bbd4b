//! The parts of a data directory that is being filled. Each removes what it has created, unless the
//! store was completed.

use crate::data_dir::directory::{RESTORING, is_reserved, is_unfinished};
use crate::data_dir::member_directory::{self, MEMBER, RESTORED};
use crate::data_dir::{DataDir, TREE};
use crate::start_error::StartError;
use quoin_storage::disk::Disk;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directories that were created for a store, innermost first. Those that are still empty are
/// removed when this value is dropped.
pub struct NewDirectory(pub Vec<PathBuf>);

impl Drop for NewDirectory {
    fn drop(&mut self) {
        for path in &self.0 {
            let _ = fs::remove_dir(path);
        }
    }
}

/// Locks the directory for a new store, and creates it if it is missing.
pub(super) fn open_directory(path: &Path) -> Result<(DataDir, NewDirectory), StartError> {
    let member = path.join(MEMBER);
    let missing = member.ancestors().take_while(|path| !path.exists());
    let missing = missing.map(Path::to_owned).collect();
    if member.join(RESTORING).exists() {
        remove_interrupted(&DataDir::lock_unchecked(&member)?.disk()?)?;
    }
    let dir = DataDir::open_around_log(path)?;
    Ok((dir, NewDirectory(missing)))
}

/// Removes the files of a restore that was interrupted; the marker goes last.
fn remove_interrupted(disk: &dyn Disk) -> Result<(), StartError> {
    let names = disk.list()?;
    if is_unfinished(&names) {
        for name in names.iter().filter(|name| is_reserved(name)) {
            disk.remove(name)?;
        }
        disk.sync_dir()?;
        disk.remove(RESTORING)?;
    }
    Ok(())
}

/// The files that are added to a directory. They are removed when this value is dropped.
pub(super) struct NewFiles {
    pub disk: Arc<dyn Disk>,
    /// The files that were there before; `None` if all files stay.
    before: Option<Vec<String>>,
}

impl NewFiles {
    /// Notes the files of a directory; `None` if it contains a store.
    pub fn begin(dir: &DataDir, disk: Arc<dyn Disk>) -> Result<Option<NewFiles>, StartError> {
        let before = disk.list()?;
        let has_tree = before.iter().any(|name| name == TREE);
        if dir.identity(&*disk)?.is_some() || has_tree || dir.store_path().join(RESTORED).exists() {
            return Ok(None);
        }
        let before = Some(before);
        let files = NewFiles { disk, before };
        if dir.is_inside() {
            files.disk.write_small(RESTORING, &[])?;
        }
        Ok(Some(files))
    }

    /// Keeps the files, which are a whole store, and makes `dir` its data directory.
    pub fn keep(mut self, dir: &DataDir) -> Result<(), StartError> {
        if let Some(identity) = dir.identity(&*self.disk)?.filter(|_| dir.is_inside()) {
            member_directory::offer(dir.path(), identity.log_id)?;
            dir.mark()?;
            self.disk.remove(RESTORING)?;
        }
        self.before = None;
        Ok(())
    }
}

impl Drop for NewFiles {
    fn drop(&mut self) {
        let Some(before) = &self.before else { return };
        let mut names = self.disk.list().unwrap_or_default();
        names.sort_by_key(|name| name == RESTORING);
        for name in names {
            if !before.contains(&name) {
                let _ = self.disk.remove(&name);
            }
        }
    }
}
