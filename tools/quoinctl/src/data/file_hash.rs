//! Computes the result of `HashKV` for a backup, a database of etcd, or the tree file of a stopped server.

use super::backup_file::{self, Backup};
use super::node::{Node, read_error};
use super::scratch::{Scratch, scratch_error};
use super::store_hash::StoreHash;
use crate::error::{CommandError, failed, refusal};
use crate::output::FileHash;
use quoin_data::data_dir::{TREE, layout};
use quoin_storage::mvcc::{self, Event, Meta, View};
use quoin_storage::tree;
use std::ops::RangeInclusive;
use std::path::Path;

/// Where etcd has its database in a data directory.
pub const ETCD_DATABASE: &str = "member/snap/db";

/// Hashes the history up to `revision`, or all of it if that is 0.
pub fn hash_file(path: &Path, revision: i64) -> Result<FileHash, CommandError> {
    // A script for etcd names the database, which a data directory of quoin lacks.
    let is_missing_database = path.ends_with(ETCD_DATABASE) && !path.exists();
    let dir = path.ancestors().nth(3).filter(|_| is_missing_database);
    let dir = dir.unwrap_or(path);
    if layout::has_store(dir) {
        // The directory of a relative path may be empty.
        hash_directory(&Path::new(".").join(dir), revision)
    } else {
        hash_backup(path, revision)
    }
}

/// Like etcdutl, this ignores the log, so after a crash the hash ends at the last checkpoint.
fn hash_directory(dir: &Path, revision: i64) -> Result<FileHash, CommandError> {
    let damaged = |error: mvcc::Error| CommandError::Damaged(error.to_string());
    let node = Node::open(&dir.to_string_lossy())?;
    if !node.has_tree()? {
        return Err(failed(
            "there is no tree file yet, so there is nothing to hash",
        ));
    }
    let shared = tree::open_read_only(node.disk(), TREE).map_err(read_error)?;
    let reader = shared.reader().expect("the first reader");
    // Copies would fill the memory, and nothing that is read here is kept.
    let snapshot = reader.pin_in_place(0);
    let meta = Meta::open(&snapshot, snapshot.user_data()).map_err(damaged)?;
    let revision = resolve(revision, meta.compacted..=meta.revision)?;
    let view = View::new(&snapshot, meta.horizon());
    let mut hash = StoreHash::new(&[], meta.compacted, revision);
    complete(meta.compacted, revision, || {
        hash.step(&view).map_err(damaged)
    })
}

/// Copies the history to a temporary store first, because the hash has to look up which compacted changes are current.
fn hash_backup(path: &Path, revision: i64) -> Result<FileHash, CommandError> {
    if path.exists() && !path.is_file() && !path.is_dir() {
        let path = path.display();
        return Err(failed(format_args!(
            "{path} can be read only once; copy it to a file first"
        )));
    }
    let (compacted, newest) = backup_file::read_revisions(path)?.into_inner();
    let revision = resolve(revision, compacted..=newest)?;
    let mut copy = Scratch::new(compacted)?;
    let mut bumps = Vec::new();
    let mut add = |event: &Event<'_>| {
        if event.key.is_empty() {
            bumps.push(event.revision);
            return Ok(());
        }
        copy.store.add(event).map_err(scratch_error)
    };
    match backup_file::open(path)? {
        Backup::Etcd(database) => database.records(&mut add)?,
        Backup::Own(_) => backup_file::read_changes(path, &mut add)?,
    }
    copy.store.advance(newest);
    let mut hash = StoreHash::new(&bumps, compacted, revision);
    complete(compacted, revision, || {
        let stepped = copy.store.read(|view| hash.step(view));
        stepped.map_err(scratch_error)
    })
}

/// Returns the revision that the user means, if the store has it. The first lines of the errors are etcdutl's.
fn resolve(revision: i64, readable: RangeInclusive<i64>) -> Result<i64, CommandError> {
    let (compacted, newest) = readable.into_inner();
    let what = match revision {
        0 => return Ok(newest),
        _ if revision > newest => "is a future revision",
        _ if revision < compacted.max(1) => "has been compacted",
        _ => return Ok(revision),
    };
    let oldest = compacted.max(1);
    Err(refusal(format_args!(
        "mvcc: required revision {what}\nspecify a --rev from {oldest} to {newest}"
    )))
}

/// Repeats `step` until it returns the hash.
fn complete(
    compacted: i64,
    revision: i64,
    mut step: impl FnMut() -> Result<Option<u32>, CommandError>,
) -> Result<FileHash, CommandError> {
    loop {
        if let Some(hash) = step()? {
            return Ok(FileHash {
                hash,
                revision,
                compacted,
            });
        }
    }
}
