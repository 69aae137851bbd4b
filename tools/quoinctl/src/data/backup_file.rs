//! Opens a backup in any format. One that quoin has written in etcd's format is read as if it were in
//! quoin's, so that no command can treat the two differently.

use super::etcd_snapshots::{EtcdSnapshot, file_error, seekable};
use super::file_kind;
use super::read_ahead::ReadAhead;
use crate::error::{CommandError, failed};
use crate::remote::watch::Visit;
use aws_lc_rs::digest;
use quoin_data::etcd_file::layout::is_bolt;
use quoin_data::etcd_file::{FileError, SupplementedFile};
use quoin_storage::snapshot::{
    BackupConverter, CheckedFile, Decompressing, FORMAT_UNPADDED, HEADER_BYTES, OPENING_BYTES_MAX,
    SnapshotError, SnapshotReader, SnapshotRecord, stated_file_bytes,
};
use std::fs::File;
use std::io::{self, BufReader, Cursor, PipeReader, Read, Seek};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

/// The bytes that are read or written at a time.
pub const BUFFER_BYTES: usize = 1 << 20;

/// An open backup.
pub enum Backup {
    /// quoin has written it, in either format.
    Own(Box<OwnInput>),
    Etcd(Box<EtcdSnapshot>),
}

/// The bytes of a backup in quoin's format, from the first one.
pub enum OwnInput {
    Direct {
        input: HashingReader<Contents>,
        /// The same file, to measure it.
        file: File,
        /// The length that a compressed file states.
        stated_bytes: Option<u64>,
    },
    Converted(Conversion),
    /// A file of [`FORMAT_UNPADDED`], whose values are decompressed while it is read.
    AsPut(Box<BackupConverter<OwnInput>>),
}

/// The bytes of a file, of which the first have been read in advance, decompressed if they are
/// compressed.
type Contents = Decompressing<BufReader<CheckedFile<File>>>;

fn contents(head: Vec<u8>, rest: File) -> io::Result<Contents> {
    let whole = CheckedFile::new(head, rest);
    Decompressing::new(BufReader::with_capacity(BUFFER_BYTES, whole))
}

/// Opens a backup, or returns an error that says what the file is.
pub fn open(path: &Path) -> Result<Backup, CommandError> {
    file_kind::check(path)?;
    let failed = |error| failed(format_args!("{}: {error}", path.display()));
    let file = File::open(path).map_err(failed)?;
    let mut head = Vec::new();
    let read = (&file)
        .take(OPENING_BYTES_MAX as u64)
        .read_to_end(&mut head);
    read.map_err(failed)?;
    if !is_bolt(&head) {
        let stated_bytes = stated_file_bytes(&head);
        let input = file.try_clone().and_then(|rest| contents(head, rest));
        let input = HashingReader::new(input.map_err(failed)?);
        return Ok(Backup::Own(
            OwnInput::Direct {
                input,
                file,
                stated_bytes,
            }
            .into(),
        ));
    }
    let file = seekable(path, &head, file)?;
    let supplemented = SupplementedFile::from_file(file.try_clone().map_err(failed)?);
    let Some(pages) = supplemented.map_err(|error| file_error(path, error))? else {
        return Ok(Backup::Etcd(EtcdSnapshot::open(path, file)?.into()));
    };
    let conversion = Conversion::new(path.to_owned(), file, pages.into());
    Ok(Backup::Own(OwnInput::Converted(conversion).into()))
}

/// Visits the changes of a backup in order, and then compares the file with its SHA-256.
pub fn read_changes(path: &Path, visit: &mut Visit<'_>) -> Result<(), CommandError> {
    let mut reader = match open(path)? {
        Backup::Own(input) => input.reader(path).map_err(|error| naming(path, error))?,
        Backup::Etcd(snapshot) => return snapshot.changes(visit),
    };
    while let Some(record) = reader
        .next_record()
        .map_err(|error| naming(path, snapshot_error(error)))?
    {
        if let SnapshotRecord::Event(event) = record {
            visit(&event)?;
        }
    }
    reader
        .into_inner()
        .check_sum()
        .map(drop)
        .map_err(|error| naming(path, error))
}

/// Returns the revisions of a backup from the compacted one, which may be -1, to the newest.
pub fn read_revisions(path: &Path) -> Result<RangeInclusive<i64>, CommandError> {
    match open(path)? {
        Backup::Own(input) => {
            let reader = input.reader(path).map_err(|error| naming(path, error))?;
            Ok(reader.header().compacted..=reader.header().revision)
        }
        Backup::Etcd(snapshot) => Ok(snapshot.revisions()),
    }
}

