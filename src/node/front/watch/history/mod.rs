//! Reads events in place from a pinned root: whole revisions, within a budget.

pub mod decompression;
pub mod segments;

use decompression::StoredEvent;
use quoin_state::limits;
use quoin_storage::mvcc::{self, Error, Revision, View};
use quoin_storage::tree::{TreeId, TreeRead};

/// In the cost of a read, this many bytes count as one event, so that large events cost as much as
/// the same number of bytes in small ones.
pub const BYTES_PER_EVENT: usize = limits::WATCH_BYTES_PER_TURN / limits::WATCH_EVENTS_PER_TURN;

/// The limits of one read.
#[derive(Debug, Clone, Copy)]
pub struct ReadLimits {
    pub events: usize,
    pub bytes: usize,
    /// The maximum number of events of one revision; a revision with more is not read.
    pub events_per_revision: usize,
}

/// The events of consecutive revisions.
#[derive(Debug)]
pub struct HistoryRange<'v> {
    pub events: Vec<mvcc::Event<'v>>,
    /// The revision up to which all events have been read.
    pub through: i64,
    /// Bytes of the keys and values that were read.
    pub bytes: usize,
}

impl HistoryRange<'_> {
    /// Returns the cost of reading the range, in events.
    pub fn cost(&self) -> usize {
        self.events.len().max(self.bytes / BYTES_PER_EVENT)
    }

    /// Returns the revision of the first event, which must exist.
    pub fn first_revision(&self) -> i64 {
        self.events[0].revision.main
    }

    /// Returns whether all events belong to the same revision.
    pub fn is_single_revision(&self) -> bool {
        self.events
            .last()
            .is_none_or(|last| last.revision.main == self.first_revision())
    }

    /// Ends the range after its first revision. `bytes` still counts all that was read.
    pub fn keep_first_revision(&mut self) {
        let first = self.first_revision();
        let count = self
            .events
            .partition_point(|event| event.revision.main == first);
        self.events.truncate(count);
        self.through = first;
    }
}

#[derive(Debug)]
pub enum ReadResult<'v> {
    /// Whole revisions, at least one if there are any.
    HistoryRange(HistoryRange<'v>),
    /// The first revision alone has more events than a turn may read.
    LargeRevision(i64),
}

/// Reads events from the start of revision `from` on, which may be compacted but not purged.
pub fn read<'v, T: TreeRead>(
    view: &View<'v, T>,
    from: i64,
    read_limits: ReadLimits,
) -> Result<ReadResult<'v>, Error> {
    let mut history = HistoryRange {
        events: Vec::new(),
        through: view.horizon().revision,
        bytes: 0,
    };
    // The index of the last revision's first event.
    let mut revision_start = 0;
    let mut large_revision = None;
    let mut collect = |event: &mvcc::Event<'v>| {
        let at = event.revision.main;
        let is_full =
            history.events.len() >= read_limits.events || history.bytes >= read_limits.bytes;
        match history.events.last() {
            Some(before) if before.revision.main == at => {
                if history.events.len() - revision_start >= read_limits.events_per_revision {
                    large_revision = Some(at);
                    return Ok(false);
                }
            }
            Some(_) if is_full => {
                history.through = at - 1;
                return Ok(false);
            }
            _ => revision_start = history.events.len(),
        }
        history.bytes += event.key.len() + event.value.len();
        history.events.push(*event);
        Ok(true)
    };
    view.unpurged_events(Revision::first(from), &mut collect)?;
    if let Some(at) = large_revision {
        history.events.truncate(revision_start);
        if history.events.is_empty() {
            return Ok(ReadResult::LargeRevision(at));
        }
        history.through = at - 1;
    }
    Ok(ReadResult::HistoryRange(history))
}

/// Returns the changes that contain the previous pairs of these events.
pub fn previous<'e>(events: impl Iterator<Item = &'e mvcc::Event<'e>>) -> Vec<Revision> {
    let changes = events.filter(|event| !event.creates());
    changes.map(|event| event.prev).collect()
}

/// Returns the event for a change; with `prev_kv`, looks up the pair before it.
pub fn stored_event<'v, T: TreeRead>(
    view: &View<'v, T>,
    change: &mvcc::Event<'v>,
    prev_kv: bool,
) -> Result<StoredEvent<'v>, Error> {
    let previous = if prev_kv && !change.creates() {
        prev(view, change)?
    } else {
        None
    };
    Ok(StoredEvent {
        change: *change,
        previous,
    })
}

/// Returns the pair before the event's revision, unless it was purged. As in etcd, earlier changes
/// of the key within the same revision do not count.
fn prev<'v, T: TreeRead>(
    view: &View<'v, T>,
    event: &mvcc::Event<'v>,
) -> Result<Option<mvcc::Event<'v>>, Error> {
    let corrupt = |what| Error::corrupt(TreeId::Revision, event.key, what);
    // This loop is short: a revision changes a key at most once for each operation of a
    // transaction.
    let mut at = event.prev;
    let mut is_direct_predecessor = true;
    loop {
        match view.event(at)? {
            Some(prev) if prev.key != event.key || is_direct_predecessor && prev.tombstone => {
                return Err(corrupt("an event that points to the wrong previous event"));
            }
            Some(prev) if prev.revision.main < event.revision.main => {
                return Ok((!prev.tombstone).then_some(prev));
            }
            // The key was created in this revision, so it had no pair before it. The link to the delete before that is
            // not followed: that delete may be purged, and its absence would be reported as damage.
            Some(prev) if prev.creates() && prev.prev.main < event.revision.main => {
                return Ok(None);
            }
            Some(prev) => {
                at = prev.prev;
                is_direct_predecessor = false;
            }
            None if event.revision.main > view.horizon().compacted => {
                return Err(corrupt("an event whose previous event is missing"));
            }
            None => return Ok(None),
        }
    }
}
