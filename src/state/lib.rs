//! The replicated state: the commands of the log, and what each does to the store.
//!
//! A [`command`] has the same result on every member and in every release. [`apply`] executes it,
//! [`auth`] says whether its user may, and [`audit`] records it. Time, randomness and I/O are inputs.

#![forbid(unsafe_code)]

pub mod apply;
pub mod audit;
pub mod auth;
pub mod command;
pub mod limits;
pub mod rng;
