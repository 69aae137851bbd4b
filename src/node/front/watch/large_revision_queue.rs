//! The streams that wait for large revisions, and what has been prepared for them.

use super::ids::{GroupId, StreamId};
use super::runs::SortedRuns;
use quoin_storage::mvcc::{Error, View};
use quoin_storage::tree::TreeRead;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

/// A stream whose first laggards have reached a large revision.
#[derive(Debug, Clone, Copy)]
pub(super) struct WaitingStream {
    pub stream: StreamId,
    pub revision: i64,
    /// The group of watches (those with the same interest) whose events have to be encoded over
    /// several turns; `None` if the changes of the revision have to be divided into sorted runs first.
    pub group: Option<GroupId>,
}

/// The events of a large revision for one group. They are kept after encoding until no stream
/// waits.
#[derive(Debug, Clone, Copy)]
pub(super) struct RevisionEncoding {
    pub group: GroupId,
    pub revision: i64,
    /// The next change to read; `None` when encoding is complete.
    pub next: Option<u32>,
    /// The number of events encoded so far.
    pub events: usize,
    /// Whether encoding has stopped, because the events do not fit in a message.
    pub is_too_large: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct LargeRevisionQueue {
    waiting: VecDeque<WaitingStream>,
    /// The large revision that was examined last.
    runs: Option<Rc<SortedRuns>>,
    encoding: Option<RevisionEncoding>,
    /// The revision and the stream of each chunked delivery, oldest revision first.
    chunked_deliveries: BTreeSet<(i64, StreamId)>,
}

impl LargeRevisionQueue {
    /// Returns whether no stream waits.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn first(&self) -> Option<WaitingStream> {
        self.waiting.front().copied()
    }

    pub fn push(&mut self, stream: WaitingStream) {
        self.waiting.push_back(stream);
    }

    pub fn remove_first(&mut self) {
        self.waiting.pop_front();
    }

    /// Returns the runs of the revision whose changes can be searched by key, if there is one.
    pub fn searchable(&self) -> Option<Rc<SortedRuns>> {
        self.runs.clone().filter(|runs| runs.is_complete())
    }

    pub fn is_searchable(&self, revision: i64) -> bool {
        self.searchable()
            .is_some_and(|runs| runs.revision() == revision)
    }

    /// Continues to make a revision searchable, within the limit of `left` changes.
    pub fn scan<T: TreeRead>(
        &mut self,
        revision: i64,
        runs_max: usize,
        view: &View<'_, T>,
        left: &mut usize,
    ) -> Result<(), Error> {
        let runs = self.runs.take().filter(|runs| runs.revision() == revision);
        let mut runs = runs.unwrap_or_else(|| Rc::new(SortedRuns::new(revision, runs_max)));
        Rc::make_mut(&mut runs).scan(view, left)?;
        self.runs = Some(runs);
        Ok(())
    }

    pub fn encoding(&self) -> Option<RevisionEncoding> {
        self.encoding
    }

    pub fn take_encoding(&mut self) -> Option<RevisionEncoding> {
        self.encoding.take()
    }

    pub fn keep_encoding(&mut self, encoding: RevisionEncoding) {
        self.encoding = Some(encoding);
    }

    /// Drops what was encoded for a group that has ended, because another one may get its id.
    pub fn forget_group(&mut self, group: GroupId) {
        self.encoding.take_if(|encoding| encoding.group == group);
    }

    pub fn begin_chunked_delivery(&mut self, revision: i64, stream: StreamId) {
        self.chunked_deliveries.insert((revision, stream));
    }

    pub fn end_chunked_delivery(&mut self, revision: i64, stream: StreamId) {
        self.chunked_deliveries.remove(&(revision, stream));
    }

    /// Returns the revisions of the chunked deliveries, oldest first.
    pub fn chunked_revisions(&self) -> impl Iterator<Item = i64> {
        self.chunked_deliveries
            .iter()
            .map(|(revision, _)| *revision)
    }
}
