//! Gives the same files, flags and addresses to etcd and to quoin, and compares what they make of
//! them. Each such test has a network and a DNS of its own. The flags for diagnosis are tested on
//! quoin alone.

mod addresses;
mod discovery;
mod files;
mod flags;
mod log_rotation;
mod process;
mod profiles;
mod reading;
mod tokens;

use quoin_testkit::{dns, gateway, programs, server, skip};
