//! Compares quoin's verdicts on certificates and their files with those of etcd.
//!
//! `cases` lists chains, which `maker` has openssl write. `chains` presents them to both servers and
//! to both clients, and `files` gives both clients the same files. `ends` has the other ends.

mod cases;
mod chains;
mod ends;
mod files;
mod maker;
mod refusals;
