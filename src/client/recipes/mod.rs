//! Ready-made coordination on top of the store: a [`Lock`], an [`Election`], a [`Semaphore`], a
//! [`Barrier`] and a [`DoubleBarrier`], a [`Queue`], a [`Counter`], an [`IdAllocator`], a [`RateLimiter`],
//! a [`Registry`] of services, a [`Transactor`] for updates of several keys, and a [`Cache`] that a watch
//! keeps up to date.
//!
//! docs/guide/recipes.md lists their examples. These rules hold for all of them:
//!
//! - Everything that a client holds, such as a lock, depends on a lease (a [`Session`]). The lease
//!   is kept alive until the value that represents the lock is dropped; the lock is then released
//!   in the background. A client that cannot reach the server during the lease's time to live has
//!   lost the lock. It detects this with its own clock, and every later call returns
//!   [`RecipeError::Lost`].
//! - What a client holds is also lost if somebody deletes its key, even if the key is created again. A
//!   background task notices that: a guard then reports [`super::LeaseLost::KeyDeleted`], a waiting call
//!   fails with [`RecipeError::Removed`], and a [`Registration`] registers again. The tasks of a client
//!   watch on one connection. A key is first checked after 50 ms, so a brief hold costs no request.
//! - If a write gets no response, the recipe finds out whether it took effect: it repeats the write
//!   if a repetition has no further effect, and looks up the result otherwise. An abandoned write
//!   cannot take effect later, because the lease that it names or the revision that it expects is
//!   gone by then. The recipes on add, append and claim rely on the client's session instead; each says
//!   what an unknown outcome means for it.
//! - Each waiter watches only what it is waiting for, so a release wakes exactly one.
//! - Temporary errors (no connection, no leader, too many requests) are retried: while the lease
//!   lives if there is one, and for [`super::ClientOptions::deadline`] otherwise.
//!
//! Threads without an async runtime use the recipes through [`BlockingRecipes`].
//!
//! The holder of a lease measures its time to live from just before it sent the last confirmed renewal; the
//! server starts counting later. So the holder learns of an expiry before another client proceeds, unless
//! the clocks run at different rates, or the holder's machine is suspended. It learns of a deletion or a
//! revocation only afterwards. A missing permission or a wrong password fails a waiting call, and
//! [`super::ClientError::auth_error`] returns the reason.
//!
//! `cargo test --test client recipes` checks these guarantees against a real server, which is killed and
//! restarted, behind a proxy that drops connections, withholds responses, and delivers requests late.

mod barrier;
mod blocking;
mod cache;
mod counter;
mod double_barrier;
mod election;
mod error;
mod id_allocator;
mod key_monitor;
mod key_watcher;
mod lock;
mod loss_view;
mod queue;
mod range_mirror;
mod rate_limiter;
mod registry;
mod requests;
mod retry;
mod semaphore;
mod session;
mod transactor;
mod wait_queue;

pub use barrier::Barrier;
pub use blocking::BlockingRecipes;
pub use cache::{Cache, CacheBuilder, CacheSnapshot, FreshnessError};
pub use counter::Counter;
pub use double_barrier::{DoubleBarrier, DoubleBarrierGuard};
pub use election::{Election, Leadership, Observer};
pub use error::RecipeError;
pub use id_allocator::IdAllocator;
pub use lock::{Lock, LockGuard};
pub use queue::{Claim, Queue};
pub use range_mirror::{CacheChange, MirrorUpdate, RangeMirror};
pub use rate_limiter::RateLimiter;
pub use registry::{Endpoint, Endpoints, Registration, Registry};
pub use requests::prefix_end;
pub use semaphore::{Permit, Semaphore};
pub use session::Session;
pub use transactor::{Transaction, Transactor};

// For the C library.
#[doc(hidden)]
pub use key_watcher::refusal as watch_refusal;
#[doc(hidden)]
pub use loss_view::LossView;
