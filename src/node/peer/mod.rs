//! The protocol between members: its frames, and the cluster version that says which of them all
//! members understand.

pub mod cluster_version;
pub mod frame;
mod hash_frame;
mod lease_frame;
pub mod liveness;
pub mod member_frame;
pub mod report;
pub mod server_status;
