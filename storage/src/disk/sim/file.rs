//! One simulated file: the bytes that a read finds, and those that the device has.

use super::fault::Fault;
use super::rng::Rng;
use crate::disk::aligned::{AlignedBuf, BLOCK_SIZE};
use crate::disk::mmap::Mapping;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// The unit that the device writes atomically.
pub(super) const SECTOR: usize = 512;

/// The bytes that a read finds.
pub(super) enum Contents {
    /// The bytes of a log segment, a small file, or a page file that is not mapped.
    Bytes(Vec<u8>),
    /// The memory that the map of a page file shows, and the length of the file.
    Mapped(Arc<Mapping>, u64),
}

impl Contents {
    pub(super) fn len(&self) -> u64 {
        match self {
            Contents::Bytes(bytes) => bytes.len() as u64,
            Contents::Mapped(_, len) => *len,
        }
    }

    /// Copies the bytes at `offset`. Bytes beyond the end of the file read as zeros.
    pub(super) fn read(&self, offset: u64, into: &mut [u8]) {
        let offset = offset as usize;
        match self {
            Contents::Bytes(bytes) => {
                into.fill(0);
                let end = bytes.len().min(offset + into.len());
                if offset < end {
                    into[..end - offset].copy_from_slice(&bytes[offset..end]);
                }
            }
            Contents::Mapped(mapping, _) => mapping.read(offset, into),
        }
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.len() as usize];
        self.read(0, &mut bytes);
        bytes
    }

    fn write(&mut self, offset: u64, from: &[u8]) {
        self.set_len(self.len().max(offset + from.len() as u64));
        let offset = offset as usize;
        match self {
            Contents::Bytes(bytes) => bytes[offset..offset + from.len()].copy_from_slice(from),
            Contents::Mapped(mapping, _) => mapping.write(offset, from),
        }
    }

    fn set_len(&mut self, new: u64) {
        match self {
            Contents::Bytes(bytes) => bytes.resize(new as usize, 0),
            Contents::Mapped(mapping, len) => {
                let zeros = [0; BLOCK_SIZE];
                let mut at = new;
                while at < *len {
                    let count = (*len - at).min(BLOCK_SIZE as u64);
                    mapping.write(at as usize, &zeros[..count as usize]);
                    at += count;
                }
                *len = new;
            }
        }
    }
}

/// A simulated file.
pub(super) struct SimFile {
    pub(super) contents: Contents,
    /// The bytes that are certainly on the device.
    durable: Vec<u8>,
    /// For each sector, every version written since it was last durable, oldest first: the device
    /// may have any of them.
    dirty: BTreeMap<u64, Vec<[u8; SECTOR]>>,
    /// The blocks that occupy space.
    pub(super) blocks: BTreeSet<u64>,
}

impl SimFile {
    pub(super) fn new(bytes: Vec<u8>, durable: bool) -> SimFile {
        let blocks = (0..bytes.len().div_ceil(BLOCK_SIZE) as u64).collect();
        SimFile {
            durable: if durable { bytes.clone() } else { Vec::new() },
            contents: Contents::Bytes(bytes),
            dirty: BTreeMap::new(),
            blocks,
        }
    }

    /// Returns the memory that shows the file, with `address_space` bytes of addresses.
    pub(super) fn map(&mut self, address_space: usize) -> io::Result<Arc<Mapping>> {
        if let Contents::Mapped(mapping, _) = &self.contents
            && mapping.map().address_space() == address_space
        {
            return Ok(Arc::clone(mapping));
        }
        let mapping = Arc::new(Mapping::anonymous(address_space)?);
        let bytes = self.contents.to_vec();
        mapping.write(0, &bytes);
        self.contents = Contents::Mapped(Arc::clone(&mapping), bytes.len() as u64);
        Ok(mapping)
    }

    /// Writes to the cache. The device receives the data at some later time, at the latest during a
    /// sync.
    pub(super) fn write(&mut self, offset: u64, bytes: &[u8]) {
        self.contents.write(offset, bytes);
        for (number, sector) in bytes.chunks(SECTOR).enumerate() {
            let mut version = [0; SECTOR];
            version[..sector.len()].copy_from_slice(sector);
            let number = offset / SECTOR as u64 + number as u64;
            self.dirty.entry(number).or_default().push(version);
        }
    }

    /// Simulates a failed write, which may have written a part of the bytes.
    pub(super) fn fail_write(&mut self, offset: u64, bytes: &[u8], fault: Fault, rng: &mut Rng) {
        match fault {
            Fault::NoSpace => {}
            Fault::ShortWrite => {
                let kept = rng.below((bytes.len() / SECTOR) as u64) as usize * SECTOR;
                self.write(offset, &bytes[..kept]);
            }
            Fault::Eio | Fault::FailedSync => {
                for (number, sector) in bytes.chunks(SECTOR).enumerate() {
                    if rng.below(2) == 0 {
                        self.write(offset + (number * SECTOR) as u64, sector);
                    }
                }
            }
        }
    }

    /// Grows the file to `len` if it is shorter.
    pub(super) fn grow(&mut self, len: u64) {
        self.contents.set_len(self.contents.len().max(len));
    }

    pub(super) fn truncate(&mut self, len: u64) {
        self.contents.set_len(len);
        self.dirty.split_off(&len.div_ceil(SECTOR as u64));
        self.blocks.split_off(&len.div_ceil(BLOCK_SIZE as u64));
    }

