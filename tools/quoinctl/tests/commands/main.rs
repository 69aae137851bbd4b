//! Runs the commands of quoinctl, most of them on a real server.

mod archive;
mod audit;
mod auth_setup;
mod backups;
mod clusters;
mod directories;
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
mod recovery;
mod self_managing;
mod shell;
mod store;
mod terminal;
mod tls;
mod undo;
mod users;
mod workplace;
