//! Checks that programs written for a release of the client library keep working.
//!
//! Most of the check is that this program compiles: `releases/` uses every public item of each
//! release with its full signature. An error there means that a change breaks programs. Undo the
//! change and add a new item instead (docs/operating/upgrades.md); the recorded files stay as they are.

mod aliases;
mod exactly;
#[macro_use]
mod examples;
mod exports;
mod rules;

#[allow(
    unused,
    deprecated,
    irrefutable_let_patterns,
    clippy::all,
    clippy::match_bool,
    reason = "recorded from the releases, and mostly never run"
)]
#[rustfmt::skip]
mod releases;

use quoin_testkit::server;
