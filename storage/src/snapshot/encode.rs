//! Encodes records, and divides them into the blocks of a snapshot.

use super::format::{
    BLOCK_BYTES, BLOCK_HEADER, COMPRESSED, FORMAT_AS_STORED, LEASE_BYTES, SnapshotHeader,
    TOMBSTONE, block_crc,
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
            SnapshotRecord::Auth { name, value } => encode_pair(name, value.into(), out),
            SnapshotRecord::Event(event) if header.format == FORMAT_AS_STORED => {
                // The receiver could not tell this member's damage from a failed transfer.
                event.value.check_stored(event.key)?;
                encode_event(&event, out);
            }
            SnapshotRecord::Event(event) => {
                let decompressed = event.value.decompress(event.key)?;
                let value = Value::from(&decompressed);
                encode_event(&Event { value, ..event }, out);
            }
        }
        Ok(())
    }
}

fn encode_event(event: &Event<'_>, out: &mut Vec<u8>) {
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
    encode_pair(event.key, event.value, out);
}

fn encode_pair(key: &[u8], value: Value<'_>, out: &mut Vec<u8>) {
    // Records are limited to far less than 4 GiB.
    out.extend_from_slice(&(key.len() as u32).to_le_bytes());
    out.extend_from_slice(&(value.len() as u32).to_le_bytes());
    out.extend_from_slice(key);
    let end = out.len() + value.len();
    out.extend_from_slice(value.stored());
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
    written: u64,
}

impl SnapshotEncoder {
    /// Begins the file with this header.
    pub fn new(header: SnapshotHeader) -> SnapshotEncoder {
        SnapshotEncoder {
            header,
            pending: Vec::new(),
            block: 0,
            finished_bytes: 0,
            written: 0,
        }
    }

    /// Returns the snapshot's metadata.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns the number of bytes still to be written.
    pub fn remaining(&self) -> u64 {
        self.header.file_bytes().saturating_sub(self.written)
    }

    /// Returns the length of the records that have been added, but not written.
    pub fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// Adds the next record.
    pub fn add(&mut self, record: &SnapshotRecord<'_>) -> Result<(), Error> {
        record.encode(&self.header, &mut self.pending)
    }

    /// Lets compressed values stay compressed. Must be called before anything is added.
    pub(super) fn keep_values_as_stored(&mut self) {
        assert!(self.written == 0 && self.pending.is_empty());
        self.header.format = FORMAT_AS_STORED;
    }

    /// Adds the next bytes of records that are encoded already.
    pub fn add_encoded(&mut self, records: &[u8]) {
        self.pending.extend_from_slice(records);
    }

    /// Appends the blocks that are full; if `is_last`, the rest of the file. Fails if the records do
    /// not have the length that the header states.
    pub fn write(&mut self, is_last: bool, out: &mut Vec<u8>) -> Result<(), Error> {
        let added = self.finished_bytes + self.pending.len() as u64;
        if added > self.header.record_bytes || is_last && added < self.header.record_bytes {
            return Err(size_mismatch());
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
            out.reserve(BLOCK_HEADER + payload.len());
            out.extend_from_slice(&(payload.len() as u32).to_le_bytes());
            out.extend_from_slice(&block_crc(self.block, payload).to_le_bytes());
            out.extend_from_slice(payload);
            self.block += 1;
        }
        self.pending.drain(..used);
        self.finished_bytes += used as u64;
        if is_last {
            out.resize(before + self.remaining() as usize, 0);
        }
        self.written += (out.len() - before) as u64;
        Ok(())
    }
}
