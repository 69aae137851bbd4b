//! Tests TLS with real servers: for clients, between members, and while certificates change. Also
//! tests what a server with users reveals, and to whom.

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

#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/gateway.rs"]
mod gateway;

#[allow(dead_code, reason = "shared with other tests, which use more of it")]
#[path = "../support/dns.rs"]
mod dns;

#[allow(unused, reason = "shared with other tests, which use more of it")]
#[path = "../support/raw.rs"]
mod raw;

#[path = "../support/pki.rs"]
mod pki;

mod client;

mod clients;
mod exposure;
mod formats;
mod library;
mod members;
mod names;
mod rotation;
mod secrets;
mod strangers;
mod verdicts;
