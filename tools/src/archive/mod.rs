//! `archive`: a continuous backup. docs/reference/formats.md describes its files.
//!
//! An archive is a folder of *chains*, each of which follows one history without a gap. A chain has
//! numbered *segments*, with changes and *marks*, and snapshots at which a replay can begin.
//!
//! `mark`, `segment` and `chain` are the format. `catalog` finds what can be restored, and `replay`
//! reads it up to a `moment`; `proof` compares that with a server. The other modules are the commands.

mod catalog;
mod chain;
mod check;
mod mark;
mod moment;
mod proof;
mod replay;
mod restore;
mod run;
mod segment;
mod status;
mod time;

pub use catalog::Catalog;
pub use replay::Replay;

use crate::context::{Context, GlobalFlags};
use crate::error::CommandError;
use clap::Subcommand;
use std::io::Write;
use std::path::PathBuf;

/// A command for an archive.
#[derive(Debug, Subcommand)]
pub enum ArchiveCommand {
    /// Saves a snapshot, and then every change, until it is stopped
    ///
    /// Name all members with --endpoints. With users, this needs the role root.
    Run(run::RunArgs),
    /// Shows the intervals that can be restored, and the age of the newest change
    ///
    /// The exit code is not 0 if the archive is too old, or lacks a file.
    Status(status::StatusArgs),
    /// Reads all files, and compares the newest state with the server's hash
    ///
    /// If no server answers, that is an error only if --endpoints names another than the default.
    Check {
        /// The folder of the archive
        dir: PathBuf,
    },
    /// Creates a data directory with the keys, leases, users and roles of a moment
    Restore(restore::RestoreArgs),
}

/// Runs a command for an archive.
pub fn archive(
    flags: GlobalFlags,
    command: &ArchiveCommand,
    out: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        ArchiveCommand::Run(arguments) => {
            let context = Context::new(flags, out)?;
            run::run(&context, arguments).map_err(|error| context.explain(error))
        }
        ArchiveCommand::Status(arguments) => {
            status::status(arguments, flags.write_out.is_json()?, out)
        }
        ArchiveCommand::Check { dir } => {
            let mut context = Context::new(flags, out)?;
            check::check(&mut context, dir).map_err(|error| context.explain(error))
        }
        ArchiveCommand::Restore(arguments) => restore::restore(arguments, out),
    }
}