/// Makes sure that the error of a backup names its file.
fn naming(path: &Path, error: CommandError) -> CommandError {
    let path = path.display().to_string();
    let text = error.to_string();
    match error {
        _ if text.starts_with(&path) => error,
        CommandError::Damaged(_) => CommandError::Damaged(format!("{path}: {text}")),
        _ => failed(format_args!("{path}: {text}")),
    }
}

impl OwnInput {
    /// Returns whether quoinctl has compressed the file, so that its opening states its length.
    pub fn has_stated_length(&self) -> bool {
        matches!(self, OwnInput::Direct { stated_bytes, .. } if stated_bytes.is_some())
    }

    /// Reads the header, and refuses a file at `path` that is shorter than the header says.
    pub fn reader(self, path: &Path) -> Result<SnapshotReader<OwnInput>, CommandError> {
        let OwnInput::Direct {
            input,
            file,
            stated_bytes,
        } = &self
        else {
            return SnapshotReader::open(self).map_err(snapshot_error);
        };
        let metadata = file.metadata().ok().filter(|it| it.is_file());
        let check_length = |needed: u64, at_least| match metadata.as_ref().map(|it| it.len()) {
            Some(length) if length < needed => Err(CommandError::Damaged(format!(
                "{} is truncated: it has {length} of {at_least}{needed} bytes; copy it again, or \
                 take another snapshot",
                path.display()
            ))),
            _ => Ok(()),
        };
        let is_compressed = input.input.is_compressed();
        if is_compressed {
            check_length(stated_bytes.unwrap_or(0), "")?;
        } else {
            check_length(HEADER_BYTES as u64, "at least ")?;
        }
        let mut reader = SnapshotReader::open(self).map_err(snapshot_error)?;
        let header = *reader.header();
        if header.format == FORMAT_UNPADDED {
            if let OwnInput::Direct { input, .. } = reader.get_mut() {
                input.sum = None;
            }
        } else if !is_compressed {
            check_length(header.file_bytes(), "")?;
        }
        Ok(reader)
    }

    /// Compares a file whose records have all been read with its SHA-256; `false` if it has none.
    pub fn check_sum(&mut self) -> Result<bool, CommandError> {
        match self {
            OwnInput::Direct { input, .. } => input.check_sum(),
            OwnInput::Converted(conversion) => {
                check_sum_of_pages(&conversion.file, conversion.pages.bytes())
            }
            OwnInput::AsPut(_) => Ok(false),
        }
    }
}

/// Does what [`OwnInput::check_sum`] does. It must be called after the last byte of the snapshot is read.
pub type SumCheck = Box<dyn FnOnce() -> Result<bool, CommandError>>;

/// Like [`read_in_background`], but decompresses and verifies every value. The header and the checksum are then
/// those that the same store has in a backup of any other format.
pub fn read_as_put(
    mut reader: SnapshotReader<OwnInput>,
) -> Result<(SnapshotReader<Box<dyn Read>>, SumCheck), CommandError> {
    if reader.header().format == FORMAT_UNPADDED {
        let input = OwnInput::AsPut(BackupConverter::new(reader).into());
        reader = SnapshotReader::open(input).map_err(snapshot_error)?;
    }
    let (input, check_sum) = read_in_background(reader).map_err(failed)?;
    let reader = SnapshotReader::open(input).map_err(snapshot_error)?;
    Ok((reader, check_sum))
}

/// Returns all bytes of a snapshot of which only the header has been read. Other threads decompress or
/// convert it, and compute its SHA-256.
pub fn read_in_background(
    reader: SnapshotReader<OwnInput>,
) -> io::Result<(Box<dyn Read>, SumCheck)> {
    let header = Cursor::new(reader.header().encode());
    let rest_bytes = match reader.header().format {
        FORMAT_UNPADDED => u64::MAX,
        _ => reader.header().file_bytes() - HEADER_BYTES as u64,
    };
    match reader.into_inner() {
        input @ (OwnInput::Direct { .. } | OwnInput::AsPut(_)) => {
            let (rest, thread) = ReadAhead::spawn(input.take(rest_bytes))?;
            let check = || {
                let input = thread.join().expect("reading does not panic");
                input.into_inner().check_sum()
            };
            Ok((Box::new(header.chain(rest)), Box::new(check)))
        }
        OwnInput::Converted(rest) => {
            let file = rest.file.try_clone()?;
            let bytes = rest.pages.bytes();
            let thread = thread::Builder::new().spawn(move || check_sum_of_pages(&file, bytes))?;
            let check = || thread.join().expect("reading does not panic");
            Ok((Box::new(header.chain(rest)), Box::new(check)))
        }
    }
}

