//! Verifies the snapshot that a server sends, and makes a backup of it.

use crate::error::{CommandError, exit, exit_code};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use quoin_storage::snapshot::{BackupConverter, FORMAT_AS_STORED, SnapshotHeader};
use std::error::Error;
use std::fmt::Display;
use std::io::{self, Cursor, Read};
use std::sync::mpsc::{self, SyncSender};
use std::thread;

/// The most converted parts that wait to be hashed.
const QUEUED_PARTS: usize = 16;

/// Passes the backup in the `pieces` from `endpoint` to `write`, with the SHA-256 that ends it.
pub fn receive(
    pieces: impl Iterator<Item = Vec<u8>> + Send,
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
        // Decompressing and hashing take about equally long, so each has a thread.
        return thread::scope(|scope| {
            let (sender, parts) = mpsc::sync_channel(QUEUED_PARTS);
            let converter = scope.spawn(move || convert(pieces, &sender));
            for part in parts {
                sum.update(&part);
                write(&part)?;
            }
            let converted = converter.join().expect("converting does not panic");
            converted.map_err(|why| damaged(&why))?;
            write(sum.finish().as_ref())
        });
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

/// Sends the parts of the backup for a snapshot whose values are as they were stored.
fn convert(
    pieces: impl Iterator<Item = Vec<u8>>,
    parts: &SyncSender<Vec<u8>>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut input = Joined {
        current: Cursor::default(),
        rest: pieces,
    };
    let mut backup = BackupConverter::open(&mut input)?;
    while let Some(part) = backup.next_part()? {
        parts.send(part.to_vec())?;
    }
    match input.read(&mut [0])? {
        0 => Ok(()),
        _ => Err("the snapshot continues after its end".into()),
    }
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
