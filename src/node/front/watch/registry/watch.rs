//! One watch, and the positions that it can have.

use super::passes::PassId;
use crate::watch::collections::ids::{GroupId, StreamId, TypedSlab, WatchIndex};
use crate::watch::collections::lists::{Link, Links};

/// The state of a watch; docs/internals/requests/watch.md has a picture. Only the registry changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// Up to date: the watch shares the head, and is in the list of its group.
    Live,
    /// Behind: the watch has a cursor of its own, and is in its stream's list of laggards.
    Lagging,
    /// Behind: the watch waits for a pass to reach its next revision.
    AheadOfPass(PassId),
    /// Behind: the watch shares the cursor of a pass, and is in its index.
    InPass(PassId),
    /// The watch begins after the head, and is in the list of the revision at which it begins.
    Ahead,
}

/// One watch. It is small because there may be millions.
#[derive(Debug)]
pub struct Watch {
    /// The id by which the client refers to the watch, unique within its stream.
    pub id: i64,
    /// The next revision to deliver; earlier events were delivered, or precede the start. It is not
    /// updated while the watch shares the head or the cursor of a pass.
    pub next: i64,
    pub stream: StreamId,
    pub group: GroupId,
    /// The links in the list of watches at the same position.
    pub(super) position_link: Link,
    /// The links in the list of watches of the same stream.
    pub(super) stream_link: Link,
    pub(super) position: Position,
    /// Whether the client requested progress notifications.
    pub progress: bool,
    /// Whether nothing was sent since the last progress report.
    pub idle: bool,
    /// Whether the watch was created to begin at a future revision, and has not lagged since. Such a watch gets no
    /// progress notification before the head has reached that revision; see [`Watch::is_current`].
    pub future: bool,
    /// Whether the watch has been up to date at any time since it was created. As a laggard, such a watch may still
    /// read compacted events until they are purged, and the purge waits briefly for it if its client keeps up.
    pub was_live: bool,
}

impl Watch {
    pub fn position(&self) -> Position {
        self.position
    }

    /// Returns the next watch in the list of this one's position.
    pub fn next_at_position(&self) -> Option<WatchIndex> {
        self.position_link.next()
    }

    /// Returns whether the watch has received everything up to the head, and does not start after it.
    pub fn is_current(&self, head: i64) -> bool {
        self.position == Position::Live && (!self.future || self.next <= head)
    }
}

pub type WatchSlab = TypedSlab<WatchIndex, Watch>;

impl Links for WatchSlab {
    fn link(&mut self, watch: WatchIndex) -> &mut Link {
        &mut self[watch].position_link
    }
}

/// The watches, linked in the lists of their streams.
pub struct StreamLinks<'w>(pub &'w mut WatchSlab);

impl Links for StreamLinks<'_> {
    fn link(&mut self, watch: WatchIndex) -> &mut Link {
        &mut self.0[watch].stream_link
    }
}
