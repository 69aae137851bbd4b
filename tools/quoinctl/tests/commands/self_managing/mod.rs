//! Members with `--initial-cluster-state=auto`, as plain processes whose command lines never change.

mod archive;
mod bootstrap;
mod lost_response;
mod moved;
mod replacing;
mod required_auth;
mod site;
mod sizes;
mod volumes;
