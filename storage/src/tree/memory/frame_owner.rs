//! The writer's side of the frames: only it creates, changes and frees them.
//!
//! The safety comments refer to the numbered rules of the [parent module](super).

use super::checksums::{ChecksumCache, checksum_beside};
use super::file_pages::{Copies, Medium, Stored, as_page};
use super::file_state::FileState;
use super::frames::{CHUNK_FRAMES, Frames, Memory};
use super::page_table::is_frame;
use super::sync::{AtomicPtr, Ordering, track_write};
use crate::page::{self, Blob, PAGE_SIZE, Page, PageBytes, PageId, PagePointer, PageRange};
use crate::tree::api::TreeError;
use crate::tree::page_source::{Link, PageSource, wrong_level};
use crate::tree::version::Version;
use std::alloc::Layout;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::ptr::{NonNull, null_mut};
use std::sync::Arc;

/// The maximum number of frames for which a new shared arena is allocated. A longer blob gets its
/// own arena if it does not fit in the open one.
const ARENA_BLOB_FRAMES: usize = CHUNK_FRAMES / 8;
/// The maximum number of empty arenas that are kept for later blobs.
const EMPTY_ARENAS_MAX: usize = 32;
/// Between two changes, checked copies are dropped when they take more than this.
const COPIES_BYTES_MAX: usize = 256 << 10;

struct RetiredFrame {
    /// The version that was current when the page moved to the file.
    version: Version,
    frame: NonNull<u8>,
}

/// Frames for blobs. Those of consecutive pages lie side by side, so that a long value can be read
/// in one piece.
struct Arena {
    memory: Memory,
    /// The index of the frame at which the next blob begins.
    taken: usize,
    /// Number of frames in use.
    used: usize,
}

impl Arena {
    fn frames(&self) -> usize {
        self.memory.layout.size() / PAGE_SIZE
    }
}

/// Where the newest blob ends. The next blob can continue in the same page.
struct BlobTail {
    page: PageId,
    frame: NonNull<u8>,
    /// Number of bytes in use in `page`.
    len: usize,
    /// Whether an earlier transaction wrote the page. Its free bytes can still be used, but a blob
    /// must not continue in new pages: these might move to the file without it.
    is_published: bool,
}

/// All frames of a tree.
pub struct FrameOwner {
    frames: Arc<Frames>,
    /// The number of the open transaction. Only pages that contain this number may be changed.
    txn: u64,
    free: Vec<NonNull<u8>>,
    /// The arenas, by the address of their memory.
    arenas: BTreeMap<usize, Arena>,
    /// The address of the arena from which the next blob gets its frames.
    open_arena: Option<usize>,
    empty_arenas: Vec<Memory>,
    tail: Option<BlobTail>,
    retired: VecDeque<RetiredFrame>,
    bytes: u64,
    /// Invariant: a page's checksum is removed before anything can change the page.
    checksums: ChecksumCache,
    /// The leaf that the open transaction has copied last.
    copied_leaf: Option<PageId>,
    /// The checksums with which the leaves of the open transaction were spilled. Their parents get
    /// them only at the commit.
    spilled: BTreeMap<PageId, u32>,
    /// Everything that the writer reads from the file, because all that it reads may last.
    copies: Copies,
}

// SAFETY: the pointers lead to memory that only the owner changes, whichever thread it is on.
unsafe impl Send for FrameOwner {}

impl FrameOwner {
    pub fn new(frames: Arc<Frames>) -> FrameOwner {
        FrameOwner {
            frames,
            txn: 0,
            free: Vec::new(),
            arenas: BTreeMap::new(),
            open_arena: None,
            empty_arenas: Vec::new(),
            tail: None,
            retired: VecDeque::new(),
            bytes: 0,
            checksums: ChecksumCache::new(),
            copied_leaf: None,
            spilled: BTreeMap::new(),
            copies: Copies::default(),
        }
    }

