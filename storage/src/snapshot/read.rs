//! Reads a snapshot in one pass. Data is used only after its checksum was verified, and memory is
//! allocated only for data that was actually read.

use super::blocks::{BlockReader, word};
use super::error::SnapshotError;
use super::format::{
    ALARM_BYTES, AUTH_BYTES, BLOCK_BYTES, COMPRESSED, EVENT_BYTES, FORMAT_UNPADDED, HEADER_BYTES,
    PAIR_BYTES_MAX, SnapshotHeader, TOMBSTONE,
};
use crate::mvcc::lease::LeaseRecord;
use crate::mvcc::{Event, Revision, Value};
use std::io::Read;

/// One record of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotRecord<'a> {
    /// A lease.
    Lease {
        /// The lease's id.
        id: i64,
        /// The lease's record.
        record: LeaseRecord,
    },
    /// An alarm, by its name.
    Alarm(&'a [u8]),
    /// A user or a role, whose bytes are not checked yet.
    Auth {
        /// Its name in the state tree.
        name: &'a [u8],
        /// Its value there.
        value: &'a [u8],
    },
    /// A change. Its link to the previous change of the key is not included.
    Event(Event<'a>),
}

/// Reads a snapshot.
pub struct SnapshotReader<R> {
    blocks: BlockReader<R>,
    /// The bytes from `used` to `filled` are records that have been read, and not yet consumed.
    buffer: Vec<u8>,
    used: usize,
    filled: usize,
    /// The bytes by which the consumed records are shorter than the header counts them.
    omitted_bytes: u64,
    leases: u64,
    alarms: u64,
    auth_records: u64,
    events: u64,
    last_lease: Option<i64>,
    last_alarm: Option<[u8; ALARM_BYTES]>,
    last_auth: Vec<u8>,
    last: Revision,
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the header.
    pub fn open(input: R) -> Result<SnapshotReader<R>, SnapshotError> {
        Ok(SnapshotReader {
            blocks: BlockReader::open(input)?,
            buffer: Vec::new(),
            used: 0,
            filled: 0,
            omitted_bytes: 0,
            leases: 0,
            alarms: 0,
            auth_records: 0,
            events: 0,
            last_lease: None,
            last_alarm: None,
            last_auth: Vec::new(),
            last: Revision::NONE,
        })
    }

    /// Returns the snapshot's metadata.
    pub fn header(&self) -> &SnapshotHeader {
        &self.blocks.header
    }

    /// Returns a checksum of the store's state. Its lower half covers the blocks read so far.
    pub fn checksum(&self) -> u64 {
        let state = SnapshotHeader {
            cluster_id: 0,
            member_id: 0,
            ..*self.header()
        };
        // With its own checksum, every header has the same CRC. The older formats keep that constant,
        // because members of different releases must derive the same cluster id from one backup.
        let covered = match state.format {
            FORMAT_UNPADDED => HEADER_BYTES - 4,
            _ => HEADER_BYTES,
        };
        let header = crc32fast::hash(&state.encode()[..covered]);
        u64::from(header) << 32 | u64::from(self.blocks.heads_crc.clone().finalize())
    }

    /// Returns the underlying input.
    pub fn into_inner(self) -> R {
        self.blocks.input
    }

    /// Returns the underlying input, from which the caller must not read.
    pub fn get_mut(&mut self) -> &mut R {
        &mut self.blocks.input
    }

    /// Returns an error that reports damage at the current position. Callers use it if the last
    /// record has impossible contents.
    pub fn damaged(&self, what: impl Into<String>) -> SnapshotError {
        self.blocks.damaged(what)
    }

    /// Returns the next record, or `None` after checking the end of the snapshot.
    pub fn next_record(&mut self) -> Result<Option<SnapshotRecord<'_>>, SnapshotError> {
        if self.leases < self.header().leases {
            self.fill_buffer(self.header().lease_bytes())?;
            self.leases += 1;
            return self.lease().map(Some);
        }
        if self.alarms < self.header().alarms {
            self.fill_buffer(ALARM_BYTES)?;
            self.alarms += 1;
            return self.alarm().map(Some);
        }
        if self.auth_records < self.header().auth_records {
            self.fill_buffer(AUTH_BYTES)?;
            self.auth_records += 1;
            return self.user_or_role().map(Some);
        }
        let next = self.next_event()?;
        Ok(next.map(|(event, _)| SnapshotRecord::Event(event)))
    }

    /// Returns whether all records before the events have been read.
    pub fn is_at_events(&self) -> bool {
        self.leases == self.header().leases
            && self.alarms == self.header().alarms
            && self.auth_records == self.header().auth_records
    }

    /// Like [`SnapshotReader::next_record`], once [`SnapshotReader::is_at_events`]. Also returns the file
    /// offset at which to report damage in the event, for a caller that reads ahead.
    pub fn next_event(&mut self) -> Result<Option<(Event<'_>, u64)>, SnapshotError> {
        assert!(self.is_at_events(), "other records precede the events");
        if self.events < self.header().events {
            self.fill_buffer(EVENT_BYTES)?;
            self.events += 1;
            return self.event().map(Some);
        }
        self.finish()?;
        Ok(None)
    }

    fn lease(&mut self) -> Result<SnapshotRecord<'_>, SnapshotError> {
        let bytes = self.take(self.header().lease_bytes());
        let id = long(bytes, 0);
        let ttl = long(bytes, 8);
        let remaining = long(bytes, 16);
        let granted_at = match bytes.len() {
            24 => 0,
            _ => long(bytes, 24) as u64,
        };
        if id == 0 || ttl < 1 || !(0..ttl).contains(&remaining) {
            return Err(self.damaged(format!("lease {id} has no id, or impossible times")));
        }
        // Leases are in the order of their ids as unsigned numbers.
        if self.last_lease.is_some_and(|last| last as u64 >= id as u64) {
            return Err(self.damaged(format!("lease {id} is out of order")));
        }
        self.last_lease = Some(id);
        let record = LeaseRecord {
            ttl,
            remaining,
            granted_at,
        };
        Ok(SnapshotRecord::Lease { id, record })
    }

    fn alarm(&mut self) -> Result<SnapshotRecord<'_>, SnapshotError> {
        let mut name = [0; ALARM_BYTES];
        name.copy_from_slice(self.take(ALARM_BYTES));
        if self.last_alarm.is_some_and(|last| last >= name) {
            return Err(self.damaged("an alarm is out of order"));
        }
        let name = self.last_alarm.insert(name);
        Ok(SnapshotRecord::Alarm(name))
    }

    fn user_or_role(&mut self) -> Result<SnapshotRecord<'_>, SnapshotError> {
        let number = self.auth_records;
        let head = self.take(AUTH_BYTES);
        let name_len = word(head, 0) as usize;
        let value_len = word(head, 4) as usize;
        if name_len as u64 + value_len as u64 > PAIR_BYTES_MAX {
            return Err(self.damaged(format!("user or role {number} has an impossible length")));
        }
        self.fill_buffer(name_len + value_len)?;
        let name = self.take(name_len).to_vec();
        if name <= self.last_auth {
            return Err(self.damaged(format!("user or role {number} is out of order")));
        }
        self.last_auth = name;
        self.used += value_len;
        Ok(SnapshotRecord::Auth {
            name: &self.last_auth,
            value: &self.buffer[self.used - value_len..self.used],
        })
    }

    fn event(&mut self) -> Result<(Event<'_>, u64), SnapshotError> {
        let head = &self.buffer[self.used..self.used + EVENT_BYTES];
        let revision = Revision {
            main: long(head, 0),
            sub: word(head, 8),
        };
        let flags = head[12];
        let create = long(head, 13);
        let version = long(head, 21);
        let lease = long(head, 29);
        let key_len = word(head, 37) as usize;
        let value_len = word(head, 41) as usize;
        // The changes of a transaction are numbered from 0. A compaction can remove some of them,
        // but only at or below the compacted revision.
        let next = if revision.main == self.last.main {
            self.last.sub.saturating_add(1)
        } else {
            0
        };
        let missing = revision.main > self.header().compacted && revision.sub != next;
        // The empty store is at revision 1, so the first change is at revision 2.
        let outside = !(2..=self.header().revision).contains(&revision.main);
        if revision <= self.last || outside || missing || revision.sub == u32::MAX {
            return Err(self.damaged(format!("event {revision} is out of order")));
        }
        let tombstone = flags == TOMBSTONE;
        let is_put = version >= 1 && (1..=revision.main).contains(&create);
        let fits = match flags {
            TOMBSTONE => (create, version, lease, value_len) == (0, 0, 0, 0),
            0 => is_put,
            COMPRESSED => is_put && self.header().has_values_as_stored(),
            _ => false,
        };
        let long = key_len as u64 + value_len as u64 > PAIR_BYTES_MAX;
        if !fits || key_len == 0 || long {
            return Err(self.damaged(format!(
                "event {revision} has fields that no store could contain"
            )));
        }
        self.last = revision;
        self.fill_buffer(EVENT_BYTES + key_len + value_len)?;
        let pair = self.used + EVENT_BYTES..self.used + EVENT_BYTES + key_len + value_len;
        self.used = pair.end;
        let (key, value) = self.buffer[pair].split_at(key_len);
        let value = match (flags, self.header().format) {
            (COMPRESSED, FORMAT_UNPADDED) => Value::of_frame(value),
            (COMPRESSED, _) => Value::of_padded_frame(value),
            _ => Some(Value::from(value)),
        };
        let value = value
            .ok_or_else(|| self.damaged(format!("event {revision} has no compressed value")))?;
        self.omitted_bytes += (value.len() - value_len) as u64;
        let event = Event {
            revision,
            tombstone,
            key,
            value,
            create_revision: create,
            version,
            lease,
            prev: Revision::NONE,
        };
        Ok((event, self.blocks.at))
    }

    fn take(&mut self, bytes: usize) -> &[u8] {
        let from = self.used;
        self.used += bytes;
        &self.buffer[from..self.used]
    }

    /// Reads blocks until this many bytes of records are available.
    fn fill_buffer(&mut self, bytes: usize) -> Result<(), SnapshotError> {
        while self.filled - self.used < bytes {
            if !self.read_block()? {
                return Err(self.damaged("the records end in the middle of one"));
            }
        }
        Ok(())
    }

    /// Adds the next block to the buffer; returns `false` at the end of the snapshot.
    fn read_block(&mut self) -> Result<bool, SnapshotError> {
        if self.used > 0 {
            self.buffer.copy_within(self.used..self.filled, 0);
            self.filled -= std::mem::take(&mut self.used);
        }
        let needed = self.filled + BLOCK_BYTES;
        self.buffer.resize(needed.max(self.buffer.len()), 0);
        let length = self.blocks.read(&mut self.buffer[self.filled..])?;
        self.filled += length;
        Ok(length > 0)
    }

    fn finish(&mut self) -> Result<(), SnapshotError> {
        if self.used < self.filled || self.read_block()? {
            return Err(self.damaged("there are more records than the header says"));
        }
        if self.blocks.left != self.omitted_bytes {
            return Err(self.damaged("the records do not have the length that the header says"));
        }
        Ok(())
    }
}

fn long(bytes: &[u8], at: usize) -> i64 {
    i64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
