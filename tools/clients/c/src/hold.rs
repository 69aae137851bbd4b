//! A lease that renews itself, a lock or a leadership.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quoin_client::recipes::{Leadership, LockGuard, LossView, Session};
use tokio::task::JoinSet;

use crate::closable::Closable;
use crate::error::quoin_code::{QUOIN_INTERNAL, QUOIN_LOST};
use crate::error::{Fallible, quoin_error};

const RELEASED: &str = "the hold has been released or freed";

/// Why a hold cannot proclaim.
pub const NO_LEADERSHIP: &str = "`hold` is no leadership; only quoin_campaign gives one";

/// The value of the Rust client, whose drop releases the hold in the background.
pub enum Guard {
    Lease(Session),
    Lock(LockGuard),
    Leadership(Leadership),
}

/// No request that waits owns the guard. So a hold ends at once, even if nobody polls the loop of these requests.
pub struct Hold {
    /// The id of a lease, or else 0.
    pub lease: i64,
    /// The revision that created `key`, or else 0.
    pub fence: i64,
    /// The key of a lock or a leadership.
    pub key: Option<Vec<u8>>,
    pub is_leadership: bool,
    loss: LossView,
    /// Only a release takes the guard out.
    guard: Arc<Closable<Option<Guard>>>,
}

impl Hold {
    pub fn new(guard: Guard) -> Hold {
        let (lease, fence, key, loss) = match &guard {
            Guard::Lease(session) => (session.lease(), 0, None, session.loss_view()),
            Guard::Lock(lock) => (0, lock.fence(), Some(lock.key()), lock.loss_view()),
            Guard::Leadership(lead) => (0, lead.fence(), Some(lead.key()), lead.loss_view()),
        };
        Hold {
            lease,
            fence,
            key: key.map(<[u8]>::to_vec),
            is_leadership: matches!(guard, Guard::Leadership(_)),
            loss,
            guard: Arc::new(Closable::new(Some(guard), RELEASED)),
        }
    }

    pub fn check(&self) -> Fallible<()> {
        if self.guard.is_closed() {
            return Err(quoin_error::new(QUOIN_LOST, RELEASED));
        }
        match self.loss.loss_reason() {
            Some(lost) => Err(lost.into()),
            None => Ok(()),
        }
    }

    /// Waits until the hold is lost or closed, and returns the reason.
    pub async fn wait_for_loss(&self) -> quoin_error {
        let lost = async { Ok(self.loss.lost().await) };
        match self.guard.while_open(lost).await {
            Ok(lost) => lost.into(),
            Err(closed) => closed,
        }
    }

    /// Changes the value of a leadership, and returns the revision. Sets `has_begun` before it may write.
    pub async fn proclaim(&self, value: Vec<u8>, has_begun: &AtomicBool) -> Fallible<i64> {
        if self.guard.is_closed() {
            return Err(self.guard.closed_error());
        }
        self.check()?;
        has_begun.store(true, Ordering::Relaxed);
        // This needs the guard, so it runs on the background thread. Dropping the set ends it.
        let mut task = JoinSet::new();
        let guard = Arc::clone(&self.guard);
        task.spawn(async move { guard.while_open(proclaim_in_turn(&guard, value)).await });
        match task.join_next().await {
            Some(Ok(revision)) => revision,
            _ => Err(quoin_error::new(
                QUOIN_INTERNAL,
                "libquoin has a bug; please report it: a proclamation has ended without a result",
            )),
        }
    }

    /// Releases the hold. Sets `has_begun` once the hold ends in any case.
    pub async fn release(&self, has_begun: &AtomicBool) -> Fallible<()> {
        let guard = self.guard.close();
        let guard = guard.ok_or_else(|| self.guard.closed_error())?;
        has_begun.store(true, Ordering::Relaxed);
        let guard = guard.lock_owned().await.take();
        match guard.expect("only the first release gets here") {
            Guard::Lease(session) => session.close().await?,
            Guard::Lock(lock) => lock.release().await?,
            Guard::Leadership(leadership) => leadership.resign().await?,
        }
        Ok(())
    }

    /// Releases the hold in the background.
    pub fn close(&self) {
        self.guard.close();
    }
}

async fn proclaim_in_turn(guard: &Closable<Option<Guard>>, value: Vec<u8>) -> Fallible<i64> {
    let mut turn = guard.turn().await?;
    match &mut *turn {
        Some(Guard::Leadership(leadership)) => Ok(leadership.proclaim(value).await?),
        Some(_) => Err(quoin_error::invalid(NO_LEADERSHIP)),
        None => Err(guard.closed_error()),
    }
}
