//! The bytes of pages, in memory or in the file, found by page id without a lock.
//!
//! The safety comments refer to the numbered rules of the [parent module](super).

use super::page_table::{PageTable, is_frame};
use super::sync::{AtomicPtr, AtomicU64, Ordering, track_write};
use crate::disk::{AlignedBuf, BLOCK_SIZE, MemoryMap, PageFile};
use crate::page::{self, Blob, PAGE_SIZE, Page, PageBytes, PageId};
use crate::tree::api::TreeError;
use std::alloc::{Layout, alloc, alloc_zeroed, dealloc, handle_alloc_error};
use std::ops::Range;
use std::ptr::NonNull;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Number of frames allocated together as one chunk.
pub const CHUNK_FRAMES: usize = if cfg!(any(miri, loom)) { 16 } else { 512 };
/// The most chunks for nodes: far more than a write buffer and all its pinned states take.
const NODE_CHUNKS: usize = if cfg!(loom) { 8 } else { 8192 };
/// Number of chunks that are prepared in advance.
const PREPARED_CHUNKS: usize = 4;
/// The header and the slots of a page with short keys fit into this many bytes.
const SLOT_BYTES: usize = 4 * page::CACHE_LINE;

/// An allocation for frames; dropping it frees the memory.
pub struct Memory {
    pub(super) start: NonNull<u8>,
    pub(super) layout: Layout,
}

// SAFETY: plain memory, freed once.
unsafe impl Send for Memory {}

impl Memory {
    pub fn new(layout: Layout) -> Memory {
        // SAFETY: no caller asks for zero bytes.
        Memory::from_allocator(unsafe { alloc(layout) }, layout)
    }

    pub fn zeroed(layout: Layout) -> Memory {
        // SAFETY: as above.
        Memory::from_allocator(unsafe { alloc_zeroed(layout) }, layout)
    }

    fn from_allocator(start: *mut u8, layout: Layout) -> Memory {
        let Some(start) = NonNull::new(start) else {
            handle_alloc_error(layout)
        };
        Memory { start, layout }
    }

    /// Allocates a chunk of frames and sets its bytes to zero.
    fn chunk() -> Memory {
        let bytes = CHUNK_FRAMES * PAGE_SIZE;
        let align = if cfg!(any(miri, loom)) {
            PAGE_SIZE
        } else {
            bytes
        };
        let layout = Layout::from_size_align(bytes, align).expect("a chunk has a layout");
        let memory = Memory::new(layout);
        #[cfg(not(any(miri, loom)))]
        // SAFETY: advice on memory that we own; its failure changes nothing.
        unsafe {
            libc::madvise(memory.start.as_ptr().cast(), bytes, libc::MADV_HUGEPAGE);
        }
        // SAFETY: the whole allocation, to which no other reference exists yet.
        unsafe { memory.start.as_ptr().write_bytes(0, bytes) };
        memory
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: allocated in `new` with this layout.
        unsafe { dealloc(self.start.as_ptr(), self.layout) }
    }
}

/// The state shared by readers and the writer.
pub struct Frames {
    file: Arc<dyn PageFile>,
    /// The map of `file`, kept here to save an indirection.
    map: MemoryMap,
    table: PageTable,
    /// The chunks that hold the nodes of the write buffer.
    pub(super) node_chunks: Box<[AtomicPtr<u8>]>,
    /// The number of the page after the file's last one: reading the map below it cannot fault.
    file_end: AtomicU64,
    /// Chunks of frames, and blobs that outlived the writer.
    memory: Mutex<Vec<Memory>>,
    /// Chunks that the writer can use next.
    prepared: Mutex<Vec<Memory>>,
}

impl Frames {
    pub fn new(file: Arc<dyn PageFile>, file_end: PageId) -> Frames {
        let pages = file.map().address_space() / PAGE_SIZE;
        // With `vm.overcommit_memory = 2`, the kernel counts the whole table as used memory.
        let halves = std::iter::successors(Some(pages), |pages| Some(pages / 2));
        let table = halves
            .take_while(|pages| *pages as u64 >= file_end.number().max(1))
            .find_map(PageTable::new)
            .expect("there is memory for eight bytes per page of the file");
        // SAFETY: the map is used only by this value, which also keeps the file open.
        let map = unsafe { file.map().alias() };
        Frames {
            file,
            map,
            table,
            node_chunks: (0..NODE_CHUNKS).map(|_| AtomicPtr::default()).collect(),
            file_end: AtomicU64::new(file_end.number()),
            memory: Mutex::new(Vec::new()),
            prepared: Mutex::new(Vec::new()),
        }
    }

