//! The threads of the server, and the messages between them.
//!
//! Reading order: `start` starts all threads. A `worker` runs the event loop of a front, the replica
//! or both. `log_thread` and `checkpoint_thread` write to the disk, and `scrub_thread` reads all pages
//! in the background. `messages` lists what they send each other.

#![forbid(unsafe_code)]

mod audit_threads;
mod checkpoint_thread;
mod group_commit;
mod load_thread;
mod log_jobs_thread;
mod log_thread;
mod lone_writer;
pub mod messages;
mod password_thread;
pub mod placement;
pub mod queue;
mod replica_link;
mod scrub_thread;
pub mod spawn;
pub mod start;
mod worker;
