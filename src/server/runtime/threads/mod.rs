//! The threads of the server.
//!
//! A `worker` runs the event loop of a front, the replica or both. `log_thread` and `checkpoint_thread`
//! write to the disk, and `scrub_thread` reads all pages in the background.

pub mod audit_threads;
pub mod checkpoint_thread;
mod commit_interval;
mod core_share;
mod group_commit;
pub mod helper_pools;
pub mod job_threads;
pub mod log_jobs_thread;
pub mod log_thread;
mod password_threads;
pub mod scrub_thread;
pub mod senders;
pub mod worker;
