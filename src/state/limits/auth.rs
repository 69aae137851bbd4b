//! Limits on logins, tokens and the checks of permissions.

use super::MIB;

/// The passwords that may wait in a front for a password thread. Further calls are refused.
pub const PASSWORDS_WAITING: usize = 2_048;
/// The part of [`PASSWORDS_WAITING`] that may come from one client address.
pub const PASSWORDS_WAITING_PER_ADDRESS: usize = 512;
/// The part of [`PASSWORDS_WAITING_PER_ADDRESS`] that may be for one user, so that the other users of
/// the address can still log in.
pub const PASSWORDS_WAITING_PER_USER: usize = 384;
/// With this many calls waiting in a front, its passwords count as a flood, and get a low priority.
pub const ORDINARY_PASSWORDS_WAITING: usize = 16;
/// They also do once they have taken this much CPU time from the rest of the server, beyond a tenth of a core.
pub const ORDINARY_PASSWORD_BURST_MS: u64 = 500;
/// How long a call with a password may wait for the password thread and for its response.
pub const PASSWORD_WAIT_MS: u64 = 60_000;
/// The longest token that is verified.
pub const TOKEN_BYTES_MAX: usize = 16_384;
/// An open gRPC call counts as one more for each this many bytes of its token, so that the limit on calls
/// bounds the memory of their tokens.
pub const TOKEN_BYTES_PER_CALL: usize = 1_024;
/// The memory in which a front remembers valid tokens, and the same for their expiry on all fronts. Beyond it,
/// a token is verified again for each connection, and its use on one connection does not extend its life on another.
pub const KNOWN_TOKEN_BYTES: usize = 8 * MIB;
/// How often a front forgets the tokens that have expired.
pub const TOKEN_SCAN_MS: u64 = 10_000;
/// The memory in which a front, or the replica, keeps the permissions of users and their roles.
pub const PERMISSIONS_BYTES: usize = 32 * MIB;
/// The keys on leases that are checked for a user who lists the leases. If there are more, the user
/// needs the permission to read all keys.
pub const LISTED_LEASE_KEYS: usize = 4_096;
/// The watches that a turn checks, or cancels, after permissions have changed.
pub const WATCH_REVIEWS_PER_TURN: usize = 4_096;
