//! Creating and opening a tree file.

use super::api::{TREES, TreeError};
use super::edit::TreeEditor;
use super::memory::{
    FrameOwner, Frames, Medium, PublishedRoot, Publisher, Reader, ReaderTable, Stored,
};
use super::options::TreeOptions;
use super::space::{PageAllocator, PageSet, ReserveFile};
use super::version::Version;
use super::waiting::changes::WaitingChanges;
use super::writer::{DurableMeta, Writer};
use crate::disk::{Disk, PageFile};
use crate::page::{JournalHead, MetaPage, MetaPageError, PAGE_SIZE, PageId, Root, Run};
use std::sync::Arc;

/// If the disk is not full, only runs of at least this many free pages are returned to the file
/// system at the start. Many short ones would take long, and are soon used again.
const LONG_RUN: u64 = 64;

/// Gives readers on any core access to the trees.
#[derive(Clone)]
pub struct TreeHandle {
    frames: Arc<Frames>,
    readers: Arc<ReaderTable>,
}

impl TreeHandle {
    /// Claims a reader's slot; returns `None` if all are taken.
    pub fn reader(&self) -> Option<Reader> {
        Reader::new(&self.frames, &self.readers)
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

/// One durable state and the pages that it uses.
pub(super) struct DurableState {
    pub(super) meta: MetaPage,
    pub(super) live: PageSet,
}

/// The contents of the two meta pages of a file.
pub(super) struct LoadedStates {
    pub(super) newest: DurableState,
    /// The other meta page's state, if that page is valid and names a different state.
    pub(super) older: Option<DurableState>,
    /// Whether both meta pages are valid.
    pub(super) both_valid: bool,
    /// The index of the meta page to write first: never the only one that names the newest state.
    pub(super) next_slot: usize,
}

fn decode_slot(bytes: &[u8]) -> Result<MetaPage, MetaPageError> {
    let meta = MetaPage::decode(bytes.try_into().expect("a page long"))?;
    if !(PageId::FIRST..=PageId::LIMIT).contains(&meta.end) {
        return Err(MetaPageError::Damaged);
    }
    Ok(meta)
}

fn state(frames: &Frames, meta: MetaPage, slot: usize) -> Result<DurableState, TreeError> {
    let live = match meta.bitmap.len {
        0 => PageSet::new(),
        _ => PageSet::from_bytes(&frames.copy(Stored::run(meta.bitmap), Medium::Cache)?),
    };
    if live.len() != meta.live || live.last().is_some_and(|last| last >= meta.end) {
        return Err(TreeError::corrupt(
            meta.bitmap.id,
            "the free-space bitmap does not fit its meta page",
        ));
    }
    if live.last().is_some_and(|last| last >= frames.file_end()) {
        return Err(TreeError::corrupt(
            PageId::META[slot],
            "the file is shorter than its meta page says",
        ));
    }
    Ok(DurableState { meta, live })
}

/// Reads both meta pages and the bitmaps that they name.
pub(super) fn load(frames: &Frames) -> Result<LoadedStates, TreeError> {
    let [first, second] = PageId::META;
    if frames.file_end() < PageId::FIRST {
        return Err(TreeError::corrupt(first, "the file has no meta pages"));
    }
    let metas = [frames.meta_page(first)?, frames.meta_page(second)?];
    let metas = metas.map(|bytes| decode_slot(&bytes));
    for (page, meta) in PageId::META.into_iter().zip(&metas) {
        if let Err(MetaPageError::Version(_)) = meta {
            return Err(TreeError::corrupt(
                page,
                "its format version is not supported by this program",
            ));
        }
    }
    let both_valid = metas.iter().all(Result::is_ok);
    let (newest, older, next_slot) = match metas {
        [Ok(first), Ok(second)] if first.generation > second.generation => (first, Some(second), 1),
        [Ok(first), Ok(second)] if first.generation < second.generation => (second, Some(first), 0),
        [Ok(first), Ok(second)] if first == second => (first, None, 0),
        [Ok(_), Ok(_)] => {
            return Err(TreeError::corrupt(
                PageId::META[0],
                "the meta pages name two states of one checkpoint",
            ));
        }
        // One meta page torn by a power cut is not an error: the other one is whole.
        [Ok(meta), Err(_)] => (meta, None, 1),
        [Err(_), Ok(meta)] => (meta, None, 0),
        [Err(_), Err(_)] => {
            return Err(TreeError::corrupt(
                PageId::META[0],
                "neither meta page is valid",
            ));
        }
    };
    let newest = state(frames, newest, 1 - next_slot)?;
    let older = older
        .map(|meta| state(frames, meta, next_slot))
        .transpose()?;
    Ok(LoadedStates {
        newest,
        older,
        both_valid,
        next_slot,
    })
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
        bitmap: Run::default(),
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

/// A file whose newest durable state can be read.
pub(super) struct OpenedFile {
    pub shared: TreeHandle,
    pub loaded: LoadedStates,
    waiting: WaitingChanges,
}

/// Loads the newest state of a file, and replays its journal.
pub(super) fn open_shared(file: Arc<dyn PageFile>) -> Result<OpenedFile, TreeError> {
    let end = PageId::new(file.len()? / PAGE_SIZE as u64);
    let frames = Arc::new(Frames::new(file, end));
    let loaded = load(&frames)?;
    let waiting = WaitingChanges::recover(&frames, &loaded.newest.meta)?;
    let readers = Arc::new(ReaderTable::new(PublishedRoot {
        version: Version(1),
        roots: loaded.newest.meta.roots,
        waiting: waiting.committed().clone(),
        user_data: loaded.newest.meta.user_data.clone(),
    }));
    Ok(OpenedFile {
        shared: TreeHandle { frames, readers },
        loaded,
        waiting,
    })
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
        LONG_RUN
    } else {
        return Ok(PageSet::new());
    };
    let free = used.complement(end);
    for run in free.runs().filter(|run| run.len() >= pages_min) {
        match reserve_file.punch(file, run.start.offset(), run.bytes()) {
            // The tree can be opened all the same.
            Err(TreeError::NoSpace) => break,
            punched => punched?,
        }
    }
    reserve_file.refill()?;
    match file.can_punch() || reserve_file.is_complete() {
        true => Ok(PageSet::new()),
        false => allocate_free_pages(file, &free, 2 * reserve_file.bytes() / PAGE_SIZE as u64),
    }
}

/// Makes sure that up to `pages_max` of the `free` pages have blocks, and returns those that have.
fn allocate_free_pages(
    file: &dyn PageFile,
    free: &PageSet,
    pages_max: u64,
) -> Result<PageSet, TreeError> {
    let mut backed = PageSet::new();
    for mut run in free.runs() {
        while !run.is_empty() && backed.len() < pages_max {
            // In pieces, because a hole for which there is no space fails the whole call.
            let piece = run.first(LONG_RUN);
            run.start = piece.end;
            match file
                .allocate(piece.start.offset(), piece.bytes())
                .map_err(TreeError::from)
            {
                Ok(()) => backed.insert_run(piece),
                Err(TreeError::NoSpace) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(backed)
}

/// Opens the tree file, creating an empty one if there is none, at its newest durable state.
pub fn open(
    disk: Arc<dyn Disk>,
    name: &str,
    options: TreeOptions,
) -> Result<(Writer, TreeHandle), TreeError> {
    if disk.list()?.iter().any(|present| present == name) {
        // An earlier process may have crashed after renaming the file and before making the new
        // name durable.
        disk.sync_dir()?;
    } else {
        create(&*disk, name)?;
    }
    let file = disk.open_pages(name, options.address_space_bytes)?;
    // Makes durable what an earlier process left in the page cache, before relying on it.
    file.sync()?;
    let OpenedFile {
        shared,
        loaded,
        waiting,
    } = open_shared(Arc::clone(&file))?;
    let (newest, older) = (loaded.newest, loaded.older.as_ref());
    let last = newest.live.last();
    let last = last.max(older.and_then(|older| older.live.last()));
    let end = last.map_or(PageId::FIRST, |last| last.plus(1));
    if shared.frames.file_end() > end {
        file.truncate(end.offset())?;
        shared.frames.set_file_end(end);
    }
    let no_pages = PageSet::new();
    let older_live = older.map_or(&no_pages, |older| &older.live);
    let mut reserve_file = ReserveFile::open(
        &*disk,
        name,
        options.reserve_file_bytes,
        options.address_space_bytes,
    )?;
    let mut used = newest.live.clone();
    used.union(older_live);
    let backed = return_free_space(&*file, &mut reserve_file, &used, end)?;
    let oldest = older.map_or(&newest.meta, |older| &older.meta);
    let durable = DurableMeta {
        newest: newest.meta.generation,
        older: oldest.generation,
        next_slot: loaded.next_slot,
        safe_user_data: oldest.user_data.clone(),
    };
    let mut allocator = PageAllocator::new(
        newest.live,
        older_live,
        end,
        shared.frames.table().end(),
        options.extent_pages(),
        options.unflushed_bytes_max / PAGE_SIZE as u64,
        newest.meta.generation,
    );
    allocator.set_backed(&backed);
    let owner = FrameOwner::new(Arc::clone(&shared.frames));
    let publisher = Publisher::new(Arc::clone(&shared.readers));
    let writer = Writer::new(
        TreeEditor::new(owner, allocator),
        waiting,
        publisher,
        durable,
        newest.meta,
        reserve_file,
        options,
    );
    Ok((writer, shared))
}
