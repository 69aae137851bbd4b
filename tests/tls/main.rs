//! Tests TLS with real servers: for clients, between members, and while certificates change. Also
//! tests what a server with users reveals, and to whom.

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

use quoin_testkit::{dns, gateway, pki, programs, raw, server, skip};
