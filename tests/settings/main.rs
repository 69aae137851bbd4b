//! Gives the same files, flags and addresses to etcd and to quoin, and compares what they make of
//! them. Each such test has a network and a DNS of its own. The flags for diagnosis are tested on
//! quoin alone.

#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/dns.rs"]
mod dns;

#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/programs.rs"]
mod programs;

#[path = "../support/old_etcd.rs"]
mod old_etcd;

#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/server.rs"]
mod server;

#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/gateway.rs"]
mod gateway;

#[path = "../support/skip.rs"]
mod skip;

mod addresses;
mod discovery;
mod files;
mod flags;
mod log_rotation;
mod process;
mod profiles;
mod reading;
mod tokens;
