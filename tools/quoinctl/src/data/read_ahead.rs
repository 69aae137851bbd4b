//! Reads an input on another thread, which then does the work of decompressing and hashing it.

use std::io::{self, Cursor, Read};
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};

const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_AHEAD: usize = 16;

/// The bytes and the error of an input, in their order. The thread ends when this is dropped.
pub struct ReadAhead {
    chunks: Receiver<io::Result<Vec<u8>>>,
    current: Cursor<Vec<u8>>,
}

impl ReadAhead {
    /// Starts the thread, which returns the input when it has ended.
    pub fn spawn<R: Read + Send + 'static>(mut input: R) -> io::Result<(ReadAhead, JoinHandle<R>)> {
        let (sender, chunks) = mpsc::sync_channel(CHUNKS_AHEAD);
        let thread = thread::Builder::new().spawn(move || {
            loop {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                let read = input
                    .by_ref()
                    .take(CHUNK_BYTES as u64)
                    .read_to_end(&mut chunk);
                let has_reader = chunk.is_empty() || sender.send(Ok(chunk)).is_ok();
                match read {
                    Ok(CHUNK_BYTES) if has_reader => {}
                    Ok(_) => return input,
                    Err(error) => {
                        // A reader that has left has an error of its own.
                        let _ = sender.send(Err(error));
                        return input;
                    }
                }
            }
        })?;
        let current = Cursor::default();
        Ok((ReadAhead { chunks, current }, thread))
    }
}

impl Read for ReadAhead {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64
            && let Ok(chunk) = self.chunks.recv()
        {
            self.current = Cursor::new(chunk?);
        }
        self.current.read(into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;

    #[test]
    fn an_error_follows_all_bytes_before_it() {
        for length in [0, 1, CHUNK_BYTES, 2 * CHUNK_BYTES + 1] {
            let bytes: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let input = Cursor::new(bytes.clone()).chain(File::open(".").unwrap());
            let (mut reader, _) = ReadAhead::spawn(input).unwrap();
            let mut read = Vec::new();
            let error = reader.read_to_end(&mut read).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::IsADirectory);
            assert!(read == bytes, "{length}");
        }
    }

    #[test]
    fn the_thread_ends_with_its_reader() {
        let (reader, thread) = ReadAhead::spawn(io::repeat(0)).unwrap();
        drop(reader);
        thread.join().unwrap();
    }
}
