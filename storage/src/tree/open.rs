//! Creating and opening a tree file.

use super::api::{TREES, TreeError, TreeId};
use super::edit::TreeEditor;
use super::live_pages::{check_pages_of, live_pages, reached_pages, read_bitmap};
use super::memory::{FrameOwner, Frames, Hints, PublishedRoot, Publisher, Reader, ReaderTable};
use super::meta_pages::MetaPages;
use super::options::TreeOptions;
use super::space::{PageAllocator, PageSet, ReserveFile};
use super::version::Version;
use super::write_buffer::buffer::WriteBuffer;
use super::writer::{DurableMeta, Writer};
use crate::disk::{Disk, PageFile};
use crate::page::{Blob, JournalHead, MetaPage, PAGE_SIZE, PageId, Root};
use std::sync::Arc;

/// If the disk is not full, only extents of at least this many free pages are returned to the file
/// system at the start. Many short ones would take long, so they are left to a sweep.
const LONG_EXTENT: u64 = 64;
/// A sweep is not worth its checkpoints for fewer pages than this.
const SWEPT_PAGES_MIN: u64 = 1024;

/// Gives readers on any core access to the trees.
#[derive(Clone)]
pub struct TreeHandle {
    frames: Arc<Frames>,
    readers: Arc<ReaderTable>,
    repaired: Arc<[TreeError]>,
}

impl TreeHandle {
    /// Reserves a reader's slot; returns `None` if all are taken.
    pub fn reader(&self) -> Option<Reader> {
        Reader::new(&self.frames, &self.readers)
    }

    /// Returns the user data of the newest durable state; reads only the meta pages.
    pub fn durable_user_data(&self) -> Result<Vec<u8>, TreeError> {
        Ok(MetaPages::read(&self.frames)?.newest.user_data)
    }

    /// Returns the damage that [`open`] has found and repaired.
    pub fn repaired(&self) -> &[TreeError] {
        &self.repaired
    }

    /// Returns the tree file.
    pub fn page_file(&self) -> Arc<dyn PageFile> {
        Arc::clone(self.frames.file())
    }

    /// Returns the length in bytes beyond which the file cannot grow in this process.
    pub fn size_limit(&self) -> u64 {
        self.frames.table().end().offset()
    }

    /// Prepares some memory for the pages that the writer will change, unless enough is prepared.
    /// The first access to new memory can take milliseconds, above all in a virtual machine, so a
    /// thread other than the writer's should call this from time to time. Returns whether there was too
    /// little.
    pub fn prepare_memory(&self) -> bool {
        self.frames.prepare_chunk()
    }
}

/// Creates the file under a temporary name first, so that a file with the final name always has two
/// whole meta pages.
fn create(disk: &dyn Disk, name: &str) -> Result<(), TreeError> {
    let temporary = format!("{name}.new");
    let file = disk.open_pages(&temporary, 16 * PAGE_SIZE as u64)?;
    file.truncate(0)?;
    file.allocate(0, PageId::FIRST.offset())?;
    let meta = MetaPage {
        generation: 1,
        txn: 0,
        end: PageId::FIRST,
        live: 0,
        roots: [Root::default(); TREES],
        bitmap: Blob::default(),
        user_data: Vec::new(),
        journal: JournalHead::default(),
    };
    for id in PageId::META {
        file.write(id.offset(), &meta.encode()[..])?;
    }
    file.sync()?;
    drop(file);
    disk.rename(&temporary, name)?;
    disk.sync_dir()?;
    Ok(())
}

fn exists(disk: &dyn Disk, name: &str) -> Result<bool, TreeError> {
    Ok(disk.list()?.iter().any(|present| present == name))
}

/// Fails if there is no file `name`.
pub(super) fn require_file(disk: &dyn Disk, name: &str) -> Result<(), TreeError> {
    if exists(disk, name)? {
        Ok(())
    } else {
        Err(TreeError::corrupt(PageId::META[0], "there is no such file"))
    }
}

pub(super) fn frames_of(file: Arc<dyn PageFile>) -> Result<Arc<Frames>, TreeError> {
    let end = PageId::new(file.len()? / PAGE_SIZE as u64);
    Ok(Arc::new(Frames::new(file, end)))
}

