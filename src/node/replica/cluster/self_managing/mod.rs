//! What a server with `--initial-cluster-state=auto` does by itself.
//! `docs/internals/decisions/self-managing.md` gives the reasons.
//!
//! Such a server asks the servers in its list what they hold. From these `peer_statuses`, `empty`
//! decides for a server without a store, and `store` for one with a store. `wait` says why a server can do
//! nothing yet. `acceptor` is the cluster's side, and `roster_changes` names the changes that follow.

pub mod acceptor;
pub mod empty;
pub mod old_store;
pub mod peer_statuses;
pub mod roster_changes;
pub mod store;
pub mod wait;

#[cfg(test)]
mod tests;
