//! Names the files of an audit log, and reads them from the newest line to the oldest.
//!
//! A rotation gives the current file the next number. Numbers never change, so a search can continue
//! where it has stopped, however many rotations come between.

use crate::rotation;
use quoin_state::audit::{Cursor, Page, Query};
use quoin_state::limits;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

pub use crate::rotation::directory;

/// The bytes of files that one call searches.
const AUDIT_SEARCH_BYTES: usize = 32 * limits::MIB;

/// Returns the path of the rotated file with this number.
pub fn rotated_path(path: &Path, number: u64) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(format!(".{number:06}"));
    path.into()
}

/// Returns the numbers of the rotated files in ascending order, followed by that of the current file.
pub fn numbers(path: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = rotation::list(path, |name| {
        let number: u64 = Path::new(name).extension()?.to_str()?.parse().ok()?;
        let is_ours = rotated_path(path, number).file_name() == Some(name);
        (is_ours && (1..u64::MAX).contains(&number)).then_some(number)
    })?;
    numbers.push(numbers.last().map_or(1, |last| last + 1));
    Ok(numbers)
}

/// Reads the files of an audit log backwards, while the server may write and rotate them.
#[derive(Debug)]
pub struct BackwardReader<'p> {
    path: &'p Path,
    cursor: Option<Cursor>,
    /// The file of the cursor.
    file: Option<File>,
}

impl<'p> BackwardReader<'p> {
    /// Creates a reader that begins at a cursor, or at the end of the current file.
    pub fn new(path: &'p Path, from: Option<Cursor>) -> io::Result<BackwardReader<'p>> {
        let cursor = match from {
            Some(cursor) => Some(cursor),
            None => numbers(path)?.pop().map(end_of),
        };
        Ok(BackwardReader {
            path,
            cursor,
            file: None,
        })
    }

    /// Returns the lines before those of the last call, in the order of the file; `None` after the oldest.
    /// The last line of a file may be incomplete. A NUL stands for files that are missing between others.
    pub fn previous_block(&mut self) -> io::Result<Option<String>> {
        while let Some(Cursor {
            file: number,
            offset,
        }) = self.cursor
        {
            if self.file.is_none() {
                self.file = open(self.path, number)?;
            }
            if let Some(file) = &self.file
                && let Some((start, block)) = read_before(file, offset)?
            {
                self.cursor = Some(Cursor {
                    file: number,
                    offset: start,
                });
                return Ok(Some(block));
            }
            let older = numbers(self.path)?
                .into_iter()
                .rfind(|older| *older < number);
            (self.cursor, self.file) = (older.map(end_of), None);
            if older.is_some_and(|older| older + 1 < number) {
                return Ok(Some("\0\n".to_owned()));
            }
        }
        Ok(None)
    }
}

fn end_of(file: u64) -> Cursor {
    Cursor {
        file,
        offset: u64::MAX,
    }
}

/// Opens the file with this number; `None` if it does not exist.
fn open(path: &Path, number: u64) -> io::Result<Option<File>> {
    let existing = |path: &Path| match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    };
    // In this order, a rotation in between cannot make the next file pass for this one.
    let current = existing(path)?;
    if numbers(path)?.last() == Some(&number) {
        Ok(current)
    } else {
        existing(&rotated_path(path, number))
    }
}

/// Returns whole lines that end at `offset`, and where they begin; `None` at the beginning of the file.
fn read_before(file: &File, offset: u64) -> io::Result<Option<(u64, String)>> {
    let end = offset.min(file.metadata()?.len());
    let start = end.saturating_sub(limits::AUDIT_BLOCK_BYTES as u64);
    let mut block = vec![0; (end - start) as usize];
    file.read_exact_at(&mut block, start)?;
    let Some((_, before_last)) = block.split_last() else {
        return Ok(None);
    };
    // The first line belongs to the next block, unless it is too long to be a record.
    let first_end = before_last.iter().position(|byte| *byte == b'\n');
    let skipped = first_end.filter(|_| start > 0).map_or(0, |at| at + 1);
    block.drain(..skipped);
    let text = String::from_utf8(block).unwrap_or_else(|error| {
        String::from_utf8_lossy(error.as_bytes()).replace(char::REPLACEMENT_CHARACTER, "\0")
    });
    Ok(Some((start + skipped as u64, text)))
}

/// Takes one step of a search. Its time and its result are bounded.
pub fn search(path: &Path, query: &Query) -> io::Result<Page> {
    let mut reader = BackwardReader::new(path, query.from)?;
    let mut lines = String::new();
    let mut read = 0;
    while read < AUDIT_SEARCH_BYTES
        && lines.len() < limits::AUDIT_BLOCK_BYTES
        && let Some(block) = reader.previous_block()?
    {
        // The writer may be in the middle of the newest line.
        let is_newest = query.from.is_none() && read == 0 && !block.contains('\0');
        let whole = if is_newest {
            block.trim_end_matches(|it| it != '\n')
        } else {
            &block
        };
        read += block.len();
        query.select(whole, &mut lines);
    }
    Ok(Page {
        lines,
        next: reader.cursor,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn puts(revisions: std::ops::Range<u32>) -> String {
        let line = |at| {
            format!(
                "{{\"time\":\"\",\"event\":\"put\",\"key\":\"k{}\",\"revision\":{at}}}\n",
                at % 2
            )
        };
        revisions.map(line).collect()
    }

    #[test]
    fn a_search_finds_each_line_once_although_the_files_rotate_between_its_steps() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("audit.log");
        fs::write(rotated_path(path, 7), puts(0..9_000)).unwrap();
        fs::write(dir.path().join("audit.log.8"), puts(0..10)).unwrap();
        fs::write(
            path,
            puts(9_000..30_000) + "{\"event\":\"put\",\"key\":\"k1\",\"rev",
        )
        .unwrap();
        let (mut found, mut from) = (String::new(), None);
        for next in 8.. {
            let page = search(path, &Query::new(b"k1", from)).unwrap();
            found += &page.lines;
            from = page.next;
            if from.is_none() {
                assert!(next > 10, "the search took only {} steps", next - 7);
                break;
            }
            fs::rename(path, rotated_path(path, next)).unwrap();
            fs::write(path, puts(0..2)).unwrap();
        }
        let all = puts(0..30_000);
        let expected: String = all.split_inclusive('\n').rev().step_by(2).collect();
        assert!(found == expected, "{} lines", found.lines().count());
    }

    #[test]
    fn zeroed_blocks_and_missing_files_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("audit.log");
        fs::write(rotated_path(path, 1), puts(1..2)).unwrap();
        fs::write(rotated_path(path, 3), puts(3..4) + "\0\0\0\n").unwrap();
        let page = search(path, &Query::new(b"k1", None)).unwrap();
        let expected = [Page::DAMAGED, &puts(3..4), Page::DAMAGED, &puts(1..2)];
        assert_eq!(page.lines, expected.concat());
    }

    #[test]
    fn lines_that_are_no_records_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("audit.log");
        let cut = &puts(3..4)[..20];
        for older in [cut, &format!("{cut}\n"), &format!("{cut}{}", puts(2..3))] {
            fs::write(rotated_path(path, 1), puts(1..2) + older).unwrap();
            fs::write(path, puts(5..6) + cut).unwrap();
            let page = search(path, &Query::new(b"k1", None)).unwrap();
            let expected = [&puts(5..6), Page::DAMAGED, &puts(1..2)];
            assert_eq!(page.lines, expected.concat(), "{older}");
        }
    }
}
