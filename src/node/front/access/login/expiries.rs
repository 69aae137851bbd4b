//! The expiry of tokens whose life each use extends. All fronts of a member share it, because a client's next
//! connection may reach any of them.

use super::claims::Claims;
use quoin_state::limits;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The memory that an entry needs besides the bytes of its token.
const ENTRY_BYTES: usize = 96;

/// When a token expires, in milliseconds since 1970. Clones share the time.
#[derive(Debug, Clone)]
pub struct Expiry(Arc<AtomicU64>);

impl Expiry {
    /// Returns whether the token has expired.
    #[inline]
    pub fn has_passed(&self, now_ms: u64) -> bool {
        self.0.load(Ordering::Relaxed) <= now_ms
    }

    /// Keeps the token valid at least until this time.
    #[inline]
    pub fn extend(&self, until_ms: u64) {
        // The load avoids a write that would change nothing. The time is in milliseconds, so the cache line of a busy
        // token then moves between the cores at most once in each millisecond.
        if self.0.load(Ordering::Relaxed) < until_ms {
            self.0.fetch_max(until_ms, Ordering::Relaxed);
        }
    }
}

/// The expiries by token. A front takes the lock only when it first verifies a token.
#[derive(Default)]
pub struct Expiries(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_token: BTreeMap<Box<[u8]>, Expiry>,
    bytes: usize,
    scanned_ms: u64,
}

impl Expiries {
    /// Returns the expiry of a genuine token with these claims.
    pub fn of(&self, token: &[u8], claims: &Claims) -> Expiry {
        let new = Expiry(Arc::new(AtomicU64::new(claims.expires_ms)));
        if claims.renewal_ms == 0 {
            return new;
        }
        let mut table = self.lock();
        if let Some(known) = table.by_token.get(token) {
            return known.clone();
        }
        if table.bytes < limits::KNOWN_TOKEN_BYTES {
            table.bytes += entry_bytes(token);
            table.by_token.insert(token.into(), new.clone());
        }
        new
    }

    /// Forgets the tokens that have expired, unless another front has just done that. A full table also forgets the
    /// tokens that no front knows any more, to make space for new ones. Such a token loses its extensions, so it
    /// expires as if it had not been used since the login.
    pub fn forget_expired(&self, now_ms: u64) {
        let table = &mut *self.lock();
        if now_ms.abs_diff(table.scanned_ms) < limits::TOKEN_SCAN_MS / 2 {
            return;
        }
        table.scanned_ms = now_ms;
        let is_full = table.bytes >= limits::KNOWN_TOKEN_BYTES;
        table.by_token.retain(|_, expiry| {
            let is_known = Arc::strong_count(&expiry.0) > 1;
            !expiry.has_passed(now_ms) && (!is_full || is_known)
        });
        table.bytes = table.by_token.keys().map(|token| entry_bytes(token)).sum();
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn entry_bytes(token: &[u8]) -> usize {
    ENTRY_BYTES + token.len()
}

impl std::fmt::Debug for Expiries {
    /// Leaves out the tokens.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Expiries")
    }
}
