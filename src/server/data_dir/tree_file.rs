//! Opens the tree file of a data directory, and repairs what can be derived from its other pages.

use quoin_data::data_dir::TREE;
use quoin_data::start_error::StartError;
use quoin_storage::disk::Disk;
use quoin_storage::mvcc;
use quoin_storage::rebuild::rebuild;
use quoin_storage::tree::{self, TreeError, TreeHandle, TreeOptions, Writer};
use std::sync::Arc;

const ADVICE: &str = "no data is lost, but check the disk (quoin explain 'The data is damaged')";

/// An open tree file.
pub(super) struct TreeFile {
    pub writer: Writer,
    pub shared: TreeHandle,
    /// Whether it had damage.
    pub is_repaired: bool,
}

impl TreeFile {
    /// Opens the file, or creates it if there is none.
    pub fn open(disk: &Arc<dyn Disk>, options: &TreeOptions) -> Result<TreeFile, StartError> {
        let open = || tree::open(Arc::clone(disk), TREE, options.clone());
        let ((writer, shared), is_rebuilt) = match open() {
            Err(damage @ TreeError::Corrupt { .. }) => {
                rebuild_after(&damage, &**disk, options)?;
                (open()?, true)
            }
            opened => (opened?, false),
        };
        for damage in shared.repaired() {
            crate::log_error!("{damage}; the server has replaced that page; {ADVICE}");
        }
        Ok(TreeFile {
            is_repaired: is_rebuilt || !shared.repaired().is_empty(),
            writer,
            shared,
        })
    }
}

/// Rebuilds the derived pages of a file that does not open because of `damage`.
fn rebuild_after(
    damage: &TreeError,
    disk: &dyn Disk,
    options: &TreeOptions,
) -> Result<(), StartError> {
    crate::log_error!("{damage}; the server tries to rebuild its key tree and its journal");
    let why = match rebuild(disk, TREE, options.clone()) {
        Ok(keys) => {
            crate::log_warn!("rebuilt the key tree with {keys} keys; {ADVICE}");
            return Ok(());
        }
        Err(mvcc::Error::Tree(TreeError::Disk(error))) => return Err(error.into()),
        Err(mvcc::Error::Tree(TreeError::NoSpace)) => {
            format!("{damage}; the rebuild needs free space for a second key tree")
        }
        Err(other) => format!("{other}; that cannot be rebuilt"),
    };
    Err(StartError::DamagedTree(why))
}
