//! The store as most users run it: three members with mutual TLS, and kube-apiserver's updates and
//! watches through etcd's Go client.
//!
//! The `deployed` rows keep 64 *quiet connections* open, spread over the members. Each has a watch on a
//! prefix that no update matches, like most of kube-apiserver's connections.

use std::time::Duration;

use super::api_servers::ApiServers;
use super::{Experiment, Round};
use crate::load::Side;
use crate::setup::Setup;

/// 200 updates a second.
pub const LIGHT: Experiment = Experiment::prepared("deployed-200", |setup, side| {
    prepare(setup, side, Some(200.0))
})
.in_group("deployed");

/// 1000 updates a second.
pub const BUSY: Experiment = Experiment::prepared("deployed-1000", |setup, side| {
    prepare(setup, side, Some(1000.0))
})
.in_group("deployed");

/// As many updates as the cluster takes.
pub const SATURATED: Experiment =
    Experiment::prepared("deployed-max", |setup, side| prepare(setup, side, None))
        .in_group("deployed");

/// The least time of a round, in which the load compacts once.
pub const SPAN_MIN: Duration = Duration::from_secs(10);

fn prepare(setup: &Setup, side: Side, rate: Option<f64>) -> Result<Round<'_>, String> {
    let servers = ApiServers::start(setup, side, 3, None)?.with_quiet_connections();
    Ok(Box::new(move || {
        servers.warm_up()?;
        Ok(servers.update(rate, setup.span.max(SPAN_MIN))?.sample)
    }))
}
