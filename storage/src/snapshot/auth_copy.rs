//! Copies the users and roles of a store for a snapshot, in slices.
//!
//! They have no history, and the store may change between two slices. So the copy begins again
//! whenever their summary has changed. Each new beginning doubles the size of a slice, so that the copy
//! ends even if they change all the time.

use super::format::BLOCK_BYTES;
use crate::mvcc::state::{self, StateKind};
use crate::mvcc::{Error, Meta, users_summary};
use crate::tree::TreeRead;
use std::collections::VecDeque;

/// Users and roles, encoded as the records of a snapshot.
#[derive(Debug, Default)]
pub struct AuthCopy {
    /// The summary of the state that is being copied.
    summary: Vec<u8>,
    /// The first name that is not copied yet.
    next: Vec<u8>,
    /// The records, in pieces of at most one block, so that no large buffer has to grow.
    pub(super) pieces: VecDeque<Vec<u8>>,
    pub(super) records: u64,
    pub(super) bytes: u64,
    restarts: u32,
}

impl AuthCopy {
    /// Copies the next slice: about `bytes` bytes, and at most `records` records. Returns whether the
    /// copy now equals the users and roles of `tree`.
    pub fn step(
        &mut self,
        tree: &impl TreeRead,
        meta: &Meta,
        (bytes, records): (usize, usize),
    ) -> Result<bool, Error> {
        let summary = users_summary(&meta.extra);
        if summary != self.summary {
            *self = AuthCopy {
                summary: summary.to_vec(),
                restarts: self.restarts + u32::from(self.records > 0),
                ..AuthCopy::default()
            };
        }
        let factor = 2u64.saturating_pow(self.restarts);
        let end = |now: u64, slice: usize| now.saturating_add(factor.saturating_mul(slice as u64));
        let bytes_end = end(self.bytes, bytes);
        let records_end = end(self.records, records);
        let from = self.next.clone();
        let mut is_complete = true;
        state::scan_from(tree, StateKind::AUTH, &from, b"", &mut |name, value| {
            is_complete = self.bytes < bytes_end && self.records < records_end;
            if is_complete {
                self.add(name, value);
            }
            is_complete
        })?;
        Ok(is_complete)
    }

    fn add(&mut self, name: &[u8], value: &[u8]) {
        // Records are limited to far less than 4 GiB.
        let lengths = [name, value].map(|part| (part.len() as u32).to_le_bytes());
        let parts = [lengths.as_flattened(), name, value];
        for bytes in parts.iter().flat_map(|part| part.chunks(BLOCK_BYTES)) {
            match self.pieces.back_mut() {
                Some(last) if last.len() + bytes.len() <= BLOCK_BYTES => last.extend(bytes),
                _ => self.pieces.push_back(bytes.to_vec()),
            }
            self.bytes += bytes.len() as u64;
        }
        self.records += 1;
        self.next.clear();
        self.next.extend(name);
        self.next.push(0);
    }
}