    pub fn frames(&self) -> &Arc<Frames> {
        &self.frames
    }

    /// Bytes of frames in use.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Opens transaction `txn`: from now on only its pages may be changed. The pages of earlier
    /// transactions are published or dropped.
    pub fn open_txn(&mut self, txn: u64) {
        assert!(txn > self.txn, "transaction {txn} follows {}", self.txn);
        self.txn = txn;
        self.copied_leaf = None;
        self.spilled.clear();
        self.copies.trim(0);
        if let Some(tail) = &mut self.tail {
            tail.is_published = true;
        }
    }

    /// Bounds the memory of checked copies; called before each change.
    #[inline]
    pub fn trim_copies(&mut self) {
        self.copies.trim(COPIES_BYTES_MAX);
    }

    /// Returns the bytes of a blob that the open transaction reaches.
    pub fn own_blob(&self, blob: Blob) -> Result<&[u8], TreeError> {
        // SAFETY: the writer reads no page in place. Dropping a frame needs `&mut self`, which nobody
        // has while the reference lives.
        match unsafe { self.frames.blob_in_memory(blob) }? {
            Some(bytes) => Ok(bytes),
            None => self.copies.get(&self.frames, Stored::blob(blob)),
        }
    }

    /// Describes a page that has no frame.
    fn stored(&self, pointer: PagePointer) -> Result<Stored, TreeError> {
        let crc = pointer
            .crc
            .or_else(|| self.spilled.get(&pointer.id).copied());
        Stored::page(PagePointer { crc, ..pointer })
    }

    /// Makes the next blob begin a new page. Called before a checkpoint begins, which copies the
    /// pages on another thread, and when a transaction is discarded.
    pub fn end_blobs(&mut self) {
        self.tail = None;
    }

    /// Reads a page of the open transaction.
    #[inline(always)]
    pub fn own_page(&self, id: PageId, level: u8) -> Result<&Page, TreeError> {
        self.page(PagePointer::uncommitted(id), level)
    }

    /// Reads a branch of the open transaction. Branches are never spilled.
    pub fn own_branch(&self, id: PageId) -> &Page {
        page::page_ref(self.frame_bytes(id).expect("branches stay in memory"))
    }

    fn take_frame(&mut self) -> NonNull<u8> {
        if self.free.is_empty() {
            self.add_chunk();
        }
        self.bytes += PAGE_SIZE as u64;
        let frame = self.free.pop().expect("a chunk was just added");
        track_write(frame.as_ptr());
        frame
    }

    /// Prefetches a part of the frame that the next new page gets. A prefetch of the whole frame would
    /// stall, because a CPU fetches only about ten lines at a time.
    #[inline]
    pub fn prefetch_next_frame(&self, part: Range<usize>) {
        if let Some(next) = self.free.last() {
            page::prefetch_lines(next.as_ptr(), part);
        }
    }

    fn take_chunk(&mut self) -> Memory {
        let empty = self.empty_arenas.pop();
        empty.unwrap_or_else(|| self.frames.take_chunk())
    }

    fn add_chunk(&mut self) {
        let memory = self.take_chunk();
        for index in (0..CHUNK_FRAMES).rev() {
            // SAFETY: inside the chunk, whose bytes are initialised.
            self.free
                .push(unsafe { memory.start.add(index * PAGE_SIZE) });
        }
        self.frames.keep_memory([memory]);
    }

    fn entry(&self, id: PageId) -> &AtomicPtr<u8> {
        let entry = self.frames.table().entry(id);
        entry.expect("the allocator stays within the table")
    }

    /// Allocates a frame for a page that no reader can reach. The frame still contains the bytes of
    /// an earlier page.
    fn install(&mut self, id: PageId) -> &mut Page {
        self.checksums.remove(id);
        let frame = self.take_frame();
        let old = self.entry(id).swap(frame.as_ptr(), Ordering::Release);
        assert!(!is_frame(old), "page {id} already has a frame");
        // SAFETY: no reader can reach the frame yet (rule 1), and `&mut self` excludes a second
        // reference.
        page::page_mut(unsafe { &mut *frame.as_ptr().cast::<PageBytes>() })
    }

