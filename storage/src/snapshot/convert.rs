//! Turns a snapshot whose values are as they were stored into the backup of the same store.

use super::encode::SnapshotEncoder;
use super::format::{BLOCK_BYTES, FORMAT, FORMAT_WITH_USERS, SnapshotHeader};
use super::read::{SnapshotError, SnapshotReader, SnapshotRecord};
use crate::mvcc::{Error, Event, users_summary};
use crate::tree::TreeId;
use std::io::Read;

/// See the module. It verifies the checksum of each block, and those of each compressed value.
pub struct BackupConverter<R> {
    reader: SnapshotReader<R>,
    encoder: SnapshotEncoder,
    part: Vec<u8>,
}

impl<R: Read> BackupConverter<R> {
    /// Reads the header.
    pub fn open(input: R) -> Result<BackupConverter<R>, SnapshotError> {
        let reader = SnapshotReader::open(input)?;
        let header = *reader.header();
        let format = if users_summary(header.extra()).is_empty() {
            FORMAT
        } else {
            FORMAT_WITH_USERS
        };
        let encoder = SnapshotEncoder::new(SnapshotHeader { format, ..header });
        Ok(BackupConverter {
            reader,
            encoder,
            part: Vec::new(),
        })
    }

    /// Returns the next bytes of the backup; `None` at its end.
    pub fn next_part(&mut self) -> Result<Option<&[u8]>, SnapshotError> {
        if self.encoder.remaining() == 0 {
            // The last block may have ended the backup before the reader has checked its own end.
            return self.reader.next_record().map(|_| None);
        }
        let mut is_last = false;
        while !is_last && self.encoder.pending_bytes() < BLOCK_BYTES {
            match self.reader.next_record()? {
                Some(record) => add(&mut self.encoder, &record)
                    .map_err(|error| self.reader.damaged(error.to_string()))?,
                None => is_last = true,
            }
        }
        self.part.clear();
        self.encoder
            .write(is_last, &mut self.part)
            .map_err(|error| self.reader.damaged(error.to_string()))?;
        Ok(Some(&self.part))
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
