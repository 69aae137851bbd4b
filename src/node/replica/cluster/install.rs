//! Replaces the tree file by one that another member has sent. This happens at the start of a
//! process, before anything reads the tree.
//!
//! | a crash leaves | the next start |
//! |---|---|
//! | [`PART`] | removes it |
//! | [`INSTALL`], with the old or the reset log | installs it |
//! | the new tree file | opens it as usual |

use crate::consensus::EntryId;
use quoin_storage::disk::{Disk, DiskError};
use quoin_storage::log::{HardState, LogError, LogOptions, LogWriter};
use quoin_storage::mvcc::{self, Meta};
use quoin_storage::tree::{self, TreeError, TreeOptions};
use std::fmt;
use std::sync::Arc;

/// The name of a tree file that is being received.
pub const PART: &str = "tree.part";

/// The name of a tree file that is complete and durable.
pub const INSTALL: &str = "tree.install";

/// What a start has done with a received tree file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Installation {
    /// There was none.
    Nothing,
    /// It was removed, because it is damaged, or older than the beginning of the log.
    Discarded,
    /// It is the tree file, and contains the entries up to this index.
    Installed(u64),
}

/// Why a received tree file cannot be installed.
#[derive(Debug)]
pub enum InstallError {
    /// The log is damaged, or its disk has failed.
    Log(LogError),
    /// The member has had a log, which is gone with its votes.
    LogLost,
    /// The disk with the tree files has failed.
    Tree(TreeError),
}

impl fmt::Display for InstallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InstallError::Log(error) => error.fmt(f),
            InstallError::LogLost => {
                f.write_str("the log is missing: check whether its disk is mounted")
            }
            InstallError::Tree(error) => error.fmt(f),
        }
    }
}

impl From<DiskError> for InstallError {
    fn from(error: DiskError) -> InstallError {
        InstallError::Tree(error.into())
    }
}

/// The files of a member.
pub struct MemberFiles<'f> {
    /// The directory of the tree files.
    pub disk: &'f Arc<dyn Disk>,
    /// The name of the tree file, and its options.
    pub tree: (&'f str, &'f TreeOptions),
    /// The directory of the log, and its options.
    pub log: (&'f Arc<dyn Disk>, &'f LogOptions),
    /// Whether the member has ever had a log with entries.
    pub has_had_log: bool,
}

/// Removes the files of a transfer that has not ended, and those that only a transfer needs.
pub fn remove_parts(disk: &dyn Disk) -> Result<(), DiskError> {
    let is_part =
        |name: &&String| name.starts_with(PART) || name.starts_with(INSTALL) && *name != INSTALL;
    let names = disk.list()?;
    names
        .iter()
        .filter(is_part)
        .try_for_each(|name| disk.remove(name))
}

/// Installs a received tree file, if there is one. `log_is_ready` is called between the changes to
/// the log and to the tree file; it records that the member has had a log.
pub fn install(
    files: &MemberFiles<'_>,
    log_is_ready: &mut dyn FnMut() -> Result<(), DiskError>,
) -> Result<Installation, InstallError> {
    let disk = files.disk;
    remove_parts(&**disk)?;
    if !disk.list()?.iter().any(|name| name == INSTALL) {
        return Ok(Installation::Nothing);
    }
    let installation = match last_entry(files)? {
        Some(last) if prepare_log(files, last)? => {
            log_is_ready()?;
            disk.rename(INSTALL, files.tree.0)?;
            Installation::Installed(last.index)
        }
        _ => {
            disk.remove(INSTALL)?;
            Installation::Discarded
        }
    };
    remove_parts(&**disk)?;
    disk.sync_dir()?;
    Ok(installation)
}

/// Returns the last entry in the received tree file; `None` if the file is damaged.
fn last_entry(files: &MemberFiles<'_>) -> Result<Option<EntryId>, InstallError> {
    let options = TreeOptions {
        reserve_file_bytes: 0,
        ..files.tree.1.clone()
    };
    let meta: Result<Meta, mvcc::Error> = match tree::open(Arc::clone(files.disk), INSTALL, options)
    {
        Ok((writer, _shared)) => Meta::decode(writer.user_data()),
        Err(error @ TreeError::Corrupt { .. }) => Err(error.into()),
        Err(error) => return Err(InstallError::Tree(error)),
    };
    let last = meta.ok().map(|meta| EntryId {
        index: meta.applied_index,
        term: meta.applied_term,
    });
    Ok(last.filter(|last| last.index > 0))
}

/// Makes the log continue after the entry `last`; `false` if it begins later than that.
fn prepare_log(files: &MemberFiles<'_>, last: EntryId) -> Result<bool, InstallError> {
    let options = LogOptions {
        applied_index: u64::MAX,
        ..files.log.1.clone()
    };
    let opened = LogWriter::open(Arc::clone(files.log.0), options);
    let (mut log, recovered) = opened.map_err(InstallError::Log)?;
    if files.has_had_log && recovered.last_index == 0 {
        return Err(InstallError::LogLost);
    }
    if last.index < recovered.terms.base().index {
        return Ok(false);
    }
    // The entries after `last` may have been acknowledged, so such a log must stay.
    if last.index <= recovered.last_index && recovered.terms.term(last.index) == Some(last.term) {
        return Ok(true);
    }
    let old = recovered.hard_state;
    let hard_state = HardState {
        term: old.term.max(last.term),
        vote: if last.term > old.term { 0 } else { old.vote },
        commit: last.index,
    };
    log.reset(&hard_state, last).map_err(InstallError::Log)?;
    Ok(true)
}
