//! Tests the conversion of etcd's files: against real etcd servers, and on damaged files.

#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/programs.rs"]
mod programs;
#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/raw.rs"]
mod raw;
#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/server.rs"]
mod server;
#[path = "../support/skip.rs"]
mod skip;

mod caller;
mod histories;
mod sample;
