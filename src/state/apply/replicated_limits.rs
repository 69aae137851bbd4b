//! Limits that decide the result of a command in the log.
//!
//! Every member must apply a command with the same result, also while members run different
//! releases, and when a newer release applies an old entry after a restart. So these numbers must
//! not change, like the format of the log. A release that needs other limits adds a kind of
//! command, as was done for the first limit on transactions (`src/state/command/format.rs`).

/// The number of keys that a transaction with writes can visit. All other writes wait for such a
/// transaction. See docs/internals/decisions/apply.md.
pub const TXN_KEYS_MAX: u64 = 100_000;
/// Reading a value costs as much as visiting this many keys.
pub const VALUE_STEPS: u64 = 3;
/// Reading this many bytes of a value costs as much as visiting one key. So a transaction can read
/// at most 32 MiB of values, and most responses that would be too long are refused in advance.
pub const VALUE_BYTES_PER_STEP: u64 = 335;
/// Finding the state of a key at an older revision costs as much as visiting this many keys.
pub const HISTORY_STEPS: u64 = 8;
/// A marked item that a claim skips costs as much as visiting this many keys: the item and its mark.
pub const MARKED_ITEM_STEPS: u64 = 2;
/// The longest key of an item that a claim chooses, and of its mark.
pub const CLAIM_KEY_BYTES_MAX: usize = 4096;
/// What each unit of a claim's limit adds to [`claim_rest_bytes_max`].
pub const CLAIM_REST_BYTES: usize = 128;
/// How deep transactions may nest.
pub const TXN_DEPTH_MAX: usize = 32;
/// The longest TTL of a lease, in seconds, as in etcd.
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;

/// The longest name of a user or a role, in bytes.
pub const AUTH_NAME_BYTES_MAX: usize = 1024;

/// The size beyond which no user, role or permission is added; see `auth::records::cost`.
pub const AUTH_BYTES_MAX: usize = 16 << 20;

/// The longest reply that a session keeps.
pub const RESULT_BYTES_MAX: usize = 256 << 10;
/// What a claim counts against [`RESULT_BYTES_MAX`] for the headers of its reply.
pub const REPLY_BYTES: usize = 64;
/// The same for each operation that the command executes.
pub const REPLY_OP_BYTES: usize = 32;
/// The same for each item, besides its value, and its key or that of its mark, whichever is longer.
pub const REPLY_PAIR_BYTES: usize = 48;
/// The length of a session's results beyond which it keeps only short replies.
pub const SESSION_BYTES_MAX: usize = 2 << 20;
/// What a session costs besides the bytes of its results and its user.
pub const SESSION_COST: u64 = 256;
/// The cost of all sessions above which some are evicted.
pub const SESSIONS_COST_MAX: u64 = 16 << 20;
/// The cost that an eviction leaves. It reads all sessions, so it must not happen often.
pub const SESSIONS_COST_KEPT: u64 = 15 << 20;
/// A session counts as short-lived up to this number.
pub const BRIEF_SESSION_NUMBERS: u64 = 4;
/// A session counts as large if its results are longer than this.
pub const HEAVY_SESSION_BYTES: u32 = 4096;

/// Returns what reading a value of this length costs, in keys visited.
pub(super) fn value_steps(bytes: u64) -> u64 {
    VALUE_STEPS + bytes / VALUE_BYTES_PER_STEP
}

/// Returns how long the keys that a claim with this limit chooses may be together, without their prefix. Any single
/// key fits. A claim does not contain its keys, so the check of space has to assume this length.
pub fn claim_rest_bytes_max(limit: u32) -> usize {
    CLAIM_KEY_BYTES_MAX + limit as usize * CLAIM_REST_BYTES
}
