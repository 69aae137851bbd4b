//! The functions of the header. Their docstrings become its comments, and it lists them in the order of these modules.
//!
//! Most pointers arrive as `Option<&T>` or `Option<Box<T>>`, which have the same representation. Like a
//! `quoin_bytes`, they are valid if the caller follows the header.

mod boundary;
mod bytes;
mod errors;
mod options;

mod clients;

mod waiting;

mod requests;
mod transactions;

mod request_options;
mod results;
mod watches;

mod holds;

mod caches;

#[cfg(test)]
mod tests;
