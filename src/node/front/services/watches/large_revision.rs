//! Holds the events of a revision that is encoded over several turns.

use crate::requests::ids::{LockWorkflowId, QueueId, WatchOwner};
use crate::watch::event_bytes;
use quoin_etcd::watch::{append_event, block_bytes_max, encoded_bytes};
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
    /// The same for the waiters of a queue.
    Queue(QueueId),
}

/// A revision that is encoded over several turns.
#[derive(Debug)]
pub struct LargeRevision {
    encoding: Encoding,
    /// The revision of the events; 0 while there are none.
    revision: i64,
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
    /// The bytes that count towards the size of a fragment.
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
            revision: 0,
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

    /// Returns the revision for the header of its messages. A native frame has `of_native_frame`. A message of etcd's
    /// API has the revision of its events, for the reason given at
    /// [`EventBatch::etcd_responses`](crate::watch::EventBatch::etcd_responses).
    pub fn header_revision(&self, of_native_frame: i64) -> i64 {
        match self.encoding {
            Encoding::Native => of_native_frame,
            Encoding::Etcd | Encoding::LockWorkflow(..) | Encoding::Queue(_) => self.revision,
        }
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
        self.revision = event.kv.mod_revision;
        let (bytes, part_bytes_max) = match self.encoding {
            Encoding::Etcd => (encoded_bytes(event), block_bytes_max(part_bytes_max)),
            Encoding::Native | Encoding::LockWorkflow(..) | Encoding::Queue(_) => {
                (event_bytes(event), part_bytes_max)
            }
        };
        let used = self.last_part.bytes;
        if self.fragment && used > 0 && used + bytes > part_bytes_max {
            self.seal();
            self.full_parts.push(std::mem::take(&mut self.last_part));
        }
        let part = &mut self.last_part;
        match self.encoding {
            Encoding::Etcd => {
                append_event(event, &mut part.etcd_block);
                self.etcd_bytes += bytes;
            }
            Encoding::Native | Encoding::LockWorkflow(..) | Encoding::Queue(_) => {
                part.native_block.add(event)
            }
        }
        part.bytes += bytes;
        self.bytes += event_bytes(event) + EVENT_OVERHEAD;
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
