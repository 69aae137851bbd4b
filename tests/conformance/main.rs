//! Tests etcd's API on a real server, through etcd's own clients and through plain HTTP/2.

#[allow(
    dead_code,
    reason = "shared with the crash tests, which use more of it"
)]
#[path = "../support/server.rs"]
mod server;

mod abuse;

mod clients;

mod container;

#[cfg(feature = "etcd-client")]
mod crate_client;

#[cfg(feature = "etcd-client")]
mod crate_kills;

mod dashboard;
mod differential;
mod elections;

mod gateway;

mod hashes;

mod health;

mod http1;

mod http2;

mod http2_routes;

mod load;

mod metrics;

mod monitoring;

mod reports;

mod kills;

mod kubeadm;

#[allow(dead_code, reason = "shared with the load tool, which uses more of it")]
#[path = "../../bench/src/misbehaving/mod.rs"]
mod misbehaving;

#[allow(
    dead_code,
    reason = "shared with the tests of TLS, which use more of it"
)]
#[path = "../support/pki.rs"]
mod pki;

#[path = "../support/programs.rs"]
mod programs;

mod proxy;

mod ranges;

#[path = "../support/raw.rs"]
mod raw;

#[path = "../support/skip.rs"]
mod skip;

mod slow;

mod snapshots;

mod unix;

mod users;

mod watch_streams;

use raw::grpc_messages;
use server::{start, start_with};

#[cfg(not(feature = "etcd-client"))]
#[test]
fn etcds_client_for_rust_works() {
    skip::skip("the feature etcd-client is off; it needs protoc");
}
