//! The protocol between members: its messages, and the frames that carry them.

pub mod frame;
mod hash_frame;
mod lease_frame;
pub mod liveness;
pub mod member_frame;
pub mod message;
pub mod report;
pub mod server_status;
