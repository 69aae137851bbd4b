//! How threads reach a worker, the log and each other: the bounded `queue`, and its `messages`.

#![forbid(unsafe_code)]

pub mod messages;
pub mod queue;
