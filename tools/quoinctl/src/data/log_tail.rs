//! The entries of a stopped server's log that its tree file lacks.
//!
//! A member may not have learnt or recorded that they are committed, so any of them may have been
//! acknowledged. They are therefore all applied, as they would be if the member won the next election.

use super::node::{Node, read_error};
use super::scratch::{copy_sparse, scratch_error};
use crate::error::{CommandError, failed};
use quoin_data::data_dir::TREE;
use quoin_data::data_dir::stop_record::StopRecord;
use quoin_state::apply::{self, BatchLimits, Command, Failure, StateMachine};
use quoin_state::limits::DIRTY_BYTES_MAX;
use quoin_storage::disk::RealDisk;
use quoin_storage::log::{self, Entry, EntryId, LogError, LogItem};
use quoin_storage::mvcc;
use quoin_storage::tree::{self, TreeError, TreeOptions, Writer};
use std::path::Path;
use std::sync::Arc;

/// Raft's type of an entry that has a batch of commands, or nothing.
const KIND_NORMAL: u8 = 0;
/// Raft's type of an entry that changes the members, which a backup does not contain.
const KIND_CHANGE: u8 = 2;

const RESCUE: &str = "If the log is lost or damaged, --without-log saves the rest of the store.";

pub struct LogTail {
    /// The last entry that the tree file contains.
    applied: EntryId,
    entries: Vec<Entry>,
}

impl LogTail {
    /// Reads the entries after `applied`. Fails if the log is damaged or incomplete, because the part that cannot be
    /// read may have acknowledged writes.
    pub fn read(node: &Node, applied: EntryId) -> Result<LogTail, CommandError> {
        let stopped = node.stop_record()?;
        if node.identity.initialized && (node.has_log_dir() || stopped.is_none()) {
            refuse_foreign_log(node)?;
        }
        let entries = entries_after(node, stopped, applied).or_else(|error| {
            refuse_missing_log(node)?;
            eprintln!("{RESCUE}");
            Err(error)
        })?;
        Ok(LogTail { applied, entries })
    }

    /// Returns the entries after `applied` that the stop record has, if there is one.
    pub fn without_log(node: &Node, applied: EntryId) -> Result<LogTail, CommandError> {
        eprintln!("Warning: without the log, the backup may lack the newest writes");
        let recorded = node
            .stop_record()?
            .and_then(|end| continuation(end, applied));
        let entries = recorded.unwrap_or_default();
        Ok(LogTail { applied, entries })
    }

    /// Returns the end of the log.
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.applied, id_of)
    }

    /// Returns whether an entry may change the contents of a backup.
    pub fn has_commands(&self) -> bool {
        self.entries.iter().any(has_commands)
    }

    /// Copies the tree file into the empty directory `scratch`, and applies the entries there. The server's own
    /// file must not get them, because its cluster may yet replace them.
    pub fn apply_to_copy(&self, node: &Node, scratch: &Path) -> Result<RealDisk, CommandError> {
        copy_sparse(&node.disk().path().join(TREE), &scratch.join(TREE)).map_err(scratch_error)?;
        let disk = RealDisk::open_existing(scratch).map_err(scratch_error)?;
        let options = TreeOptions {
            dirty_bytes_max: DIRTY_BYTES_MAX,
            reserve_file_bytes: 0,
            ..TreeOptions::default()
        };
        let (writer, _shared) =
            tree::open(Arc::new(disk.clone()), TREE, options).map_err(tree_error)?;
        let mut machine = StateMachine::open(writer, BatchLimits::default()).map_err(copy_error)?;
        for entry in &self.entries {
            let entry = [decode(entry)?];
            // Nobody reads the responses, so they get no memory.
            while !machine
                .apply(&entry, &mut 0, &mut Vec::new())
                .map_err(copy_error)?
            {}
            if machine.store().dirty_bytes() >= DIRTY_BYTES_MAX / 2 {
                checkpoint(machine.store_mut())?;
            }
        }
        if machine.store().changed() {
            checkpoint(machine.store_mut())?;
        }
        Ok(disk)
    }
}

