//! The revisions that the watch streams of a connection have received only in part.

use quoin_protocol::api::Header;
use std::collections::BTreeMap;

/// How the parts of a revision reach a client.
#[derive(Debug, Clone)]
pub enum Framing {
    /// As fragments of the native protocol, for all these watches at once.
    NativeFragments { header: Header, watches: Vec<i64> },
    /// As fragments of etcd's API.
    EtcdFragments { header: Header, watch: i64 },
    /// As pieces of a single gRPC message, whose length was announced.
    SingleMessage { missing_bytes: usize },
}

#[derive(Debug)]
struct OpenRevision {
    framing: Framing,
    /// The encoded messages that must not be sent between the parts, in order.
    held: Vec<Vec<u8>>,
}

/// The open revisions of a connection, by stream.
#[derive(Debug, Default)]
pub struct OpenRevisions {
    streams: BTreeMap<u64, OpenRevision>,
    /// Invariant: the number of held messages of all streams.
    held_messages: usize,
}

impl OpenRevisions {
    /// Records that a stream has begun to receive a revision.
    pub fn open(&mut self, stream: u64, framing: Framing) {
        let held = Vec::new();
        let unfinished = self.streams.insert(stream, OpenRevision { framing, held });
        assert!(unfinished.is_none(), "two revisions would be interleaved");
    }

    /// Returns the framing of the open revision of a stream, if it has one.
    pub fn framing(&mut self, stream: u64) -> Option<&mut Framing> {
        self.streams.get_mut(&stream).map(|open| &mut open.framing)
    }

    /// Returns the buffer for a message that has to wait; `None` if the stream has no open revision.
    pub fn hold_message(&mut self, stream: u64) -> Option<&mut Vec<u8>> {
        let held = &mut self.streams.get_mut(&stream)?.held;
        held.push(Vec::new());
        self.held_messages += 1;
        held.last_mut()
    }

    /// Returns the number of messages that wait.
    pub fn held_messages(&self) -> usize {
        self.held_messages
    }

    /// Ends the open revision of a stream, if it has one; returns the messages that have waited for that.
    pub fn close(&mut self, stream: u64) -> Vec<Vec<u8>> {
        let held = self
            .streams
            .remove(&stream)
            .map_or_else(Vec::new, |open| open.held);
        self.held_messages -= held.len();
        held
    }
}
