//! The requests and messages of a watch stream.
//!
//! A stream carries any number of watches, each with an id that is unique on that stream.

use super::{KeyValue, OwnedKeyValue};

/// A client's request on a watch stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchRequest<'a> {
    /// Start a watch.
    Create(WatchCreate<'a>),
    /// Cancel a watch; an unknown id is ignored.
    Cancel {
        /// The watch's id.
        watch_id: i64,
    },
    /// Report the revision up to which all events have been sent; ignored unless every watch of the
    /// stream is up to date.
    Progress,
    /// End the stream.
    Close,
}

/// Starts a watch on a key or an interval of keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WatchCreate<'a> {
    /// First key; empty means the smallest key, a single zero byte.
    pub key: &'a [u8],
    /// As in [`super::RangeRequest::range_end`].
    pub range_end: &'a [u8],
    /// The first revision whose events are sent; 0 means the store's next revision.
    pub start_revision: i64,
    /// The watch's id. If it is 0, the server chooses one, starting at 0.
    pub watch_id: i64,
    /// Send each pair as it was before the event's revision, too.
    pub prev_kv: bool,
    /// Send progress notifications from time to time when there are no events.
    pub progress_notify: bool,
    /// Allow the server to split the events of one revision over several messages if they are too
    /// large for one.
    pub fragment: bool,
    /// Do not send puts.
    pub no_put: bool,
    /// Do not send deletes.
    pub no_delete: bool,
}

/// The kind of a change to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// The key was written.
    Put,
    /// The key was deleted.
    Delete,
}

/// One change of one key, borrowed from where it is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event<'a> {
    /// The kind of the change.
    pub kind: EventKind,
    /// The pair after a put. For a delete, only the key, with the delete's revision as
    /// `mod_revision`.
    pub kv: KeyValue<'a>,
    /// The pair before the event's revision, if requested. `None` if the event created the key, or
    /// if that history has been compacted.
    pub prev_kv: Option<KeyValue<'a>>,
}

impl Event<'_> {
    /// Returns whether the event is a put that created the key.
    pub fn is_create(&self) -> bool {
        self.kind == EventKind::Put && self.kv.create_revision == self.kv.mod_revision
    }

    /// Returns a copy that owns its bytes.
    pub fn to_owned(&self) -> OwnedEvent {
        OwnedEvent {
            kind: self.kind,
            kv: self.kv.to_owned(),
            prev_kv: self.prev_kv.map(|kv| kv.to_owned()),
        }
    }
}

/// An owned [`Event`], with the same fields.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of Event")]
pub struct OwnedEvent {
    pub kind: EventKind,
    pub kv: OwnedKeyValue,
    pub prev_kv: Option<OwnedKeyValue>,
}

impl OwnedEvent {
    /// Returns the event as a borrowed [`Event`].
    pub fn borrow(&self) -> Event<'_> {
        Event {
            kind: self.kind,
            kv: self.kv.borrow(),
            prev_kv: self.prev_kv.as_ref().map(OwnedKeyValue::borrow),
        }
    }
}

/// A message on a watch stream, without its header. The header's revision is: for a new watch, the
/// store's revision at its creation; for events, their revision or a later one; for progress, the
/// revision up to which all events have been sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchResponse {
    /// The watch was created; sent before any other message about it.
    Created {
        /// The watch's id.
        watch_id: i64,
    },
    /// A watch was refused.
    Refused {
        /// The reason, in etcd's words.
        reason: String,
    },
    /// Events for one or more watches.
    Events {
        /// The watches that these events are for.
        watch_ids: Vec<i64>,
        /// The events in order of revision. The changes of one revision are in one message, unless
        /// the watch allows fragments.
        events: Vec<OwnedEvent>,
        /// Whether more changes of the last revision follow.
        fragment: bool,
    },
    /// A watch has ended.
    Cancelled {
        /// The watch's id.
        watch_id: i64,
        /// If the next event of the watch was compacted: the oldest revision at which a new watch
        /// can start. Otherwise 0.
        compact_revision: i64,
        /// The reason, if neither the client nor a compaction ended the watch.
        reason: String,
    },
    /// All events up to the header's revision have been sent.
    Progress {
        /// The watches that this applies to; empty means all watches of the stream.
        watch_ids: Vec<i64>,
    },
    /// The stream has ended.
    Closed,
}

/// Why the server refused or ended a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchRefusal {
    /// The interval ends before it begins.
    EmptyRange,
    /// The stream already has a watch with that id.
    DuplicateId,
    /// The start revision is negative. etcd gives the same reason as for a compacted revision.
    Compacted,
    /// The limit on watches is reached.
    TooMany,
    /// The events of one revision exceed the largest possible message.
    TooLarge,
    /// Stored data does not match its checksum.
    Corrupt,
}

impl WatchRefusal {
    /// Returns the reason as text. If etcd refuses watches for the same reason, the text is etcd's,
    /// because clients match on it.
    pub fn reason(self) -> &'static str {
        match self {
            WatchRefusal::EmptyRange => "mvcc: watcher range is empty",
            WatchRefusal::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
            WatchRefusal::Compacted => super::Error::Compacted.message(),
            WatchRefusal::TooMany => super::Error::TooManyRequests.message(),
            WatchRefusal::TooLarge => super::Error::ResponseTooLarge.message(),
            WatchRefusal::Corrupt => super::Error::Corrupt.message(),
        }
    }
}