    /// Makes an empty page.
    pub fn new_page(&mut self, id: PageId, level: u8) -> &mut Page {
        let txn = self.txn;
        let page = self.install(id);
        page.init(id, txn, level);
        page
    }

    /// Makes a leaf from finished bytes. `next` are those of the following call.
    pub fn store_leaf(&mut self, id: PageId, bytes: &PageBytes, next: Option<&PageBytes>) {
        let txn = self.txn;
        let page = self.install(id);
        *page = *page::page_ref(bytes);
        page.set_identity(id, txn);
        let stored = self.frame_bytes(id).expect("it was just installed");
        let crc = checksum_beside(stored, |part| {
            if let Some(next) = next {
                page::prefetch_lines(next.as_ptr(), part.clone());
                self.prefetch_next_frame(part);
            }
        });
        self.checksums.insert(id, crc);
    }

    /// Copies the page `from`, of this level, to the page `id`.
    pub fn copy_page(
        &mut self,
        from: PagePointer,
        level: u8,
        id: PageId,
    ) -> Result<&mut Page, TreeError> {
        if level == 0 {
            self.checksum_copied_leaf(id);
        }
        self.checksums.remove(id);
        let txn = self.txn;
        let source: *const PageBytes = page::as_bytes(self.page(from, level)?);
        assert_ne!(from.id, id, "a page is copied to another one");
        let frame = self.take_frame();
        // SAFETY: the source page is unchanged, because nothing was dropped since it was looked up.
        // The new frame is a different one.
        unsafe {
            frame
                .as_ptr()
                .copy_from_nonoverlapping(source.cast::<u8>(), PAGE_SIZE);
        }
        self.entry(id).store(frame.as_ptr(), Ordering::Release);
        // SAFETY: as in `install`.
        let page = page::page_mut(unsafe { &mut *frame.as_ptr().cast::<PageBytes>() });
        page.set_identity(id, txn);
        Ok(page)
    }

    /// Computes the checksum of the leaf that was copied before `next`.
    fn checksum_copied_leaf(&mut self, next: PageId) {
        if let Some(id) = self.copied_leaf.replace(next) {
            self.checksum_early(id);
        }
    }

    /// Computes the checksum of a leaf that usually does not change again. It is still in the CPU cache,
    /// and at the commit it would not be.
    pub fn checksum_early(&mut self, id: PageId) {
        if let Some(bytes) = self.frame_bytes(id) {
            let crc = crc32fast::hash(bytes);
            self.checksums.insert(id, crc);
        }
    }

    /// Returns the checksum of a page of the open transaction.
    pub fn checksum(&self, id: PageId) -> u32 {
        let compute = || match self.frame_bytes(id) {
            Some(bytes) => crc32fast::hash(bytes),
            None => self.spilled[&id],
        };
        let crc = self.checksums.get(id).unwrap_or_else(compute);
        debug_assert_eq!(crc, compute(), "page {id} changed after its checksum");
        crc
    }

    /// Returns a page of the open transaction for changing. It must be in memory; see
    /// [`FrameOwner::unspill`].
    #[inline]
    pub fn page_mut(&mut self, id: PageId) -> &mut Page {
        self.checksums.remove(id);
        let at = self.entry(id).load(Ordering::Relaxed);
        assert!(is_frame(at), "page {id} is not in memory");
        track_write(at);
        // SAFETY: only this owner changes the frame. The check below makes sure that its page
        // belongs to the open transaction, which no reader can reach (rule 1).
        let page = page::page_mut(unsafe { &mut *at.cast::<PageBytes>() });
        assert_eq!(page.txn(), self.txn, "page {id} is published");
        page
    }

