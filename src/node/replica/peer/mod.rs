//! The protocol between members: its messages, and the frames that carry them.

pub mod connectivity;
pub mod frame;
mod hash_frame;
mod lease_frame;
pub mod liveness;
pub mod member_frame;
pub mod message;
pub mod report;
pub mod server_status;
