//! The data directory: creation, checks, and the lock.

use crate::data_dir::identity::{IDENTITY, IDENTITY_BYTES, Identity, marker};
use crate::data_dir::layout::{self, Layout, MEMBER};
use crate::data_dir::paths;
use crate::start_error::StartError;
use quoin_storage::disk::{Disk, RealDisk, is_unsupported};
use quoin_storage::log;
use rustix::fs::{Access, AtFlags, Dir, accessat};
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The name of the tree file.
pub const TREE: &str = "tree";
/// The name of the file that holds reserve space for the tree.
pub const SPARE: &str = "tree.spare";
/// The name of the file that lists the members of the cluster; see `docs/reference/formats.md`.
pub const MEMBERS: &str = "members";
/// The directory of the empty store with which a member waits for a snapshot. Each start removes it.
pub const PLACEHOLDER_STORE: &str = "waiting";
/// The name of the stop record.
pub const STOP_RECORD: &str = "stopped.wal";
/// Says in which directory `--force-new-cluster` has acted. For a server without a cluster file, it also says that the
/// last start had that flag.
pub const FORCED: &str = "forced";
/// An empty file, which says that the member must never vote again with its log.
pub const FENCED: &str = "fenced";
/// In [`MEMBER`]: etcd's directory with its database, or quoin's guard.
pub const SNAP: &str = "snap";
/// In [`MEMBER`]: the directory with a store that 0.2.0 has restored, on which no server has started.
pub const RESTORED: &str = "restored";

/// An empty file, which says that a restore is filling the store, or was interrupted.
pub const RESTORING: &str = "restoring";

/// The purpose of a directory, which determines which files must not be in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Holds everything that a member stores, except that the log may be elsewhere.
    Data,
    /// The same for the directory [`MEMBER`] of a data directory.
    Store,
    /// Holds only the log.
    Log,
}

/// A directory that this process has locked. The lock is held until this value and all disks that
/// [`DataDir::disk`] returned are dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    /// Holds the lock.
    directory: File,
    /// The directory [`MEMBER`], if the store is there. It has a lock of its own.
    member: Option<Box<DataDir>>,
}

impl DataDir {
    /// Creates the directory if it does not exist, and locks it. A directory with another store's
    /// data is refused and left unchanged; other files do not matter.
    pub fn open(path: &Path) -> Result<DataDir, StartError> {
        DataDir::create(path, Purpose::Data, false)
    }

    /// Like [`DataDir::open`], if the directory of the log may be inside, for example in
    /// `member/wal`, as with etcd.
    pub fn open_around_log(path: &Path) -> Result<DataDir, StartError> {
        DataDir::create(path, Purpose::Data, true)
    }

    /// Opens the directories of a server. Either may be inside the other. The second result is `None`
    /// if the log is with the store.
    pub fn open_with_log(
        path: &Path,
        log: Option<&Path>,
    ) -> Result<(DataDir, Option<DataDir>), StartError> {
        let Some(log) = log else {
            return Ok((DataDir::open(path)?, None));
        };
        let data_location = paths::resolve(path);
        let log_location = paths::resolve(log);
        let member_location = paths::resolve(&path.join(MEMBER));
        for place in [&data_location, &member_location] {
            let inside = log_location.strip_prefix(place).ok();
            let name = inside.and_then(|inside| inside.iter().next()?.to_str());
            if let Some(name) = name.filter(|name| is_reserved(name)) {
                let log = log.to_owned();
                let name = name.to_owned();
                return Err(StartError::LogInOwnFile { log, name });
            }
        }
        // The name may also be a symbolic link to the disk of the log.
        let is_nested = log_location.starts_with(member_location)
            || log_location == paths::resolve(&path.join(MEMBER).join("wal"));
        let dir = DataDir::create(path, Purpose::Data, is_nested)?;
        if dir.is_named_by(log) {
            return Ok((dir, None));
        }
        let log_dir = DataDir::create(log, Purpose::Log, data_location.starts_with(log_location))?;
        Ok((dir, Some(log_dir)))
    }

