//! Encodes records, and divides them into the blocks of a snapshot.

use super::format::{
    BLOCK_BYTES, BLOCK_HEADER, COMPRESSED, FORMAT_UNPADDED, LEASE_BYTES, SnapshotHeader, TOMBSTONE,
    block_crc, end_block,
};
use super::moment::size_mismatch;
use super::read::SnapshotRecord;
use crate::mvcc::{Error, Event, Value};

impl SnapshotRecord<'_> {
    /// Appends the bytes that the record has in the snapshot with this header.
    pub fn encode(&self, header: &SnapshotHeader, out: &mut Vec<u8>) -> Result<(), Error> {
        match *self {
            SnapshotRecord::Lease { id, record } => {
                for number in [id, record.ttl, record.remaining] {
                    out.extend_from_slice(&number.to_le_bytes());
                }
                if header.lease_bytes() == LEASE_BYTES {
                    out.extend_from_slice(&record.granted_at.to_le_bytes());
                }
            }
            SnapshotRecord::Alarm(name) => out.extend_from_slice(name),
            SnapshotRecord::Auth { name, value } => encode_pair(name, value, value.len(), out),
            SnapshotRecord::Event(event) if header.has_values_as_stored() => {
                // The receiver could not tell this member's damage from a failed transfer.
                event.value.check_stored(event.key)?;
                encode_event(&event, event.value.len() - self.omitted_bytes(header), out);
            }
            SnapshotRecord::Event(event) => {
                let decompressed = event.value.decompress(event.key)?;
                let value = Value::from(&decompressed);
                encode_event(&Event { value, ..event }, value.len(), out);
            }
        }
        Ok(())
    }

    /// Returns by how many bytes the record is shorter than the header counts it.
    fn omitted_bytes(&self, header: &SnapshotHeader) -> usize {
        match self {
            SnapshotRecord::Event(event) if header.format == FORMAT_UNPADDED => {
                event.value.len() - event.value.stored().len()
            }
            _ => 0,
        }
    }
}

fn encode_event(event: &Event<'_>, value_len: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&event.revision.main.to_le_bytes());
    out.extend_from_slice(&event.revision.sub.to_le_bytes());
    out.push(match event {
        _ if event.tombstone => TOMBSTONE,
        _ if event.value.is_compressed() => COMPRESSED,
        _ => 0,
    });
    for number in [event.create_revision, event.version, event.lease] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    encode_pair(event.key, event.value.stored(), value_len, out);
}

/// Appends a key and a value, which zeros pad to `value_len` bytes.
fn encode_pair(key: &[u8], value: &[u8], value_len: usize, out: &mut Vec<u8>) {
    // Records are limited to far less than 4 GiB.
    out.extend_from_slice(&(key.len() as u32).to_le_bytes());
    out.extend_from_slice(&(value_len as u32).to_le_bytes());
    out.extend_from_slice(key);
    let end = out.len() + value_len;
    out.extend_from_slice(value);
    out.resize(end, 0);
}

/// Builds the file of a snapshot from its header and its records.
#[derive(Debug)]
pub struct SnapshotEncoder {
    header: SnapshotHeader,
    /// Records that are not in a block yet.
    pending: Vec<u8>,
    block: u64,
    /// Bytes of records in finished blocks.
    finished_bytes: u64,
    /// The bytes by which the added records are shorter than the header counts them.
    omitted_bytes: u64,
    /// The checksum of the headers of the finished blocks.
    heads_crc: crc32fast::Hasher,
    written: u64,
    has_ended: bool,
}

impl SnapshotEncoder {
    /// Begins the file with this header.
    pub fn new(header: SnapshotHeader) -> SnapshotEncoder {
        SnapshotEncoder {
            header,
            pending: Vec::new(),
            block: 0,
            finished_bytes: 0,
            omitted_bytes: 0,
            heads_crc: crc32fast::Hasher::new(),
            written: 0,
            has_ended: false,
        }
    }

    /// Returns the snapshot's metadata.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns the number of bytes still to be written. For [`FORMAT_UNPADDED`] it is an upper bound,
    /// which is 0 only at the end.
    pub fn remaining(&self) -> u64 {
        let counted = self.written + self.omitted_bytes;
        let rest = self.header.file_bytes().saturating_sub(counted);
        match self.header.format {
            FORMAT_UNPADDED if self.has_ended => 0,
            FORMAT_UNPADDED => rest + BLOCK_HEADER as u64,
            _ => rest,
        }
    }

    /// Returns the bytes of records that are still to be added; `None` if too many were added.
    pub(super) fn missing_bytes(&self) -> Option<u64> {
        let added = self.finished_bytes + self.pending.len() as u64 + self.omitted_bytes;
        self.header.record_bytes.checked_sub(added)
    }

    /// Returns the length of the records that have been added, but not written.
    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// Adds the next record.
    pub fn add(&mut self, record: &SnapshotRecord<'_>) -> Result<(), Error> {
        self.omitted_bytes += record.omitted_bytes(&self.header) as u64;
        record.encode(&self.header, &mut self.pending)
    }

    /// Changes the format. Must be called before anything is added.
    pub(super) fn set_format(&mut self, format: u32) {
        assert!(self.written == 0 && self.pending.is_empty());
        self.header.format = format;
    }

    /// Adds the next bytes of records that are encoded already.
    pub fn add_encoded(&mut self, records: &[u8]) {
        self.pending.extend_from_slice(records);
    }

    /// Appends the blocks that are full; if `is_last`, the rest of the file. Fails if the records do
    /// not have the length that the header states.
    pub fn write(&mut self, is_last: bool, out: &mut Vec<u8>) -> Result<(), Error> {
        if self
            .missing_bytes()
            .is_none_or(|missing| is_last && missing > 0)
        {
            return Err(size_mismatch());
        }
        if self.has_ended {
            return Ok(());
        }
        let before = out.len();
        if self.written == 0 {
            out.extend_from_slice(&self.header.encode());
        }
        let used = if is_last {
            self.pending.len()
        } else {
            self.pending.len() / BLOCK_BYTES * BLOCK_BYTES
        };
        for payload in self.pending[..used].chunks(BLOCK_BYTES) {
            let head = [payload.len() as u32, block_crc(self.block, payload)].map(u32::to_le_bytes);
            self.heads_crc.update(head.as_flattened());
            out.reserve(BLOCK_HEADER + payload.len());
            out.extend_from_slice(head.as_flattened());
            out.extend_from_slice(payload);
            self.block += 1;
        }
        self.pending.drain(..used);
        self.finished_bytes += used as u64;
        if is_last && self.header.format == FORMAT_UNPADDED {
            out.extend_from_slice(&end_block(&self.header, &self.heads_crc));
        } else if is_last {
            out.resize(before + self.remaining() as usize, 0);
        }
        self.has_ended = is_last;
        self.written += (out.len() - before) as u64;
        Ok(())
    }
}