/// Replays the journal of a durable state, and publishes that state.
pub(super) fn share(
    frames: &Arc<Frames>,
    meta: &MetaPage,
    hint_bytes: u64,
) -> Result<(TreeHandle, WriteBuffer), TreeError> {
    let write_buffer = WriteBuffer::recover(frames, meta)?;
    let root = PublishedRoot {
        version: Version(1),
        roots: meta.roots,
        write_buffer: write_buffer.committed().clone(),
        user_data: meta.user_data.clone(),
    };
    let readers = Arc::new(ReaderTable::new(root, Hints::new(hint_bytes)));
    let shared = TreeHandle {
        frames: Arc::clone(frames),
        readers,
        repaired: Arc::default(),
    };
    Ok((shared, write_buffer))
}

/// Returns a state without all that can be derived: the key tree, the journal and the bitmap.
pub(super) fn without_keys(meta: &MetaPage) -> MetaPage {
    let mut roots = meta.roots;
    for tree in [TreeId::Key, TreeId::Journal] {
        roots[tree as usize] = Root::default();
    }
    MetaPage {
        roots,
        bitmap: Blob::default(),
        journal: JournalHead::default(),
        ..meta.clone()
    }
}

/// Returns the blocks of free pages to the file system if they may take much space. The file does
/// not record which free pages have blocks. `used` are all other pages before `end`.
///
/// If the disk is full and the file system has no holes, free pages serve as the reserve instead.
/// Returns those that are known to have blocks.
fn return_free_space(
    file: &dyn PageFile,
    reserve_file: &mut ReserveFile,
    used: &PageSet,
    end: PageId,
) -> Result<PageSet, TreeError> {
    let pages_min = if !reserve_file.is_complete() {
        // The missing space may be in any free page.
        1
    } else if file.allocated_bytes()? > 2 * used.len() * PAGE_SIZE as u64 {
        // The last process ended before it had returned all that a compaction had freed.
        LONG_EXTENT
    } else {
        return Ok(PageSet::new());
    };
    let free = used.complement(end);
    for extent in free.extents().filter(|extent| extent.len() >= pages_min) {
        match reserve_file.punch(file, extent.start.offset(), extent.bytes()) {
            // The tree can be opened all the same.
            Err(TreeError::NoSpace) => break,
            punched => punched?,
        }
    }
    reserve_file.refill()?;
    if file.can_punch() || reserve_file.is_complete() {
        Ok(PageSet::new())
    } else {
        allocate_free_pages(file, &free, 2 * reserve_file.bytes() / PAGE_SIZE as u64)
    }
}

/// Returns whether more free pages have blocks than a quiet writer leaves behind. A new writer counts
/// them all as holes, so only a sweep returns them.
fn needs_sweep(file: &dyn PageFile, used: &PageSet) -> Result<bool, TreeError> {
    let allocated = file.allocated_bytes()? / PAGE_SIZE as u64;
    Ok(allocated.saturating_sub(used.len()) > used.len() / 8 + SWEPT_PAGES_MIN)
}

