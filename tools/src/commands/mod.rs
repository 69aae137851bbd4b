//! The commands, a file for each group.

pub mod admin;
pub mod audit;
mod auth_calls;
mod batch;
pub mod check;
pub mod cluster;
pub mod history;
mod json_lines;
pub mod kv;
pub mod lease;
pub mod lock;
pub mod member;
mod membership;
pub mod migrate;
mod pages;
pub mod recover;
mod replace;
pub mod role;
pub mod snapshot;
pub mod top;
pub mod transfer;
pub mod txn;
pub mod usage;
pub mod user;
pub mod watch;
