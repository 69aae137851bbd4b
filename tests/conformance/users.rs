//! Tests real servers on which authentication is enabled.

mod advisories;
mod changes;
mod clients;
mod deployment;
mod differences;
mod members;
mod protocols;
