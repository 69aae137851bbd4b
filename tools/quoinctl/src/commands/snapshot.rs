//! `snapshot`: saves a backup of a running server, and checks, restores and exports it.

use crate::compression_flags::FileCompression;
use crate::context::{Context, GlobalFlags};
use crate::data::backup_stream;
use crate::data::backup_writer::BackupWriter;
use crate::data::export::{export_backup, export_stream};
use crate::data::part_file::PartFile;
use crate::data::snapshots::{self, RestoreArgs};
use crate::error::{CommandError, exit, exit_code, failed};
use crate::output::Format;
use crate::remote::Remote;
use clap::{Args, Subcommand};
use quoin_etcd::maintenance;
use serde_json::json;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Saves the whole store of a running server to a file; when invoked as etcdctl, in etcd's
    /// format
    Save {
        /// The output file; an existing file is replaced once the snapshot is complete
        file: PathBuf,
        #[command(flatten)]
        compression: FileCompression,
        #[command(flatten)]
        source: Source,
    },
    /// Shows the header of a snapshot; with -w json, table or fields, or when invoked as etcdutl,
    /// its hash, revision, number of keys and size, as etcdutl does
    Status {
        /// The file that 'snapshot save' wrote
        file: PathBuf,
        /// etcdutl's file lock timeout; it has no effect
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
    /// Saves the whole store of a running server, or a backup, as a snapshot that etcdutl can
    /// restore
    Export {
        /// The output file; an existing file is replaced once the snapshot is complete
        file: PathBuf,
        /// Convert this backup instead of asking a server
        #[arg(long, value_name = "BACKUP", conflicts_with = "allow_stale")]
        from: Option<PathBuf>,
        #[command(flatten)]
        source: Source,
    },
}

// What a command accepts from the member that it saves.
#[derive(Debug, Clone, Copy, Args)]
pub struct Source {
    /// If the member is cut off or cannot catch up, save its own data, which may lack acknowledged
    /// writes
    #[arg(long)]
    allow_stale: bool,
}

/// The time limit for the next part of a snapshot, which may have to wait for a purge.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// The most pieces of a snapshot that wait to be verified.
const QUEUED_PIECES: usize = 16;

/// Runs a command for snapshots.
pub fn snapshot(
    flags: GlobalFlags,
    command: &SnapshotCommand,
    out: &mut dyn Write,
) -> Result<(), CommandError> {
    match command {
        SnapshotCommand::Save {
            file,
            compression,
            source,
        } => {
            let mut context = Context::new(flags, out)?;
            save(&mut context, *source, file, *compression).map_err(|error| context.explain(error))
        }
        SnapshotCommand::Status { file, .. }
            if flags.write_out == Format::Simple && !has_etcd_name() =>
        {
            snapshots::show_header(file, out)
        }
        SnapshotCommand::Status { file, .. } => flags.output(out).print(&snapshots::status(file)?),
        SnapshotCommand::Check { file } => snapshots::check(file, out),
        SnapshotCommand::Restore(arguments) => snapshots::restore(arguments, out),
        SnapshotCommand::Export { file, from, source } => {
            match from {
                Some(backup) => export_backup(backup, file)?,
                None => {
                    let context = Context::new(flags, &mut *out)?;
                    export(&context, *source, file).map_err(|error| context.explain(error))?;
                }
            }
            let path = file.display();
            Ok(writeln!(out, "Snapshot saved at {path}, in etcd's format")?)
        }
    }
}

/// Returns whether the program was started through a link that has the name of one of etcd's tools.
/// Scripts for those expect etcd's texts and files.
fn has_etcd_name() -> bool {
    let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    program
        .file_name()
        .is_some_and(|name| name == "etcdutl" || name == "etcdctl")
}

fn save(
    context: &mut Context<'_>,
    source: Source,
    file: &Path,
    compression: FileCompression,
) -> Result<(), CommandError> {
    let version = if has_etcd_name() {
        export(context, source, file)?
    } else {
        save_as_sent(context, source, file, compression)?
    };
    context.line(format_args!("Snapshot saved at {}", file.display()))?;
    if version.is_empty() {
        Ok(())
    } else {
        context.line(format_args!("Server version {version}"))
    }
}

