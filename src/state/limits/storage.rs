//! Limits on checkpoints, the purge and the disk.

use super::MIB;
use super::replication::TURN_BYTES;
use super::requests::LEASE_KEYS_PER_GROUP;

/// Bytes of unflushed pages at which a checkpoint begins.
pub const UNFLUSHED_BYTES_CHECKPOINT: u64 = 32 * MIB as u64;
/// Bytes of unflushed pages at which the applier waits for a running checkpoint.
pub const UNFLUSHED_BYTES_PAUSE: u64 = 112 * MIB as u64;
/// Bytes of unflushed pages above which a transaction writes its own pages to the file.
pub const UNFLUSHED_BYTES_MAX: u64 = 192 * MIB as u64;
/// Leaves whose buffered values one turn merges before a checkpoint; each takes a few microseconds.
pub const MERGED_LEAVES_PER_TURN: u64 = 256;
/// Bytes of pages that the purge of compacted history may change between the starts of two
/// checkpoints. Up to twice this amount is in memory at a time.
pub const PURGE_BYTES_PER_CHECKPOINT: u64 = 24 * MIB as u64;
/// Minimum time between a checkpoint and the next one made for the purge. Together with
/// [`PURGE_BYTES_PER_CHECKPOINT`] this sets the purge's write rate.
pub const PURGE_CHECKPOINT_MS: u64 = 400;
/// The space that a compaction frees is kept for new writes for at most this long: twice the time
/// between the compactions of Kubernetes.
pub const FREED_SPACE_KEPT_MS: u64 = 600_000;
/// The most space that is kept in this way.
pub const FREED_SPACE_BYTES_MAX: u64 = 1 << 30;
/// That space is returned to the file system if nothing is written for this long.
pub const FREED_SPACE_IDLE_MS: u64 = 3_000;
/// The time between two slices of the purge while clients write.
pub const PURGE_SLICE_US: u64 = 500;
/// While clients write, a slice of the purge hashes, reads or removes this many events, plus three
/// for each revision written since the last slice.
pub const PURGE_SLICE_EVENTS: usize = 192;
/// Clients that have written nothing for this time count as idle: the purge runs at full speed.
pub const PURGE_IDLE_MS: u64 = 100;
/// After a long turn, the purge makes up for at most this many intervals of [`PURGE_SLICE_US`].
pub const PURGE_SLICES_LATE: u64 = 4;
/// Reserved disk space, so that checkpoints still work when the disk is full.
pub const TREE_RESERVE_BYTES: u64 = 192 * MIB as u64;
/// The part of [`TREE_RESERVE_BYTES`] that deletes leave for compaction; see [`PURGE_PAGES_MAX`].
pub const RESERVE_KEPT: u64 = 64 * MIB as u64;
/// Pages that the purge of one event may change. The purge removes up to three tree entries: an
/// older event of the key, a delete, and the key. Each removal copies a path down a tree: at most
/// six pages, the seven neighbours with which a leaf is packed, and for each branch one neighbour
/// with which it merges. The removal of an event may also move the long values of its two
/// neighbours, of four pages each.
pub const PURGE_PAGES_MAX: u64 = 3 * (6 + 7 + 5) + 2 * 4;
/// Events that the purge hashes, reads or removes in one transaction.
pub const PURGE_EVENTS_PER_TURN: usize = 256;
/// The most bytes by which the tree grows for each byte of a command: a key of 513 bytes takes a
/// page of 4 KiB of its own, besides its event.
pub const GROWTH_MAX: u64 = 9;
/// Read rate, in bytes per second, at which the tree is loaded into memory after the start. Without
/// this limit, the reads would delay the syncs of the log by up to a tenth of a second.
pub const WARM_UP_BYTES_PER_SECOND: u64 = 256 * MIB as u64;
/// Duration of one pass of the scrub thread, which reads the whole tree to find damage.
pub const SCRUB_PASS_MS: u64 = 24 * 3_600_000;
/// The pause after which a purge that has met damage is tried again.
pub const DAMAGED_PURGE_RETRY_MS: u64 = 5_000;
/// The cost of a write against the quota in addition to its bytes, as in etcd.
pub const QUOTA_COST_PER_WRITE: u64 = 256;
/// The quota if `--quota-backend-bytes` is 0, which is the flag's default; see
/// docs/internals/decisions/space.md.
pub const QUOTA_BYTES_DEFAULT: u64 = 64 << 30;
/// The largest quota. The tree's file is larger than the data it holds, and cannot exceed one
/// tebibyte, because page addresses end there.
pub const QUOTA_BYTES_CEILING: u64 = 512 << 30;
/// An alarm that was proposed and not raised is proposed again after this time.
pub const ALARM_RETRY_MS: u64 = 1_000;

// The applier pauses at `UNFLUSHED_BYTES_PAUSE`, but the pages of one turn may be added to that. If
// it then reached `UNFLUSHED_BYTES_MAX`, every transaction would write its own pages, on the
// replica's core, while a checkpoint is running.
const _: () = assert!(UNFLUSHED_BYTES_PAUSE + 16 * TURN_BYTES as u64 <= UNFLUSHED_BYTES_MAX);
const _: () = assert!(UNFLUSHED_BYTES_CHECKPOINT < UNFLUSHED_BYTES_PAUSE);
// The purge may begin when only this part of the reserve is left, so one turn of the purge must fit
// in it.
const _: () = assert!(PURGE_EVENTS_PER_TURN as u64 * PURGE_PAGES_MAX * 4096 <= RESERVE_KEPT);
const _: () = assert!(2 * RESERVE_KEPT < TREE_RESERVE_BYTES);
// Leases with at most `LEASE_KEYS_PER_GROUP` keys expire without a check for disk space. That leaves
// most of `RESERVE_KEPT` for compaction, even if it creates four pages for each key.
const _: () = assert!(4 * LEASE_KEYS_PER_GROUP * 4 * 4096 <= RESERVE_KEPT);
// The purge leaves clients most of the memory for changed pages.
const _: () = assert!(4 * PURGE_BYTES_PER_CHECKPOINT < UNFLUSHED_BYTES_PAUSE);
// A checkpoint may have to write every page that is in memory. With a smaller reserve, checkpoints
// on a full disk could fail again and again, and no compaction could ever free space.
const _: () = assert!(UNFLUSHED_BYTES_MAX <= TREE_RESERVE_BYTES);
