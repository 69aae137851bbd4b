//! libquoin: the Rust client as a library for C and C++. It has no protocol logic of its own.
//!
//! `exports` has the functions of `include/quoin.h`, which turn pointers into Rust's types. They build a `request`
//! from an `operation` or a `recipe`. `task` runs it, either on the caller's thread or in an `event_loop`, and gives a
//! `result` or an `error`. docs/internals/decisions/c-library.md has the reasons for this design.
//!
//! The types of the header have their C names here, too.

#![deny(unsafe_code)]
#![allow(
    non_camel_case_types,
    clippy::enum_variant_names,
    reason = "these are the names in C"
)]

mod cache;
mod client;
mod closable;
mod error;
mod event_loop;
#[expect(unsafe_code, reason = "C passes pointers")]
mod exports;
mod fork;
mod hold;
mod operation;
mod options;
mod ready_list;
mod recipe;
#[cfg(test)]
mod reference_tests;
mod request;
mod result;
mod task;
mod thread_exit;
mod watch;