    /// Like [`DataDir::open`], for a directory that holds only the log.
    pub fn open_for_log(path: &Path) -> Result<DataDir, StartError> {
        DataDir::create(path, Purpose::Log, false)
    }

    /// Locks an existing data directory for reading; creates and changes nothing. `None` if no
    /// server has written there.
    pub fn open_read_only(path: &Path) -> Result<Option<DataDir>, StartError> {
        let (mut dir, mut is_new) = DataDir::lock(path, Purpose::Data, false)?;
        if Layout::of(path) == Layout::Inside && path.join(MEMBER).exists() {
            let member;
            (member, is_new) = DataDir::lock(&path.join(MEMBER), Purpose::Store, false)?;
            dir.member = Some(Box::new(member));
        }
        Ok((!is_new).then_some(dir))
    }

    /// Like [`DataDir::open_read_only`], for a directory that holds only the log.
    pub fn open_log_read_only(path: &Path) -> Result<Option<DataDir>, StartError> {
        let (dir, is_new) = DataDir::lock(path, Purpose::Log, false)?;
        Ok((!is_new).then_some(dir))
    }

    /// For `is_outer`, see [`check_contents`].
    fn create(path: &Path, purpose: Purpose, is_outer: bool) -> Result<DataDir, StartError> {
        let failed = |error| data_dir_error(path, error);
        paths::create_all(path).map_err(failed)?;
        let (mut dir, _) = DataDir::lock(path, purpose, is_outer)?;
        // The start itself might write nothing, but the server will create files later.
        let writable = Access::WRITE_OK | Access::EXEC_OK;
        match accessat(&dir.directory, ".", writable, AtFlags::EACCESS).map_err(io::Error::from) {
            // Old container runtimes forbid this call.
            Err(error) if !is_unsupported(&error) => return Err(failed(error)),
            _ => {}
        }
        if purpose == Purpose::Data && Layout::of(path) == Layout::Inside {
            // An earlier process may have created the directory, and ended before it could sync.
            dir.own_disk()?.sync_dir()?;
            let member = DataDir::create(&path.join(MEMBER), Purpose::Store, true)?;
            dir.member = Some(Box::new(member));
        }
        Ok(dir)
    }

    /// Locks a directory that fits the purpose; also returns whether quoin has no files in it.
    fn lock(path: &Path, purpose: Purpose, is_outer: bool) -> Result<(DataDir, bool), StartError> {
        let dir = DataDir::lock_unchecked(path)?;
        let names = list_names(&dir.directory).map_err(|error| data_dir_error(path, error))?;
        if purpose == Purpose::Data && layout::is_marked(path) {
            return check_marked(path, &names).map(|()| (dir, true));
        }
        let is_new = check_contents(path, &names, purpose, is_outer)?;
        Ok((dir, is_new))
    }

    /// Locks an existing directory, whatever it contains.
    pub fn lock_unchecked(path: &Path) -> Result<DataDir, StartError> {
        let directory = File::open(path).map_err(|error| data_dir_error(path, error))?;
        check_readable(path)?;
        let path = path.to_owned();
        match lock_exclusive(&directory) {
            Ok(true) => Ok(DataDir {
                path,
                directory,
                member: None,
            }),
            Ok(false) => Err(StartError::Locked(path)),
            Err(error) if is_unsupported(&error) => Err(StartError::NoLocks { path, error }),
            Err(error) => Err(data_dir_error(&path, error)),
        }
    }

    /// Returns the files of the store or the log, which stay accessible if the directory is moved.
    pub fn disk(&self) -> Result<RealDisk, StartError> {
        self.member.as_deref().unwrap_or(self).own_disk()
    }

    fn own_disk(&self) -> Result<RealDisk, StartError> {
        let directory = self.directory.try_clone();
        let directory = directory.map_err(|error| data_dir_error(&self.path, error))?;
        Ok(RealDisk::in_directory(&self.path, directory)?)
    }

