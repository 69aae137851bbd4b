//! The names of an archive's folders and files.

use super::segment::{Segment, file_error};
use crate::data::part_file::sync_name;
use crate::error::CommandError;
use std::fs::{self, DirBuilder};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The extension of a segment.
pub const SEGMENT: &str = "segment";
/// The extension of a snapshot, which has the number of the segment at which its replay begins.
pub const SNAPSHOT: &str = "snapshot";
/// The extension of an empty file, which says that those with lower numbers are deleted on purpose.
pub const FIRST: &str = "first";

/// The folder of a chain. Later chains are greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Chain {
    sequence: u32,
    pub name: String,
    pub dir: PathBuf,
}

/// The files of a chain; the numbers ascend.
#[derive(Debug, Default)]
pub struct Listing {
    pub segments: Vec<u64>,
    pub snapshots: Vec<u64>,
    pub firsts: Vec<u64>,
    /// The files that are being written, or were when an archiver ended.
    pub parts: Vec<PathBuf>,
}

fn each_name(dir: &Path, mut visit: impl FnMut(&str)) -> io::Result<()> {
    fs::read_dir(dir)?
        .try_for_each(|entry| entry.map(|entry| visit(&entry.file_name().to_string_lossy())))
}

fn is_number(text: &str, digits: usize, radix: u32) -> bool {
    text.len() == digits && text.chars().all(|digit| digit.is_digit(radix))
}

impl Chain {
    /// Returns the chains of an archive, the oldest first.
    pub fn all(archive: &Path) -> Result<Vec<Chain>, CommandError> {
        let mut chains = Vec::new();
        let listed = each_name(archive, |name| {
            if let Some((sequence, random)) = name
                .strip_prefix("chain-")
                .and_then(|it| it.split_once('-'))
                && let Ok(sequence) = sequence.parse()
                && is_number(random, 8, 16)
            {
                chains.push(Chain {
                    sequence,
                    name: name.to_owned(),
                    dir: archive.join(name),
                });
            }
        });
        listed.map_err(|error| file_error(archive, error))?;
        chains.sort();
        Ok(chains)
    }

    /// Creates the next chain. Its name is partly random, so that it cannot mix with a copy of another.
    pub fn create(archive: &Path) -> Result<Chain, CommandError> {
        let sequence = Chain::all(archive)?
            .last()
            .map_or(1, |last| last.sequence.saturating_add(1));
        let name = format!(
            "chain-{sequence:04}-{:08x}",
            RandomState::new().hash_one(0) as u32
        );
        let dir = archive.join(&name);
        let created = DirBuilder::new().mode(0o700).create(&dir);
        created
            .and_then(|()| sync_name(&dir))
            .map_err(|error| file_error(&dir, error))?;
        Ok(Chain {
            sequence,
            name,
            dir,
        })
    }

    /// Returns a pattern for the chain after this one, if that should lie before `next`.
    pub fn missing_before(&self, next: &Chain) -> Option<PathBuf> {
        let sequence = self.sequence.saturating_add(1);
        (sequence < next.sequence)
            .then(|| self.dir.with_file_name(format!("chain-{sequence:04}-*")))
    }

    /// Returns the path of a file.
    pub fn path(&self, number: u64, extension: &str) -> PathBuf {
        self.dir.join(format!("{number:012}.{extension}"))
    }

    /// Returns the length of a file; 0 if it is missing.
    pub fn size(&self, number: u64, extension: &str) -> u64 {
        self.path(number, extension)
            .metadata()
            .map_or(0, |it| it.len())
    }

    /// Opens a segment.
    pub fn segment(&self, number: u64) -> Result<Segment, CommandError> {
        Segment::open(self.path(number, SEGMENT), number)
    }

    /// Lists the files, without those of other programs.
    pub fn list(&self) -> Result<Listing, CommandError> {
        let mut files = Listing::default();
        let listed = each_name(&self.dir, |name| {
            let (number, extension) = name.split_once('.').unwrap_or_default();
            match (
                number.parse().ok().filter(|_| is_number(number, 12, 10)),
                extension,
            ) {
                (Some(number), SEGMENT) => files.segments.push(number),
                (Some(number), SNAPSHOT) => files.snapshots.push(number),
                (Some(number), FIRST) => files.firsts.push(number),
                (Some(_), _) if name.ends_with(".part") => files.parts.push(self.dir.join(name)),
                _ => {}
            }
        });
        listed.map_err(|error| file_error(&self.dir, error))?;
        for numbers in [&mut files.segments, &mut files.snapshots, &mut files.firsts] {
            numbers.sort_unstable();
        }
        Ok(files)
    }
}