    /// Brings a page of the open transaction back into memory, if it was spilled.
    #[inline]
    pub fn unspill(&mut self, id: PageId) -> Result<(), TreeError> {
        if self.spilled.is_empty() || self.frame_bytes(id).is_some() {
            return Ok(());
        }
        let stored = self.stored(PagePointer::uncommitted(id))?;
        let copy = self.frames.copy(stored, Medium::Map)?;
        let page: *mut Page = self.install(id);
        // SAFETY: the page was just borrowed exclusively, and any bytes are a valid page.
        unsafe { &mut *page.cast::<PageBytes>() }.copy_from_slice(&copy);
        Ok(())
    }

    /// Calls `edit` with two pages of the open transaction.
    pub fn edit_two_pages<T>(
        &mut self,
        left: PageId,
        right: PageId,
        edit: impl FnOnce(&mut Page, &mut PageBytes) -> T,
    ) -> T {
        assert_ne!(left, right);
        let right: *mut Page = self.page_mut(right);
        let left = self.page_mut(left);
        // SAFETY: two different frames, both unpublished, as `page_mut` has checked.
        edit(left, unsafe { &mut *right.cast::<PageBytes>() })
    }

    /// Returns whether a blob of `len` bytes can begin directly after `blob`: this must be the
    /// newest blob, and must not end with its last page.
    pub fn can_follow(&self, blob: Blob, len: usize) -> bool {
        self.tail.as_ref().is_some_and(|tail| {
            blob.end() == tail.page.offset() + tail.len as u64
                && (!tail.is_published || len <= PAGE_SIZE - tail.len)
        })
    }

    /// Returns whether another blob could begin where the newest one ends, and take this many more
    /// pages.
    pub fn can_extend_blob(&self, pages: u64) -> bool {
        let (Some(tail), Some(arena)) = (&self.tail, self.open_arena) else {
            return false;
        };
        let open = &self.arenas[&arena];
        let last = tail.frame.addr().get().checked_sub(arena);
        last.is_some_and(|last| last + PAGE_SIZE == open.taken * PAGE_SIZE)
            && open.taken + pages as usize <= open.frames()
    }

    /// Writes a blob, given in parts, from the start of these pages on. No reader may be able to
    /// reach them.
    pub fn write_blob(&mut self, pages: PageRange, parts: &[&[u8]]) -> Blob {
        let start = self.take_blob_frames(pages);
        self.fill_blob(pages.start, start, 0, parts)
    }

    /// Writes a blob that begins where the last one ends. `more` are the pages that it needs after
    /// the last page of that blob; see [`FrameOwner::can_extend_blob`].
    pub fn continue_blob(&mut self, more: PageRange, parts: &[&[u8]]) -> Blob {
        let tail = self.tail.take().expect("there is a last blob");
        if !more.is_empty() {
            let next = self.take_blob_frames(more);
            // SAFETY: the frame's end is at most the end of its arena.
            let end = unsafe { tail.frame.add(PAGE_SIZE) };
            assert_eq!(next, end, "frames of one blob lie side by side");
        }
        let blob = self.fill_blob(tail.page, tail.frame, tail.len, parts);
        if let Some(next) = &mut self.tail {
            // A blob that begins in a published page also ends in it.
            next.is_published = tail.is_published;
        }
        blob
    }

