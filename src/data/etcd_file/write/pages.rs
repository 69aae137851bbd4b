//! Builds the B+trees of a bbolt file from the bottom up. Pages get their numbers in the order in
//! which they are appended, and no page changes afterwards.

use crate::etcd_file::layout::{
    BRANCH_PAGE, BUCKET_ELEMENT, BUCKET_HEADER_BYTES, ELEMENT_BYTES, FREELIST_PAGE, LEAF_PAGE,
    MAGIC, META_PAGE, NO_FREELIST, PAGE_HEADER_BYTES, VERSION, meta_checksum,
};
use crate::etcd_file::supplement::{SUPPLEMENT_PAGE, Supplement};
use quoin_storage::snapshot::SnapshotHeader;

/// bbolt reads the page size from the file, so this one works on every machine.
pub(super) const PAGE_BYTES: usize = 4096;
/// The length of [`Head::encode`].
pub const HEAD_BYTES: usize = (SUPPLEMENT_PAGE as usize + 1) * PAGE_BYTES;
/// A leaf grows by further pages until at most one in this many of its bytes is unused. That holds
/// for every leaf of this many pages.
const LEAF_PAGES: usize = 8;
/// The CRC-32 of any bytes that end with their own CRC-32. The pages end like that, so the head can state
/// their checksum before any value has been decompressed.
const CRC_RESIDUE: u32 = 0x2144_df1c;

/// What the first pages of a file say about the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    root: u64,
    pages: u64,
    supplement: Supplement,
}

impl Head {
    /// Returns the length of the file, without the SHA-256 that follows it in a snapshot.
    pub fn file_bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }

    /// Appends the first [`HEAD_BYTES`] of the file.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut pages = Pages::default();
        for transaction in 0..SUPPLEMENT_PAGE {
            let mut meta = Vec::new();
            let (flags, sequence) = (0, 0);
            for number in [MAGIC, VERSION, PAGE_BYTES as u32, flags] {
                meta.extend(number.to_le_bytes());
            }
            // Without a list, bbolt takes all pages outside its buckets for free, as in etcd's files.
            for number in [self.root, sequence, NO_FREELIST, self.pages, transaction] {
                meta.extend(number.to_le_bytes());
            }
            let checksum = meta_checksum(&meta).to_le_bytes();
            pages.append(META_PAGE, 0, [&meta, &checksum], out);
        }
        pages.append(FREELIST_PAGE, 0, [&self.supplement.encode(), b""], out);
    }
}

/// Numbers the pages of a file, and computes their checksum.
#[derive(Debug, Default)]
pub(super) struct Pages {
    next: u64,
    crc: crc32fast::Hasher,
    /// Whether pages only get their numbers, and are not appended.
    pub(super) is_dry_run: bool,
}

impl Pages {
    /// Begins after the head.
    pub(super) fn new() -> Pages {
        Pages {
            next: SUPPLEMENT_PAGE + 1,
            ..Pages::default()
        }
    }

    /// Numbers the pages for a node of this length; returns the first one.
    fn allocate(&mut self, bytes: usize) -> u64 {
        let first = self.next;
        self.next += bytes.div_ceil(PAGE_BYTES) as u64;
        first
    }

    /// Appends a node with `count` elements, on as many pages as it needs; returns the first one.
    fn append(&mut self, kind: u16, count: usize, body: [&[u8]; 2], out: &mut Vec<u8>) -> u64 {
        let bytes = PAGE_HEADER_BYTES + body[0].len() + body[1].len();
        let first = self.allocate(bytes);
        if self.is_dry_run {
            return first;
        }
        let pages = bytes.div_ceil(PAGE_BYTES);
        let start = out.len();
        let count = u16::try_from(count).expect("a node ends after a few pages");
        out.extend(first.to_le_bytes());
        out.extend(kind.to_le_bytes());
        out.extend(count.to_le_bytes());
        out.extend(word(pages - 1));
        body.iter().for_each(|part| out.extend_from_slice(part));
        out.resize(start + pages * PAGE_BYTES, 0);
        self.crc.update(&out[start..]);
        first
    }

    /// Appends the root of the file, which lists the root pages of the buckets in the order of their
    /// names. `records` is the root of the supplement.
    pub(super) fn finish(
        mut self,
        buckets: &[(&[u8], u64)],
        header: SnapshotHeader,
        records: u64,
        out: &mut Vec<u8>,
    ) -> Head {
        let mut leaf = Leaf::default();
        for (name, root) in buckets {
            let mut header = [0; BUCKET_HEADER_BYTES];
            header[..8].copy_from_slice(&root.to_le_bytes());
            leaf.add(name, &header, 0);
        }
        assert!(
            leaf.bytes() + size_of::<u32>() <= PAGE_BYTES,
            "the root leaves no space for the checksum"
        );
        let mut crc = self.crc.clone();
        let start = out.len();
        let root = leaf.write(BUCKET_ELEMENT, &mut self, out).page;
        if let Some((covered, unused)) = out[start..].split_last_chunk_mut() {
            crc.update(covered);
            *unused = crc.finalize().to_le_bytes();
        }
        let pages = self.next;
        let supplement = Supplement {
            pages_crc: CRC_RESIDUE,
            records,
            header,
        };
        Head {
            root,
            pages,
            supplement,
        }
    }
}

fn word(number: usize) -> [u8; 4] {
    let number = u32::try_from(number).expect("a record has at most 1 GiB");
    number.to_le_bytes()
}

/// A node that is written, as its parent lists it.
#[derive(Debug)]
struct Child {
    first_key: Vec<u8>,
    page: u64,
}

