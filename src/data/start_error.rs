//! Errors that keep the server from starting, each with its remedy, and the command that prints the
//! section on it from docs/operating/troubleshooting.md.

use quoin_state::apply::Failure;
use quoin_storage::disk::{DiskError, DiskErrorKind, is_unsupported};
use quoin_storage::log::LogError;
use quoin_storage::tree::TreeError;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// The section for calls that have no fallback.
const UNSUPPORTED: &str = "The file system lacks a feature";

/// Why the server does not start.
#[derive(Debug)]
#[expect(missing_docs, reason = "the text of each says what it is")]
pub enum StartError {
    OldKernel {
        feature: &'static str,
    },
    NoIoUring {
        call: &'static str,
        error: io::Error,
    },
    LockedMemory {
        limit: u64,
        needed: u64,
    },
    AddressSpace {
        limit: u64,
        needed: u64,
    },
    OpenFiles {
        limit: u64,
        needed: u64,
    },
    DataDir {
        path: PathBuf,
        error: io::Error,
    },
    Locked(PathBuf),
    NoLocks {
        path: PathBuf,
        error: io::Error,
    },
    LogInOwnFile {
        log: PathBuf,
        name: String,
    },
    NoMember(PathBuf),
    OtherCluster {
        path: PathBuf,
        what: &'static str,
    },
    Discovery(String),
    Flags(String),
    NotJoined(String),
    LostData(String),
    DamagedTree(String),
    DamagedLog(String),
    Tls(String),
    TokenKeys(String),
    Audit(String),
    Foreign {
        path: PathBuf,
        what: String,
    },
    NotConverted {
        path: PathBuf,
        what: String,
    },
    OtherMemberDirectory {
        path: PathBuf,
        what: &'static str,
        /// Whether the directory also holds the log, which must survive whatever `what` advises.
        holds_log: bool,
    },
    UnfinishedMove(PathBuf),
    BadIdentity {
        path: PathBuf,
        what: String,
    },
    Disk(DiskError),
    Full,
    Storage(String),
    Listen {
        url: String,
        error: io::Error,
    },
    CoresNotAllowed {
        asked: Vec<usize>,
        allowed: Vec<usize>,
    },
    System {
        what: &'static str,
        error: io::Error,
    },
}

impl From<DiskError> for StartError {
    fn from(error: DiskError) -> StartError {
        StartError::Disk(error)
    }
}

impl From<LogError> for StartError {
    fn from(error: LogError) -> StartError {
        match error {
            LogError::Disk(error) => StartError::Disk(error),
            LogError::NoSpace => StartError::Full,
            LogError::Corrupt { .. } | LogError::Missing { .. } | LogError::Foreign { .. } => {
                StartError::DamagedLog(error.to_string())
            }
            other => StartError::Storage(other.to_string()),
        }
    }
}

impl From<Failure> for StartError {
    fn from(failure: Failure) -> StartError {
        if failure.is_damage() {
            StartError::DamagedTree(failure.to_string())
        } else {
            StartError::Storage(failure.to_string())
        }
    }
}

impl From<TreeError> for StartError {
    fn from(error: TreeError) -> StartError {
        match error {
            TreeError::Disk(error) => StartError::Disk(error),
            TreeError::NoSpace => StartError::Full,
            TreeError::NotLoaded | TreeError::UnknownFormat(_) => {
                StartError::Storage(error.to_string())
            }
            damage @ TreeError::Corrupt { .. } => StartError::DamagedTree(damage.to_string()),
        }
    }
}

impl StartError {
    /// Returns a function that adds the failed operation to an error of the system.
    pub fn system(what: &'static str) -> impl Fn(io::Error) -> StartError {
        move |error| StartError::System { what, error }
    }

    /// Returns the exit code of the process. An address in use has a code of its own, after which a
    /// service manager must not try again: the server could take the port of another server while that
    /// one restarts.
    pub fn exit_code(&self) -> u8 {
        match self {
            StartError::Listen { error, .. } if error.kind() == io::ErrorKind::AddrInUse => 3,
            _ => 1,
        }
    }