    /// Allocates frames for consecutive pages, side by side.
    fn take_blob_frames(&mut self, pages: PageRange) -> NonNull<u8> {
        let count = pages.len() as usize;
        let has_capacity = |at: &usize| {
            let open = &self.arenas[at];
            open.taken + count <= open.frames()
        };
        let at = match self.open_arena.filter(has_capacity) {
            Some(at) => at,
            None if count > ARENA_BLOB_FRAMES => self.add_arena(Memory::zeroed(blob_layout(count))),
            None => {
                let memory = self.take_chunk();
                let at = self.add_arena(memory);
                if let Some(full) = self.open_arena.replace(at) {
                    self.remove_empty_arena(full);
                }
                at
            }
        };
        let arena = self.arenas.get_mut(&at).expect("found above");
        // SAFETY: the frames are inside the arena, as checked above.
        let start = unsafe { arena.memory.start.add(arena.taken * PAGE_SIZE) };
        arena.taken += count;
        arena.used += count;
        self.bytes += pages.bytes();
        for (index, id) in pages.into_iter().enumerate() {
            // SAFETY: one of the frames taken above.
            let frame = unsafe { start.add(index * PAGE_SIZE) };
            let old = self.entry(id).swap(frame.as_ptr(), Ordering::Release);
            assert!(!is_frame(old), "page {id} already has a frame");
        }
        start
    }

    fn add_arena(&mut self, memory: Memory) -> usize {
        let at = memory.start.addr().get();
        let arena = Arena {
            memory,
            taken: 0,
            used: 0,
        };
        self.arenas.insert(at, arena);
        at
    }

    /// Frees an arena, or keeps it for later blobs, if none of its frames is in use.
    fn remove_empty_arena(&mut self, at: usize) {
        let is_empty = self.arenas[&at].used == 0;
        if let Some(arena) = is_empty.then(|| self.arenas.remove(&at)).flatten()
            && arena.frames() == CHUNK_FRAMES
            && self.empty_arenas.len() < EMPTY_ARENAS_MAX
        {
            self.empty_arenas.push(arena.memory);
        }
    }

