//! Runs the commands of quoinctl, most of them on a real server.

mod backups;
mod clusters;
mod directories;
mod etcdctl;
mod keys;
mod long_running;
mod members;
#[path = "../../../bench/src/compare/ports.rs"]
mod ports;
mod server;
mod shell;
#[path = "../../../tests/support/skip.rs"]
mod skip;
mod tls;
mod workplace;