    /// The title of the section in docs/operating/troubleshooting.md that explains the remedy.
    pub fn section(&self) -> &'static str {
        match self {
            StartError::OldKernel { .. } => "The kernel is too old",
            StartError::NoIoUring { .. } => "io_uring is not available",
            StartError::LockedMemory { .. } => "Too little memory may be locked",
            StartError::AddressSpace { .. } => "The address space is too small",
            StartError::OpenFiles { .. } => "Too few files may be open",
            StartError::DataDir { error, .. } if is_path_error(error) => {
                "The data directory cannot be created"
            }
            StartError::DataDir { error, .. } => io_error_section(error),
            StartError::NoLocks { .. } => UNSUPPORTED,
            StartError::LogInOwnFile { .. } => "The data directory cannot be created",
            StartError::Locked(_) => "The data directory is in use",
            StartError::NoMember(_) => "The data directory holds no member",
            StartError::OtherCluster { .. } => "The data belongs to another cluster",
            StartError::Tls(_) => "The certificates cannot be used",
            StartError::Audit(_) => "The audit log cannot be opened",
            StartError::TokenKeys(_) => "The keys for tokens cannot be used",
            StartError::NotJoined(_) => "A member cannot join",
            StartError::Flags(_) | StartError::Discovery(_) => "The members are not found",
            StartError::LostData(_) => "A member has lost its data",
            StartError::Foreign { .. } => "The data directory belongs to another program",
            StartError::NotConverted { .. } | StartError::UnfinishedMove(_) => {
                "The data of etcd cannot be converted"
            }
            StartError::OtherMemberDirectory { .. } => "The folder member does not fit the data",
            StartError::BadIdentity { .. }
            | StartError::Storage(_)
            | StartError::DamagedLog(_)
            | StartError::DamagedTree(_) => "The data is damaged",
            StartError::Full => "The disk is full",
            StartError::Disk(error) if error.is_unsupported() => UNSUPPORTED,
            StartError::Disk(error) => match &error.kind {
                DiskErrorKind::AddressSpace(_) => "The address space is too small",
                DiskErrorKind::NoSpace => "The disk is full",
                DiskErrorKind::FileLimit => "A file has reached its size limit",
                DiskErrorKind::NoDirectIo => "The file system does not support direct I/O",
                DiskErrorKind::Io(error) => io_error_section(error),
                DiskErrorKind::Poisoned | DiskErrorKind::BadSize(_) => "The data is damaged",
            },
            StartError::Listen { .. } => "The address cannot be opened",
            StartError::CoresNotAllowed { .. } => "A core is not available",
            StartError::System { .. } => "The system refuses a call",
        }
    }
}

/// Whether the error is due to the path, not to the disk.
fn is_path_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound
            | io::ErrorKind::NotADirectory
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::InvalidFilename
    )
}

