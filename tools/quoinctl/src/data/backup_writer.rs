//! Writes a backup to a file, and compresses it if it has quoin's format.

use quoin_storage::snapshot::{HEADER_BYTES, MAGIC, compress_part, compressed_opening};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::num::NonZero;
use std::os::unix::fs::FileExt as _;
use std::thread::{self, JoinHandle};

/// The bytes that become one frame.
const PART_BYTES: usize = 2 << 20;
/// With this many threads, the server is the limit.
const THREADS_MAX: usize = 4;

/// The form of the file.
#[derive(Clone, Copy)]
enum Form {
    /// It depends on the first part: etcd's format stays as it is, because etcd's tools have to read it.
    Undecided,
    Plain,
    /// Compressed, with this header of the snapshot.
    Compressed([u8; HEADER_BYTES]),
}

/// Takes the bytes of a backup in order. They are complete in the file only after [`BackupWriter::finish`].
pub struct BackupWriter {
    form: Form,
    part: Vec<u8>,
    /// The parts that are being compressed, in order, each with its length.
    running: VecDeque<(JoinHandle<io::Result<Vec<u8>>>, usize)>,
    threads: usize,
    /// The length of the parts in the file, before and after their compression.
    taken: u64,
    stored: u64,
}

impl BackupWriter {
    pub fn new(may_compress: bool) -> BackupWriter {
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        BackupWriter {
            form: if may_compress {
                Form::Undecided
            } else {
                Form::Plain
            },
            part: Vec::new(),
            running: VecDeque::new(),
            threads: cores.min(THREADS_MAX),
            taken: 0,
            stored: 0,
        }
    }

    /// Adds the next bytes.
    pub fn write(&mut self, bytes: &[u8], file: &mut File) -> io::Result<()> {
        if let Form::Plain = self.form {
            return file.write_all(bytes);
        }
        self.part.extend_from_slice(bytes);
        if self.part.len() >= PART_BYTES {
            self.end_part(file)?;
            self.write_frames(self.threads, file)?;
        }
        Ok(())
    }

    /// Writes the rest.
    pub fn finish(mut self, file: &mut File) -> io::Result<()> {
        self.end_part(file)?;
        self.write_frames(0, file)?;
        if let Form::Compressed(header) = &self.form {
            let opening = compressed_opening(header, file.stream_position()?)?;
            file.write_all_at(&opening, 0)?;
        }
        Ok(())
    }

    /// Returns about how much space this many further bytes take in the file; 0 until that can be told.
    pub fn space_for(&self, bytes: u64) -> u64 {
        match self.taken {
            _ if matches!(self.form, Form::Plain) => bytes,
            0 => 0,
            taken => (bytes as f64 * self.stored as f64 / taken as f64) as u64,
        }
    }

    fn end_part(&mut self, file: &mut File) -> io::Result<()> {
        let mut part = std::mem::take(&mut self.part);
        match (self.form, part.first_chunk()) {
            (Form::Undecided, Some(&header)) if part.starts_with(&MAGIC) => {
                self.form = Form::Compressed(header);
                // The length is filled in at the end.
                file.write_all(&compressed_opening(&header, 0)?)?;
                part.drain(..HEADER_BYTES);
            }
            (Form::Undecided | Form::Plain, _) => {
                self.form = Form::Plain;
                return file.write_all(&part);
            }
            (Form::Compressed(_), _) => {}
        }
        let bytes = part.len();
        let thread = thread::Builder::new().spawn(move || compress_part(&part))?;
        self.running.push_back((thread, bytes));
        Ok(())
    }

    /// Writes frames until only this many are being made.
    fn write_frames(&mut self, left: usize, file: &mut File) -> io::Result<()> {
        for (thread, bytes) in self
            .running
            .drain(..self.running.len().saturating_sub(left))
        {
            let frame = thread.join().expect("compressing does not panic")?;
            file.write_all(&frame)?;
            self.taken += bytes as u64;
            self.stored += frame.len() as u64;
        }
        Ok(())
    }
}
