//! The commands for the files of a stopped server, and for snapshots.

pub mod backup_file;
pub mod backup_stream;
pub mod backup_writer;
mod check;
mod etcd_snapshots;
pub mod export;
pub mod file_hash;
mod file_kind;
mod log_tail;
mod node;
pub mod part_file;
mod read_ahead;
mod rebuild;
mod relocate;
mod save;
pub mod scratch;
mod show;
pub mod snapshots;
pub mod store_hash;
#[cfg(test)]
mod tests;

use crate::compression_flags::FileCompression;
use crate::error::CommandError;
use clap::{Args, Subcommand};
use node::Node;
use std::io::Write;
use std::path::PathBuf;

/// A command for the data directory of a stopped server. Only `move` and `rebuild` change its files.
#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Checks the log, the tree file, and the data in them
    Check(Directories),
    /// Shows the server's ids and the tree file's two meta pages
    Meta {
        /// The server's --data-dir
        dir: String,
    },
    /// Shows one page of the tree file
    Page {
        /// The server's --data-dir
        dir: String,
        /// The page number
        number: u64,
    },
    /// Shows the segments, batches and records of the log
    Log(Directories),
    /// Saves the store to a file, as 'snapshot save' does with a running server
    Save {
        #[command(flatten)]
        directories: Directories,
        #[command(flatten)]
        compression: FileCompression,
        /// Rescue a store whose log is lost or damaged; the snapshot lacks the writes since the last checkpoint
        #[arg(long, conflicts_with = "wal_dir")]
        without_log: bool,
        /// The output file; an existing file is replaced once the snapshot is complete
        file: PathBuf,
    },
    /// Moves a store's files from next to the 'member' directory into it; rerun it after a crash
    Move(Directories),
    /// Repairs the key tree and the journal, by deriving them from the history of the keys
    Rebuild {
        /// The server's --data-dir
        dir: String,
    },
}

#[derive(Debug, Args)]
pub struct Directories {
    /// The server's --data-dir
    dir: String,
    /// The server's --wal-dir, if it has one
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<String>,
}

impl Directories {
    fn open(&self) -> Result<Node, CommandError> {
        Node::open_with_log(&self.dir, self.wal_dir.as_deref())
    }
}

/// Runs a command for a data directory.
pub fn run(command: &DataCommand, out: &mut dyn Write) -> Result<(), CommandError> {
    match command {
        DataCommand::Check(directories) => check::check(&directories.open()?, out),
        DataCommand::Save {
            directories,
            compression,
            without_log,
            file,
        } => save::save(
            &directories.open()?,
            *without_log,
            file,
            compression.is_on(),
            out,
        ),
        DataCommand::Move(Directories { dir, wal_dir }) => {
            relocate::relocate(dir, wal_dir.as_deref(), out)
        }
        DataCommand::Rebuild { dir } => rebuild::rebuild(&Node::open(dir)?, out),
        DataCommand::Meta { dir } => {
            let node = Node::open(dir)?;
            show::identity(&node.identity, out)?;
            if node.has_tree()? {
                show::metas(node.disk(), out)
            } else {
                Ok(writeln!(out, "there is no tree file yet")?)
            }
        }
        DataCommand::Page { dir, number } => show::page(Node::open(dir)?.disk(), *number, out),
        DataCommand::Log(directories) => {
            let node = directories.open()?;
            match show::log(node.log_disk(), out)? {
                0 if node.identity.initialized => {
                    Err(CommandError::Damaged(node.missing_log_error()))
                }
                _ => Ok(()),
            }
        }
    }
}
