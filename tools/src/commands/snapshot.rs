//! `snapshot`: saves a backup of a running server, and checks and restores it.

use crate::context::{Context, GlobalFlags};
use crate::data::part_file::PartFile;
use crate::data::snapshots::{self, RestoreArgs};
use crate::error::{CommandError, exit, exit_code, failed};
use crate::output::Format;
use crate::remote::Remote;
use crate::remote::fields::{no_fields, number};
use clap::Subcommand;
use sha2::{Digest as _, Sha256};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Saves the whole store of a running server to a file
    Save {
        /// The file; a file of that name is replaced once the snapshot is complete
        file: PathBuf,
    },
    /// Shows the header of a snapshot; with -w json, table or fields, or under the name etcdutl,
    /// its hash, revision, number of keys and size, as etcdutl does
    Status {
        /// The file that 'snapshot save' wrote
        file: PathBuf,
        /// etcdutl's time limit for locking the file; it has no effect
        #[arg(long, hide = true)]
        timeout: Option<String>,
    },
    /// Checks a snapshot as 'restore' does, and shows its header
    Check {
        /// The file that 'snapshot save' wrote
        file: PathBuf,
    },
    /// Creates a data directory from a snapshot
    Restore(RestoreArgs),
}

/// The time limit for the next part of a snapshot, which may have to wait for a purge.
const PATIENCE: Duration = Duration::from_secs(3600);
/// The length of the checksum that ends a snapshot.
const SUM_BYTES: usize = 32;

/// Runs a command for snapshots.
pub fn snapshot(
    flags: GlobalFlags,
    command: &SnapshotCommand,
    out: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        SnapshotCommand::Save { file } => {
            let mut context = Context::new(flags, out)?;
            save(&mut context, file).map_err(|error| context.explain(error))
        }
        SnapshotCommand::Status { file, .. }
            if flags.write_out == Format::Simple && !has_etcd_name() =>
        {
            snapshots::show_header(file, out)
        }
        SnapshotCommand::Status { file, .. } => flags.output(out).print(&snapshots::status(file)?),
        SnapshotCommand::Check { file } => snapshots::check(file, out),
        SnapshotCommand::Restore(arguments) => snapshots::restore(arguments, out),
    }
}

/// Returns whether the program was started through a link that has the name of one of etcd's tools.
/// Scripts for those expect another text than scripts for `quoinctl`.
fn has_etcd_name() -> bool {
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    (program.file_name()).is_some_and(|name| name == "etcdutl" || name == "etcdctl")
}

fn save(context: &mut Context<'_>, file: &Path) -> Result<(), CommandError> {
    let path = &*file.to_string_lossy();
    let failed = |error| failed(format_args!("{path}: {error}"));
    let mut part = PartFile::create(file).map_err(failed)?;
    let version = download(context, path, part.file())?;
    part.complete().map_err(failed)?;
    context.line(format_args!("Snapshot saved at {path}"))?;
    match version.is_empty() {
        true => Ok(()),
        false => context.line(format_args!("Server version {version}")),
    }
}

/// Writes the snapshot to a file, verifies its checksum, and returns the version of the server.
/// Errors name `path`.
fn download(context: &Context<'_>, path: &str, file: &mut File) -> Result<String, CommandError> {
    let endpoint = &context.endpoints[..];
    let [endpoint] = endpoint else {
        return Err(exit(
            exit_code::INTERRUPTED,
            "a snapshot is taken from one member: name a single address with --endpoints",
        ));
    };
    let failed = |error| failed(format_args!("{path}: {error}"));
    let remote = context.remote(endpoint)?;
    let patient = Remote {
        timeout: PATIENCE,
        ..remote.clone()
    };
    let (mut has_begun, mut version, mut sum) = (false, String::new(), Sha256::new());
    // The last bytes received. At the end of the stream, they are the checksum.
    let mut last = Vec::new();
    patient.stream("/maintenance/snapshot", &no_fields(), |message| {
        if !std::mem::replace(&mut has_begun, true) {
            warn_without_leader(&remote);
        }
        let [blob, server_version] = remote.bytes_of(message, [3, 4])?;
        file.write_all(blob).map_err(failed)?;
        last.extend_from_slice(blob);
        let data = last.len().saturating_sub(SUM_BYTES);
        sum.update(&last[..data]);
        last.drain(..data);
        if version.is_empty() {
            version = String::from_utf8_lossy(server_version).into_owned();
        }
        Ok(())
    })?;
    if last.len() < SUM_BYTES || last[..] != sum.finalize()[..] {
        let message = format!("{endpoint}: the snapshot is incomplete or damaged; take it again");
        return Err(exit(exit_code::INTERRUPTED, message));
    }
    Ok(version)
}

/// Prints a warning if the member has no leader: only then may its snapshot lack acknowledged
/// writes.
fn warn_without_leader(remote: &Remote) {
    let status = remote.call("/maintenance/status", &no_fields());
    // Whether the snapshot succeeds does not depend on this call, so its errors do not matter.
    if status.is_ok_and(|status| number::<u64>(&status["leader"]) == 0) {
        eprintln!(
            "{} has no leader, so the newest writes may be missing from the backup; if most of the \
             other members run, save a backup of one of them instead",
            remote.endpoint
        );
    }
}
