//! Saves a backup from the files of a stopped server. This needs no password, but access to the files.

use super::backup_writer::BackupWriter;
use super::log_tail::LogTail;
use super::node::{Node, read_error};
use super::part_file::PartFile;
use super::scratch::private_directory;
use crate::error::{CommandError, failed};
use aws_lc_rs::digest;
use quoin_data::data_dir::TREE;
use quoin_data::data_dir::directory::FENCED;
use quoin_storage::disk::RealDisk;
use quoin_storage::log::EntryId;
use quoin_storage::mvcc::{self, Meta, View};
use quoin_storage::snapshot::SnapshotWriter;
use quoin_storage::tree;
use std::io::Write;
use std::path::Path;

/// The bytes, and the number of changes, that are written at a time.
const STEP: (usize, usize) = (1 << 20, 16_384);

/// Writes the store of a server to a file, with the writes that only its log has.
pub fn save(
    node: &Node,
    without_log: bool,
    path: &Path,
    compress: bool,
    out: &mut dyn Write,
) -> Result<(), CommandError> {
    if !node.has_tree()? {
        return Err(failed(
            "there is no tree file yet, so there is nothing to save",
        ));
    }
    let user_data = tree::read_user_data(node.disk(), TREE).map_err(read_error)?;
    let meta = Meta::decode(&user_data).map_err(damaged)?;
    let applied = EntryId {
        index: meta.applied_index,
        term: meta.applied_term,
    };
    let tail = if without_log {
        LogTail::without_log(node, applied)?
    } else {
        LogTail::read(node, applied)?
    };
    let revision = if tail.has_commands() {
        let scratch = private_directory()?;
        let copy = tail.apply_to_copy(node, scratch.path())?;
        write_backup(node, &copy, path, compress)?
    } else {
        write_backup(node, node.disk(), path, compress)?
    };
    // Operators compare the ends of the logs to find the newest backup.
    if node.disk().path().join(FENCED).exists() {
        eprintln!("this member is fenced, so its log cannot be compared with those of the others");
    } else {
        let EntryId { term, index } = tail.last();
        eprintln!("the backup has this server's log up to term {term}, index {index}");
    }
    Ok(writeln!(
        out,
        "saved revision {revision} to {}",
        path.display()
    )?)
}

fn damaged(error: mvcc::Error) -> CommandError {
    CommandError::Damaged(error.to_string())
}

/// Writes the store in the tree file of `disk`, followed by its SHA-256. Returns its revision.
fn write_backup(
    node: &Node,
    disk: &RealDisk,
    path: &Path,
    compress: bool,
) -> Result<i64, CommandError> {
    let shared = tree::open_without_keys(disk, TREE).map_err(read_error)?;
    let reader = shared.reader().expect("the first reader");
    let tree = reader.pin();
    let meta = Meta::open(&tree, tree.user_data()).map_err(damaged)?;
    let meta = meta.for_backup();

    let unwritable = |error| failed(format_args!("{}: {error}", path.display()));
    let mut part = PartFile::create(path).map_err(unwritable)?;
    let (cluster, member) = (node.identity.cluster_id, node.identity.member_id);
    let mut writer = SnapshotWriter::begin(&tree, &meta, cluster, member).map_err(damaged)?;
    let mut sum = digest::Context::new(&digest::SHA256);
    let mut backup = BackupWriter::new(compress);
    while writer.remaining() > 0 {
        // Each step frees its checked copies.
        let tree = reader.pin();
        let mut bytes = Vec::new();
        let view = View::new(&tree, meta.horizon());
        writer
            .step(&view, &meta, STEP, &mut bytes)
            .map_err(damaged)?;
        sum.update(&bytes);
        backup.write(&bytes, part.file()).map_err(unwritable)?;
    }
    backup
        .write(sum.finish().as_ref(), part.file())
        .map_err(unwritable)?;
    backup.finish(part.file()).map_err(unwritable)?;
    part.complete().map_err(unwritable)?;
    Ok(meta.revision)
}
