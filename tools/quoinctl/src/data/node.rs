//! The directories of a stopped server.

use crate::error::{CommandError, failed};
use quoin_data::data_dir::stop_record::StopRecord;
use quoin_data::data_dir::{DataDir, Identity};
use quoin_data::start_error::StartError;
use quoin_storage::disk::{Disk as _, DiskError, DiskErrorKind, RealDisk};
use quoin_storage::log::FILE_PREFIX;
use std::path::Path;

/// A directory that is locked, so that no server can start on it in the meantime.
struct Directory {
    /// Holds the lock.
    dir: DataDir,
    disk: RealDisk,
}

impl Directory {
    /// Opens and locks a directory with `open_dir`; `empty` is the error if it has no data.
    fn open(
        path: &str,
        open_dir: fn(&Path) -> Result<Option<DataDir>, StartError>,
        empty: &str,
    ) -> Result<Directory, CommandError> {
        let path = Path::new(path);
        if !path.is_dir() {
            return Err(failed(format_args!(
                "{} is not a directory",
                path.display()
            )));
        }
        let dir = open_dir(path).map_err(failed)?;
        let nothing = || {
            failed(format_args!(
                "{} contains no quoin files: {empty}",
                path.display()
            ))
        };
        let dir = dir.ok_or_else(nothing)?;
        let disk = dir.disk().map_err(failed)?.on_wait(|segment| {
            eprintln!("waiting until the disk has completed the server's last write to {segment}");
        });
        Ok(Directory { dir, disk })
    }
}

/// Returns the error for a file that cannot be read. It calls the file damaged unless this process is
/// the cause: its limits, its permissions, or a call that its system does not offer.
pub fn read_error(error: impl Into<StartError> + ToString) -> CommandError {
    let text = error.to_string();
    match error.into() {
        StartError::Disk(error) if is_due_to_process(&error) => failed(StartError::Disk(error)),
        _ => CommandError::Damaged(text),
    }
}

fn is_due_to_process(error: &DiskError) -> bool {
    use std::io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
    match &error.kind {
        DiskErrorKind::AddressSpace(_) | DiskErrorKind::NoDirectIo => true,
        DiskErrorKind::Io(cause) => {
            error.is_unsupported() || matches!(cause.kind(), PermissionDenied | ReadOnlyFilesystem)
        }
        _ => false,
    }
}

/// The error for an empty data directory.
const NOT_STARTED: &str = "no server has started with this --data-dir";
/// The advice if the log is not where the server had it.
const LOG_IS_LOST: &str = "the log is lost, and with it all writes since the last checkpoint: \
 restore a backup; 'quoinctl data save --without-log' makes one of what is left";

/// The files of a stopped server.
pub struct Node {
    data: Directory,
    /// The log's directory, if it has its own.
    log: Option<Directory>,
    pub identity: Identity,
}

impl Node {
    pub fn open(path: &str) -> Result<Node, CommandError> {
        let data = Directory::open(path, DataDir::open_read_only, NOT_STARTED)?;
        let identity = data.dir.identity(&data.disk);
        let identity = identity.map_err(read_error)?;
        let identity = identity.ok_or_else(|| {
            failed(format_args!(
                "{path} contains no identity file: no server has completed its first start there"
            ))
        })?;
        Ok(Node {
            data,
            log: None,
            identity,
        })
    }

    /// Opens a data directory, and the log's directory if it has its own.
    pub fn open_with_log(path: &str, wal_dir: Option<&str>) -> Result<Node, CommandError> {
        let node = Node::open(path)?;
        if wal_dir.is_some_and(|log| node.data.dir.is_named_by(log.as_ref())) {
            let files = node.disk().list().map_err(read_error)?;
            let has_log = files.iter().any(|name| name.starts_with(FILE_PREFIX));
            if node.identity.initialized && !has_log {
                return Err(failed(format_args!(
                    "--wal-dir is the data directory, but {path} contains no segment of the log: \
                     if the server has a separate WAL directory, specify it"
                )));
            }
            return Ok(node);
        }
        let no_log =
            format!("specify the server's --wal-dir. If this path is correct, {LOG_IS_LOST}");
        let log = wal_dir.map(|path| Directory::open(path, DataDir::open_log_read_only, &no_log));
        Ok(Node {
            log: log.transpose()?,
            ..node
        })
    }

    /// Returns the end of the log as the server has recorded it in its store, if it has a `--wal-dir`.
    pub fn stop_record(&self) -> Result<Option<StopRecord>, CommandError> {
        StopRecord::read(self.disk(), &self.identity).map_err(read_error)
    }

    /// Returns whether the command was given a directory for the log alone.
    pub fn has_log_dir(&self) -> bool {
        self.log.is_some()
    }

    /// Returns whether the tree file exists; it is missing if the first start was interrupted.
    /// Fails if the file was lost.
    pub fn has_tree(&self) -> Result<bool, CommandError> {
        let has_tree = self.data.dir.has_tree(&self.data.disk, &self.identity);
        has_tree.map_err(|e| CommandError::Damaged(e.to_string()))
    }

    /// Returns the path of the data directory.
    pub fn path(&self) -> &Path {
        self.data.dir.path()
    }

    pub fn disk(&self) -> &RealDisk {
        &self.data.disk
    }

    /// Returns the directory of the log's segments.
    pub fn log_disk(&self) -> &RealDisk {
        &self.log.as_ref().unwrap_or(&self.data).disk
    }

    /// Returns the error for a server that has written a log, if the log's directory contains none.
    pub fn missing_log_error(&self) -> String {
        let path = self.log_disk().path().display();
        match self.log {
            None => format!(
                "{path} contains no segment of the log. If the server has a --wal-dir, add \
                 --wal-dir to this command; otherwise {LOG_IS_LOST}"
            ),
            Some(_) => format!(
                "{path} contains no segment of this server's log. If it is not the server's \
                 --wal-dir, name that; otherwise {LOG_IS_LOST}"
            ),
        }
    }
}