/// Saves the snapshot in the format that the server chooses; returns the version of the server.
fn save_as_sent(
    context: &Context<'_>,
    source: Source,
    path: &Path,
    compression: FileCompression,
) -> Result<String, CommandError> {
    let unwritable = |error| failed(format_args!("{}: {error}", path.display()));
    let mut part = PartFile::create(path).map_err(unwritable)?;
    let mut backup = BackupWriter::new(compression.is_on());
    let version = download(
        context,
        source,
        compression.keeps_stored_values(),
        |bytes| backup.write(bytes, part.file()).map_err(unwritable),
    )?;
    backup.finish(part.file()).map_err(unwritable)?;
    part.complete().map_err(unwritable)?;
    Ok(version)
}

/// Saves the snapshot in etcd's format; returns the version of the server. Another thread converts the
/// snapshot while it arrives, so that only the result takes space.
fn export(context: &Context<'_>, source: Source, path: &Path) -> Result<String, CommandError> {
    let unwritable = |error| failed(format_args!("{}: {error}", path.display()));
    let mut part = PartFile::create(path).map_err(unwritable)?;
    let (input, mut pipe) = io::pipe().map_err(unwritable)?;
    let file = part.file();
    let version = thread::scope(|scope| {
        let converter = scope.spawn(|| export_stream(input, file, path));
        let mut converter_has_ended = false;
        let downloaded = download(context, source, true, |bytes| {
            let written = pipe.write_all(bytes);
            converter_has_ended = written.is_err();
            written.map_err(unwritable)
        });
        drop(pipe);
        let converted = converter.join().expect("the conversion does not panic");
        // If one side fails, the other fails because of that. The first error is the cause.
        if converter_has_ended {
            converted.and(downloaded)
        } else {
            downloaded.and_then(|version| converted.map(|()| version))
        }
    })?;
    part.complete().map_err(unwritable)?;
    Ok(version)
}

/// Passes the snapshot to `write`; see [`backup_stream::receive`]. Returns the version of the server.
fn download(
    context: &Context<'_>,
    source: Source,
    keeps_stored_values: bool,
    write: impl FnMut(&[u8]) -> Result<(), CommandError> + Send,
) -> Result<String, CommandError> {
    let endpoint = &context.endpoints[..];
    let [endpoint] = endpoint else {
        return Err(exit(
            exit_code::INTERRUPTED,
            "a snapshot is taken from one member: specify a single address with --endpoints",
        ));
    };
    let remote = Remote {
        timeout: TIMEOUT,
        ..context.remote(endpoint)?
    };
    if !source.allow_stale {
        await_barrier(&remote)?;
    }
    let mut version = String::new();
    let (sender, pieces) = mpsc::sync_channel(QUEUED_PIECES);
    thread::scope(|scope| {
        let receiver = scope.spawn(move || {
            backup_stream::receive(pieces.into_iter(), endpoint, keeps_stored_values, write)
        });
        let mut receiver_has_ended = false;
        let as_stored = [
            maintenance::encode_snapshot_as_stored(),
            maintenance::encode_snapshot_unpadded(),
        ]
        .concat();
        let streamed = remote.stream_extended(
            "/maintenance/snapshot",
            &json!({"allow_stale": source.allow_stale}),
            &as_stored,
            |message| {
                let [blob, server_version] = remote.bytes_of(message, [3, 4])?;
                if version.is_empty() {
                    version = String::from_utf8_lossy(server_version).into_owned();
                }
                sender.send(blob.to_vec()).map_err(|_| {
                    receiver_has_ended = true;
                    failed(format_args!("{endpoint}: the snapshot was not saved"))
                })
            },
        );
        drop(sender);
        let received = receiver.join().expect("receiving does not panic");
        // If one side fails, the other fails because of that. The first error is the cause.
        if receiver_has_ended {
            received.and(streamed)
        } else {
            streamed.and(received)
        }
    })?;
    Ok(version)
}

/// Waits until the member has every acknowledged write, because etcd and releases before 0.11.0 send a
/// snapshot without that. Unlike a read of keys, this call also works in a store that refuses clients.
fn await_barrier(remote: &Remote) -> Result<(), CommandError> {
    match remote.call("/cluster/member/list", &json!({"linearizable": true})) {
        Ok(_) => Ok(()),
        Err(error) if error.is_unreachable() || error.auth_error().is_some() => Err(error),
        Err(error) => Err(error.with_note(format_args!(
            "{} may lack acknowledged writes; save a backup of another member, or save this \
             member's own data with --allow-stale",
            remote.endpoint
        ))),
    }
}
