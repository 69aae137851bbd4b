//! The experiments with sustained loads, which `crate::sustained` runs.

use super::Experiment;
use crate::sustained::scenario::Variant::{
    Cluster, Grpc, Kills, LongKeys, MixedKeys, Overload, Single, Threads,
};
use crate::sustained::scenario::{Scenario, Variant};
use quoin_bench::sustained::Writes::{self, Churn, Put, Renew};

/// Overwrites in a small store.
pub const SMALL: Experiment = new("sustained-100k", Put, 100_000, Single);
/// Overwrites in a store of a common size.
pub const MEDIUM: Experiment = new("sustained-3m", Put, 3_000_000, Single);
/// The same with long keys.
pub const LONG_KEYS: Experiment = new("sustained-long-keys", Put, 3_000_000, LongKeys);
/// The same with a few very long keys.
pub const MIXED_KEYS: Experiment = new("sustained-mixed-keys", Put, 3_000_000, MixedKeys);
/// The same with three members.
pub const CLUSTER: Experiment = new("sustained-cluster", Put, 3_000_000, Cluster);
/// Overwrites in a large store.
pub const LARGE: Experiment = new("sustained-10m", Put, 10_000_000, Single);
/// New keys and deletes.
pub const CHURN: Experiment = new("sustained-churn", Churn, 3_000_000, Single);
/// The leases of a million Kubernetes nodes.
pub const NODES: Experiment = new("million-nodes", Renew, 1_000_000, Single);
/// The same over gRPC.
pub const NODES_GRPC: Experiment = new("million-nodes-grpc", Renew, 1_000_000, Grpc);
/// The same with more writers than a worker can serve.
pub const NODES_OVERLOAD: Experiment = new("million-nodes-overload", Renew, 1_000_000, Overload);
/// The CPU time of overwrites in a large store.
pub const THREADS: Experiment = new("put-cpu-10m", Put, 10_000_000, Threads).in_group("cpu");
/// Overwrites in a large store while members are killed.
pub const KILLS: Experiment =
    new("sustained-kills", Put, 10_000_000, Kills).in_group("sustained-kills");

const fn new(name: &'static str, writes: Writes, keys: u64, variant: Variant) -> Experiment {
    Experiment::sustained(
        name,
        Scenario {
            writes,
            keys,
            variant,
        },
    )
    .in_group("sustained")
}