/// A leaf that is not written yet.
#[derive(Debug, Default)]
struct Leaf {
    /// The lengths of each key and value in `data`.
    lengths: Vec<(usize, usize)>,
    data: Vec<u8>,
    /// The bytes of values that a dry run has left out.
    omitted: usize,
}

impl Leaf {
    fn add(&mut self, key: &[u8], value: &[u8], omitted: usize) {
        if self.data.is_empty() {
            // Otherwise the vector would be moved several times for each leaf.
            self.data.reserve(PAGE_BYTES.max(key.len() + value.len()));
        }
        self.omitted += omitted;
        self.lengths.push((key.len(), value.len()));
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    fn bytes(&self) -> usize {
        PAGE_HEADER_BYTES + self.lengths.len() * ELEMENT_BYTES + self.data.len() + self.omitted
    }

    /// Returns whether a key and a value of this many bytes belong in the next leaf.
    fn is_full_for(&self, bytes: usize) -> bool {
        let space = self.bytes().next_multiple_of(PAGE_BYTES);
        let unused = space - self.bytes();
        unused < ELEMENT_BYTES + bytes && unused <= space / LEAF_PAGES
    }

    fn write(self, flags: u32, pages: &mut Pages, out: &mut Vec<u8>) -> Child {
        let key_bytes = self.lengths.first().map_or(0, |(key, _)| *key);
        let first_key = self.data[..key_bytes].to_vec();
        if pages.is_dry_run {
            let page = pages.allocate(self.bytes());
            return Child { first_key, page };
        }
        let count = self.lengths.len();
        let mut elements = Vec::with_capacity(count * ELEMENT_BYTES);
        // An element locates its key by the distance from itself.
        let mut distance = count * ELEMENT_BYTES;
        for &(key, value) in &self.lengths {
            elements.extend(flags.to_le_bytes());
            elements.extend([distance, key, value].map(word).as_flattened());
            distance = distance + key + value - ELEMENT_BYTES;
        }
        Child {
            first_key,
            page: pages.append(LEAF_PAGE, count, [&elements, &self.data], out),
        }
    }
}

fn branch_bytes(children: &[Child]) -> usize {
    let keys: usize = children.iter().map(|child| child.first_key.len()).sum();
    PAGE_HEADER_BYTES + children.len() * ELEMENT_BYTES + keys
}

fn write_branch(mut children: Vec<Child>, pages: &mut Pages, out: &mut Vec<u8>) -> Child {
    let count = children.len();
    let mut elements = Vec::new();
    let mut keys = Vec::new();
    for child in &children {
        let distance = count * ELEMENT_BYTES - elements.len() + keys.len();
        elements.extend([distance, child.first_key.len()].map(word).as_flattened());
        elements.extend(child.page.to_le_bytes());
        keys.extend_from_slice(&child.first_key);
    }
    Child {
        first_key: children.swap_remove(0).first_key,
        page: pages.append(BRANCH_PAGE, count, [&elements, &keys], out),
    }
}

/// A bucket that is being written. It holds only the last node of each level.
#[derive(Debug, Default)]
pub(super) struct Bucket {
    leaf: Leaf,
    /// The children of the last branch of each level, from the lowest one.
    branches: Vec<Vec<Child>>,
}

impl Bucket {
    /// Adds a key, which must be greater than all earlier ones, and appends the nodes that are full.
    pub(super) fn add(&mut self, key: &[u8], value: &[u8], pages: &mut Pages, out: &mut Vec<u8>) {
        self.add_shortened(key, value, 0, pages, out);
    }

    /// Like [`Bucket::add`], for a value of which a dry run has left out `omitted` bytes.
    pub(super) fn add_shortened(
        &mut self,
        key: &[u8],
        value: &[u8],
        omitted: usize,
        pages: &mut Pages,
        out: &mut Vec<u8>,
    ) {
        if self.leaf.is_full_for(key.len() + value.len() + omitted) {
            self.end_leaf(pages, out);
        }
        self.leaf.add(key, value, omitted);
        // A long value does not stay in memory until the next key is added.
        if self.leaf.bytes() >= LEAF_PAGES * PAGE_BYTES {
            self.end_leaf(pages, out);
        }
    }

    fn end_leaf(&mut self, pages: &mut Pages, out: &mut Vec<u8>) {
        let child = std::mem::take(&mut self.leaf).write(0, pages, out);
        self.add_child(0, child, pages, out);
    }

    fn add_child(&mut self, level: usize, child: Child, pages: &mut Pages, out: &mut Vec<u8>) {
        if level == self.branches.len() {
            self.branches.push(Vec::new());
        }
        let children = &mut self.branches[level];
        children.push(child);
        // bbolt panics when it deletes keys below a branch with a single child. So a branch is
        // written only when it has two children, and two more are left for the next one.
        let count = children.len();
        if count >= 4 && branch_bytes(&children[..count - 1]) > PAGE_BYTES {
            let full = children.drain(..count - 2).collect();
            let branch = write_branch(full, pages, out);
            self.add_child(level + 1, branch, pages, out);
        }
    }

    /// Appends the remaining nodes, and returns the page of the root.
    pub(super) fn finish(mut self, pages: &mut Pages, out: &mut Vec<u8>) -> u64 {
        if !self.leaf.lengths.is_empty() || self.branches.is_empty() {
            self.end_leaf(pages, out);
        }
        let mut level = 0;
        loop {
            let children = std::mem::take(&mut self.branches[level]);
            // Only the highest level can have a single node.
            if let [root] = &children[..] {
                return root.page;
            }
            level += 1;
            let branch = write_branch(children, pages, out);
            self.add_child(level, branch, pages, out);
        }
    }
}
