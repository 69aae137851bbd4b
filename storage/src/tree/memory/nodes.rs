//! The memory of the write buffer.
//!
//! Rules 1 and 2 of the [parent module](super) hold for nodes as they do for frames, except that the writer
//! [appends to published leaves](super::leaf).

use super::frames::{CHUNK_FRAMES, Frames};
use super::leaf::{Leaf, LeafWriter, Slot};
use super::sync::{AtomicPtr, Ordering, track_read, track_write};
use crate::page::PAGE_SIZE;
use crate::tree::version::Version;
use crate::tree::write_buffer::branch::{self, Branch};
use crate::tree::write_buffer::node::{NodeId, NodeKind};
use std::collections::VecDeque;
use std::ptr::NonNull;
use std::sync::Arc;

const CHUNK_BYTES: usize = CHUNK_FRAMES * PAGE_SIZE;

/// Reads nodes.
#[derive(Clone, Copy)]
pub struct Nodes<'a> {
    chunks: &'a [AtomicPtr<u8>],
}

impl<'a> Nodes<'a> {
    /// # Safety
    /// During `'a`, no node that the value is asked for may be freed, and no such branch changed.
    #[inline(always)]
    pub(super) unsafe fn new(frames: &'a Frames) -> Nodes<'a> {
        let chunks = &frames.node_chunks;
        Nodes { chunks }
    }

    /// Returns the memory of a node. It is aligned, and lies in an initialised chunk that `Frames` keeps.
    #[inline(always)]
    fn address(self, id: NodeId) -> NonNull<u8> {
        let chunk = self.chunks[id.offset() / CHUNK_BYTES].load(Ordering::Acquire);
        let chunk = NonNull::new(chunk).expect("the node was allocated");
        // SAFETY: the offset lies in the chunk.
        unsafe { chunk.add(id.offset() % CHUNK_BYTES) }
    }

    #[inline(always)]
    fn branch_address(self, id: NodeId) -> *mut Branch {
        assert!(!id.is_leaf(), "the node is a branch");
        // The length becomes that of the branch's keys.
        let key_bytes = id.kind().bytes() - branch::HEADER_BYTES;
        std::ptr::slice_from_raw_parts_mut(self.address(id).as_ptr(), key_bytes) as *mut Branch
    }

    #[inline(always)]
    pub fn branch(self, id: NodeId) -> &'a Branch {
        let branch = self.branch_address(id);
        track_read(branch);
        // SAFETY: any bytes are a branch. It does not change, by the contract of `new`.
        unsafe { &*branch }
    }

    #[inline(always)]
    pub fn leaf(self, id: NodeId) -> Leaf<'a> {
        assert!(id.is_leaf(), "the node is a leaf");
        // SAFETY: the owner returns the id of a leaf only after it has built it. It is not freed, by the
        // contract of `new`.
        unsafe { Leaf::new(self.address(id)) }
    }
}

/// A list of nodes for each [`NodeKind`].
type NodesByKind = [Vec<NodeId>; NodeKind::ALL.len()];

/// The writer's side of the nodes: only it creates, changes and frees them.
pub struct NodeOwner {
    frames: Arc<Frames>,
    /// The open transaction, which stamps new records. Only branches that contain this number may be changed.
    txn: u64,
    chunks: usize,
    /// All nodes of a chunk are of the same kind.
    free: NodesByKind,
    /// The nodes that the open transaction has made, and those of them that it may use again.
    taken: Vec<NodeId>,
    discarded: NodesByKind,
    /// The published nodes that the open transaction no longer reaches.
    replaced: Vec<NodeId>,
    /// The published leaves to which it has appended.
    appended: Vec<NodeId>,
    /// Nodes that only readers of an older version than the given one reach.
    retired: VecDeque<(Version, NodeId)>,
    /// The bytes of all nodes that are not free, and of the discarded, replaced and retired ones among them.
    used_bytes: usize,
    unreached_bytes: usize,
}

impl NodeOwner {
    /// Creates the only owner of these frames' nodes, with the transaction `txn` open.
    pub fn new(frames: Arc<Frames>, txn: u64) -> NodeOwner {
        NodeOwner {
            frames,
            txn,
            chunks: 0,
            free: Default::default(),
            taken: Vec::new(),
            discarded: Default::default(),
            replaced: Vec::new(),
            appended: Vec::new(),
            retired: VecDeque::new(),
            used_bytes: 0,
            unreached_bytes: 0,
        }
    }

