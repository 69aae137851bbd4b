//! Turns a snapshot whose values are as they were stored into one with the values as they were put.

use super::encode::SnapshotEncoder;
use super::error::SnapshotError;
use super::format::{BLOCK_BYTES, FORMAT, FORMAT_WITH_USERS, SnapshotHeader};
use super::read::{SnapshotReader, SnapshotRecord};
use crate::mvcc::{Error, Event, users_summary};
use crate::tree::TreeId;
use std::io::{self, Read};

/// The converter verifies the checksum of each block, and those of each compressed value.
pub struct BackupConverter<R> {
    reader: SnapshotReader<R>,
    encoder: SnapshotEncoder,
    part: Vec<u8>,
    /// The bytes of `part` that have been returned.
    returned: usize,
}

impl<R: Read> BackupConverter<R> {
    /// Converts a snapshot of which only the header has been read.
    pub fn new(reader: SnapshotReader<R>) -> BackupConverter<R> {
        let header = *reader.header();
        let format = if users_summary(header.extra()).is_empty() {
            FORMAT
        } else {
            FORMAT_WITH_USERS
        };
        BackupConverter {
            reader,
            encoder: SnapshotEncoder::new(SnapshotHeader { format, ..header }),
            part: Vec::new(),
            returned: 0,
        }
    }

    /// Returns the next bytes of the backup; `None` at its end.
    pub fn next_part(&mut self) -> Result<Option<&[u8]>, SnapshotError> {
        self.convert_part()?;
        self.returned = self.part.len();
        Ok((!self.part.is_empty()).then_some(&self.part[..]))
    }

    /// Replaces `part` with the next one, which is empty only at the end.
    fn convert_part(&mut self) -> Result<(), SnapshotError> {
        self.part.clear();
        self.returned = 0;
        let mut is_last = false;
        // The last bytes are returned only after the reader has checked its own end.
        while !is_last
            && (self.encoder.pending_bytes() < BLOCK_BYTES
                || self.encoder.missing_bytes() == Some(0))
        {
            match self.reader.next_record()? {
                Some(record) => add(&mut self.encoder, &record)
                    .map_err(|error| self.reader.damaged(error.to_string()))?,
                None => is_last = true,
            }
        }
        self.encoder
            .write(is_last, &mut self.part)
            .map_err(|error| self.reader.damaged(error.to_string()))
    }
}

/// Reads the backup. Damage is an error of the kind `InvalidData`.
impl<R: Read> Read for BackupConverter<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.returned == self.part.len() {
            self.convert_part().map_err(|error| match error {
                SnapshotError::Io(error) => error,
                damaged => io::Error::new(io::ErrorKind::InvalidData, damaged),
            })?;
        }
        let count = (&self.part[self.returned..]).read(into)?;
        self.returned += count;
        Ok(count)
    }
}

fn add(encoder: &mut SnapshotEncoder, record: &SnapshotRecord<'_>) -> Result<(), Error> {
    match *record {
        SnapshotRecord::Event(event) if event.value.is_compressed() => {
            let value = event.value.decompress(event.key)?;
            if event.value.known_crc() != Some(crc32c::crc32c(&value)) {
                return Err(Error::corrupt(
                    TreeId::Revision,
                    event.key,
                    "a value whose checksum does not match",
                ));
            }
            encoder.add(&SnapshotRecord::Event(Event {
                value: (&value).into(),
                ..event
            }))
        }
        _ => encoder.add(record),
    }
}