    /// Returns the permissions of users other than the owner, as the last six bits of a mode.
    pub fn permissions_of_others(&self) -> Result<u32, StartError> {
        let metadata = self.directory.metadata();
        let metadata = metadata.map_err(|error| data_dir_error(&self.path, error))?;
        Ok(metadata.permissions().mode() & 0o077)
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the directory with the files of the store or the log.
    pub fn store_path(&self) -> &Path {
        &self.member.as_deref().unwrap_or(self).path
    }

    /// Returns whether the store is in the directory `member`.
    pub fn is_inside(&self) -> bool {
        self.member.is_some()
    }

    /// Returns whether `path` leads to this directory, or to the subdirectory with its store.
    pub fn is_named_by(&self, path: &Path) -> bool {
        let own = [self.path(), self.store_path()];
        own.iter().any(|own| paths::is_same_directory(own, path))
    }

    /// Writes the marker if the store is in the directory `member`, unless it exists.
    pub fn mark(&self) -> Result<(), StartError> {
        if self.is_inside() && !layout::is_marked(&self.path) {
            self.own_disk()?.write_small(IDENTITY, &marker())?;
        }
        Ok(())
    }

    /// Returns the member that the directory belongs to; `None` if it is new.
    pub fn identity(&self, disk: &dyn Disk) -> Result<Option<Identity>, StartError> {
        let Some(bytes) = disk.read_small(IDENTITY, IDENTITY_BYTES)? else {
            return Ok(None);
        };
        let identity = Identity::decode(&bytes).map_err(|what| StartError::BadIdentity {
            path: self.store_path().join(IDENTITY),
            what,
        })?;
        Ok(Some(identity))
    }

    /// Returns whether the tree file exists; a new member has none yet. Fails if the file was lost: a
    /// new one would lack everything that the log no longer contains, such as a restored backup.
    pub fn has_tree(&self, disk: &dyn Disk, identity: &Identity) -> Result<bool, StartError> {
        let files = disk.list()?;
        let exists = |name: &str| files.iter().any(|file| file == name);
        let has_tree = exists(TREE);
        // `tree.spare` is created after the tree, also by a restore. So if it exists, the tree was
        // lost.
        if !has_tree && (identity.initialized || exists(SPARE)) {
            return Err(StartError::DamagedTree(format!(
                "the file {} is missing, and the log does not contain all of its data: put the file \
                 back, or restore a backup into another directory",
                self.store_path().join(TREE).display()
            )));
        }
        Ok(has_tree)
    }
}

/// Returns the error for a failed operation on `path` in a data directory.
pub fn data_dir_error(path: &Path, error: io::Error) -> StartError {
    StartError::DataDir {
        path: path.to_owned(),
        error,
    }
}

/// Fails if a directory that may hold a store cannot be searched, because its files would count as missing.
fn check_readable(path: &Path) -> Result<(), StartError> {
    let member = path.join(MEMBER);
    let inner = [SNAP, "wal", RESTORED].map(|name| member.join(name));
    for directory in [path.to_owned(), member].iter().chain(&inner) {
        paths::names(&directory.join(".")).map_err(|error| data_dir_error(directory, error))?;
    }
    Ok(())
}

fn list_names(directory: &File) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.sort_unstable();
    Ok(names)
}

/// Refuses a data directory with the marker if files of a store lie beside the directory [`MEMBER`], or
/// files of etcd in it.
fn check_marked(path: &Path, names: &[String]) -> Result<(), StartError> {
    let is_own = |name: &&String| *name != IDENTITY && (is_segment(name) || is_data_file(name));
    let what = match (Layout::of(path), names.iter().find(is_own)) {
        (Layout::HalfMoved, _) => {
            "holds only a part of the store, because a move was interrupted; complete it with \
             'quoinctl data move', or start the server"
        }
        (_, Some(_)) => {
            "is where the store belongs, but there are store files ('tree' or 'log-*') beside it; \
             move them into it if they are part of its store, or else move them away"
        }
        (_, None) => return check_contents(path, names, Purpose::Data, true).map(drop),
    };
    Err(StartError::OtherMemberDirectory {
        path: path.to_owned(),
        what,
        holds_log: false,
    })
}

