//! Who the members are, how that changes, and how a member gets a copy of the store.
//!
//! Reading order: `quoin_node_base::roster` is the list of members. `changes` decides about requests to change it,
//! and `context` is how the log stores the decision. `cluster_file` is what a member knows about its cluster
//! without its store. `snapshot` copies a store, `install` puts the copy in place, and `force` makes
//! a member the only one. `store_view` describes a store to other servers, and `self_managing` decides what a
//! server does that nobody looks after.
//! docs/internals/decisions/members.md gives the reasons.

pub mod changes;
pub mod cluster_file;
pub mod context;
pub mod force;
pub mod install;
pub mod self_managing;
pub mod snapshot;
pub mod store_view;

#[cfg(test)]
mod tests;
