//! Short workloads that compare a build with the last release.
//!
//! Each round has new servers, so that the rounds are independent, and their spread measures the noise. Most
//! workloads have a fixed number of requests, so that both sides store the same.

mod recovery;
pub mod small_values;
mod transactions;
pub mod usage;

use std::time::Duration;

use super::api_servers::ApiServers;
use super::busy::BusyRound;
use super::{Experiment, pods};
use crate::contention::Contention;
use crate::figure::Sample;
use crate::load::Side;
use crate::setup::Setup;
use quoin_bench::content::Content;

/// The name that selects all of these rows.
pub const GROUP: &str = "release";

/// The rounds of each workload.
pub const ROUNDS_MIN: usize = 4;
/// The rounds of one with a figure that keeps looking worse.
pub const ROUNDS_MAX: usize = 9;

/// Puts and gets of small values on one member.
pub const SINGLE: Experiment =
    Experiment::alone("release-single", |setup| small_values::measure(setup, 1)).in_group(GROUP);

/// The same on three.
pub const CLUSTER: Experiment =
    Experiment::alone("release-cluster", |setup| small_values::measure(setup, 3)).in_group(GROUP);

/// A lone writer beside two busy processes.
pub const BUSY: Experiment = Experiment::alone("release-busy", |setup| {
    BusyRound::new(&setup.under(Contention::Processes(2)), Side::Quoin)?.lone_writer()
})
.in_group(GROUP);

/// As many updates of pods as three members take, with a watch on each.
pub const PODS: Experiment = Experiment::alone("release-pods", update_pods).in_group(GROUP);

/// Transactions with conditions on long, compressed values.
pub const CONDITIONS: Experiment =
    Experiment::alone("release-conditions", transactions::compare_long_values).in_group(GROUP);

/// A follower returns after long transactions.
pub const CATCH_UP: Experiment =
    Experiment::alone("release-catch-up", recovery::catch_up).in_group(GROUP);

/// A server is killed after long transactions.
pub const RESTART: Experiment =
    Experiment::alone("release-restart", recovery::after_transactions).in_group(GROUP);

/// A server is killed after its log has grown fast during a slow checkpoint.
pub const LONG_LOG: Experiment =
    Experiment::alone("release-long-log", recovery::after_long_log).in_group(GROUP);

fn update_pods(setup: &Setup) -> Result<Sample, String> {
    const POOL_BYTES: usize = 4 << 20;
    const PODS: usize = 3_000;
    let pods = pods::generate(setup, Content::Objects, POOL_BYTES, PODS)?;
    let servers = ApiServers::start(setup, Side::Quoin, 3, Some(pods))?;
    Ok(servers.update(None, Duration::from_secs(6))?.sample)
}