impl Read for OwnInput {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            OwnInput::Direct { input, .. } => input.read(into),
            OwnInput::Converted(input) => input.read(into),
            OwnInput::AsPut(input) => input.read(into),
        }
    }
}

/// Returns the error for a backup that could not be read.
pub fn snapshot_error(error: SnapshotError) -> CommandError {
    match error {
        SnapshotError::Io(error) if error.kind() != io::ErrorKind::InvalidData => failed(error),
        SnapshotError::Io(damaged) => CommandError::Damaged(damaged.to_string()),
        damaged => CommandError::Damaged(damaged.to_string()),
    }
}

/// Converts a file from etcd's format while it is read, so that the result takes no space.
pub struct Conversion {
    path: PathBuf,
    file: File,
    pages: Arc<SupplementedFile>,
    /// The header is known without a pass over the file.
    header: Cursor<[u8; HEADER_BYTES]>,
    /// `None` until more than the header is read.
    rest: Option<PipeReader>,
    /// Writes to the pipe, and ends when that is closed.
    converter: Option<JoinHandle<Result<(), FileError>>>,
}

impl Conversion {
    fn new(path: PathBuf, file: File, pages: Arc<SupplementedFile>) -> Conversion {
        Conversion {
            path,
            file,
            header: Cursor::new(pages.header().encode()),
            pages,
            rest: None,
            converter: None,
        }
    }

    fn read_rest(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if let Some(rest) = &mut self.rest {
            return rest.read(into);
        }
        let pages = Arc::clone(&self.pages);
        let (rest, mut pipe) = io::pipe()?;
        self.converter = Some(thread::Builder::new().spawn(move || pages.convert(&mut pipe))?);
        let rest = self.rest.insert(rest);
        io::copy(&mut rest.take(HEADER_BYTES as u64), &mut io::sink())?;
        rest.read(into)
    }
}

/// Compares the first `bytes` bytes of a file with the SHA-256 after them; `false` if it has none.
fn check_sum_of_pages(mut file: &File, bytes: u64) -> Result<bool, CommandError> {
    file.rewind().map_err(failed)?;
    let mut input = HashingReader::new(BufReader::with_capacity(BUFFER_BYTES, file));
    io::copy(&mut input.by_ref().take(bytes), &mut io::sink()).map_err(failed)?;
    input.check_sum()
}

impl Read for Conversion {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = match self.header.read(into)? {
            0 if !into.is_empty() => self.read_rest(into)?,
            count => return Ok(count),
        };
        let Some(converter) = self.converter.take_if(|_| count == 0) else {
            return Ok(count);
        };
        let converted = converter.join().expect("the conversion does not panic");
        converted.map(|()| 0).map_err(|error| {
            let kind = match &error {
                FileError::Io(error) => error.kind(),
                FileError::Damaged { .. } => io::ErrorKind::InvalidData,
            };
            io::Error::new(kind, format!("{}: {error}", self.path.display()))
        })
    }
}

/// A reader that computes the SHA-256 of what it reads.
pub struct HashingReader<R> {
    input: R,
    /// `None` for a format that has no SHA-256.
    sum: Option<digest::Context>,
}

impl<R: Read> HashingReader<R> {
    fn new(input: R) -> HashingReader<R> {
        let sum = Some(digest::Context::new(&digest::SHA256));
        HashingReader { input, sum }
    }

    /// Compares what has been read with the SHA-256 that follows it; `false` if nothing follows.
    fn check_sum(&mut self) -> Result<bool, CommandError> {
        let Some(sum) = self.sum.clone().map(digest::Context::finish) else {
            return Ok(false);
        };
        let mut rest = Vec::new();
        let read = (&mut self.input).take(33).read_to_end(&mut rest);
        read.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                CommandError::Damaged("the file is truncated within its SHA-256".to_owned())
            }
            _ => snapshot_error(SnapshotError::Io(error)),
        })?;
        let what = match rest.len() {
            0 => return Ok(false),
            32 if rest == sum.as_ref() => return Ok(true),
            32 => "the SHA-256 at the end of the snapshot does not match",
            _ => "the file has trailing data other than its SHA-256",
        };
        Err(CommandError::Damaged(what.to_owned()))
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(into)?;
        if let Some(sum) = &mut self.sum {
            sum.update(&into[..count]);
        }
        Ok(count)
    }
}