    /// Writes a blob that begins at `offset` in the page `id`; `frame` is the frame of this page.
    fn fill_blob(
        &mut self,
        id: PageId,
        frame: NonNull<u8>,
        offset: usize,
        parts: &[&[u8]],
    ) -> Blob {
        let len = parts.iter().map(|part| part.len()).sum::<usize>();
        let end = offset + len;
        let free = end.next_multiple_of(PAGE_SIZE) - offset;
        // SAFETY: the blob's frames lie side by side and hold initialised bytes. No reader can
        // reach the bytes from `offset` on (rule 1).
        let bytes = unsafe { std::slice::from_raw_parts_mut(frame.as_ptr().add(offset), free) };
        let mut at = 0;
        for part in parts {
            bytes[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        bytes[len..].fill(0);
        let crc = crc32fast::hash(&bytes[..len]);
        let last = end / PAGE_SIZE;
        self.tail = (!end.is_multiple_of(PAGE_SIZE)).then(|| BlobTail {
            page: id.plus(last as u64),
            // SAFETY: one of the blob's frames.
            frame: unsafe { frame.add(last * PAGE_SIZE) },
            len: end % PAGE_SIZE,
            is_published: false,
        });
        Blob {
            id,
            offset: offset as u16,
            crc,
            len: u32::try_from(len).expect("checked by the caller"),
        }
    }

    /// Drops the frames of pages that no reader can reach: the pages were never published, or they
    /// were retired, and every pinned reader has a version that no longer includes them.
    pub fn drop_frames(&mut self, pages: PageRange) {
        for id in pages {
            let frame = self.entry(id).swap(null_mut(), Ordering::Release);
            if is_frame(frame) {
                self.free_frame(NonNull::new(frame).expect("a frame"));
            }
        }
    }

    fn free_frame(&mut self, frame: NonNull<u8>) {
        self.bytes -= PAGE_SIZE as u64;
        if self.tail.as_ref().is_some_and(|tail| tail.frame == frame) {
            self.tail = None;
        }
        let Some(at) = self.arena_of(frame) else {
            self.free.push(frame);
            return;
        };
        let arena = self.arenas.get_mut(&at).expect("found above");
        arena.used -= 1;
        if arena.used > 0 {
            return;
        }
        if self.open_arena == Some(at) {
            arena.taken = 0;
        } else {
            self.remove_empty_arena(at);
        }
    }

    /// Returns the address of the arena to which a frame belongs, if the frame is part of a blob.
    fn arena_of(&self, frame: NonNull<u8>) -> Option<usize> {
        let frame = frame.addr().get();
        let (&at, arena) = self.arenas.range(..=frame).next_back()?;
        (frame < at + arena.memory.layout.size()).then_some(at)
    }

    /// Records that the page is durable in the file: from now on readers find it there, and check
    /// its bytes. `version` is the newest published version; the frame is freed when
    /// no reader has pinned that version or an older one.
    pub fn mark_written(&mut self, id: PageId, version: Version) {
        let entry = self.entry(id);
        match NonNull::new(entry.load(Ordering::Relaxed)).filter(|at| is_frame(at.as_ptr())) {
            Some(frame) => {
                entry.store(null_mut(), Ordering::Release);
                self.retired.push_back(RetiredFrame { version, frame });
            }
            None => FileState::update(entry, FileState::written),
        }
    }

    /// Frees frames that no reader can reach any more. `oldest_pinned` is the oldest version that a
    /// reader has pinned, read after the newest version was published.
    pub fn release_retired(&mut self, oldest_pinned: Version) {
        while self
            .retired
            .front()
            .is_some_and(|front| front.version < oldest_pinned)
        {
            let gone = self.retired.pop_front().expect("looked at above");
            self.free_frame(gone.frame);
        }
    }

    /// Returns the bytes of a page's frame, if it has one.
    pub fn frame_bytes(&self, id: PageId) -> Option<&PageBytes> {
        let at = self.entry(id).load(Ordering::Relaxed);
        if !is_frame(at) {
            return None;
        }
        // SAFETY: the writer's own frame; changes need `&mut self`.
        Some(unsafe { &*at.cast::<PageBytes>() })
    }

    /// Drops the frame of an unpublished page that was written to its place in the file.
    pub fn drop_spilled_frame(&mut self, id: PageId) {
        assert!(id < self.frames.file_end(), "page {id} is not in the file");
        if !self.is_blob_page(id) {
            self.spilled.insert(id, self.checksum(id));
        }
        self.drop_frames(PageRange::new(id, 1));
        self.entry(id)
            .store(FileState::SPILLED.to_entry(), Ordering::Release);
    }

    /// Returns whether a page in memory belongs to a blob.
    pub fn is_blob_page(&self, id: PageId) -> bool {
        let frame = NonNull::new(self.entry(id).load(Ordering::Relaxed));
        frame.is_some_and(|frame| is_frame(frame.as_ptr()) && self.arena_of(frame).is_some())
    }
}

impl PageSource for FrameOwner {
    #[inline(always)]
    fn page(&self, link: impl Into<Link>, level: u8) -> Result<&Page, TreeError> {
        let Link { pointer, .. } = link.into();
        let page = match self
            .frames
            .entry(pointer.id)
            .map(|_| self.frame_bytes(pointer.id))?
        {
            Some(bytes) => page::page_ref(bytes),
            None => as_page(self.copies.get(&self.frames, self.stored(pointer)?)?),
        };
        if page.level() == level {
            Ok(page)
        } else {
            Err(wrong_level(pointer.id))
        }
    }

    fn blob(&self, _holder: &Page, blob: Blob) -> Result<&[u8], TreeError> {
        self.own_blob(blob)
    }

    #[inline(always)]
    fn frames(&self) -> &Frames {
        &self.frames
    }
}

impl Drop for FrameOwner {
    fn drop(&mut self) {
        // Readers may outlive the writer, so the blobs that they read are kept for them.
        let arenas = std::mem::take(&mut self.arenas).into_values();
        self.frames.keep_memory(arenas.map(|arena| arena.memory));
    }
}

fn blob_layout(frames: usize) -> Layout {
    Layout::from_size_align(frames * PAGE_SIZE, PAGE_SIZE).expect("a blob fits the address space")
}
