//! Writes the audit log; [`quoin_state::audit`] has its records, and [`quoin_data::audit_files`] reads its files.
//!
//! Workers add records to the `queue`, and the `writer` moves them to the `current` file.

mod current;
pub(super) mod queue;
pub(super) mod writer;
