//! The revisions that a front still reads. After a compaction, the purge waits until they have been
//! read, but only for a limited time.

use std::collections::BTreeMap;

/// The revisions that are being read, with the number of readers of each.
#[derive(Debug, Default)]
pub struct ReadRevisions {
    readers: BTreeMap<i64, usize>,
    /// The oldest revision that is being read, as last reported to the replica.
    last_reported: Option<i64>,
    /// The revision that the purge has reached. Readers of older revisions are not reported, because the purge has
    /// already stopped waiting for them. If they stall, they must not delay it again.
    kept: i64,
}

impl ReadRevisions {
    /// Records that a reader has moved from the revision `before` to the revision `now`. `before` is `None` for a new
    /// reader, and `now` for one that has ended.
    pub fn replace(&mut self, before: Option<i64>, now: Option<i64>) {
        if let Some(revision) = now {
            *self.readers.entry(revision).or_default() += 1;
        }
        if let Some(revision) = before
            && let Some(count) = self.readers.get_mut(&revision)
        {
            *count -= 1;
            if *count == 0 {
                self.readers.remove(&revision);
            }
        }
    }

    /// Returns the oldest revision that is being read, if it has changed since the last call;
    /// `Some(None)` means that no revision is being read.
    pub fn take_oldest(&mut self) -> Option<Option<i64>> {
        self.take_oldest_with(None)
    }

    /// Records that the purge has reached this revision.
    pub fn ignore_before(&mut self, kept: i64) {
        self.kept = kept;
    }

    /// Like [`ReadRevisions::take_oldest`], with the ascending revisions of more readers.
    pub fn take_oldest_with(
        &mut self,
        others: impl IntoIterator<Item = i64>,
    ) -> Option<Option<i64>> {
        let own = self
            .readers
            .range(self.kept..)
            .next()
            .map(|(revision, _)| *revision);
        let other = others.into_iter().find(|revision| *revision >= self.kept);
        let oldest = own.into_iter().chain(other).min();
        let last_reported = std::mem::replace(&mut self.last_reported, oldest);
        (last_reported != oldest).then_some(oldest)
    }
}
