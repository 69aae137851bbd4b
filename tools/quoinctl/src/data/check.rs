//! Checks a whole data directory.

use super::node::{Node, read_error};
use super::show;
use crate::error::CommandError;
use quoin_data::data_dir::TREE;
use quoin_state::apply;
use quoin_storage::disk::RealDisk;
use quoin_storage::log::{self, LogOptions};
use quoin_storage::mvcc;
use quoin_storage::rebuild;
use quoin_storage::tree;
use std::io::Write;

/// Checks the log, the tree file, and the data in them.
pub fn check(node: &Node, out: &mut dyn Write) -> Result<(), CommandError> {
    let mut damage = Vec::new();
    // The second argument is a seed that only new segments use.
    let options = LogOptions::new(node.identity.segment_id(), 0);
    let stopped = node.stop_record()?;
    match log::check(node.log_disk(), &options) {
        Ok(report) if report.fresh && stopped.is_some() && !node.has_log_dir() => writeln!(
            out,
            "log: NOT CHECKED, because it is in the server's --wal-dir; the store records its \
             end, and also starts without it"
        )?,
        Ok(report) if report.fresh && node.identity.initialized => {
            damage.push(node.missing_log_error())
        }
        Ok(report) => {
            writeln!(
                out,
                "log: sound, {} segments, {} batches",
                report.segments, report.batches
            )?;
            if let Some((file, byte)) = &report.erased_batch {
                writeln!(
                    out,
                    "     {file}: the last write, at byte {byte}, is incomplete; it was never acknowledged"
                )?;
            }
            for file in &report.repaired_headers {
                writeln!(
                    out,
                    "     {file}: one of the two copies of the header is damaged"
                )?;
            }
        }
        Err(error) => damage.push(damage_in(read_error(error))?),
    }
    let has_tree = node.has_tree();
    match has_tree.map(|exists| exists.then(|| tree::check(node.disk(), TREE))) {
        Err(lost) => damage.push(lost.to_string()),
        Ok(None) => writeln!(out, "tree: no file yet")?,
        Ok(Some(Ok(report))) => {
            show::tree_report(&report, out)?;
            match check_store(node.disk()) {
                Ok(()) => writeln!(out, "store: sound")?,
                Err(error) => damage.push(format!("the data is inconsistent: {error}")),
            }
        }
        Ok(Some(Err(error))) => {
            damage.push(damage_in(read_error(error))?);
            if rebuild::check_sources(node.disk(), TREE).is_ok() {
                let dir = node.path().display();
                damage.push(format!(
                    "'quoinctl data rebuild {dir}' repairs the tree file without loss"
                ));
            }
        }
    }
    if damage.is_empty() {
        Ok(())
    } else {
        out.flush()?;
        Err(CommandError::Damaged(damage.join("; ")))
    }
}

/// Returns the damage that an error reports. Any other error ends the check without a result.
fn damage_in(error: CommandError) -> Result<String, CommandError> {
    match error {
        CommandError::Damaged(what) => Ok(what),
        other => Err(other),
    }
}

/// Checks the data in the trees: history, leases, alarms, users and roles. [`tree::check`] must have
/// found the trees themselves sound.
fn check_store(disk: &RealDisk) -> Result<(), mvcc::Error> {
    let shared = tree::open_read_only(disk, TREE)?;
    let reader = shared.reader().expect("the first reader");
    // Copies would fill the memory, and nothing that is read here is kept.
    let snapshot = reader.pin_in_place(0);
    let meta = mvcc::Meta::open(&snapshot, snapshot.user_data())?;
    apply::check_store(&snapshot, &meta)
}
