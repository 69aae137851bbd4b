//! A load like that of a kube-apiserver and its controllers, over gRPC.
//!
//! Objects are created, updated and deleted by transactions that compare their revision. Nodes
//! renew their leases, which in Kubernetes are objects, too. Kubernetes' events are attached to
//! leases of the store. Each kind of resource has a watch, which returns the previous values and
//! requests its progress regularly. Resources are listed in pages of 500 at one revision, or as one
//! stream. As in Kubernetes, each compaction keeps the history since the previous one.
//!
//! All calls follow an open loop: each has an intended start, from which its latency counts.

mod calls;
mod lanes;
mod objects;
mod options;
mod pending;
mod run;

use crate::report::Outcome;

pub use calls::Cluster;
pub use run::{create, load};

pub use options::{KubernetesArgs, KubernetesPlan};

/// Runs a plan.
pub fn run(plan: &KubernetesPlan) -> Result<Outcome, String> {
    load(plan, &create(plan)?)
}

#[cfg(test)]
mod tests;
