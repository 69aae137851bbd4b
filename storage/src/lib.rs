//! quoin's storage engine: files and bytes, no network.
//!
//! `disk` abstracts the machine, real or simulated. The log makes writes durable, and the tree
//! keeps the data; `mvcc` adds revisions to the tree. `snapshot` encodes a whole store as a stream
//! of bytes, and `rebuild` repairs the pages that can be derived from others.

#![deny(unsafe_code)]

#[expect(unsafe_code, reason = "system calls and aligned memory")]
pub mod disk;

pub mod log;

pub mod page;

pub mod tree;

pub mod mvcc;

pub mod rebuild;

pub mod snapshot;
