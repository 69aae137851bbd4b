//! Rebuilds the derived pages in the tree file of a stopped server.

use super::node::{Node, read_error};
use crate::error::{CommandError, failed};
use quoin_data::data_dir::TREE;
use quoin_storage::mvcc;
use quoin_storage::rebuild;
use quoin_storage::tree::{TreeError, TreeOptions};
use std::io::Write;

/// Rebuilds the key tree, the journal and the bitmap, and replaces a damaged meta page.
pub fn rebuild(node: &Node, out: &mut dyn Write) -> Result<(), CommandError> {
    if !node.has_tree()? {
        return Err(failed(
            "there is no tree file yet, so there is nothing to rebuild",
        ));
    }
    let options = TreeOptions {
        // The reserve belongs to the server, and a new file might not be accessible to its user.
        reserve_file_bytes: 0,
        ..TreeOptions::default()
    };
    let keys = rebuild::rebuild(node.disk(), TREE, options).map_err(|error| match error {
        mvcc::Error::Tree(TreeError::NoSpace) => failed(
            "the disk has no space for a second key tree, and the store is unchanged; free space, \
             and repeat the command",
        ),
        mvcc::Error::Tree(error @ TreeError::Disk(_)) => read_error(error),
        unknown @ mvcc::Error::UnknownFormat { .. } => failed(unknown),
        damage => CommandError::Damaged(format!(
            "{damage}; that cannot be rebuilt (quoin explain 'The data is damaged')"
        )),
    })?;
    Ok(writeln!(out, "rebuilt the key tree with {keys} keys")?)
}
