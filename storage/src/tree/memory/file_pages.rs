//! Reads pages and blobs from the file, and checks them.
//!
//! The bytes of the map can change at any moment: the kernel drops a page, and reads it again from a
//! disk that has damaged it. So there are two ways to read (docs/internals/decisions/tree.md):
//!
//! - A *checked copy* is made first and checked then. It is right for as long as it exists.
//! - Bytes that are read *in place* were right a short time ago. They may serve only responses.
//!
//! A page is treated as a blob of one page, whose structure is checked, too.

use super::checksums::checksum_beside;
use super::file_state::FileState;
use super::frames::Frames;
use super::sync::{Ordering, track_read};
use crate::disk::{AlignedBuf, BLOCK_SIZE};
use crate::page::{self, Blob, PAGE_SIZE, Page, PageBytes, PageId, PagePointer};
use crate::tree::api::TreeError;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

const UNREADABLE: &str = "the disk cannot read it";
const WRONG_CHECKSUM: &str = "its checksum does not match its parent's pointer";

/// Bytes of the file, with their checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stored {
    blob: Blob,
    is_page: bool,
}

impl Stored {
    /// Fails if the pointer has no checksum.
    pub fn page(PagePointer { id, crc }: PagePointer) -> Result<Stored, TreeError> {
        let blob = Blob {
            id,
            offset: 0,
            crc: crc.ok_or_else(|| TreeError::corrupt(id, "its pointer has no checksum"))?,
            len: PAGE_SIZE as u32,
        };
        Ok(Stored {
            blob,
            is_page: true,
        })
    }

    pub fn blob(blob: Blob) -> Stored {
        let is_page = false;
        Stored { blob, is_page }
    }

    /// `was_checked` says that bytes with this checksum are known to have a valid structure.
    fn check(self, bytes: &[u8], was_checked: bool) -> Result<(), &'static str> {
        match (crc32fast::hash(bytes) == self.blob.crc, self.is_page) {
            (false, true) => Err(WRONG_CHECKSUM),
            (false, false) => Err("the checksum of a long value does not match"),
            (true, true) if !was_checked => {
                page::verify(page::as_bytes(as_page(bytes)), self.blob.id).map(drop)
            }
            (true, _) => Ok(()),
        }
    }
}

/// Interprets the bytes of a [`Stored::page`].
#[inline(always)]
pub fn as_page(bytes: &[u8]) -> &Page {
    page::page_ref(bytes.try_into().expect("a page long"))
}

/// Where a copy comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Medium {
    /// The device, whatever the page cache holds.
    #[default]
    Device,
    /// The page cache, into which the kernel reads what is missing.
    Cache,
    /// The same without a system call. If the device cannot read the bytes, the process ends.
    Map,
}

impl Frames {
    /// Checks bytes in the map, and returns them there. `now_ms` is the time, or an earlier one.
    #[cold]
    pub(super) fn check_in_place(&self, stored: Stored, now_ms: u64) -> Result<&[u8], TreeError> {
        let bytes = self.usable(stored.blob)?;
        self.check(stored, bytes)?;
        // The entry has one time, which is that of the bytes with which the page begins.
        if stored.blob.offset == 0 {
            FileState::update(self.entry(stored.blob.id)?, |state| state.checked(now_ms));
        }
        Ok(bytes)
    }

    /// Returns a checked copy of bytes of the file.
    pub fn copy(&self, stored: Stored, medium: Medium) -> Result<Vec<u8>, TreeError> {
        let blob = stored.blob;
        let mapped = self.usable(blob)?;
        let bytes = match medium {
            Medium::Device => self.read_device(blob)?,
            Medium::Cache if !self.file().load(blob.id.offset(), blob.pages().bytes()) => {
                return Err(self.mark_damaged(blob, UNREADABLE));
            }
            Medium::Cache | Medium::Map => mapped.to_vec(),
        };
        self.check(stored, &bytes)?;
        Ok(bytes)
    }

    /// Makes a checked copy of a leaf that is only searched, for which its structure needs no check.
    /// Prefetches the page `next` meanwhile.
    pub fn copy_leaf(
        &self,
        pointer: PagePointer,
        next: Option<PageId>,
        into: &mut PageBytes,
    ) -> Result<(), TreeError> {
        let Stored { blob, .. } = Stored::page(pointer)?;
        into.copy_from_slice(self.usable(blob)?);
        let crc = checksum_beside(into, |part| {
            if let Some(next) = next {
                self.prefetch_part(next, part);
            }
        });
        if crc != blob.crc {
            return Err(self.mark_damaged(blob, WRONG_CHECKSUM));
        }
        if page::page_ref(into).has_header(pointer.id, 0) {
            Ok(())
        } else {
            Err(TreeError::corrupt(
                pointer.id,
                "it is not the leaf that its parent names",
            ))
        }
    }

