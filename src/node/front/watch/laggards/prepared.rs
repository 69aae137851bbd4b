//! What has been prepared for the streams that wait for a large revision.

use crate::watch::groups::interest::Interest;
use crate::watch::history::segments::SortedSegments;
use quoin_storage::mvcc::{Error, View};
use quoin_storage::tree::TreeRead;
use std::rc::Rc;

/// The state of the encoding of a large revision's events for one group; the sink has the bytes. It is kept until no
/// stream waits, so that further streams with the same interest need no second encoding.
#[derive(Debug, Clone)]
pub struct RevisionEncoding {
    /// The interest of the group. Its id would not do, because another group may get it meanwhile.
    pub interest: Interest,
    pub revision: i64,
    /// The next change to read; `None` when encoding is complete.
    pub next: Option<u32>,
    /// The number of events encoded so far.
    pub events: usize,
    /// Whether encoding has stopped, because the events do not fit in a message.
    pub is_too_large: bool,
}

#[derive(Debug, Default)]
pub struct PreparedRevision {
    /// The large revision that was examined last.
    segments: Option<Rc<SortedSegments>>,
    encoding: Option<RevisionEncoding>,
}

impl PreparedRevision {
    /// Returns the segments of a revision, if its changes can be searched by key.
    pub fn searchable(&self, revision: i64) -> Option<Rc<SortedSegments>> {
        let segments = self.segments.as_ref()?;
        (segments.is_complete() && segments.revision() == revision).then(|| Rc::clone(segments))
    }

    /// Continues to make a revision searchable, within the limit of `left` changes.
    pub fn scan<T: TreeRead>(
        &mut self,
        revision: i64,
        segments_max: usize,
        view: &View<'_, T>,
        left: &mut usize,
    ) -> Result<(), Error> {
        let segments = self
            .segments
            .take()
            .filter(|segments| segments.revision() == revision);
        let mut segments =
            segments.unwrap_or_else(|| Rc::new(SortedSegments::new(revision, segments_max)));
        Rc::make_mut(&mut segments).scan(view, left)?;
        self.segments = Some(segments);
        Ok(())
    }

    pub fn encoding(&self) -> Option<&RevisionEncoding> {
        self.encoding.as_ref()
    }

    pub fn take_encoding(&mut self) -> Option<RevisionEncoding> {
        self.encoding.take()
    }

    pub fn keep_encoding(&mut self, encoding: RevisionEncoding) {
        self.encoding = Some(encoding);
    }
}
