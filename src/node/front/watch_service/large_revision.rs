//! Holds the events of a revision that is encoded over several turns.

use crate::ids::{LockWorkflowId, WatchOwner};
use crate::watch::event_bytes;
use quoin_protocol::api::Event;
use quoin_protocol::wire::EventBlock;

/// An allowance for the bytes of an encoded event besides its keys and values.
const EVENT_OVERHEAD: usize = 32;

/// The form in which the owner of a stream receives events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    Native,
    Etcd,
    /// For a lock workflow, which receives the events as they are read.
    LockWorkflow(WatchOwner, LockWorkflowId),
}

/// A revision that is encoded over several turns.
#[derive(Debug)]
pub struct LargeRevision {
    encoding: Encoding,
    /// Whether the revision may be split into several messages.
    fragment: bool,
    /// The messages that have no space for more events.
    full_parts: Vec<RevisionPart>,
    /// The message that is being written.
    last_part: RevisionPart,
    bytes: usize,
    /// Above this size, the events are only measured.
    kept_bytes_max: usize,
    /// The exact length of all events in the encoding of etcd's API, if that is used.
    etcd_bytes: usize,
}

/// The events of one message, in the block for the revision's encoding.
#[derive(Debug, Default)]
pub struct RevisionPart {
    pub native_block: EventBlock,
    pub etcd_block: Vec<u8>,
    /// The bytes of the events' keys and values.
    bytes: usize,
}

/// A message of a large revision.
pub struct Fragment<'r> {
    pub part: &'r RevisionPart,
    /// Whether another message with events of the same revision follows.
    pub more: bool,
}

impl LargeRevision {
    /// Creates a revision without events. `fragment` allows splitting it into several messages.
    pub fn new(encoding: Encoding, fragment: bool, kept_bytes_max: usize) -> LargeRevision {
        LargeRevision {
            encoding,
            fragment,
            full_parts: Vec::new(),
            last_part: RevisionPart::default(),
            bytes: 0,
            kept_bytes_max,
            etcd_bytes: 0,
        }
    }

    pub fn encoding(&self) -> Encoding {
        self.encoding
    }

    /// Returns an estimate of the bytes of all encoded events.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the revision may be split into several messages.
    pub fn allows_fragments(&self) -> bool {
        self.fragment
    }

    /// Returns the exact length of all events for etcd's API.
    pub fn etcd_bytes(&self) -> usize {
        self.etcd_bytes
    }

    /// Returns whether the encoded events are still in memory.
    pub fn is_kept(&self) -> bool {
        self.bytes <= self.kept_bytes_max
    }

    /// Encodes an event. It begins a new message if the last would exceed `part_bytes_max`, and the
    /// revision may be split.
    pub fn add(&mut self, event: &Event<'_>, part_bytes_max: usize) {
        let bytes = event_bytes(event);
        let used = self.last_part.bytes;
        if self.fragment && used > 0 && used + bytes > part_bytes_max {
            self.seal();
            self.full_parts.push(std::mem::take(&mut self.last_part));
        }
        let part = &mut self.last_part;
        let etcd_bytes_before = part.etcd_block.len();
        match self.encoding {
            Encoding::Etcd => quoin_etcd::watch::append_event(event, &mut part.etcd_block),
            Encoding::Native | Encoding::LockWorkflow(..) => part.native_block.add(event),
        }
        part.bytes += bytes;
        self.bytes += bytes + EVENT_OVERHEAD;
        self.etcd_bytes += part.etcd_block.len() - etcd_bytes_before;
        if !self.is_kept() {
            self.full_parts.clear();
            self.last_part = RevisionPart::default();
        }
    }

    /// Completes the last message, so that it can be sent.
    pub fn seal(&mut self) {
        self.last_part.native_block.seal();
    }

    /// Returns the messages in order; there is at least one.
    pub fn fragments(&self) -> impl Iterator<Item = Fragment<'_>> {
        assert!(self.is_kept(), "a watch would miss events");
        let full = self
            .full_parts
            .iter()
            .map(|part| Fragment { part, more: true });
        full.chain([Fragment {
            part: &self.last_part,
            more: false,
        }])
    }
}
