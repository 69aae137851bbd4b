//! Runs the commands of quoinctl, most of them on a real server.

mod archive;
mod audit;
mod backups;
mod clusters;
mod directories;
#[path = "../../../tests/support/dns.rs"]
#[allow(dead_code, reason = "the tests of the server use the other records")]
mod dns;
mod etcdctl;
mod etcdutl;
mod exports;
mod guides;
mod history;
mod inputs;
mod keys;
mod long_running;
mod members;
mod migrate;
mod other_servers;
#[path = "../../../bench/src/compare/ports.rs"]
mod ports;
mod recovery;
mod server;
mod shell;
#[path = "../../../tests/support/skip.rs"]
mod skip;
mod store;
mod terminal;
mod tls;
mod undo;
mod users;
mod workplace;
