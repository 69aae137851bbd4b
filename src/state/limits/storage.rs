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
/// The space that a compaction frees is kept for new writes for at most this long: twice the time
/// between the compactions of Kubernetes.
pub const FREED_SPACE_KEPT_MS: u64 = 600_000;
/// The most space that is kept in this way.
pub const FREED_SPACE_BYTES_MAX: u64 = 1 << 30;
/// That space is returned to the file system if nothing is written for this long.
pub const FREED_SPACE_IDLE_MS: u64 = 3_000;
/// The memory for the write buffer.
pub const WRITE_BUFFER_BYTES: u64 = 40 * MIB as u64;
/// The memory for hints, each of which takes eight bytes.
pub const HINT_BYTES: u64 = 4 * MIB as u64;
/// A sole voter that stops flushes its write buffer first if that takes no more than this.
pub const WRITE_BUFFER_BYTES_FLUSHED_AT_STOP: u64 = 2 * MIB as u64;
/// With this many changes of keys in a second, a server is busy.
pub const BUSY_CHANGES: u64 = 1_000;
/// It counts as busy for this long afterwards.
pub const BUSY_MS: u64 = 2_000;
/// After this time without a write, the flush and the purge run at full speed.
pub const WRITES_IDLE_MS: u64 = 100;
/// The whole write buffer is flushed when writes have paused for this long.
pub const FLUSH_REST_MS: u64 = 1_000;
/// The changes or events in the smallest slice of the flush or of the purge: the unit of the next three.
pub const SLICE_CHANGES: usize = 256;
/// A debt that begins a slice at once.
pub const SLICE_UNITS_DUE: usize = 4;
/// The largest slice.
pub const SLICE_UNITS_MAX: usize = 8;
/// Above this debt, writes wait for the next slice.
pub const DEBT_UNITS_MAX: usize = 128;
/// In the debt of the purge, long values count as one event for this many bytes.
pub const DEBT_EVENT_BYTES: usize = 2_048;
/// The time between two slices without a debt, while clients write.
pub const SLICE_PAUSE_US: u64 = 1_000;
/// The same for the purge of a busy server, unless it hurries.
pub const BUSY_SLICE_PAUSE_US: u64 = 8_000;
/// A snapshot waits at most this long for a purge that was deferred.
pub const SNAPSHOT_PURGE_WAIT_MS: u64 = 3_000;
/// The most entries whose keys are looked up ahead at a time.
pub const LOOK_UPS: usize = 64;
/// The most keys that are looked up for one entry.
pub const LOOK_UP_KEYS: usize = 1_024;
/// For an entry with fewer commands, waking another thread costs more than the look-ups.
pub const LOOK_UP_COMMANDS_MIN: u32 = 8;
/// The most jobs at a time: the look-ups, the flush, the trimming of its journal, and the purge.
pub const JOBS: usize = LOOK_UPS + 3;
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
/// Read rate, in bytes per second, at which the tree is loaded into memory after the start. Without
/// this limit, the reads would delay the syncs of the log by up to a tenth of a second.
pub const WARM_UP_BYTES_PER_SECOND: u64 = 256 * MIB as u64;
/// Duration of one pass of the scrub thread, which reads the whole tree to find damage.
pub const SCRUB_PASS_MS: u64 = 24 * 3_600_000;
/// The pause after which a flush or a purge that has met damage is tried again.
pub const DAMAGED_SLICE_RETRY_MS: u64 = 5_000;
/// The cost of a write against the quota in addition to its bytes, as in etcd.
pub const QUOTA_COST_PER_WRITE: u64 = 256;
/// The quota if `--quota-backend-bytes` is 0, which is the flag's default; see
/// docs/internals/decisions/space.md.
pub const QUOTA_BYTES_DEFAULT: u64 = 64 << 30;
/// The largest quota. The tree's file is larger than the data it holds, and cannot exceed one
/// tebibyte, because page addresses end there.
pub const QUOTA_BYTES_CEILING: u64 = 512 << 30;
/// At the quota, the alarm waits this long for a purge that may free space.
pub const ALARM_PURGE_WAIT_MS: u64 = 300_000;
/// An alarm that was proposed and not raised is proposed again after this time.
pub const ALARM_RETRY_MS: u64 = 1_000;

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
