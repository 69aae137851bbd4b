//! Pages in memory, and the readers that may use them: all unsafe code of the tree.
//!
//! The bytes of a new page are in memory, in a frame, until a checkpoint has written them to the
//! file. Every page has one entry in a table: for an unflushed page, a pointer to its frame; for
//! any other page, whether its bytes in the file were checked since the file was opened. Readers
//! load the entry; only the writer stores frames in it.
//!
//! The unsafe code rests on three rules that the writer keeps:
//! 1. A frame is changed only while its page belongs to the open transaction, whose pages no reader
//!    can reach. The exception is the last page of the newest run: until a checkpoint begins, the
//!    bytes after that run may be written, because no reader can reach these bytes.
//! 2. A frame is freed only when no reader can hold a reference to it. An unpublished frame can be
//!    freed at once. A published frame is freed when no pinned reader can reach its page or, if the
//!    page has moved to the file, when every pinned reader has pinned after the move.
//! 3. The file's bytes of a page are written only while no reader can reach that page, or while it
//!    has a frame.

mod checksums;
mod frame_owner;
mod frames;
mod page_table;
mod readers;
mod snapshot;

pub use frame_owner::FrameOwner;
pub use frames::Frames;
pub use readers::{PublishedRoot, Publisher, READERS_MAX, ReaderTable};
pub use snapshot::{Reader, Snapshot};
