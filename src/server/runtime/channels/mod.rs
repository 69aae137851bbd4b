//! How threads reach a worker, the log and each other: the bounded `queue`, and its `messages`.

pub mod messages;
pub mod queue;
