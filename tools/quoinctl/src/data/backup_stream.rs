//! Verifies the snapshot that a server sends, and makes a backup of it.

use crate::error::{CommandError, exit, exit_code};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use quoin_storage::snapshot::{BackupConverter, FORMAT_AS_STORED, SnapshotHeader};
use std::fmt::Display;
use std::io::{self, Cursor, Read};

/// Passes the backup in the `pieces` from `endpoint` to `write`, with the SHA-256 that ends it.
pub fn receive(
    pieces: impl Iterator<Item = Vec<u8>>,
    endpoint: &str,
    mut write: impl FnMut(&[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let damaged = |why: &dyn Display| {
        exit(
            exit_code::INTERRUPTED,
            format_args!("{endpoint}: {why}; take it again"),
        )
    };
    let mut pieces = pieces.peekable();
    let mut sum = Context::new(&SHA256);
    let header = pieces
        .peek()
        .and_then(|first| SnapshotHeader::decode(first.first_chunk()?).ok());
    if header.is_some_and(|header| header.format == FORMAT_AS_STORED) {
        let mut input = Joined {
            current: Cursor::default(),
            rest: pieces,
        };
        let mut backup = BackupConverter::open(&mut input).map_err(|error| damaged(&error))?;
        while let Some(part) = backup.next_part().map_err(|error| damaged(&error))? {
            sum.update(part);
            write(part)?;
        }
        if !matches!(input.read(&mut [0]), Ok(0)) {
            return Err(damaged(&"the snapshot continues after its end"));
        }
        return write(sum.finish().as_ref());
    }
    // The last bytes received. At the end of the stream, they are the checksum.
    let mut last = Vec::new();
    for piece in pieces {
        write(&piece)?;
        last.extend(piece);
        let data = last.len().saturating_sub(SHA256_OUTPUT_LEN);
        sum.update(&last[..data]);
        last.drain(..data);
    }
    if last != sum.finish().as_ref() {
        return Err(damaged(&"the snapshot is incomplete or damaged"));
    }
    Ok(())
}

/// Reads one piece after the other.
struct Joined<I> {
    current: Cursor<Vec<u8>>,
    rest: I,
}

impl<I: Iterator<Item = Vec<u8>>> Read for Joined<I> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64
            && let Some(next) = self.rest.next()
        {
            self.current = Cursor::new(next);
        }
        self.current.read(into)
    }
}
