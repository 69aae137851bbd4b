//! Verifies the snapshot that a server sends, and makes a backup of it.

use crate::error::{CommandError, exit, exit_code};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use quoin_storage::snapshot::{
    BackupConverter, FORMAT_AS_STORED, FORMAT_UNPADDED, SnapshotHeader, SnapshotReader,
    check_blocks,
};
use std::fmt::Display;
use std::io::{self, Cursor, Read};

/// Passes the backup in the `pieces` from `endpoint` to `write`. It has the values as they were put, and ends
/// with a SHA-256, unless the caller `keeps_stored_values` and the server has sent [`FORMAT_UNPADDED`].
pub fn receive(
    pieces: impl Iterator<Item = Vec<u8>>,
    endpoint: &str,
    keeps_stored_values: bool,
    write: impl FnMut(&[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let mut pieces = pieces.peekable();
    let header = pieces
        .peek()
        .and_then(|first| SnapshotHeader::decode(first.first_chunk()?).ok());
    match header.map(|header| header.format) {
        Some(FORMAT_UNPADDED) if keeps_stored_values => pass_on_blocks(pieces, endpoint, write),
        Some(FORMAT_UNPADDED | FORMAT_AS_STORED) => decompress_values(pieces, endpoint, write),
        _ => pass_on_with_sum(pieces, endpoint, write),
    }
}

fn damaged(endpoint: &str, why: impl Display) -> CommandError {
    exit(
        exit_code::INTERRUPTED,
        format_args!("{endpoint}: {why}; take it again"),
    )
}

/// Writes the pieces as they are, and verifies the checksums of their blocks.
fn pass_on_blocks(
    pieces: impl Iterator<Item = Vec<u8>>,
    endpoint: &str,
    mut write: impl FnMut(&[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let mut written = Ok(());
    let pieces = pieces.take_while(|piece| {
        written = write(piece);
        written.is_ok()
    });
    let checked = check_blocks(Joined::new(pieces));
    written.and(checked.map_err(|error| damaged(endpoint, error)))
}

/// Writes the backup with the values as they were put, and then its SHA-256.
fn decompress_values(
    pieces: impl Iterator<Item = Vec<u8>>,
    endpoint: &str,
    mut write: impl FnMut(&[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let mut input = Joined::new(pieces);
    let reader = SnapshotReader::open(&mut input).map_err(|error| damaged(endpoint, error))?;
    let mut backup = BackupConverter::new(reader);
    let mut sum = Context::new(&SHA256);
    while let Some(part) = backup
        .next_part()
        .map_err(|error| damaged(endpoint, error))?
    {
        sum.update(part);
        write(part)?;
    }
    if !matches!(input.read(&mut [0]), Ok(0)) {
        return Err(damaged(endpoint, "the snapshot continues after its end"));
    }
    write(sum.finish().as_ref())
}

/// Writes the pieces as they are, and verifies the SHA-256 that ends them.
fn pass_on_with_sum(
    pieces: impl Iterator<Item = Vec<u8>>,
    endpoint: &str,
    mut write: impl FnMut(&[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let mut sum = Context::new(&SHA256);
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
        return Err(damaged(endpoint, "the snapshot is incomplete or damaged"));
    }
    Ok(())
}

/// Reads one piece after the other.
struct Joined<I> {
    current: Cursor<Vec<u8>>,
    rest: I,
}

impl<I> Joined<I> {
    fn new(pieces: I) -> Joined<I> {
        Joined {
            current: Cursor::default(),
            rest: pieces,
        }
    }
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