fn id_of(&Entry { index, term, .. }: &Entry) -> EntryId {
    EntryId { index, term }
}

fn has_commands(entry: &Entry) -> bool {
    entry.kind != KIND_CHANGE && !entry.data.is_empty()
}

/// Returns the entries that a start of the server would find after `applied`.
fn entries_after(
    node: &Node,
    stopped: Option<StopRecord>,
    applied: EntryId,
) -> Result<Vec<Entry>, CommandError> {
    let (log, identity) = (node.log_disk(), &node.identity);
    if !identity.initialized {
        return Ok(Vec::new());
    }
    let end = match stopped {
        Some(record) if !record.is_behind(log, identity) => Some(record),
        _ => StopRecord::of_log(log, identity, applied.index).map_err(read_error)?,
    };
    end.and_then(|end| continuation(end, applied)).ok_or_else(|| {
        failed(
            "the log does not continue the tree file; check --wal-dir, or save the data directory of \
             another member",
        )
    })
}

/// Returns the entries after `applied`; `None` if the end of this log does not contain that entry.
fn continuation(mut end: StopRecord, applied: EntryId) -> Option<Vec<Entry>> {
    let has_applied = end.applied == applied || end.entries.iter().any(|it| id_of(it) == applied);
    end.entries.retain(|entry| entry.index > applied.index);
    has_applied.then_some(end.entries)
}

/// Fails if the log is that of another server. The right one may have the newest writes.
fn refuse_foreign_log(node: &Node) -> Result<(), CommandError> {
    match log::check_headers(node.log_disk(), node.identity.segment_id()) {
        Err(error @ LogError::Foreign { .. }) => Err(failed(format_args!(
            "{} has the log of another server: {error}; specify this server's --wal-dir. {RESCUE}",
            node.log_disk().path().display()
        ))),
        _ => Ok(()),
    }
}

/// Fails if there is no log, with the advice to check `--wal-dir`.
fn refuse_missing_log(node: &Node) -> Result<(), CommandError> {
    let mut has_log = false;
    log::inspect(node.log_disk(), &mut |found| {
        has_log |= matches!(found, LogItem::Segment { .. });
    })
    .map_err(read_error)?;
    if has_log {
        Ok(())
    } else {
        Err(CommandError::Damaged(node.missing_log_error()))
    }
}

fn decode(entry: &Entry) -> Result<apply::Entry<'_, ()>, CommandError> {
    let commands = match entry.kind {
        _ if !has_commands(entry) => Some(Vec::new()),
        KIND_NORMAL => Command::decode_batch(&entry.data, |_| ()).ok(),
        _ => None,
    };
    let commands = commands.ok_or_else(|| {
        failed(format_args!(
            "entry {} of the log cannot be decoded; use the quoinctl of the server's release",
            entry.index
        ))
    })?;
    Ok(apply::Entry {
        index: entry.index,
        term: entry.term,
        bytes: entry.data.len(),
        conf_state: None,
        roster: None,
        commands,
    })
}

fn checkpoint(writer: &mut Writer) -> Result<(), CommandError> {
    // On a full disk a checkpoint returns no error, but the file keeps its earlier state.
    if writer.checkpoint_now().map_err(tree_error)? {
        Ok(())
    } else {
        Err(scratch_error(TreeError::NoSpace))
    }
}

fn tree_error(error: TreeError) -> CommandError {
    copy_error(mvcc::Error::from(error).into())
}

/// Damage comes from the server's file; any other failure is one of the temporary directory.
fn copy_error(failure: Failure) -> CommandError {
    if failure.is_damage() {
        CommandError::Damaged(format!("{failure} (quoin explain 'The data is damaged')"))
    } else {
        scratch_error(failure)
    }
}
