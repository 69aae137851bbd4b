//! Writes a snapshot in slices.

use super::auth_copy::AuthCopy;
use super::encode::SnapshotEncoder;
use super::format::{BLOCK_BYTES, FORMAT_AS_STORED, FORMAT_UNPADDED, SnapshotHeader};
use super::moment::{Moment, check_not_purged};
use super::read::SnapshotRecord;
use crate::mvcc::lease::LeaseRecord;
use crate::mvcc::{Error, Meta, Revision, View};
use crate::tree::TreeRead;
use std::collections::VecDeque;

/// A snapshot that is being written.
///
/// It holds a position in the store's history, and copies of the leases, alarms, users and roles from
/// the time when it began. The store may change meanwhile, but nothing may be purged: each step checks
/// that.
#[derive(Debug)]
pub struct SnapshotWriter {
    encoder: SnapshotEncoder,
    leases: std::vec::IntoIter<(i64, LeaseRecord)>,
    alarms: std::vec::IntoIter<Vec<u8>>,
    users: VecDeque<Vec<u8>>,
    next: Option<Revision>,
}

impl SnapshotWriter {
    /// Begins a snapshot of the current state of `tree`.
    pub fn begin<T: TreeRead>(
        tree: &T,
        meta: &Meta,
        cluster_id: u64,
        member_id: u64,
    ) -> Result<SnapshotWriter, Error> {
        SnapshotWriter::begin_with(AuthCopy::default(), tree, meta, (cluster_id, member_id))
    }

    /// Like [`SnapshotWriter::begin`], for a caller that has copied users and roles in slices. Whatever
    /// the copy lacks is copied at once.
    pub fn begin_with<T: TreeRead>(
        users: AuthCopy,
        tree: &T,
        meta: &Meta,
        ids: (u64, u64),
    ) -> Result<SnapshotWriter, Error> {
        let moment = Moment::of(users, tree, meta, ids)?;
        Ok(SnapshotWriter {
            encoder: SnapshotEncoder::new(moment.header),
            leases: moment.leases.into_iter(),
            alarms: moment.alarms.into_iter(),
            users: moment.users,
            next: Some(Revision::NONE),
        })
    }

    /// Lets compressed values stay compressed, in [`FORMAT_AS_STORED`]. Must be called before the first step.
    pub fn keep_values_as_stored(&mut self) {
        self.encoder.set_format(FORMAT_AS_STORED);
    }

    /// Like [`SnapshotWriter::keep_values_as_stored`], in [`FORMAT_UNPADDED`].
    pub fn keep_values_unpadded(&mut self) {
        self.encoder.set_format(FORMAT_UNPADDED);
    }

    /// Returns the snapshot's metadata.
    pub fn header(&self) -> &SnapshotHeader {
        self.encoder.header()
    }

    /// Returns the next change to write; `None` after the last one.
    pub fn position(&self) -> Option<Revision> {
        self.next
    }

    /// See [`SnapshotEncoder::remaining`].
    pub fn remaining(&self) -> u64 {
        self.encoder.remaining()
    }

    /// Appends the next part of the file: about `bytes` bytes, with at most `events_max` events.
    /// The file is complete when nothing remains.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        meta: &Meta,
        (bytes, events_max): (usize, usize),
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let encoder = &mut self.encoder;
        check_not_purged(encoder.header(), view.tree(), meta)?;
        let enough = bytes.max(BLOCK_BYTES);
        while encoder.pending_bytes() < enough
            && let Some((id, record)) = self.leases.next()
        {
            encoder.add(&SnapshotRecord::Lease { id, record })?;
        }
        while encoder.pending_bytes() < enough
            && let Some(name) = self.alarms.next()
        {
            encoder.add(&SnapshotRecord::Alarm(&name))?;
        }
        while encoder.pending_bytes() < enough
            && let Some(piece) = self.users.pop_front()
        {
            encoder.add_encoded(&piece);
        }
        if encoder.pending_bytes() < enough
            && let Some(from) = self.next
        {
            let through = encoder.header().revision;
            self.next = view.history_part(from, through, events_max, &mut |event| {
                if encoder.pending_bytes() >= enough {
                    return Ok(false);
                }
                encoder.add(&SnapshotRecord::Event(*event))?;
                Ok(true)
            })?;
        }
        encoder.write(self.next.is_none(), out)
    }
}
