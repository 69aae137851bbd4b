//! A queue of protobuf messages, such as watch responses, in a file, because they may not fit in memory.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Responses are joined into batches of about this size.
const BATCH_BYTES: usize = 1 << 20;

/// The queue. Its file has no name, so it disappears with the process.
pub struct Spool {
    file: File,
    /// The lengths of the unread batches.
    batches: VecDeque<usize>,
    read_at: u64,
    write_at: u64,
}

impl Spool {
    /// Creates an empty queue on the disk of `directory`.
    pub fn new(directory: &Path) -> io::Result<Spool> {
        Ok(Spool {
            file: tempfile::tempfile_in(directory)?,
            batches: VecDeque::new(),
            read_at: 0,
            write_at: 0,
        })
    }

    pub fn push(&mut self, response: &[u8]) -> io::Result<()> {
        self.file.write_all_at(response, self.write_at)?;
        self.write_at += response.len() as u64;
        match self.batches.back_mut() {
            Some(last) if *last < BATCH_BYTES => *last += response.len(),
            _ => self.batches.push_back(response.len()),
        }
        Ok(())
    }

    /// Returns the oldest responses. In protobuf, their concatenation is one response with all
    /// their events.
    pub fn pop(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(length) = self.batches.pop_front() else {
            return Ok(None);
        };
        let mut batch = vec![0; length];
        self.file.read_exact_at(&mut batch, self.read_at)?;
        self.read_at += length as u64;
        if self.batches.is_empty() {
            (self.read_at, self.write_at) = (0, 0);
        }
        Ok(Some(batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_come_back_whole_and_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let mut spool = Spool::new(directory.path()).unwrap();
        let response = |byte| vec![byte; BATCH_BYTES * 2 / 3];
        for byte in 1..=3 {
            spool.push(&response(byte)).unwrap();
        }
        assert!(spool.pop().unwrap() == Some([response(1), response(2)].concat()));
        spool.push(b"x").unwrap();
        assert!(spool.pop().unwrap() == Some([&response(3)[..], b"x"].concat()));
        assert_eq!(spool.pop().unwrap(), None);
        spool.push(b"y").unwrap();
        assert_eq!(spool.pop().unwrap(), Some(b"y".to_vec()));
    }
}
