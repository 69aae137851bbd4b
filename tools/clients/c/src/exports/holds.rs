//! The functions of leases that renew themselves, locks and elections.

use std::sync::Arc;

use super::boundary::{dispose, present, report, required};
use super::bytes::quoin_bytes;
use crate::client::Attached;
use crate::error::quoin_error;
use crate::hold::{Hold, NO_LEADERSHIP};
use crate::recipe::Recipe;
use crate::request::quoin_request;
use crate::result::quoin_hold;

/// Returns the hold of an argument, or the reason to refuse it.
pub fn hold_of(hold: Option<&quoin_hold>) -> Result<&Hold, String> {
    let hold = present(hold, "hold")?.0.get();
    hold.map_err(|error| error.message.to_string_lossy().into_owned())
}

/// Returns the hold for a request that keeps it alive.
fn share(hold: Option<&quoin_hold>) -> Result<Arc<Attached<Hold>>, String> {
    Ok(Arc::clone(&present(hold, "hold")?.0))
}

/// Grants a lease of `ttl` seconds, which renews itself until its hold ends. See `quoin_result_take_hold`. The caller
/// owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_keep_lease(ttl: i64) -> Box<quoin_request> {
    quoin_request::new("quoin_keep_lease", || Ok(Recipe::KeepLease { ttl }))
}

/// Waits for a lock; see `quoin_result_take_hold`. Waiters get it in the order of their arrival, and `ttl` seconds
/// after a holder has died. A request that fails or is cancelled holds nothing, and leaves the queue in the background.
/// The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_lock(name: quoin_bytes<'_>, ttl: i64) -> Box<quoin_request> {
    quoin_request::new("quoin_lock", || {
        let name = name.copy("name")?;
        Ok(Recipe::Lock { name, ttl })
    })
}

/// Like `quoin_lock`, but does not wait for another holder. See `quoin_result_succeeded`. The caller owns the request.
/// Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_try_lock(name: quoin_bytes<'_>, ttl: i64) -> Box<quoin_request> {
    quoin_request::new("quoin_try_lock", || {
        let name = name.copy("name")?;
        Ok(Recipe::TryLock { name, ttl })
    })
}

/// Waits to lead an election, as `quoin_lock` waits for a lock. `value` is what `quoin_leader` then returns. The caller
/// owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_campaign(
    name: quoin_bytes<'_>,
    value: quoin_bytes<'_>,
    ttl: i64,
) -> Box<quoin_request> {
    quoin_request::new("quoin_campaign", || {
        let (name, value) = (name.copy("name")?, value.copy("value")?);
        Ok(Recipe::Campaign { name, value, ttl })
    })
}

/// Reads the leader of an election. The result has its pair, whose `create_revision` is its fence, or none. The caller
/// owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_leader(name: quoin_bytes<'_>) -> Box<quoin_request> {
    quoin_request::new("quoin_leader", || {
        let name = name.copy("name")?;
        Ok(Recipe::Leader { name })
    })
}

/// Like `quoin_leader`, but waits until the leader's pair has another `mod_revision`; 0 stands for no leader. Each such
/// request opens a connection. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_leader_change(
    name: quoin_bytes<'_>,
    known_mod_revision: i64,
) -> Box<quoin_request> {
    quoin_request::new("quoin_leader_change", || {
        let (name, known) = (name.copy("name")?, known_mod_revision);
        Ok(Recipe::LeaderChange { name, known })
    })
}

/// Changes the value of a leadership. Only the hold's client can run the request, which the caller owns. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_hold_proclaim(
    hold: Option<&quoin_hold>,
    value: quoin_bytes<'_>,
) -> Box<quoin_request> {
    quoin_request::new("quoin_hold_proclaim", || {
        if !hold_of(hold)?.is_leadership {
            return Err(NO_LEADERSHIP.to_owned());
        }
        Ok(Recipe::Proclaim(share(hold)?, value.copy("value")?))
    })
}

/// Returns the id of the lease of `quoin_keep_lease`; 0 for other holds. Borrows the hold. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_hold_lease(hold: Option<&quoin_hold>) -> i64 {
    hold_of(hold).map_or(0, |hold| hold.lease)
}

/// Returns the fence of a lock or a leadership, which grows from holder to holder; 0 for a lease. Borrows the hold.
/// Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_hold_fence(hold: Option<&quoin_hold>) -> i64 {
    hold_of(hold).map_or(0, |hold| hold.fence)
}

/// Returns `QUOIN_LOST` with the reason if the hold is lost or released, and otherwise NULL. It sends nothing, so it
/// notices a deleted key only later; guard writes with `quoin_txn_if_held`. Borrows the hold. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_hold_check(hold: Option<&quoin_hold>) -> Option<Box<quoin_error>> {
    report(move || required(hold, "hold")?.0.get()?.check())
}

/// Waits until a hold is lost. It never succeeds: it fails with `QUOIN_LOST` and the reason. Only the hold's client can
/// run the request, which the caller owns. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_hold_wait_for_loss(hold: Option<&quoin_hold>) -> Box<quoin_request> {
    quoin_request::new("quoin_hold_wait_for_loss", || {
        share(hold).map(Recipe::WaitForLoss)
    })
}

/// Ends a hold, and waits until its lease and its keys are gone. If that fails, they end with the lease. All other
/// requests of the hold, also pending ones and a second release, fail with `QUOIN_CANCELLED`. The hold must still be
/// freed. Only the hold's client can run the request, which the caller owns. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_hold_release(hold: Option<&quoin_hold>) -> Box<quoin_request> {
    quoin_request::new("quoin_hold_release", || share(hold).map(Recipe::Release))
}

/// Frees a hold, and releases it in the background. Its requests fail with `QUOIN_CANCELLED`, except a release that has
/// begun. Any thread may do so.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_hold_free(hold: Option<Box<quoin_hold>>) {
    dispose(hold);
}