    pub fn file(&self) -> &Arc<dyn PageFile> {
        &self.file
    }

    #[inline(always)]
    pub(super) fn map(&self) -> &MemoryMap {
        &self.map
    }

    /// Returns whether a page is read in place.
    #[inline(always)]
    pub fn is_mapped(&self, page: &Page) -> bool {
        let offset = std::ptr::from_ref(page).addr();
        offset.wrapping_sub(self.map.address()) < self.map.address_space()
    }

    /// Returns the table of pages.
    pub fn table(&self) -> &PageTable {
        &self.table
    }

    /// Keeps this memory until the last reader's handle is dropped.
    pub fn keep_memory(&self, memory: impl IntoIterator<Item = Memory>) {
        lock(&self.memory).extend(memory);
    }

    /// Prepares a chunk of frames, unless there are enough; returns whether it has.
    pub fn prepare_chunk(&self) -> bool {
        let is_short = lock(&self.prepared).len() < PREPARED_CHUNKS;
        if is_short {
            let chunk = Memory::chunk();
            lock(&self.prepared).push(chunk);
        }
        is_short
    }

    /// Returns a chunk of frames, which is allocated now if none was prepared.
    pub fn take_chunk(&self) -> Memory {
        let prepared = lock(&self.prepared).pop();
        prepared.unwrap_or_else(Memory::chunk)
    }

    /// Records that the file has grown to `end` or further.
    pub fn file_grew(&self, end: PageId) {
        self.file_end.fetch_max(end.number(), Ordering::AcqRel);
    }

    /// Records that the file was truncated; called only while opening it.
    pub fn set_file_end(&self, end: PageId) {
        self.file_end.store(end.number(), Ordering::Release);
    }

    /// Reads a meta page from the device, not through the map: after a failed sync the map may
    /// still show a meta page that was never written. The file must have both meta pages.
    pub fn meta_page(&self, id: PageId) -> Result<AlignedBuf, TreeError> {
        assert!(id < PageId::FIRST, "page {id} is not a meta page");
        let mut bytes = AlignedBuf::new(PAGE_SIZE / BLOCK_SIZE);
        self.file.read_device(id.offset(), &mut bytes)?;
        Ok(bytes)
    }

    /// Returns the bytes of any page of a file that nothing writes to; only for the inspector.
    pub fn raw_page(&self, id: PageId) -> Option<&PageBytes> {
        let inside = id < self.file_end() && id < self.table.end();
        inside.then(|| page::as_bytes(self.mapped(id)))
    }

    /// Returns the page after the last one of the file.
    pub fn file_end(&self) -> PageId {
        PageId::new(self.file_end.load(Ordering::Acquire))
    }

    #[inline(always)]
    pub(super) fn entry(&self, id: PageId) -> Result<&AtomicPtr<u8>, TreeError> {
        self.table
            .entry(id)
            .ok_or_else(|| TreeError::corrupt(id, "a pointer beyond the end of the file"))
    }

    /// Prefetches the entry of a page in the table.
    #[inline(always)]
    pub fn prefetch_entry(&self, id: PageId) {
        if let Some(entry) = self.table.entry(id) {
            page::prefetch(std::ptr::from_ref(entry).cast());
        }
    }

    /// Prefetches the header and the slots of a page; see [`Frames::prefetch_part`].
    #[inline(always)]
    pub fn prefetch_slots(&self, id: PageId) {
        self.prefetch_part(id, 0..SLOT_BYTES);
    }

    /// Prefetches some bytes of a page. Waits for the page's entry in the table, so
    /// [`Frames::prefetch_entry`] should come some time before.
    #[inline(always)]
    pub fn prefetch_part(&self, id: PageId, part: Range<usize>) {
        if let Some(entry) = self.table.entry(id) {
            let start = match entry.load(Ordering::Relaxed) {
                frame if is_frame(frame) => frame,
                _ => self.map.hint(id.offset()),
            };
            page::prefetch_lines(start, part);
        }
    }

