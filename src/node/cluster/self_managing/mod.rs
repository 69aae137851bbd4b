//! What a server with `--initial-cluster-state=auto` does by itself.
//! `docs/internals/decisions/self-managing.md` gives the reasons.
//!
//! Such a server takes a `census`: it asks the servers in its list what they hold. From the answers, `empty`
//! decides for a server without a store, and `stored` for one with a store. `wait` says why a server can do
//! nothing yet. `reception` is the cluster's side, and `news` names the changes that follow.

pub mod census;
pub mod empty;
pub mod news;
pub mod reception;
pub mod stored;
pub mod wait;

#[cfg(test)]
mod tests;
