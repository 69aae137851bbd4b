//! The load `queue`: consumers claim and complete items, each over a connection of its own.
//!
//! Either they drain a queue that was filled before, or they wait for items that producers put at a fixed rate.
//! `run` does that with any [`QueueClient`], and `quoin`, `redis` and `etcd` each send the usual requests of
//! their server. `items` checks that each item is completed once.

mod client;
mod consumers;
mod etcd;
mod items;
mod native;
mod options;
mod quoin;
mod redis;
mod run;

use crate::options::Target;
use crate::report::Outcome;

pub use client::{Claim, QueueClient, QueueKeys};
pub use options::{QueueArgs, QueuePlan};
pub use run::run_with;

/// Runs a plan with the client of its target; see [`run_with`].
pub fn run(
    plan: &QueuePlan,
    after_fill: impl FnOnce() -> Result<(), String>,
) -> Result<Outcome, String> {
    match plan.options.target {
        Target::Quoin => run_with::<quoin::QuoinQueue>(plan, after_fill),
        Target::Etcd => run_with::<etcd::EtcdQueue>(plan, after_fill),
        Target::Redis => run_with::<redis::RedisQueue>(plan, after_fill),
    }
}

#[cfg(test)]
mod tests;
