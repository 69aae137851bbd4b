//! The loads of quoin-bench, and its reports. quoin-compare uses them, too; they are no stable API.

#![deny(unsafe_code)]

pub mod background;
pub mod content;
pub mod cores;
pub mod counter;
pub mod dialer;
pub mod disk_counters;
pub mod driver;
mod environment;
pub mod expiry;
pub mod floor;
pub mod foreign_keys;
pub mod gateway;
pub mod grpc;
pub mod keys;
pub mod kubernetes;
pub mod login;
pub mod memory;
pub mod options;
#[expect(unsafe_code, reason = "system calls")]
pub mod os;
pub mod pacer;
pub mod program;
pub mod queue;
pub mod record;
mod redis_connection;
pub mod report;
pub mod run;
pub mod server_version;
mod socket;
pub mod spread;
pub mod storage;
mod stored_keys;
pub mod sustained;
pub mod sweep;
pub mod threads;
pub mod values;
pub mod watching;
pub mod workload;
