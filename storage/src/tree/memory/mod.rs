//! Pages in memory, and the readers that may use them: all unsafe code of the tree.
//!
//! The bytes of a new page are in memory, in a frame, until a checkpoint has written them to the
//! file. Every page has one entry in a table: for a dirty page, a pointer to its frame; for
//! any other page, when its bytes in the file were checked, and whether they are damaged. Only the
//! writer stores frames in it.
//!
//! The unsafe code rests on four rules. The writer keeps the first three:
//! 1. A frame is changed only while its page belongs to the open transaction, whose pages no reader
//!    can reach. The exception is the last page of the newest blob: until a checkpoint begins, the
//!    bytes after that blob may be written, because no reader can reach these bytes.
//! 2. A frame is freed only when no reader can hold a reference to it. An unpublished frame can be
//!    freed at once. A published frame is freed when no pinned reader can reach its page or, if the
//!    page has moved to the file, when every pinned reader has pinned after the move.
//! 3. The file's bytes of a page are written only while no reader can reach that page, or while it
//!    has a frame.
//! 4. A page that is read in place may be damaged, so its pointers never lead to a frame: they are
//!    followed only within the file, where a checkpoint has written all that the page reaches. Any
//!    bytes there are a valid [`crate::page::Page`], whose methods check their bounds.

mod checksums;
mod file_pages;
mod file_state;
mod frame_owner;
mod frames;
mod hints;
mod leaf;
mod nodes;
mod page_table;
mod pinned_pages;
mod readers;
mod snapshot;
mod sync;

pub use file_pages::{Medium, Stored, as_page};
pub use frame_owner::FrameOwner;
pub use frames::Frames;
pub use hints::{HINT_BITS, HintSlot, Hints};
pub use leaf::{LEAF_CAPACITY, Leaf, SLOT_BYTES, Slot, SlotId};
pub use nodes::{NodeOwner, Nodes};
pub use pinned_pages::PinnedPages;
pub use readers::{PublishedRoot, Publisher, READERS_MAX, ReaderTable};
pub use snapshot::{Reader, Snapshot};
