//! The state of a simulated disk: files, names, planned faults, and the random generator.

use super::fault::{Fault, cut, fault_error};
use super::file::SimFile;
use super::rng::Rng;
use crate::disk::aligned::BLOCK_SIZE;
use crate::disk::error::{DiskError, DiskErrorKind};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// A change to the directory.
#[derive(Clone)]
pub(super) enum DirChange {
    /// A name is given to a file.
    Bind(String, u64),
    /// A file is renamed, possibly replacing another.
    Rename(String, String),
    /// A name is removed.
    Remove(String),
}

/// The planned outcome of an operation.
pub(super) enum Step {
    /// The operation succeeds.
    Proceed,
    /// The power is cut while the operation is running.
    Cut,
    /// The operation fails.
    Fault(Fault),
}

pub(super) struct State {
    rng: Rng,
    pub(super) capacity: u64,
    /// See [`super::SimDisk::set_overhead_bytes`].
    pub(super) overhead_bytes: u64,
    pub(super) operations: u64,
    pub(super) reads: u64,
    pub(super) off: bool,
    pub(super) cut_at: Option<u64>,
    pub(super) faults: BTreeMap<u64, Fault>,
    pub(super) read_faults: BTreeSet<u64>,
    /// The errors of blocks that cannot be read, by file and offset.
    pub(super) bad_blocks: BTreeMap<(u64, u64), i32>,
    /// The offsets of the blocks that were loaded since the last eviction; `None` if there was none.
    pub(super) loaded: Option<BTreeSet<u64>>,
    files: BTreeMap<u64, SimFile>,
    files_made: u64,
    /// The directory as calls see it.
    pub(super) names: BTreeMap<String, u64>,
    /// The directory as of its last sync.
    durable_names: BTreeMap<String, u64>,
    /// The changes since the last sync of the directory, in order.
    changes: Vec<DirChange>,
}

impl State {
    pub(super) fn new(seed: u64) -> State {
        State {
            rng: Rng::new(seed),
            capacity: u64::MAX,
            overhead_bytes: 0,
            operations: 0,
            reads: 0,
            off: false,
            cut_at: None,
            faults: BTreeMap::new(),
            read_faults: BTreeSet::new(),
            bad_blocks: BTreeMap::new(),
            loaded: None,
            files: BTreeMap::new(),
            files_made: 0,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            changes: Vec::new(),
        }
    }

    pub(super) fn power_check(&self, name: &str, call: &'static str) -> Result<(), DiskError> {
        if self.off {
            Err(cut(name, call))
        } else {
            Ok(())
        }
    }

    /// Begins an operation that changes something.
    pub(super) fn step(&mut self, name: &str, call: &'static str) -> Result<Step, DiskError> {
        self.power_check(name, call)?;
        self.operations += 1;
        if self.cut_at == Some(self.operations) {
            self.off = true;
            return Ok(Step::Cut);
        }
        Ok(match self.faults.get(&self.operations) {
            Some(fault) => Step::Fault(*fault),
            None => Step::Proceed,
        })
    }

    /// Begins an operation that has no effect if it fails.
    pub(super) fn simple_step(
        &mut self,
        name: &str,
        call: &'static str,
        offset: Option<u64>,
    ) -> Result<(), DiskError> {
        match self.step(name, call)? {
            Step::Proceed => Ok(()),
            Step::Cut => Err(cut(name, call)),
            Step::Fault(fault) => Err(fault_error(name, call, offset, fault)),
        }
    }

    /// Begins a read.
    pub(super) fn read_step(&mut self, name: &str, offset: Option<u64>) -> Result<(), DiskError> {
        self.power_check(name, "read")?;
        self.reads += 1;
        if self.read_faults.contains(&self.reads) {
            return Err(fault_error(name, "read", offset, Fault::Eio));
        }
        Ok(())
    }