    /// Returns a page of the map, without a check. It must lie in the file.
    #[inline(always)]
    pub(super) fn mapped(&self, id: PageId) -> &Page {
        debug_assert!(
            id < self.file_end(),
            "page {id} lies beyond the end of the file"
        );
        // SAFETY: called only for pages below `file_end`; rules 3 and 4.
        let bytes = unsafe { self.map.bytes(id.offset(), PAGE_SIZE) };
        page::page_ref(bytes.try_into().expect("a page long"))
    }

    /// Returns whether a page lies in the file, and has no frame.
    pub fn is_in_file(&self, id: PageId) -> bool {
        let entry = self.table.entry(id).filter(|_| id < self.file_end());
        entry.is_some_and(|entry| !is_frame(entry.load(Ordering::Relaxed)))
    }

    /// Returns whether the header of a page in the file names this transaction. Nothing is checked.
    #[inline]
    pub fn is_written_by(&self, id: PageId, txn: u64) -> bool {
        id < self.file_end() && self.mapped(id).txn() == txn
    }

    /// Asks the device to start reading those of the pages that are not in memory. Sorts `ids`.
    pub fn will_need(&self, ids: &mut [PageId]) {
        ids.sort_unstable();
        for extent in ids.chunk_by(|a, b| a.plus(1) == *b) {
            if extent.iter().any(|id| self.is_in_file(*id)) {
                let len = extent.len() * PAGE_SIZE;
                self.file.will_need(extent[0].offset(), len as u64);
            }
        }
    }

    /// Returns the bytes of a blob; `None` if it must be read from the file.
    ///
    /// # Safety
    /// The pointer must not come from the map. While the reference exists, the caller must have
    /// pinned a version that reaches the blob, or be the writer and not drop the blob.
    pub(super) unsafe fn blob_in_memory(&self, blob: Blob) -> Result<Option<&[u8]>, TreeError> {
        Ok(self.blob_frames(blob)?.map(|frames| {
            // SAFETY: the frames of a blob's pages lie side by side, and contain all bytes of the
            // blob. By rules 1 and 2 these are neither changed nor freed while the caller fulfils
            // the contract of this function.
            unsafe {
                let start = frames.as_ptr().add(blob.offset.into());
                std::slice::from_raw_parts(start, blob.len as usize)
            }
        }))
    }

    /// Returns whether a blob must be read from the file.
    pub fn is_blob_in_file(&self, blob: Blob) -> bool {
        !matches!(self.blob_frames(blob), Ok(Some(_)))
    }

    /// Returns the frame of the blob's first page, or `None` if the blob must be read from the
    /// file.
    ///
    /// Usually the entry of that page decides. The exception is a blob that shares its first page
    /// with another value, and was deleted before the checkpoint. Then the checkpoint wrote only
    /// this first page, whose entry refers to the file. Readers of an older version still reach the
    /// blob. For them the first page's frame still exists, directly before the frame of the second
    /// page.
    fn blob_frames(&self, blob: Blob) -> Result<Option<NonNull<u8>>, TreeError> {
        let first = self.entry(blob.id)?.load(Ordering::Acquire);
        if is_frame(first) || blob.offset == 0 || blob.pages().len() == 1 {
            return Ok(NonNull::new(first).filter(|_| is_frame(first)));
        }
        let second = self.entry(blob.id.plus(1))?.load(Ordering::Acquire);
        let first = second.wrapping_sub(PAGE_SIZE);
        Ok(NonNull::new(first).filter(|_| is_frame(second)))
    }

    /// Appends the frame of a published page to `into`; returns `false` if the page has none. Only
    /// for the checkpoint, for which the writer keeps the frame until the checkpoint has finished.
    pub fn copy_published(&self, id: PageId, into: &mut Vec<u8>) -> bool {
        let entry = self.table.entry(id).expect("a page that the writer named");
        let at = entry.load(Ordering::Acquire);
        if !is_frame(at) {
            return false;
        }
        // The caller writes the page to the file.
        track_write(self.map.hint(id.offset()));
        // SAFETY: a page that a checkpoint writes is published, so it does not change (rule 1). It
        // keeps its frame until the checkpoint is reported done (`FrameOwner::mark_written`).
        into.extend_from_slice(unsafe { &*at.cast::<PageBytes>() });
        true
    }
}

fn lock(chunks: &Mutex<Vec<Memory>>) -> MutexGuard<'_, Vec<Memory>> {
    chunks.lock().unwrap_or_else(PoisonError::into_inner)
}
