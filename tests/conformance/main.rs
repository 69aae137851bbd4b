//! Tests etcd's API on a real server, through etcd's own clients and through plain HTTP/2.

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

mod proxy;

mod ranges;

mod slow;

mod snapshots;

mod unix;

mod users;

mod watch_streams;

use quoin_testkit::{pki, programs, raw, server, skip};
use raw::grpc_messages;
use server::{start, start_with};

#[cfg(not(feature = "etcd-client"))]
#[test]
fn etcds_client_for_rust_works() {
    skip::skip("the feature etcd-client is off; it needs protoc");
}
