//! Tests with real processes: killed under load again and again, started with every kind of
//! mistake, and used by misbehaving clients.
//!
//! `QUOIN_CRASH_ROUNDS` sets how often the server is killed (default 24). `QUOIN_CRASH_SEED`
//! determines what the clients do and when the server is killed.

mod link;

mod journal;

mod journals;

mod abuse;

mod adoption;

mod etcd_process;

mod audit;

mod stored_users;

mod bare_metal;

mod cluster;

mod changed_pages;

mod chaos;

mod discovery;

mod forwarders;

mod founding;

mod links;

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

mod snapshots;

mod steady_writes;

mod traces;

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

use quoin_testkit::{dns, history, pki, programs, raw, server, skip, two_users, values};
