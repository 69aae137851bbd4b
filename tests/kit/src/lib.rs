//! What quoin's test programs share: servers and clusters as real processes, the faults that they
//! suffer, and clients that observe them.
//!
//! A [`Process`] is any child with its log. [`Server`] and [`EtcdServer`] are processes that serve
//! clients, and a [`Cluster`] consists of servers. All of them end when they are dropped.
//!
//! A test does not sleep; it waits for an event, with [`wait_until`] or [`wait_for`]. After
//! [`PATIENCE`] it fails, and each process prints its log.

pub mod app_user;
pub mod cluster;
pub mod command_reference;
pub mod dns;
mod etcd;
pub mod forwarders;
pub mod gateway;
mod grpc_proxy;
pub mod history;
pub mod limits;
pub mod manual;
pub mod namespaces;
pub mod pki;
mod process;
pub mod programs;
pub mod raw;
pub mod reference_page;
pub mod seccomp;
pub mod server;
pub mod skip;
pub mod two_users;
pub mod values;
mod wait;

pub use cluster::Cluster;
pub use etcd::{Etcd, EtcdServer};
pub use grpc_proxy::{GrpcProxy, despite_proxy_stalls};
pub use process::{Memory, Process, succeed};
pub use server::Server;
pub use server::ports::free_address;
pub use wait::{
    Attempt, PATIENCE, in_time, repeat_until, retry, wait_for, wait_for_async, wait_until,
    wait_until_async,
};
