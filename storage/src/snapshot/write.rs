//! Writes a snapshot in slices.

use super::auth_copy::AuthCopy;
use super::format::{BLOCK_BYTES, BLOCK_HEADER, SnapshotHeader, TOMBSTONE, block_crc};
use super::moment::{Moment, check_not_purged, size_mismatch};
use crate::mvcc::lease::LeaseRecord;
use crate::mvcc::{Error, Event, Meta, Revision, View};
use crate::tree::TreeRead;
use std::collections::VecDeque;

/// A snapshot that is being written.
///
/// It holds a position in the store's history, and copies of the leases, alarms, users and roles from
/// the time when it began. The store may change meanwhile, but nothing may be purged: each step checks
/// that.
#[derive(Debug)]
pub struct SnapshotWriter {
    header: SnapshotHeader,
    leases: std::vec::IntoIter<(i64, LeaseRecord)>,
    alarms: std::vec::IntoIter<Vec<u8>>,
    users: VecDeque<Vec<u8>>,
    next: Option<Revision>,
    /// Records that do not fill a block yet.
    pending: Vec<u8>,
    block: u64,
    /// Bytes of records in finished blocks.
    finished_bytes: u64,
    written: u64,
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
            header: moment.header,
            leases: moment.leases.into_iter(),
            alarms: moment.alarms.into_iter(),
            users: moment.users,
            next: Some(Revision::NONE),
            pending: Vec::new(),
            block: 0,
            finished_bytes: 0,
            written: 0,
        })
    }

    /// Returns the snapshot's metadata.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns the next change to write; `None` after the last one.
    pub fn position(&self) -> Option<Revision> {
        self.next
    }

    /// Returns the number of bytes still to be written.
    pub fn remaining(&self) -> u64 {
        self.header.file_bytes() - self.written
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
        check_not_purged(&self.header, view.tree(), meta)?;
        let before = out.len();
        if self.written == 0 {
            out.extend_from_slice(&self.header.encode());
        }
        let enough = bytes.max(BLOCK_BYTES);
        while self.pending.len() < enough
            && let Some((id, lease)) = self.leases.next()
        {
            for number in [id, lease.ttl, lease.remaining] {
                self.pending.extend_from_slice(&number.to_le_bytes());
            }
            let granted_at = lease.granted_at.to_le_bytes();
            self.pending.extend_from_slice(&granted_at);
        }
        while self.pending.len() < enough
            && let Some(name) = self.alarms.next()
        {
            self.pending.extend_from_slice(&name);
        }
        while self.pending.len() < enough
            && let Some(piece) = self.users.pop_front()
        {
            self.pending.extend_from_slice(&piece);
        }
        if self.pending.len() < enough
            && let Some(from) = self.next
        {
            let (pending, through) = (&mut self.pending, self.header.revision);
            self.next = view.history_part(from, through, events_max, &mut |event| {
                if pending.len() >= enough {
                    return Ok(false);
                }
                encode_event(pending, event);
                Ok(true)
            })?;
        }
        self.write_blocks(out);
        if self.next.is_none() && self.pending.is_empty() {
            if self.finished_bytes != self.header.record_bytes {
                return Err(size_mismatch());
            }
            let length = (out.len() - before) as u64 + self.written;
            let padding = self.header.file_bytes() - length;
            out.resize(out.len() + padding as usize, 0);
        }
        self.written += (out.len() - before) as u64;
        if self.written > self.header.file_bytes() {
            return Err(size_mismatch());
        }
        Ok(())
    }

    /// Writes the blocks that are full and, at the end, the last partial one.
    fn write_blocks(&mut self, out: &mut Vec<u8>) {
        let mut used = 0;
        loop {
            let rest = &self.pending[used..];
            let last = self.next.is_none() && !rest.is_empty();
            if rest.len() < BLOCK_BYTES && !last {
                break;
            }
            let payload = &rest[..rest.len().min(BLOCK_BYTES)];
            out.reserve(BLOCK_HEADER + payload.len());
            out.extend_from_slice(&(payload.len() as u32).to_le_bytes());
            out.extend_from_slice(&block_crc(self.block, payload).to_le_bytes());
            out.extend_from_slice(payload);
            used += payload.len();
            self.block += 1;
        }
        self.finished_bytes += used as u64;
        self.pending.drain(..used);
    }
}

fn encode_event(out: &mut Vec<u8>, event: &Event<'_>) {
    out.extend_from_slice(&event.revision.main.to_le_bytes());
    out.extend_from_slice(&event.revision.sub.to_le_bytes());
    out.push(if event.tombstone { TOMBSTONE } else { 0 });
    for number in [event.create_revision, event.version, event.lease] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    // Records are limited to far less than 4 GiB.
    out.extend_from_slice(&(event.key.len() as u32).to_le_bytes());
    out.extend_from_slice(&(event.value.len() as u32).to_le_bytes());
    out.extend_from_slice(event.key);
    out.extend_from_slice(event.value);
}