/// Refuses a directory that holds another store's data; returns whether quoin has no files in it.
/// Files that belong to no store are ignored, because quoin touches only its own. `is_outer` says
/// that the server's other directory may be inside this one.
fn check_contents(
    path: &Path,
    names: &[String],
    purpose: Purpose,
    is_outer: bool,
) -> Result<bool, StartError> {
    let foreign = |what: String| {
        Err(StartError::Foreign {
            path: path.to_owned(),
            what,
        })
    };
    let own = names
        .iter()
        .find(|name| is_segment(name) || is_data_file(name));
    let may_be_ours = is_outer || own.is_some();
    let is_etcd_data = |name: &&String| match name.as_str() {
        MEMBER => has_etcd_files(&path.join(name)) || !may_be_ours && !is_own(&path.join(name)),
        _ => is_etcd_log(&path.join(name)),
    };
    if let Some(name) = names.iter().find(is_etcd_data) {
        return foreign(format!(
            "'{name}' is the data of an etcd member, which a starting server converts if it finds \
             both member/snap/db and the WAL (in member/wal or --wal-dir)"
        ));
    }
    if is_unfinished(names) && purpose == Purpose::Store {
        return Err(StartError::OtherMemberDirectory {
            path: path.parent().unwrap_or(path).to_owned(),
            what: "holds a restore that was interrupted; repeat the restore",
            holds_log: false,
        });
    }
    match (purpose, own) {
        (_, None) => Ok(true),
        (Purpose::Data | Purpose::Store, Some(_)) if names.iter().any(|name| name == IDENTITY) => {
            Ok(false)
        }
        (Purpose::Data | Purpose::Store, Some(own)) => Err(StartError::BadIdentity {
            path: path.join(IDENTITY),
            what: format!("it is missing, although '{own}' is there"),
        }),
        // The log needs no identity file, because each segment records the member to which it
        // belongs.
        (Purpose::Log, Some(_)) => match names.iter().find(|name| is_data_file(name)) {
            None => Ok(false),
            Some(data) => foreign(format!(
                "--wal-dir is for the log alone, but it contains '{data}' of a data directory"
            )),
        },
    }
}

/// Whether these are the files of a restore that has not ended.
pub(super) fn is_unfinished(names: &[String]) -> bool {
    let is_used = |name: &String| name == IDENTITY || is_segment(name);
    names.iter().any(|name| name == RESTORING) && !names.iter().any(is_used)
}

/// Whether this is a file of etcd's log.
fn is_etcd_log(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "wal")
        && !path.is_dir()
        && !path.ends_with(STOP_RECORD)
}

/// Whether this directory, which has the name [`MEMBER`], has files of quoin or is empty.
fn is_own(directory: &Path) -> bool {
    [SNAP, IDENTITY, TREE, RESTORING]
        .iter()
        .any(|name| directory.join(name).is_file())
        || directory.is_dir() && paths::names(directory).is_ok_and(|it| it.is_empty())
}

/// Whether etcd has written to this directory, which has the name [`MEMBER`].
fn has_etcd_files(directory: &Path) -> bool {
    let files = |name| {
        fs::read_dir(directory.join(name))
            .into_iter()
            .flatten()
            .flatten()
    };
    files("wal").any(|file| is_etcd_log(&file.path())) || directory.join("snap/db").exists()
}

/// Whether the server creates, replaces or removes this name in the directory of its store.
pub fn is_reserved(name: &str) -> bool {
    let name = name.strip_suffix(".tmp").unwrap_or(name);
    let others = ["cluster", "peers", "tree.new", "tree.part", "tree.install"];
    is_data_file(name)
        || is_segment(name)
        || [FENCED, MEMBERS, PLACEHOLDER_STORE, STOP_RECORD].contains(&name)
        || others.contains(&name)
}

/// Whether this is the name of the identity file, the tree file or its reserve.
pub fn is_data_file(name: &str) -> bool {
    [IDENTITY, TREE, SPARE].contains(&name)
}

