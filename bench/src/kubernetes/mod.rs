//! A load like that of a kube-apiserver and its controllers, over gRPC.
//!
//! Objects are created, updated and deleted by transactions that compare their revision. Nodes
//! renew their leases, which in Kubernetes are objects, too. Kubernetes' events are attached to
//! leases of the store. Each kind of resource has a watch, which returns the previous values and
//! requests its progress regularly. Resources are listed in pages of 500 at one revision, or as one
//! stream. As in Kubernetes, each compaction keeps the history since the previous one.
//!
//! All calls follow an open loop: each has an intended start, from which its latency counts.

#[cfg(feature = "etcd")]
mod calls;
#[cfg(feature = "etcd")]
mod lanes;
#[cfg(feature = "etcd")]
mod objects;
#[cfg_attr(not(feature = "etcd"), expect(dead_code))]
mod options;
#[cfg(feature = "etcd")]
mod pending;
#[cfg(feature = "etcd")]
mod run;
#[cfg(not(feature = "etcd"))]
mod without_grpc;

use crate::report::Outcome;

#[cfg(feature = "etcd")]
pub use calls::Cluster;
#[cfg(feature = "etcd")]
pub use run::{create, load};
#[cfg(not(feature = "etcd"))]
pub use without_grpc::{Cluster, create, load};

pub use options::{KubernetesArgs, KubernetesPlan};

/// Runs a plan.
pub fn run(plan: &KubernetesPlan) -> Result<Outcome, String> {
    load(plan, &create(plan)?)
}

#[cfg(all(test, feature = "etcd"))]
mod tests;