fn io_error_section(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "The permissions of the data directory",
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "The disk is full",
        _ if is_unsupported(error) => UNSUPPORTED,
        _ => "The disk fails",
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StartError::OldKernel { feature } => write!(f, "the kernel's io_uring lacks {feature}"),
            StartError::NoIoUring { call, error } => write_no_io_uring(f, call, error),
            StartError::LockedMemory { limit, needed } => write!(
                f,
                "only {limit} bytes of memory may be locked, but io_uring needs {needed}: raise the \
                 limit with 'ulimit -l {}' or LimitMEMLOCK",
                needed / 1024
            ),
            StartError::AddressSpace { limit, needed } => write_address_space(f, *limit, *needed),
            StartError::OpenFiles { limit, needed } => write!(
                f,
                "only {limit} files may be open, but quoin needs {needed} before the first client \
                 connects: raise the limit with 'ulimit -n' or LimitNOFILE"
            ),
            StartError::DataDir { path, error } if is_path_error(error) => write!(
                f,
                "the data directory {} cannot be created or opened: {error}",
                path.display()
            ),
            StartError::DataDir { path, error } => {
                write!(f, "the data directory {}: {error}", path.display())
            }
            StartError::Locked(path) => write!(
                f,
                "the data directory {} is in use by another process",
                path.display()
            ),
            StartError::NoLocks { path, error } => write_no_locks(f, path, error),
            StartError::LogInOwnFile { log, name } => write_log_in_own_file(f, log, name),
            StartError::NoMember(path) => write_no_member(f, path),
            StartError::OtherCluster { path, what } => {
                write!(f, "the data directory {} belongs to {what}", path.display())
            }
            StartError::Discovery(what) => write!(f, "the members are not found: {what}"),
            // The refusal of a flag says all that is needed.
            StartError::Flags(refusal) => return f.write_str(refusal),
            StartError::Foreign { path, what } => write_foreign(f, path, what),
            StartError::NotConverted { path, what } => write_not_converted(f, path, what),
            StartError::OtherMemberDirectory {
                path,
                what,
                holds_log,
            } => write_other_member_directory(f, path, what, *holds_log),
            StartError::UnfinishedMove(path) => write_unfinished_move(f, path),
            StartError::BadIdentity { path, what } => {
                write!(f, "the file {} cannot be used: {what}", path.display())
            }
            StartError::Full => f.write_str("no space is left on the data directory's file system"),
            StartError::Disk(error) => error.fmt(f),
            StartError::Storage(what)
            | StartError::DamagedTree(what)
            | StartError::DamagedLog(what) => f.write_str(what),
            StartError::Tls(what) | StartError::Audit(what) | StartError::NotJoined(what) => {
                f.write_str(what)
            }
            StartError::LostData(what) => f.write_str(what),
            StartError::TokenKeys(what) => write!(f, "--auth-token: {what}"),
            StartError::Listen { url, error } => write!(f, "cannot listen on {url}: {error}"),
            StartError::CoresNotAllowed { asked, allowed } => write!(
                f,
                "--cores selects {asked:?}, but this process may only use {allowed:?}"
            ),
            StartError::System { what, error } => write!(f, "{what}: {error}"),
        }?;
        write!(f, " (quoin explain '{}')", self.section())
    }
}

impl std::error::Error for StartError {}

fn write_address_space(f: &mut fmt::Formatter<'_>, limit: u64, needed: u64) -> fmt::Result {
    write!(
        f,
        "the address space is limited to {} MiB, but the server needs {} MiB: raise the limit with \
         'ulimit -v {}' or LimitAS",
        limit >> 20,
        needed >> 20,
        needed >> 10
    )
}

fn write_foreign(f: &mut fmt::Formatter<'_>, path: &Path, what: &str) -> fmt::Result {
    write!(
        f,
        "the data directory {} does not belong to quoin: {what}; choose another with --data-dir",
        path.display()
    )
}

fn write_other_member_directory(
    f: &mut fmt::Formatter<'_>,
    path: &Path,
    what: &str,
    holds_log: bool,
) -> fmt::Result {
    write!(f, "the directory {} {what}", path.join("member").display())?;
    if holds_log {
        f.write_str("; the files member/wal/log-* are quoin's log, and must stay with its data")?;
    }
    Ok(())
}

fn write_unfinished_move(f: &mut fmt::Formatter<'_>, path: &Path) -> fmt::Result {
    write!(
        f,
        "the data directory {} belongs to an unfinished 'quoinctl migrate'; wait until it prompts \
         you to start quoin, or end it with --abort",
        path.display()
    )
}

fn write_not_converted(f: &mut fmt::Formatter<'_>, path: &Path, what: &str) -> fmt::Result {
    write!(
        f,
        "the etcd member in {} was not converted, and its files are unchanged: {what}",
        path.display()
    )
}

fn write_no_member(f: &mut fmt::Formatter<'_>, path: &Path) -> fmt::Result {
    write!(
        f,
        "--initial-cluster-state is 'existing', but the data directory {} is empty: check whether \
         its disk is mounted; to join a cluster, list its members with --initial-cluster; to create \
         a new one, omit the flag",
        path.display()
    )
}

