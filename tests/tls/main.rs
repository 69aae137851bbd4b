//! Tests TLS with real servers: for clients, between members, and while certificates change.

#[allow(
    dead_code,
    reason = "shared with the crash tests, which use more of it"
)]
#[path = "../support/server.rs"]
mod server;

#[allow(
    dead_code,
    reason = "shared with the conformance tests, which use more of it"
)]
#[path = "../support/programs.rs"]
mod programs;

#[path = "../support/skip.rs"]
mod skip;

#[path = "../support/pki.rs"]
mod pki;

mod client;

mod clients;
mod formats;
mod library;
mod members;
mod rotation;
mod strangers;
