//! Refuses the load in a build without gRPC.

use std::convert::Infallible;

use super::KubernetesPlan;
use crate::report::Outcome;

/// The objects of a store, which this build cannot create.
pub type Cluster = Infallible;

pub fn create(_: &KubernetesPlan) -> Result<Cluster, String> {
    Err(crate::driver::WITHOUT_GRPC.into())
}

pub fn load(_: &KubernetesPlan, cluster: &Cluster) -> Result<Outcome, String> {
    match *cluster {}
}