    fn read_device(&self, blob: Blob) -> Result<Vec<u8>, TreeError> {
        let mut pages = AlignedBuf::new(blob.pages().bytes() as usize / BLOCK_SIZE);
        match self.file().read_device(blob.id.offset(), &mut pages) {
            Ok(()) => Ok(pages[usize::from(blob.offset)..][..blob.len as usize].to_vec()),
            Err(error) if error.is_bad_sector() => Err(self.mark_damaged(blob, UNREADABLE)),
            Err(error) => Err(error.into()),
        }
    }

    /// Like [`Frames::mapped_blob`], but fails if the blob has ever failed a check.
    fn usable(&self, blob: Blob) -> Result<&[u8], TreeError> {
        if self.state(blob.id)?.is_damaged(blob.offset) {
            Err(TreeError::corrupt(
                blob.id,
                "it has failed an earlier check",
            ))
        } else {
            self.mapped_blob(blob)
        }
    }

    /// Returns what is known about a page in the file.
    pub(super) fn state(&self, id: PageId) -> Result<FileState, TreeError> {
        Ok(FileState::of(self.entry(id)?.load(Ordering::Acquire)))
    }

    fn check(&self, stored: Stored, bytes: &[u8]) -> Result<(), TreeError> {
        let checked = stored.check(bytes, self.state(stored.blob.id)?.was_checked());
        checked.map_err(|what| self.mark_damaged(stored.blob, what))
    }

    /// Keeps everybody from reading a blob again, and returns the error for its damage.
    fn mark_damaged(&self, blob: Blob, what: &'static str) -> TreeError {
        if let Ok(entry) = self.entry(blob.id) {
            FileState::update(entry, |state| state.damaged(blob.offset));
        }
        TreeError::corrupt(blob.id, what)
    }

    /// Returns the bytes of a blob in the map, without a check.
    #[inline(always)]
    pub(super) fn mapped_blob(&self, blob: Blob) -> Result<&[u8], TreeError> {
        let end = self.file_end().min(self.table().end());
        if !(PageId::FIRST..end).contains(&blob.id) || blob.pages().end > end {
            let what = "a pointer beyond the end of the file";
            return Err(TreeError::corrupt(blob.id, what));
        }
        let start = blob.id.offset() + u64::from(blob.offset);
        track_read(self.map().hint(blob.id.offset()));
        // SAFETY: inside the file by the check above; rules 3 and 4 of the parent module.
        Ok(unsafe { self.map().bytes(start, blob.len as usize) })
    }
}

/// Beyond this many bytes of copies, long values are checked in place at each read. Only the
/// conditions and responses of one transaction read so much, and nothing stores these bytes.
const COPIES_BYTES_MAX: usize = 128 << 20;

/// Checked copies that stay in memory for as long as they are borrowed.
#[derive(Debug, Default)]
pub struct Copies(RefCell<CopyTable>);

#[derive(Debug, Default)]
struct CopyTable {
    copies: BTreeMap<Stored, Vec<u8>>,
    bytes: usize,
}

impl Copies {
    /// Returns a checked copy; it is made now, unless there is one.
    pub fn get<'c>(&'c self, frames: &'c Frames, stored: Stored) -> Result<&'c [u8], TreeError> {
        let CopyTable { copies, bytes } = &mut *self.0.borrow_mut();
        let copy = match copies.entry(stored) {
            Entry::Occupied(found) => found.into_mut(),
            Entry::Vacant(_) if *bytes > COPIES_BYTES_MAX && !stored.is_page => {
                let mapped = frames.usable(stored.blob)?;
                return frames.check(stored, mapped).map(|()| mapped);
            }
            Entry::Vacant(place) => {
                let copy = place.insert(frames.copy(stored, Medium::Map)?);
                *bytes += copy.len();
                copy
            }
        };
        // SAFETY: the bytes of a vector do not move with it, and only `trim` changes or drops a
        // vector, for which nothing may borrow `self`.
        Ok(unsafe { std::slice::from_raw_parts(copy.as_ptr(), copy.len()) })
    }

    /// Drops all copies if they take more than `bytes_max`.
    #[inline]
    pub fn trim(&mut self, bytes_max: usize) {
        if self.0.get_mut().bytes > bytes_max {
            *self = Copies::default();
        }
    }
}
