//! Limits on logins, tokens and the checks of permissions.

use super::MIB;

/// The part of `PASSWORDS_WAITING` that may come from one client address.
pub const PASSWORDS_WAITING_PER_ADDRESS: usize = 512;
/// The part of [`PASSWORDS_WAITING_PER_ADDRESS`] that may be for one user, so that the other users of
/// the address can still log in.
pub const PASSWORDS_WAITING_PER_USER: usize = 384;
/// An open gRPC call counts as one more for each this many bytes of its token, so that the limit on calls
/// bounds the memory of their tokens.
pub const TOKEN_BYTES_PER_CALL: usize = 1_024;
/// The memory in which a front remembers valid tokens, and the same for their expiry on all fronts. Beyond it,
/// a token is verified again for each connection, and its use on one connection does not extend its life on another.
pub const KNOWN_TOKEN_BYTES: usize = 8 * MIB;
/// How often a front forgets the tokens that have expired.
pub const TOKEN_SCAN_MS: u64 = 10_000;
/// The watches that a turn checks, or cancels, after permissions have changed.
pub const WATCH_REVIEWS_PER_TURN: usize = 4_096;