/// Makes sure that up to `pages_max` of the `free` pages have blocks, and returns those that have.
fn allocate_free_pages(
    file: &dyn PageFile,
    free: &PageSet,
    pages_max: u64,
) -> Result<PageSet, TreeError> {
    let mut backed = PageSet::new();
    for mut extent in free.extents() {
        while !extent.is_empty() && backed.len() < pages_max {
            // In pieces, because a hole for which there is no space fails the whole call.
            let piece = extent.first(LONG_EXTENT);
            extent.start = piece.end;
            match file
                .allocate(piece.start.offset(), piece.bytes())
                .map_err(TreeError::from)
            {
                Ok(()) => backed.insert_extent(piece),
                Err(TreeError::NoSpace) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(backed)
}

/// Opens the tree file, creating an empty one if there is none, at its newest durable state.
///
/// Replaces a damaged meta page and a damaged bitmap: see [`TreeHandle::repaired`]. Fails if the journal is
/// damaged, which [`crate::rebuild`] repairs.
pub fn open(
    disk: Arc<dyn Disk>,
    name: &str,
    options: TreeOptions,
) -> Result<(Writer, TreeHandle), TreeError> {
    if exists(&*disk, name)? {
        // An earlier process may have crashed after renaming the file and before making the new
        // name durable.
        disk.sync_dir()?;
    } else {
        create(&*disk, name)?;
    }
    let (frames, mut metas) = open_synced(&*disk, name, &options)?;
    let (live, bitmap_damage) = live_pages(&frames, &metas.newest)?;
    // The replay skips flushed entries, but damage to them would keep the journal from being trimmed.
    check_pages_of(&frames, &metas.newest.roots[TreeId::Journal as usize])?;
    let (mut shared, write_buffer) = share(&frames, &metas.newest, options.hint_bytes)?;
    let meta_damage = metas.make_equal(&**frames.file())?;
    let held = match metas.older() {
        Some(older) => live_pages(&frames, older)?.0,
        None => PageSet::new(),
    };
    let start = StartingState {
        meta: metas.newest.clone(),
        write_buffer,
        live,
        held,
        held_until: metas.newest.generation,
    };
    let mut writer = start.into_writer(&*disk, name, &shared, &metas, options)?;
    if bitmap_damage.is_some() {
        // Every checkpoint writes a new bitmap. If the disk is full, a later one does.
        let user_data = writer.user_data().to_vec();
        writer.begin().commit(&user_data);
        writer.checkpoint_now()?;
    }
    shared.repaired = meta_damage.into_iter().chain(bitmap_damage).collect();
    Ok((writer, shared))
}

/// Opens an existing tree file with an empty key tree, without reading the one that it has. The first
/// checkpoint makes that final, so the caller must have filled the key tree by then.
pub(crate) fn open_to_rebuild(
    disk: &dyn Disk,
    name: &str,
    options: TreeOptions,
) -> Result<(Writer, TreeHandle), TreeError> {
    require_file(disk, name)?;
    let (frames, mut metas) = open_synced(disk, name, &options)?;
    let meta = without_keys(&metas.newest);
    let live = reached_pages(&frames, &meta)?;
    let (shared, write_buffer) = share(&frames, &meta, 0)?;
    metas.make_equal(&**frames.file())?;
    let mut held = PageSet::new();
    for state in std::iter::once(&metas.newest).chain(metas.older()) {
        // Without its bitmap, a damaged state may use any page.
        let all = |_| PageSet::new().complement(frames.file_end());
        held.union(&read_bitmap(&frames, state).unwrap_or_else(all));
    }
    let start = StartingState {
        held_until: meta.generation + 1,
        meta,
        write_buffer,
        live,
        held,
    };
    let writer = start.into_writer(disk, name, &shared, &metas, options)?;
    Ok((writer, shared))
}

/// Opens a file for writing, and reads its meta pages.
fn open_synced(
    disk: &dyn Disk,
    name: &str,
    options: &TreeOptions,
) -> Result<(Arc<Frames>, MetaPages), TreeError> {
    let file = disk.open_pages(name, options.address_space_bytes)?;
    // Makes durable what an earlier process left in the page cache, before relying on it.
    file.sync()?;
    let frames = frames_of(file)?;
    let metas = MetaPages::read(&frames)?;
    Ok((frames, metas))
}

/// The state with which a writer begins.
struct StartingState {
    meta: MetaPage,
    write_buffer: WriteBuffer,
    /// The pages that it uses.
    live: PageSet,
    /// Pages that a meta page may reach in addition. They must not change until both meta pages have the
    /// generation `held_until`.
    held: PageSet,
    held_until: u64,
}

impl StartingState {
    /// Frees all other pages of the file, and creates its writer.
    fn into_writer(
        self,
        disk: &dyn Disk,
        name: &str,
        shared: &TreeHandle,
        metas: &MetaPages,
        options: TreeOptions,
    ) -> Result<Writer, TreeError> {
        let frames = &shared.frames;
        let file = shared.page_file();
        let mut used = self.live.clone();
        used.union(&self.held);
        let end = used.last().map_or(PageId::FIRST, |last| last.plus(1));
        if frames.file_end() > end {
            file.truncate(end.offset())?;
            frames.set_file_end(end);
        }
        let mut reserve_file = ReserveFile::open(
            disk,
            name,
            options.reserve_file_bytes,
            options.address_space_bytes,
        )?;
        let backed = return_free_space(&*file, &mut reserve_file, &used, end)?;
        let oldest = metas.older().unwrap_or(&metas.newest);
        let durable = DurableMeta {
            newest: metas.newest.generation,
            older: oldest.generation,
            next_slot: metas.other_slot,
            safe_user_data: oldest.user_data.clone(),
        };
        let mut allocator = PageAllocator::new(
            self.live,
            &self.held,
            end,
            frames.table().end(),
            options.extent_pages(),
            options.dirty_bytes_max / PAGE_SIZE as u64,
            self.held_until,
        );
        allocator.set_backed(&backed);
        if needs_sweep(&*file, &used)? {
            allocator.begin_sweep();
        }
        Ok(Writer::new(
            TreeEditor::new(FrameOwner::new(Arc::clone(frames)), allocator),
            self.write_buffer,
            Publisher::new(Arc::clone(&shared.readers)),
            durable,
            self.meta,
            reserve_file,
            options,
        ))
    }
}
