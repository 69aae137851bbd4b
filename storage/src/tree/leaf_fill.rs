//! How full pages are kept.

use super::api::TreeId;
use crate::page::PAGE_BODY;

/// A page that holds fewer bytes is sparse: after a removal, it is merged with its neighbours if
/// possible.
pub const SPARSE: usize = PAGE_BODY * 2 / 3;
/// Pages that receive inserts are filled only up to here, so that the next insert fits.
pub const FILL_MAX: usize = PAGE_BODY * 15 / 16;

/// How full leaves are packed. Revisions are packed fully, because nothing is ever inserted between
/// two of them.
pub fn packed_max(tree: TreeId) -> usize {
    match tree {
        TreeId::Revision | TreeId::Journal => PAGE_BODY,
        TreeId::Key | TreeId::State => FILL_MAX,
    }
}
