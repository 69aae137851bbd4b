//! The memory of the map of waiting changes.
//!
//! Rules 1 and 2 of the [parent module](super) hold for nodes as they do for frames.

use super::frames::{CHUNK_FRAMES, Frames};
use crate::page::PAGE_SIZE;
use crate::tree::version::Version;
use crate::tree::waiting::node::{NODE_BYTES, Node, NodeId};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicPtr, Ordering};

const CHUNK_NODES: usize = CHUNK_FRAMES * PAGE_SIZE / NODE_BYTES;

/// Reads nodes.
#[derive(Clone, Copy)]
pub struct Nodes<'a> {
    chunks: &'a [AtomicPtr<u8>],
}

impl<'a> Nodes<'a> {
    /// # Safety
    /// During `'a`, no node that the value is asked for may be changed or freed.
    #[inline(always)]
    pub(super) unsafe fn new(frames: &'a Frames) -> Nodes<'a> {
        let chunks = &frames.node_chunks;
        Nodes { chunks }
    }

    #[inline(always)]
    fn address(self, id: NodeId) -> *mut Node {
        let chunk = self.chunks[id.0 as usize / CHUNK_NODES].load(Ordering::Acquire);
        assert!(!chunk.is_null(), "the node was allocated");
        chunk
            .cast::<Node>()
            .wrapping_add(id.0 as usize % CHUNK_NODES)
    }

    #[inline(always)]
    pub fn get(self, id: NodeId) -> &'a Node {
        // SAFETY: inside an aligned, initialised chunk that `Frames` keeps, and any bytes are a node.
        // It does not change, by the contract of `new`.
        unsafe { &*self.address(id) }
    }
}

/// The writer's side of the nodes: only it creates, changes and frees them.
pub struct NodeOwner {
    frames: Arc<Frames>,
    /// The open transaction. Only nodes that contain this number may be changed.
    txn: u64,
    chunks: usize,
    free: Vec<NodeId>,
    /// The nodes that the open transaction has made, and those that it no longer reaches.
    taken: Vec<NodeId>,
    replaced: Vec<NodeId>,
    /// Nodes that only readers of an older version than the given one reach.
    retired: VecDeque<(Version, NodeId)>,
}

impl NodeOwner {
    /// Creates the only owner of these frames' nodes, with the transaction `txn` open.
    pub fn new(frames: Arc<Frames>, txn: u64) -> NodeOwner {
        NodeOwner {
            frames,
            txn,
            chunks: 0,
            free: Vec::new(),
            taken: Vec::new(),
            replaced: Vec::new(),
            retired: VecDeque::new(),
        }
    }

    #[inline(always)]
    pub fn nodes(&self) -> Nodes<'_> {
        // SAFETY: changing or freeing a node needs `&mut self`.
        unsafe { Nodes::new(&self.frames) }
    }

    /// Returns the bytes of all nodes that are not free.
    pub fn bytes(&self) -> u64 {
        ((self.chunks * CHUNK_NODES - self.free.len()) * NODE_BYTES) as u64
    }

    /// Returns the bytes of the nodes that the newest state reaches.
    pub fn live_bytes(&self) -> u64 {
        self.bytes() - ((self.retired.len() + self.replaced.len()) * NODE_BYTES) as u64
    }

    pub fn open_txn(&mut self, txn: u64) {
        assert!(txn > self.txn, "transaction {txn} follows {}", self.txn);
        self.txn = txn;
    }

    /// Ends the transaction, whose changes readers of `version` see.
    pub fn commit(&mut self, version: Version) {
        self.taken.clear();
        (self.retired).extend(self.replaced.drain(..).map(|id| (version, id)));
    }

    pub fn abort(&mut self) {
        self.free.append(&mut self.taken);
        self.replaced.clear();
    }

    /// Frees the nodes that no reader reaches. `oldest_pinned` was read after the last publication.
    pub fn reclaim(&mut self, oldest_pinned: Version) {
        let count = self.retired.partition_point(|(at, _)| *at <= oldest_pinned);
        (self.free).extend(self.retired.drain(..count).map(|(_, id)| id));
    }

    fn take(&mut self) -> NodeId {
        if self.free.is_empty() {
            let memory = self.frames.take_chunk();
            self.frames.node_chunks[self.chunks].store(memory.start.as_ptr(), Ordering::Release);
            self.frames.keep_memory([memory]);
            let numbers = self.chunks * CHUNK_NODES..(self.chunks + 1) * CHUNK_NODES;
            self.free.extend(numbers.rev().map(|at| NodeId(at as u32)));
            self.chunks += 1;
        }
        let id = self.free.pop().expect("a chunk was just added");
        self.taken.push(id);
        if let Some(&next) = self.free.last() {
            self.nodes().get(next).prefetch();
        }
        id
    }

    /// Stores a new node.
    pub fn add(&mut self, node: Node) -> NodeId {
        let id = self.take();
        // SAFETY: the node was free, so nobody reads it (rule 2).
        let new = unsafe { &mut *self.nodes().address(id) };
        (*new, new.txn) = (node, self.txn);
        id
    }

    /// Replaces a published node by a copy; one of the open transaction stays.
    #[inline]
    pub fn make_writable(&mut self, id: NodeId) -> NodeId {
        if self.nodes().get(id).txn == self.txn {
            return id;
        }
        let copy = self.take();
        // SAFETY: the copy was free, so it is another node, and nobody reads it (rule 2).
        let new = unsafe { &mut *self.nodes().address(copy) };
        *new = *self.nodes().get(id);
        new.txn = self.txn;
        self.retire(id);
        copy
    }

    /// Records that the open transaction no longer reaches a node.
    pub fn retire(&mut self, id: NodeId) {
        self.replaced.push(id);
    }

    /// Returns a node of the open transaction for changing.
    #[inline]
    pub fn node_mut(&mut self, id: NodeId) -> &mut Node {
        assert_eq!(self.nodes().get(id).txn, self.txn, "the node is published");
        // SAFETY: no reader reaches a node of the open transaction (rule 1).
        unsafe { &mut *self.nodes().address(id) }
    }
}