    /// Begins a read of a range of a page file.
    pub(super) fn read_pages_step(
        &mut self,
        name: &str,
        id: u64,
        offset: u64,
        len: u64,
    ) -> Result<(), DiskError> {
        self.read_step(name, Some(offset))?;
        let mut bad = self.bad_blocks.range((id, offset)..(id, offset + len));
        bad.next().map_or(Ok(()), |(_, errno)| {
            let error = io::Error::from_raw_os_error(*errno);
            Err(DiskError::from_io(name, "read", Some(offset), error))
        })
    }

    pub(super) fn find(&self, name: &str, call: &'static str) -> Result<u64, DiskError> {
        self.names.get(name).copied().ok_or_else(|| {
            let kind = DiskErrorKind::Io(io::ErrorKind::NotFound.into());
            DiskError::new(name, call, None, kind)
        })
    }

    pub(super) fn file(&self, id: u64) -> &SimFile {
        self.files
            .get(&id)
            .expect("files live as long as their disk")
    }

    pub(super) fn file_mut(&mut self, id: u64) -> &mut SimFile {
        self.file_and_rng(id).0
    }

    pub(super) fn file_and_rng(&mut self, id: u64) -> (&mut SimFile, &mut Rng) {
        let file = self.files.get_mut(&id);
        let file = file.expect("files live as long as their disk");
        (file, &mut self.rng)
    }

    pub(super) fn new_file(&mut self, bytes: Vec<u8>, durable: bool) -> u64 {
        self.files_made += 1;
        let id = self.files_made;
        self.files.insert(id, SimFile::new(bytes, durable));
        id
    }

    pub(super) fn put_durable(&mut self, name: &str, bytes: Vec<u8>) {
        let id = self.new_file(bytes, true);
        self.names.insert(name.to_owned(), id);
        self.durable_names.insert(name.to_owned(), id);
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.capacity.saturating_sub(self.used_bytes())
    }

    pub(super) fn used_bytes(&self) -> u64 {
        // Counts only files that have a name: removed files take no space.
        let blocks: usize = self
            .names
            .values()
            .map(|id| self.file(*id).blocks.len())
            .sum();
        (blocks * BLOCK_SIZE) as u64
    }

    /// Allocates the blocks of the range, or none if there is not enough space for all.
    pub(super) fn allocate(
        &mut self,
        name: &str,
        id: u64,
        call: &'static str,
        offset: u64,
        len: u64,
    ) -> Result<(), DiskError> {
        let block = BLOCK_SIZE as u64;
        let range = offset / block..(offset + len) / block;
        let present = self.file(id).blocks.range(range.clone()).count() as u64;
        let missing = range.end - range.start - present;
        if missing * block > self.free_bytes() {
            let kind = DiskErrorKind::NoSpace;
            return Err(DiskError::new(name, call, Some(offset), kind));
        }
        let file = self.file_mut(id);
        file.blocks.extend(range);
        file.grow(offset + len);
        Ok(())
    }

    /// Writes to a file. If the power is cut or there is a fault, only a part may be written.
    pub(super) fn write(
        &mut self,
        name: &str,
        id: u64,
        offset: u64,
        bytes: &[u8],
        step: Step,
    ) -> Result<(), DiskError> {
        let (file, rng) = self.file_and_rng(id);
        match step {
            Step::Proceed => {
                file.write(offset, bytes);
                let written = (id, offset)..(id, offset + bytes.len() as u64);
                self.bad_blocks.retain(|block, _| !written.contains(block));
                Ok(())
            }
            Step::Cut => {
                file.write(offset, bytes);
                Err(cut(name, "write"))
            }
            Step::Fault(fault) => {
                file.fail_write(offset, bytes, fault, rng);
                Err(fault_error(name, "write", Some(offset), fault))
            }
        }
    }

