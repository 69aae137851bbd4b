//! Sets aside the store of a server that manages itself, so that it can join a cluster as a new member.
//!
//! The files go to a directory beside them, which is a data directory of its own. The log in `--wal-dir` goes
//! to a directory of the same name there, so that no file leaves its file system.

use super::checked_file;
use super::log_directory::{Directories, segments};
use super::reservation::RESERVATION;
use quoin_data::data_dir::directory::{FORCED, data_dir_error, is_reserved};
use quoin_data::data_dir::member_directory::{GUARDED, MEMBER, SNAP, read_identity};
use quoin_data::data_dir::steps::names_in;
use quoin_data::data_dir::{IDENTITY, Identity, PLACEHOLDER_STORE, Steps, TREE, ids, paths};
use quoin_data::start_error::StartError;
use quoin_replica::cluster::install::INSTALL;
use quoin_replica::cluster::self_managing::old_store::KeptEntries;
use quoin_storage::disk::{Disk, RealDisk};
use std::fs;
use std::path::{Path, PathBuf};

/// The name of a directory begins like this, and goes on with a random number.
const PREFIX: &str = "set-aside.";
/// The end of its name until it has all files.
const UNFINISHED: &str = ".part";
/// The end of its name while it is being deleted.
const DELETED: &str = ".deleted";

/// In the directory: the file with the [`KeptEntries`]. Without it, only the operator deletes the store.
const ENTRIES: &str = "entries";
const ENTRIES_MAGIC: &[u8; 8] = b"quoinold";

/// A store that was set aside.
#[derive(Debug, Clone)]
pub struct OldStore {
    /// Its directory.
    pub path: PathBuf,
    /// Its identity, if that can be read.
    pub identity: Option<Identity>,
    /// Whether its member was admitted, and has never received any data.
    pub is_blank: bool,
    /// What the cluster must have before it is deleted, if that is known.
    pub entries: Option<KeptEntries>,
}

impl OldStore {
    fn read(path: PathBuf) -> OldStore {
        let identity = read_identity(&path).ok().flatten();
        let lacks = |name: &str| path.join(name).try_exists().is_ok_and(|exists| !exists);
        let entries = fs::read(path.join(ENTRIES)).ok();
        let entries = entries.as_ref();
        OldStore {
            is_blank: identity.is_some_and(|it| !it.initialized) && lacks(TREE) && lacks(INSTALL),
            entries: entries
                .and_then(|bytes| KeptEntries::decode(checked_file::decode(ENTRIES_MAGIC, bytes)?)),
            identity,
            path,
        }
    }
}

/// Returns the directories with this end of their names. A store of a release up to 0.2.0 lies beside `member`.
fn paths(directories: &Directories, end: Option<&str>) -> Result<Vec<PathBuf>, StartError> {
    let has_end = |name: &str| {
        [UNFINISHED, DELETED]
            .into_iter()
            .find(|it| name.ends_with(it))
            == end
    };
    let outer = directories.data.path();
    let mut found = Vec::new();
    for parent in [outer.to_owned(), outer.join(MEMBER)] {
        let names = names_in(&parent, |name| name.starts_with(PREFIX) && has_end(name))?;
        found.extend(names.iter().map(|name| parent.join(name)));
    }
    Ok(found)
}

/// Returns the stores that were set aside.
pub fn old_stores(directories: &Directories) -> Result<Vec<OldStore>, StartError> {
    let paths = paths(directories, None)?;
    Ok(paths.into_iter().map(OldStore::read).collect())
}

/// Returns whether a store was set aside only in part.
pub fn is_unfinished(directories: &Directories) -> Result<bool, StartError> {
    Ok(!paths(directories, Some(UNFINISHED))?.is_empty())
}

/// Returns the directory that is to get the store, after creating it if there is none.
fn unfinished_path(directories: &Directories, steps: Steps<'_>) -> Result<PathBuf, StartError> {
    let store = directories.data.store_path();
    let unfinished = match paths(directories, Some(UNFINISHED))?.pop() {
        Some(unfinished) => unfinished,
        None => store.join(format!("{PREFIX}{:016x}{UNFINISHED}", ids::random()?)),
    };
    steps.run(&unfinished, || paths::create_all(&unfinished))?;
    Ok(unfinished)
}

/// Records that the store is to be set aside, and leaves its files where they are. No server opens it again.
pub fn begin(directories: &Directories, entries: Option<&KeptEntries>) -> Result<(), StartError> {
    let path = unfinished_path(directories, Steps::ALL)?;
    if let Some(entries) = entries {
        let bytes = checked_file::encode(ENTRIES_MAGIC, &entries.encode());
        // Without the file, the store is kept.
        let _ = RealDisk::open_existing(&path).and_then(|it| it.write_small(ENTRIES, &bytes));
    }
    Ok(())
}

