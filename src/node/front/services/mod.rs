//! Serves the requests that have passed the gate.
//!
//! The `router` passes each request, and each message of the replica, to its service: `store` for keys and leases,
//! `watches`, `locks`, `claim_waits`, `member`, `auth` or `audit_searches`. A service answers at once, or lets the
//! request wait. The outcome of a write is sent in `replies`. `lock_workflows` has the state of the calls for locks, to
//! which watches and replies pass their events.

mod audit_searches;
mod auth;
pub mod claim_waits;
pub mod lock_workflows;
pub mod locks;
pub mod member;
pub mod output;
mod replies;
pub mod router;
pub mod store;
mod unchecked;
pub mod watches;
