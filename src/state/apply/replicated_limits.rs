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
/// How deep transactions may nest.
pub const TXN_DEPTH_MAX: usize = 32;
/// The longest TTL of a lease, in seconds, as in etcd.
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;

/// The longest name of a user or a role, in bytes.
pub const AUTH_NAME_BYTES_MAX: usize = 1024;

/// The size beyond which no user, role or permission is added; see `auth::records::cost`.
pub const AUTH_BYTES_MAX: usize = 16 << 20;