fn write_no_locks(f: &mut fmt::Formatter<'_>, path: &Path, error: &io::Error) -> fmt::Result {
    write!(
        f,
        "the file system of {} or a sandbox does not support locks (flock: {error}), without which \
         two servers could write to the same files",
        path.display()
    )
}

fn write_log_in_own_file(f: &mut fmt::Formatter<'_>, log: &Path, name: &str) -> fmt::Result {
    write!(
        f,
        "--wal-dir is {}, but the server needs the name '{name}' in its data directory for itself: \
         choose another name",
        log.display()
    )
}

fn write_no_io_uring(f: &mut fmt::Formatter<'_>, call: &str, error: &io::Error) -> fmt::Result {
    let hint = io_uring_hint(error);
    write!(f, "io_uring is not available ({call}: {error}): {hint}")
}

fn io_uring_hint(error: &io::Error) -> &'static str {
    match error.raw_os_error() {
        Some(libc::ENOSYS) => "the kernel was built without it, or a sandbox hides it",
        Some(libc::EPERM | libc::EACCES) => {
            "a container's seccomp profile or the sysctl kernel.io_uring_disabled forbids it"
        }
        Some(libc::ENOMEM) => "too little memory may be locked (ulimit -l)",
        _ => "this command explains the usual causes",
    }
}

#[cfg(test)]
mod tests {
    use super::StartError;
    use crate::troubleshooting::has_section;
    use quoin_storage::disk::{DiskError, DiskErrorKind};
    use std::io;
    use std::path::PathBuf;

    #[test]
    fn every_remedy_is_in_the_page_on_troubleshooting() {
        let path = PathBuf::from("d");
        let io = |kind| io::Error::from(kind);
        let disk = |kind| {
            StartError::Disk(DiskError {
                file: "f".to_owned(),
                call: "write",
                offset: None,
                kind,
            })
        };
        let what = String::new;
        for error in [
            StartError::OldKernel { feature: "polls" },
            StartError::Tls(what()),
            StartError::TokenKeys(what()),
            StartError::Audit(what()),
            StartError::NoIoUring {
                call: "io_uring_enter",
                error: io(io::ErrorKind::PermissionDenied),
            },
            StartError::LockedMemory {
                limit: 0,
                needed: 1,
            },
            StartError::OpenFiles {
                limit: 0,
                needed: 1,
            },
            StartError::DataDir {
                path: path.clone(),
                error: io(io::ErrorKind::NotFound),
            },
            StartError::DataDir {
                path: path.clone(),
                error: io(io::ErrorKind::Other),
            },
            StartError::DataDir {
                path: path.clone(),
                error: io(io::ErrorKind::PermissionDenied),
            },
            StartError::Locked(path.clone()),
            StartError::NoMember(path.clone()),
            StartError::OtherCluster {
                path: path.clone(),
                what: "",
            },
            StartError::Discovery(what()),
            StartError::Foreign {
                path: path.clone(),
                what: what(),
            },
            StartError::NotConverted {
                path: path.clone(),
                what: what(),
            },
            StartError::OtherMemberDirectory {
                path: path.clone(),
                what: "",
                holds_log: true,
            },
            StartError::UnfinishedMove(path.clone()),
            StartError::BadIdentity { path, what: what() },
            disk(DiskErrorKind::NoSpace),
            disk(DiskErrorKind::NoDirectIo),
            disk(DiskErrorKind::AddressSpace(1)),
            disk(DiskErrorKind::Io(io::Error::from_raw_os_error(
                libc::ENOSYS,
            ))),
            disk(DiskErrorKind::FileLimit),
            disk(DiskErrorKind::Poisoned),
            StartError::Storage(what()),
            StartError::Full,
            StartError::Listen {
                url: what(),
                error: io(io::ErrorKind::AddrInUse),
            },
            StartError::CoresNotAllowed {
                asked: vec![9],
                allowed: vec![0],
            },
            StartError::System {
                what: "w",
                error: io(io::ErrorKind::NotFound),
            },
        ] {
            let section = error.section();
            assert!(has_section(section), "{error}: no section '{section}'");
        }
    }
}