    #[inline(always)]
    pub fn nodes(&self) -> Nodes<'_> {
        // SAFETY: changing or freeing a node needs `&mut self`.
        unsafe { Nodes::new(&self.frames) }
    }

    /// Returns the bytes of all nodes that are not free.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.used_bytes as u64
    }

    /// Returns the bytes of the nodes that the newest state reaches.
    pub fn live_bytes(&self) -> u64 {
        (self.used_bytes - self.unreached_bytes) as u64
    }

    pub fn open_txn(&mut self, txn: u64) {
        assert!(txn > self.txn, "transaction {txn} follows {}", self.txn);
        self.txn = txn;
    }

    /// Ends the transaction, whose changes readers of `version` see.
    pub fn commit(&mut self, version: Version) {
        self.taken.clear();
        self.appended.clear();
        for unreached in self.discarded.iter_mut().chain([&mut self.replaced]) {
            self.retired
                .extend(unreached.drain(..).map(|id| (version, id)));
        }
    }

    /// Ends the transaction, and discards its changes.
    pub fn abort(&mut self) {
        while let Some(id) = self.appended.pop() {
            self.leaf_writer(id).abort();
        }
        while let Some(id) = self.taken.pop() {
            self.release(id);
        }
        for unreached in self.discarded.iter_mut().chain([&mut self.replaced]) {
            self.unreached_bytes -= unreached
                .drain(..)
                .map(|id| id.kind().bytes())
                .sum::<usize>();
        }
    }

    /// Frees the nodes that no reader reaches. `oldest_pinned` was read after the last publication.
    pub fn reclaim(&mut self, oldest_pinned: Version) {
        while let Some(&(version, id)) = self.retired.front()
            && version <= oldest_pinned
        {
            self.retired.pop_front();
            self.unreached_bytes -= id.kind().bytes();
            self.release(id);
        }
    }

    fn release(&mut self, id: NodeId) {
        self.used_bytes -= id.kind().bytes();
        self.free[id.kind() as usize].push(id);
    }

    /// Divides another chunk into free nodes of one kind.
    #[cold]
    fn add_chunk(&mut self, kind: NodeKind) {
        let memory = self.frames.take_chunk();
        self.frames.node_chunks[self.chunks].store(memory.start.as_ptr(), Ordering::Release);
        self.frames.keep_memory([memory]);
        let id = |index| NodeId::new(self.chunks * CHUNK_BYTES + index * kind.bytes(), kind);
        self.free[kind as usize].extend((0..CHUNK_BYTES / kind.bytes()).rev().map(id));
        self.chunks += 1;
    }

    /// Returns a node that nobody reads (rule 2).
    fn take(&mut self, kind: NodeKind) -> NodeId {
        if let Some(id) = self.discarded[kind as usize].pop() {
            self.unreached_bytes -= kind.bytes();
            return id;
        }
        if self.free[kind as usize].is_empty() {
            self.add_chunk(kind);
        }
        let id = self.free[kind as usize]
            .pop()
            .expect("a chunk was just added");
        self.used_bytes += kind.bytes();
        self.taken.push(id);
        id
    }

    /// Records that the open transaction no longer reaches a node.
    pub fn retire(&mut self, id: NodeId) {
        let txn = if id.is_leaf() {
            self.nodes().leaf(id).txn()
        } else {
            self.nodes().branch(id).txn
        };
        if txn == self.txn {
            self.discarded[id.kind() as usize].push(id);
        } else {
            self.replaced.push(id);
        }
        self.unreached_bytes += id.kind().bytes();
    }

    /// Makes a leaf without keys.
    pub fn add_empty_leaf(&mut self) -> NodeId {
        let id = self.take(NodeKind::Leaf);
        // SAFETY: nobody reads the node.
        unsafe { LeafWriter::build(self.nodes().address(id), self.txn, std::iter::empty()) };
        id
    }

    /// Makes a leaf with the newest records in these slots of another one, which is not retired.
    pub fn copy_leaf(&mut self, from: NodeId, slots: &[Slot]) -> NodeId {
        let id = self.take(NodeKind::Leaf);
        assert_ne!(id, from, "a leaf is copied to another one");
        let source = self.nodes().leaf(from);
        let records = slots.iter().map(|slot| source.newest(*slot));
        // SAFETY: nobody reads the node.
        unsafe { LeafWriter::build(self.nodes().address(id), self.txn, records) };
        id
    }

    #[inline(always)]
    fn leaf_writer(&mut self, id: NodeId) -> LeafWriter<'_> {
        // SAFETY: there is one owner, and the result borrows it exclusively.
        unsafe { LeafWriter::new(self.nodes().leaf(id), self.txn) }
    }

    /// Passes the writer's side of a leaf to `read`.
    #[inline(always)]
    pub fn inspect_leaf<T>(&mut self, id: NodeId, read: impl FnOnce(&LeafWriter<'_>) -> T) -> T {
        read(&self.leaf_writer(id))
    }

    /// Returns a leaf for appending.
    #[inline(always)]
    pub fn leaf_mut(&mut self, id: NodeId) -> LeafWriter<'_> {
        if self.leaf_writer(id).last_txn() != self.txn {
            self.appended.push(id);
        }
        self.leaf_writer(id)
    }

    /// Stores a copy of a branch, in the smallest size that holds it.
    pub fn add_branch(&mut self, branch: &Branch) -> NodeId {
        let id = self.take(branch.needed_kind());
        // SAFETY: nobody reads the node.
        let new = unsafe { &mut *self.nodes().branch_address(id) };
        new.copy_from(branch);
        new.txn = self.txn;
        track_write(new);
        id
    }

    /// Replaces a published branch by a copy; one of the open transaction stays.
    #[inline]
    pub fn make_writable(&mut self, id: NodeId) -> NodeId {
        if self.nodes().branch(id).txn == self.txn {
            return id;
        }
        let copy = self.take(id.kind());
        // SAFETY: nobody reads the copy, so it is another node.
        let new = unsafe { &mut *self.nodes().branch_address(copy) };
        new.copy_from(self.nodes().branch(id));
        new.txn = self.txn;
        track_write(new);
        self.retire(id);
        copy
    }

    /// Returns a branch of the open transaction for changing.
    #[inline]
    pub fn branch_mut(&mut self, id: NodeId) -> &mut Branch {
        assert_eq!(
            self.nodes().branch(id).txn,
            self.txn,
            "the branch is published"
        );
        let branch = self.nodes().branch_address(id);
        track_write(branch);
        // SAFETY: no reader reaches a branch of the open transaction (rule 1).
        unsafe { &mut *branch }
    }
}
