//! Tests with real processes: killed under load again and again, started with every kind of
//! mistake, and used by misbehaving clients.
//!
//! `QUOIN_CRASH_ROUNDS` sets how often the server is killed (default 24). `QUOIN_CRASH_SEED`
//! determines what the clients do and when the server is killed.

mod link;

#[path = "../support/server.rs"]
mod server;

mod journal;

mod journals;

mod abuse;

mod adoption;

mod etcd_process;

mod audit;

#[path = "../support/two_users.rs"]
mod two_users;

mod stored_users;

mod bare_metal;

mod cluster;

mod changed_pages;

mod chaos;

mod discovery;

#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/dns.rs"]
mod dns;

mod forwarders;

mod founding;

mod links;

#[path = "../support/history.rs"]
mod history;

mod leaderless;

mod load;

mod log_writer;

mod lost_data;

mod member_folder;

mod members;

mod memory;

mod namespaces;

mod old_directories;

mod overview;

mod peer_names;

mod peer_urls;

#[allow(
    dead_code,
    reason = "shared with the tests of TLS, which use more of it"
)]
#[path = "../support/pki.rs"]
mod pki;

#[allow(
    dead_code,
    reason = "shared with the conformance tests, which use more of it"
)]
#[path = "../support/programs.rs"]
mod programs;

#[path = "../support/old_etcd.rs"]
mod old_etcd;

#[allow(
    dead_code,
    reason = "shared with the conformance tests, which use more of it"
)]
#[path = "../support/raw.rs"]
mod raw;

#[path = "../support/skip.rs"]
mod skip;

mod snapshots;

mod steady_writes;

mod traces;

#[path = "../support/values.rs"]
mod values;

mod kill;

mod expiring;

mod leases;

mod startup;

mod sandbox;

mod damage;

mod full_disk;

mod file_systems;

mod layouts;

mod machines;

mod profile;