    pub(super) fn sync_file(&mut self, name: &str, id: u64) -> Result<(), DiskError> {
        let step = self.step(name, "sync")?;
        let (file, rng) = self.file_and_rng(id);
        match step {
            Step::Proceed => {
                file.make_durable();
                Ok(())
            }
            Step::Cut => Err(cut(name, "sync")),
            Step::Fault(fault) => {
                file.fail_sync(rng);
                Err(fault_error(name, "sync", None, fault))
            }
        }
    }

    pub(super) fn change_names(&mut self, change: DirChange) {
        apply(&mut self.names, &change);
        self.changes.push(change);
    }

    /// Begins an operation that changes the directory. If the power is cut during the operation,
    /// the change may survive or be lost.
    pub(super) fn name_step(
        &mut self,
        name: &str,
        call: &'static str,
        change: DirChange,
    ) -> Result<(), DiskError> {
        let step = self.step(name, call)?;
        if let Step::Fault(fault) = step {
            return Err(fault_error(name, call, None, fault));
        }
        self.change_names(change);
        match step {
            Step::Cut => Err(cut(name, call)),
            Step::Proceed | Step::Fault(_) => Ok(()),
        }
    }

    pub(super) fn sync_names(&mut self, name: &str) -> Result<(), DiskError> {
        self.simple_step(name, "sync of the directory", None)?;
        self.durable_names = self.names.clone();
        self.changes.clear();
        Ok(())
    }

    pub(super) fn crash(&mut self) -> State {
        self.off = true;
        let mut names = self.durable_names.clone();
        let outcome = self.rng.below(4);
        for change in &self.changes {
            if outcome == 1 || (outcome > 1 && self.rng.below(2) == 0) {
                apply(&mut names, change);
            }
        }
        let mut files = BTreeMap::new();
        for id in names.values() {
            let file = self
                .files
                .get(id)
                .expect("files live as long as their disk");
            files.insert(*id, file.crash(&mut self.rng));
        }
        let crashed = self.successor(names, files);
        if crashed.used_bytes() <= self.capacity {
            crashed
        } else {
            // With more blocks in use than the disk has, some would belong to two files. Real file
            // systems prevent this: they reuse a block only after they have durably recorded that
            // it is free.
            self.crash_without_loss(crashed)
        }
    }

    /// Simulates a crash after which the files take no more space than before: no change of the
    /// directory and no freed block is lost.
    fn crash_without_loss(&mut self, mut crashed: State) -> State {
        crashed.names = self.names.clone();
        crashed.durable_names = self.names.clone();
        for id in self.names.values() {
            let before = &self.files[id];
            let file = crashed.files.entry(*id);
            file.or_insert_with(|| before.crash(&mut self.rng))
                .free_missing_blocks(before);
        }
        crashed
    }

    pub(super) fn kill(&mut self) -> State {
        let mut files = BTreeMap::new();
        for (id, file) in &self.files {
            files.insert(*id, file.kill());
        }
        let mut next = self.successor(self.names.clone(), files);
        next.durable_names = self.durable_names.clone();
        next.changes = self.changes.clone();
        next
    }

    fn successor(&mut self, names: BTreeMap<String, u64>, files: BTreeMap<u64, SimFile>) -> State {
        let seed = self.rng.next_u64();
        State {
            capacity: self.capacity,
            overhead_bytes: self.overhead_bytes,
            files,
            files_made: self.files_made,
            durable_names: names.clone(),
            names,
            ..State::new(seed)
        }
    }
}

/// Changes a directory; has no effect if an earlier change that this one depends on was lost.
fn apply(names: &mut BTreeMap<String, u64>, change: &DirChange) {
    match change {
        DirChange::Bind(name, id) => {
            names.insert(name.clone(), *id);
        }
        DirChange::Rename(from, to) => {
            if let Some(id) = names.remove(from) {
                names.insert(to.clone(), id);
            }
        }
        DirChange::Remove(name) => {
            names.remove(name);
        }
    }
}
