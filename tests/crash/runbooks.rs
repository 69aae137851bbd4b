//! The procedures of docs/operating/recovery.md, on the cluster of "On three machines". Each test does only what
//! its page says, and then checks the data, and that the cluster survives the loss of any member.
//!
//! `tests/releases` follows the upgrade and the downgrade, and the tests of quoinctl choose a history of
//! self-managing members.

mod members;
mod restores;
mod store;
