//! Limits on checkpoints, the purge and the disk.

use super::MIB;
use super::replication::TURN_BYTES;
use super::requests::LEASE_KEYS_PER_GROUP;

/// Bytes of dirty pages at which a checkpoint begins.
pub const DIRTY_BYTES_CHECKPOINT: u64 = 32 * MIB as u64;
/// Bytes of dirty pages at which the applier waits for a running checkpoint.
pub const DIRTY_BYTES_PAUSE: u64 = 72 * MIB as u64;
/// Bytes of dirty pages above which a transaction writes its own pages to the file.
pub const DIRTY_BYTES_MAX: u64 = 152 * MIB as u64;
/// Bytes of pages that the purge of compacted history may change between the starts of two
/// checkpoints, unless writes require more. A purge that changes no more than this never waits.
pub const PURGE_BYTES_PER_CHECKPOINT: u64 = 24 * MIB as u64;
/// Minimum time between a checkpoint and the next one made for the purge. Together with
/// [`PURGE_BYTES_PER_CHECKPOINT`] this sets the purge's write rate.
pub const PURGE_CHECKPOINT_MS: u64 = 400;
/// The most space that a compaction has freed, and that is kept for new writes.
pub const FREED_SPACE_BYTES_MAX: u64 = 1 << 30;
/// That space is returned to the file system if nothing is written for this long.
pub const FREED_SPACE_IDLE_MS: u64 = 3_000;
/// The memory for the write buffer.
pub const WRITE_BUFFER_BYTES: u64 = 40 * MIB as u64;
/// The memory for hints, each of which takes eight bytes.
pub const HINT_BYTES: u64 = 4 * MIB as u64;
/// After this time without a write, the flush and the purge run at full speed.
pub const WRITES_IDLE_MS: u64 = 100;
/// The whole write buffer is flushed when writes have paused for this long.
pub const FLUSH_REST_MS: u64 = 1_000;
/// The changes or events in the smallest slice of the flush or of the purge: the unit of the next three.
pub const SLICE_CHANGES: usize = 256;
/// A debt that begins a slice at once.
pub const SLICE_UNITS_DUE: usize = 4;
/// In the debt of the purge, long values count as one event for this many bytes.
pub const DEBT_EVENT_BYTES: usize = 2_048;
/// The time between two slices without a debt, while clients write.
pub const SLICE_PAUSE_US: u64 = 1_000;
/// Reserved disk space, so that checkpoints still work when the disk is full.
pub const TREE_RESERVE_BYTES: u64 = 192 * MIB as u64;
/// The part of [`TREE_RESERVE_BYTES`] that deletes leave for compaction; see [`PURGE_PAGES_MAX`].
pub const RESERVE_KEPT: u64 = 64 * MIB as u64;
/// Pages that the purge of one event may change. The purge removes up to three tree entries: an
/// older event of the key, a delete, and the key. Each removal copies a path down a tree: at most
/// six pages, the seven neighbours with which a leaf is packed, and for each branch one neighbour
/// with which it merges. The removal of an event may also move the long values of its
/// neighbours, to at most eight pages.
pub const PURGE_PAGES_MAX: u64 = 3 * (6 + 7 + 5) + 8;
/// The most bytes by which the tree grows for each byte of a command: a key of 513 bytes takes a
/// page of 4 KiB of its own, besides its event.
pub const GROWTH_MAX: u64 = 9;
/// The quota if `--quota-backend-bytes` is 0, which is the flag's default; see
/// docs/internals/decisions/space.md.
pub const QUOTA_BYTES_DEFAULT: u64 = 64 << 30;
/// The largest quota. The tree's file is larger than the data it holds, and cannot exceed one
/// tebibyte, because page addresses end there.
pub const QUOTA_BYTES_CEILING: u64 = 512 << 30;

// The applier pauses at `DIRTY_BYTES_PAUSE`, but the pages of one turn may be added to that. If
// it then reached `DIRTY_BYTES_MAX`, every transaction would write its own pages, on the
// replica's core, while a checkpoint is running.
const _: () = assert!(DIRTY_BYTES_PAUSE + 16 * TURN_BYTES as u64 <= DIRTY_BYTES_MAX);
const _: () = assert!(DIRTY_BYTES_CHECKPOINT < DIRTY_BYTES_PAUSE);
// The purge may begin when only this part of the reserve is left, so its smallest slice must fit in it.
const _: () = assert!(SLICE_CHANGES as u64 * PURGE_PAGES_MAX * 4096 <= RESERVE_KEPT);
const _: () = assert!(2 * RESERVE_KEPT < TREE_RESERVE_BYTES);
// Leases with at most `LEASE_KEYS_PER_GROUP` keys expire without a check for disk space. That leaves
// most of `RESERVE_KEPT` for compaction, even if it creates four pages for each key.
const _: () = assert!(4 * LEASE_KEYS_PER_GROUP * 4 * 4096 <= RESERVE_KEPT);
// The purge leaves clients most of the memory for changed pages.
const _: () = assert!(3 * PURGE_BYTES_PER_CHECKPOINT <= DIRTY_BYTES_PAUSE);
// A checkpoint may have to write every page that is in memory. With a smaller reserve, checkpoints
// on a full disk could fail again and again, and no compaction could ever free space.
const _: () = assert!(DIRTY_BYTES_MAX <= TREE_RESERVE_BYTES);
