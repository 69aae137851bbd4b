//! Tests real servers on which authentication is enabled.

mod advisories;
mod atomic;
mod changes;
mod clients;
pub mod deployment;
mod differences;
mod members;
pub mod protocols;