/// Whether this is the name of a segment of the log.
pub fn is_segment(name: &str) -> bool {
    let number = name
        .strip_prefix(log::FILE_PREFIX)
        .and_then(|rest| rest.strip_suffix(".seg"));
    number.is_some_and(|number| number.bytes().all(|digit| digit.is_ascii_digit()))
}

/// Takes the exclusive lock of an open file or directory; `false` if another process has it. The
/// lock is held until the file is closed or the process ends.
///
/// When the lock is free, no system call of an earlier process is still writing, even if that
/// process was killed: a process ends only after all of its threads, and on local file systems a
/// thread cannot end while the disk executes its write. A write through io_uring can outlive its
/// process, so the segments of the log have locks of their own.
pub fn lock_exclusive(file: &File) -> io::Result<bool> {
    match file.try_lock() {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::{DataDir, IDENTITY};
    use crate::start_error::StartError;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_new_directory_is_private_and_locked() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("a/b.etcd");
        let dir = DataDir::open(&path).unwrap();
        assert_eq!(dir.path(), path);
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        assert!(matches!(DataDir::open(&path), Err(StartError::Locked(_))));
    }

    #[test]
    fn the_mode_of_a_directory_that_is_there_stays() {
        let dir = tempfile::tempdir().unwrap();
        for mode in [0o750, 0o755, 0o2770, 0o700] {
            fs::set_permissions(dir.path(), fs::Permissions::from_mode(mode)).unwrap();
            let opened = DataDir::open(dir.path()).unwrap();
            assert_eq!(opened.permissions_of_others().unwrap(), mode & 0o077);
            let found = fs::metadata(dir.path()).unwrap().permissions().mode();
            assert_eq!(found & 0o7777, mode);
        }
    }

    #[test]
    fn a_look_makes_and_changes_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let missing = parent.path().join("a");
        let refused = DataDir::open_read_only(&missing);
        assert!(matches!(refused, Err(StartError::DataDir { .. })));
        assert!(!missing.exists());
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(".gitkeep"), "").unwrap();
        assert!(DataDir::open_read_only(dir.path()).unwrap().is_none());
        assert!(DataDir::open_log_read_only(dir.path()).unwrap().is_none());
        fs::write(dir.path().join(IDENTITY), "x").unwrap();
        let refused = DataDir::open_log_read_only(dir.path());
        assert!(matches!(refused, Err(StartError::Foreign { .. })));
        let looked = DataDir::open_read_only(dir.path()).unwrap().unwrap();
        assert!(matches!(
            DataDir::open(dir.path()),
            Err(StartError::Locked(_))
        ));
        drop(looked);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn another_stores_directory_is_refused_and_left_alone() {
        for (name, for_log) in [
            ("member", false),
            ("0000000000000000-0000000000000000.wal", false),
            ("tree", false),
            ("log-000001.seg", false),
            ("member", true),
            ("0000000000000000-0000000000000000.wal", true),
            ("identity", true),
            ("tree", true),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(name), "x").unwrap();
            let refused = if for_log {
                DataDir::open_for_log(dir.path())
            } else {
                DataDir::open(dir.path())
            };
            assert!(
                matches!(
                    refused,
                    Err(StartError::Foreign { .. } | StartError::BadIdentity { .. })
                ),
                "{name}: {refused:?}"
            );
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn files_of_no_store_are_passed_over() {
        let dir = tempfile::tempdir().unwrap();
        for name in [
            ".bashrc",
            ".gitkeep",
            "lost+found",
            "version.txt",
            "log-2026.txt",
            "trees",
            "identity.tmp",
        ] {
            fs::write(dir.path().join(name), "x").unwrap();
        }
        drop(DataDir::open(dir.path()).unwrap());
        drop(DataDir::open_for_log(dir.path()).unwrap());
    }

    #[test]
    fn the_lock_lives_as_long_as_a_disk_of_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let disk = DataDir::open(dir.path()).unwrap().disk().unwrap();
        assert!(matches!(
            DataDir::open(dir.path()),
            Err(StartError::Locked(_))
        ));
        drop(disk);
        DataDir::open(dir.path()).unwrap();
    }
}
