//! Tests etcd's API on a real server, through etcd's own clients and through plain HTTP/2.

mod abuse;
mod atomic;
mod clients;
mod container;

#[cfg(feature = "etcd-client")]
mod crate_client;

#[cfg(feature = "etcd-client")]
mod crate_kills;
mod dashboard;
mod descriptors;
mod differential;
mod elections;
mod extensions;
mod gateway;
mod grpc_proxy;
mod hashes;
mod health;
mod http1;
mod http2;
mod http2_frames;
mod http2_odd_frames;
mod http2_routes;
mod kills;
mod kubeadm;
mod load;
mod metrics;
mod monitoring;
mod proxy;
mod ranges;
mod reactions;
mod reports;
mod slow;
mod snapshots;
mod stacks;
mod storm;
mod streams;
mod unix;
mod users;
mod watch_streams;

use quoin_bench_kit::misbehaving;
use quoin_testkit::{pki, programs, raw, server, skip};
use server::{start, start_with};

/// With this flag, a busy machine causes no election, and a request may wait for more than a minute.
/// It also raises the shortest TTL to 45 s.
const PATIENT: &str = "--election-timeout=30000";

#[cfg(not(feature = "etcd-client"))]
#[test]
fn etcds_client_for_rust_works() {
    skip::skip("the feature etcd-client is off; it needs protoc");
}
