//! Tests with real processes: killed under load again and again, started with every kind of
//! mistake, and used by misbehaving clients.
//!
//! `QUOIN_CRASH_ROUNDS` sets how often the server is killed (default 24). `QUOIN_CRASH_SEED`
//! determines what the clients do and when the server is killed.

mod abuse;
mod adoption;
mod audit;
mod bare_metal;
mod bootstrap;
mod changed_pages;
mod chaos;
mod cluster;
mod damage;
mod discovery;
mod expiring;
mod failed_links;
mod file_systems;
mod flushes;
mod fronts;
mod full_disk;
mod jobs;
mod journal;
mod journals;
mod kill;
mod layouts;
mod leaderless;
mod leases;
mod link;
mod links;
mod load;
mod log_writer;
mod logins;
mod long_log;
mod lost_data;
mod machines;
mod member_directory;
mod members;
mod memory;
mod old_directories;
mod overview;
mod page_kinds;
mod peer_names;
mod peer_urls;
mod profile;
mod proxies;
mod rollbacks;
mod runbooks;
mod sandbox;
mod sidecar;
mod snapshots;
mod space;
mod startup;
mod steady_writes;
mod stored_users;
mod temporary;
mod threads;
mod traces;
mod unreadable;

use quoin_testkit::{dns, history, pki, programs, raw, server, skip, two_users, values};
