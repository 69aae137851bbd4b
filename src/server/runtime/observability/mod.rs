//! What the server tells about itself, apart from the lines of [`crate::logger`].
//!
//! All threads count in `metrics`, rare work is timed in `maintenance`, and `exposition` writes the
//! counts as the text of `/metrics`. `disk_space` measures the files and their volumes.
//! `prefix_page` writes the calls by prefix. `slow_requests` logs requests that took too long.
//! `overview_page` writes the state of the cluster, from the members' `reports`. `notify` tells the
//! service manager, and `tracing` a collector of traces.

mod access_metrics;
mod audit_metrics;
mod call_metrics;
mod certificate_metrics;
pub mod disk_space;
mod disk_space_metrics;
pub mod exposition;
mod link_metrics;
pub mod log_limit;
pub mod maintenance;
mod maintenance_metrics;
pub mod membership;
mod membership_metrics;
pub mod metrics;
pub mod notify;
pub mod overview_page;
pub mod peer_metrics;
pub mod prefix_page;
pub mod reports;
pub mod slow_requests;
mod store_metrics;
mod text_format;
pub(super) mod tracing;

#[cfg(test)]
mod reference_tests;
