//! Writes a snapshot of etcd from its first byte to its last, while the store keeps changing.

use super::buckets::EtcdWriter;
use super::pages::Head;
use quoin_storage::mvcc::{Error, Meta, Revision, View};
use quoin_storage::snapshot::SnapshotRecords;
use quoin_storage::tree::{TreeId, TreeRead};

/// A snapshot of etcd that is written in slices.
///
/// The first pass over the records computes the head from their lengths. The second pass decompresses
/// the values, and builds the pages.
#[derive(Debug)]
pub struct EtcdStream {
    records: SnapshotRecords,
    writer: EtcdWriter,
    /// `None` during the first pass.
    head: Option<Head>,
    written: u64,
    /// Whether the purge of the last compaction had ended when the snapshot began.
    is_purged: bool,
}

impl EtcdStream {
    /// Begins a file with these records, of a store that is in the state `meta`.
    pub fn new(records: SnapshotRecords, meta: &Meta) -> Result<EtcdStream, Error> {
        Ok(EtcdStream {
            writer: EtcdWriter::dry_run(records.header())?,
            records,
            head: None,
            written: 0,
            is_purged: !meta.purge_pending(),
        })
    }

    /// Returns the next change to read; `None` after the last one.
    pub fn position(&self) -> Option<Revision> {
        self.records.position()
    }

    /// Returns the number of bytes still to be written; `None` during the first pass.
    pub fn remaining(&self) -> Option<u64> {
        self.head
            .map(|head| head.file_bytes().saturating_sub(self.written))
    }

    /// Reads a slice, as [`SnapshotRecords::step`] does, and appends the next part of the file, which
    /// may be empty. The file is complete when nothing remains.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        meta: &Meta,
        slice: (usize, usize),
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let before = out.len();
        let writer = &mut self.writer;
        let is_last = self.records.step(view, meta, slice, &mut |record| {
            let added = writer.add(record, out);
            added.map_err(|what| Error::corrupt(TreeId::State, b"", what))
        })?;
        let mut computed = None;
        if is_last {
            let next = EtcdWriter::new(self.records.header())?;
            computed = Some(std::mem::replace(writer, next).finish(self.is_purged, out));
        }
        match (self.head, computed) {
            (None, Some(head)) => {
                head.encode(out);
                self.head = computed;
                self.records.rewind();
            }
            (Some(sent), Some(head)) if sent != head => {
                let what = "the history has changed during a snapshot";
                return Err(Error::corrupt(TreeId::Revision, b"", what));
            }
            _ => {}
        }
        self.written += (out.len() - before) as u64;
        Ok(())
    }
}