/// Sets the store aside, or completes that; returns the directory. The data directory must be opened anew
/// afterwards.
pub fn set_aside(directories: &Directories, steps: Steps<'_>) -> Result<PathBuf, StartError> {
    let outer = directories.data.path();
    let store = directories.data.store_path();
    let unfinished = unfinished_path(directories, steps)?;
    let finished = unfinished.with_extension("");
    if let Some(log) = &directories.log {
        let path = log_path(log.store_path(), &finished);
        steps.run(&path, || paths::create_all(&path))?;
        for name in segments(log)? {
            steps.rename(&log.store_path().join(&name), &path.join(name))?;
        }
    }
    let belongs = |name: &str| {
        (is_reserved(name) || name == FORCED) && ![IDENTITY, PLACEHOLDER_STORE].contains(&name)
    };
    for name in names_in(store, belongs)? {
        steps.rename(&store.join(&name), &unfinished.join(name))?;
    }
    steps.remove(store, RESERVATION)?;
    steps.remove(outer, GUARDED)?;
    steps.remove(&outer.join(MEMBER), SNAP)?;
    // Without the identity, no server could open a directory that still has other files of the store.
    if store.join(IDENTITY).exists() {
        steps.rename(&store.join(IDENTITY), &unfinished.join(IDENTITY))?;
    }
    steps.rename(&unfinished, &finished).map(|()| finished)
}

/// Deletes a store that was set aside.
pub fn delete(directories: &Directories, path: &Path) -> Result<(), StartError> {
    // A store of which a part is deleted must not count as data.
    let mut deleted = path.as_os_str().to_owned();
    deleted.push(DELETED);
    Steps::ALL.rename(path, Path::new(&deleted))?;
    finish_deleting(directories)
}

/// Removes what is left of the stores that were deleted.
pub fn finish_deleting(directories: &Directories) -> Result<(), StartError> {
    for path in paths(directories, Some(DELETED))? {
        let log = directories.log.as_ref();
        let log = log.map(|log| log_path(log.store_path(), &path.with_extension("")));
        for path in log.iter().chain([&path]).filter(|path| path.exists()) {
            fs::remove_dir_all(path).map_err(|error| data_dir_error(path, error))?;
        }
    }
    Ok(())
}

/// Returns the directory in `log` that belongs to an old store. Its name differs,
/// because the one directory may be inside the other.
fn log_path(log: &Path, old_store: &Path) -> PathBuf {
    let name = old_store.file_name().unwrap_or_default().display();
    log.join(format!("log-of-{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_data::data_dir::{DataDir, layout, member_directory};
    use std::cell::Cell;

    const IDENTITY_OF_STORE: Identity = Identity {
        cluster_id: 1,
        member_id: 2,
        log_id: 3,
        renewed_log_id: 0,
        restored_state: 0,
        initialized: true,
    };

    fn open(root: &Path) -> Directories {
        // A process that another test starts shares the last lock, until it has loaded its program.
        let (data, log) = quoin_testkit::retry(|| {
            DataDir::open_with_log(&root.join("data"), Some(&root.join("wal")))
        });
        member_directory::check_owner(data.path()).unwrap();
        Directories { data, log }
    }

    fn create_store(root: &Path, is_inside: bool) {
        let outer = root.join("data");
        if !is_inside {
            paths::create_all(&outer).unwrap();
            let disk = quoin_storage::disk::RealDisk::open(&outer).unwrap();
            IDENTITY_OF_STORE.write(&disk).unwrap();
        }
        let directories = open(root);
        IDENTITY_OF_STORE
            .write(&directories.data.disk().unwrap())
            .unwrap();
        directories.data.mark().unwrap();
        member_directory::guard(&outer, IDENTITY_OF_STORE.log_id).unwrap();
        for name in ["tree", "tree.spare", "cluster", "notes.txt"] {
            fs::write(directories.data.store_path().join(name), name).unwrap();
        }
        fs::write(root.join("wal/log-000001.seg"), "log").unwrap();
    }

    #[test]
    fn the_entries_of_an_old_store_have_these_bytes() {
        let root = tempfile::tempdir().unwrap();
        create_store(root.path(), true);
        let entries = KeptEntries {
            history: quoin_etcd::ids::HistoryId::from_random(7),
            log: Default::default(),
        };
        let directories = open(root.path());
        begin(&directories, Some(&entries)).unwrap();
        let path = set_aside(&directories, Steps::ALL).unwrap();
        let golden = b"quoinold\x01\0\0\0\x6e\x88\x3a\xca\x08\x07\x12\x02\x0a\0";
        assert_eq!(fs::read(path.join(ENTRIES)).unwrap(), golden);
        assert_eq!(OldStore::read(path).entries, Some(entries));
    }

    #[test]
    fn a_crash_at_any_step_leaves_the_whole_store_in_one_place() {
        for is_inside in [true, false] {
            for allowed in 0.. {
                let root = tempfile::tempdir().unwrap();
                let root = root.path();
                create_store(root, is_inside);
                let left = Cell::new(allowed);
                let may_go_on = || left.replace(left.get() - 1) > 0;
                let is_done = set_aside(&open(root), Steps(&may_go_on)).is_ok();
                let directories = open(root);
                if is_unfinished(&directories).unwrap() || allowed == 0 {
                    set_aside(&directories, Steps::ALL).unwrap();
                }
                drop(directories);
                let directories = open(root);
                assert!(!layout::has_store(&root.join("data")), "step {allowed}");
                let [old] = &old_stores(&directories).unwrap()[..] else {
                    panic!("step {allowed} has not left one store");
                };
                let names = paths::names(&old.path).unwrap();
                assert_eq!(names, ["cluster", "identity", "tree", "tree.spare"]);
                assert!(
                    log_path(&root.join("wal"), &old.path)
                        .join("log-000001.seg")
                        .exists()
                );
                delete(&directories, &old.path).unwrap();
                assert!(old_stores(&directories).unwrap().is_empty());
                assert!(paths::names(&root.join("wal")).unwrap().is_empty());
                if is_done {
                    assert!(allowed > 10, "no step has failed");
                    break;
                }
            }
        }
    }
}
