//! The server: everything that connects the front and the replica with a machine.
//!
//! [`config`] reads the flags, and [`runtime::server`] serves with them. [`data_dir`] opens the files,
//! and [`logger`] writes the server's log.

#![deny(unsafe_code)]

pub mod config;
mod dashboard;
pub mod data_dir;
pub mod log_file;
pub mod logger;
pub mod runtime;
pub mod version;