    pub(super) fn punch(&mut self, offset: u64, len: u64) {
        let end = (offset + len).min(self.contents.len());
        let first = offset / BLOCK_SIZE as u64;
        for block in first..end.div_ceil(BLOCK_SIZE as u64) {
            if self.blocks.remove(&block) {
                self.write(block * BLOCK_SIZE as u64, &[0; BLOCK_SIZE]);
            }
        }
    }

    pub(super) fn make_range_durable(&mut self, offset: u64, len: u64) {
        let sectors = offset / SECTOR as u64..(offset + len).div_ceil(SECTOR as u64);
        let settled: Vec<u64> = self
            .dirty
            .range(sectors)
            .map(|(number, _)| *number)
            .collect();
        for number in settled {
            let versions = self.dirty.remove(&number).expect("found just now");
            let newest = versions.last().expect("a dirty sector has a version");
            put_sector(&mut self.durable, number, &newest[..]);
        }
    }

    /// Makes everything durable.
    pub(super) fn make_durable(&mut self) {
        self.durable.resize(self.contents.len() as usize, 0);
        self.make_range_durable(0, self.contents.len());
        self.dirty.clear();
    }

    /// Simulates a failed sync: the device receives a random part of the unwritten data, and the
    /// cache marks all of it as written.
    pub(super) fn fail_sync(&mut self, rng: &mut Rng) {
        for (number, versions) in std::mem::take(&mut self.dirty) {
            if let Some(version) = rng.pick(&versions) {
                put_sector(&mut self.durable, number, &version[..]);
            }
        }
    }

    /// Reads what the device returns. After a failed sync, the cache may show bytes that the device
    /// never received.
    pub(super) fn read_device(&self, offset: u64, into: &mut AlignedBuf) {
        let first = offset / SECTOR as u64;
        for (number, to) in into.chunks_mut(SECTOR).enumerate() {
            let number = first + number as u64;
            match self.dirty.get(&number).and_then(|versions| versions.last()) {
                Some(newest) => to.copy_from_slice(&newest[..]),
                None => {
                    let at = number as usize * SECTOR;
                    to.fill(0);
                    let end = self.durable.len().min(at + SECTOR);
                    if at < end {
                        to[..end - at].copy_from_slice(&self.durable[at..end]);
                    }
                }
            }
        }
    }

    pub(super) fn flip(&mut self, byte: u64, bit: u8) {
        let mut value = [0];
        self.contents.read(byte, &mut value);
        value[0] ^= 1 << bit;
        self.contents.write(byte, &value);
        self.flip_on_device(byte, bit);
    }

    pub(super) fn flip_on_device(&mut self, byte: u64, bit: u8) {
        if let Some(value) = self.durable.get_mut(byte as usize) {
            *value ^= 1 << bit;
        }
        if let Some(versions) = self.dirty.get_mut(&(byte / SECTOR as u64)) {
            for version in versions {
                version[byte as usize % SECTOR] ^= 1 << bit;
            }
        }
    }

    /// Returns the file as it is after a power cut.
    pub(super) fn crash(&self, rng: &mut Rng) -> SimFile {
        let mut bytes = self.durable.clone();
        // Usually each sector is kept or lost on its own. In some crashes all sectors are kept, in
        // others none.
        let outcome = rng.below(8);
        for (number, versions) in &self.dirty {
            let kept = match outcome {
                0 => None,
                1 => versions.last(),
                _ => rng.pick(versions),
            };
            if let Some(version) = kept {
                put_sector(&mut bytes, *number, &version[..]);
            }
        }
        let new = self.contents.len() as usize;
        if bytes.len() != new && (outcome == 1 || rng.below(2) == 0) {
            bytes.resize(new, 0);
        }
        let mut file = SimFile::new(bytes, true);
        // A block that was free before the crash is free now, unless it contains data again: the
        // device may not have recorded that the block was freed.
        let full = |block: &u64| {
            let at = *block as usize * BLOCK_SIZE;
            let end = file.durable.len().min(at + BLOCK_SIZE);
            file.durable[at..end].iter().any(|byte| *byte != 0)
        };
        let mut blocks = std::mem::take(&mut file.blocks);
        blocks.retain(|block| self.blocks.contains(block) || full(block));
        file.blocks = blocks;
        file
    }

    /// Frees the blocks that `before`, the file at the time of the crash, had already freed. Other
    /// files may use these blocks now, so the device must have recorded that they were free.
    pub(super) fn free_missing_blocks(&mut self, before: &SimFile) {
        let gone: Vec<u64> = self.blocks.difference(&before.blocks).copied().collect();
        for block in gone {
            self.punch(block * BLOCK_SIZE as u64, BLOCK_SIZE as u64);
        }
        self.make_durable();
    }

    /// Returns the file as the next process finds it after this one was killed.
    pub(super) fn kill(&self) -> SimFile {
        SimFile {
            contents: Contents::Bytes(self.contents.to_vec()),
            durable: self.durable.clone(),
            dirty: self.dirty.clone(),
            blocks: self.blocks.clone(),
        }
    }
}

fn put_sector(bytes: &mut Vec<u8>, number: u64, sector: &[u8]) {
    let at = number as usize * SECTOR;
    if bytes.len() < at + SECTOR {
        bytes.resize(at + SECTOR, 0);
    }
    bytes[at..at + SECTOR].copy_from_slice(sector);
}
