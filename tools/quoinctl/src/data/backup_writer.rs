//! Writes a backup to a file, and compresses it if it has quoin's format.

use quoin_data::ordered_pool::OrderedPool;
use quoin_storage::snapshot::{HEADER_BYTES, Opening, PartCompressor, SnapshotHeader};
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io::{self, Write as _};
use std::num::NonZero;
use std::os::unix::fs::FileExt as _;

/// The bytes that become one frame.
const PART_BYTES: usize = 2 << 20;
/// With this many threads, the server is the limit.
const THREADS_MAX: usize = 4;
/// The kernel is asked to write the file to the disk in parts of this size.
const WRITEBACK_BYTES: u64 = 8 << 20;

/// The form of the file.
enum Form {
    /// It depends on the first bytes: etcd's format stays as it is, because etcd's tools have to read it.
    Undecided,
    Plain,
    Compressed(Box<Frames>),
}

/// Takes the bytes of a backup in order. They are complete in the file only after [`BackupWriter::finish`].
pub struct BackupWriter {
    form: Form,
    /// The bytes that are neither written nor being compressed.
    part: Vec<u8>,
    output: Output,
}

impl BackupWriter {
    pub fn new(may_compress: bool) -> BackupWriter {
        BackupWriter {
            form: if may_compress {
                Form::Undecided
            } else {
                Form::Plain
            },
            part: Vec::new(),
            output: Output::default(),
        }
    }

    /// Adds the next bytes.
    pub fn write(&mut self, bytes: &[u8], file: &mut File) -> io::Result<()> {
        if let Form::Plain = self.form {
            return self.output.append(bytes, file);
        }
        self.part.extend_from_slice(bytes);
        if self.part.len() >= PART_BYTES {
            self.end_part(file)?;
        }
        Ok(())
    }

    /// Writes the rest.
    pub fn finish(mut self, file: &mut File) -> io::Result<()> {
        self.end_part(file)?;
        if let Form::Compressed(frames) = &mut self.form {
            while frames.write_next(&mut self.output, file)?.is_some() {}
            file.write_all_at(&frames.opening.encode()?, 0)?;
        }
        Ok(())
    }

    /// Returns about how much space this many further bytes take in the file; 0 until that can be told.
    pub fn space_for(&self, bytes: u64) -> u64 {
        match &self.form {
            Form::Plain => bytes,
            Form::Compressed(frames) if frames.taken > 0 => {
                (bytes as f64 * self.output.bytes as f64 / frames.taken as f64) as u64
            }
            Form::Compressed(_) | Form::Undecided => 0,
        }
    }

    fn end_part(&mut self, file: &mut File) -> io::Result<()> {
        if let Form::Undecided = self.form {
            self.choose_form(file)?;
        }
        match &mut self.form {
            Form::Compressed(frames) => frames.compress(&mut self.part, &mut self.output, file),
            Form::Plain | Form::Undecided => {
                self.output.append(&std::mem::take(&mut self.part), file)
            }
        }
    }

    fn choose_form(&mut self, file: &mut File) -> io::Result<()> {
        let Some(Ok(header)) = self.part.first_chunk().map(SnapshotHeader::decode) else {
            self.form = Form::Plain;
            return Ok(());
        };
        let frames = Frames::new(header);
        // The length and the checksum are filled in at the end.
        self.output.append(&frames.opening.encode()?, file)?;
        self.part.drain(..HEADER_BYTES);
        self.form = Form::Compressed(frames.into());
        Ok(())
    }
}

/// The compression of one part. Later parts reuse its memory, which saves a page fault for each page.
struct Job {
    compressor: PartCompressor,
    part: Vec<u8>,
    frame: Vec<u8>,
}

impl Job {
    fn run(mut self) -> io::Result<Job> {
        self.compressor.compress(&self.part, &mut self.frame)?;
        Ok(self)
    }
}

/// The frames of a compressed file, which other threads make.
struct Frames {
    opening: Opening,
    pool: OrderedPool<Job, io::Result<Job>>,
    /// The length of the parts in the file, before their compression.
    taken: u64,
}

impl Frames {
    fn new(header: SnapshotHeader) -> Frames {
        Frames {
            opening: Opening::new(header),
            pool: OrderedPool::start("quoin-compress", THREADS_MAX, Job::run),
            taken: 0,
        }
    }

    /// Begins to compress a part, and leaves an empty one. If all threads are busy, it first writes a frame.
    fn compress(
        &mut self,
        part: &mut Vec<u8>,
        output: &mut Output,
        file: &mut File,
    ) -> io::Result<()> {
        let mut job = if self.pool.is_busy()
            && let Some(ended) = self.write_next(output, file)?
        {
            ended
        } else {
            Job {
                compressor: PartCompressor::for_backup(self.opening.header())?,
                part: Vec::new(),
                frame: Vec::new(),
            }
        };
        std::mem::swap(&mut job.part, part);
        part.clear();
        self.pool.push(job);
        Ok(())
    }

    /// Waits for the next frame, writes it, and returns its job; `None` if no job is running.
    fn write_next(&mut self, output: &mut Output, file: &mut File) -> io::Result<Option<Job>> {
        let Some(job) = self.pool.pop().transpose()? else {
            return Ok(None);
        };
        output.append(&job.frame, file)?;
        self.opening.add_frame(&job.frame);
        self.taken += job.part.len() as u64;
        Ok(Some(job))
    }
}

/// Appends to a file, and lets the disk write it meanwhile, so that little is left for the final sync.
#[derive(Default)]
struct Output {
    bytes: u64,
    /// The bytes that the kernel has been asked to write to the disk.
    advised: u64,
}

impl Output {
    fn append(&mut self, bytes: &[u8], file: &mut File) -> io::Result<()> {
        file.write_all(bytes)?;
        self.bytes += bytes.len() as u64;
        let dirty = self.bytes - self.advised;
        if dirty >= WRITEBACK_BYTES {
            // On this advice Linux begins to write dirty pages, and does not wait for them. It is only a
            // hint: the sync makes the file durable, and reports errors.
            let _ = fadvise(&*file, self.advised, NonZero::new(dirty), Advice::DontNeed);
            self.advised = self.bytes;
        }
        Ok(())
    }
}
