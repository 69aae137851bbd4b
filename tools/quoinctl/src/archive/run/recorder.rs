//! Puts changes and marks in order, and into the segment that is open.

use crate::archive::chain::Chain;
use crate::archive::listing::{Marker, SEGMENT};
use crate::archive::mark::Mark;
use crate::archive::moment::{HEARTBEAT, MARKS_APART_MAX};
use crate::archive::segment::{Kind, SegmentWriter, Trailer, file_error};
use crate::archive::storage::Draft;
use crate::archive::time::Time;
use crate::error::CommandError;
use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

/// The end of a chain. Whenever it is not locked, it has only whole revisions.
pub struct Recorder {
    chain: Chain,
    compresses: bool,
    /// The open segment, or the error that has made it incomplete.
    open: io::Result<SegmentWriter>,
    /// The trailer that the open segment would get.
    pub end: Trailer,
    /// The trailer of the newest segment on the disk.
    pub durable: Trailer,
    /// The uncompressed length of this session's records, and of those up to [`Recorder::durable`].
    pub added_bytes: u64,
    pub durable_bytes: u64,
    /// The marks whose revisions the watch has not reached.
    pub waiting: VecDeque<Mark>,
    /// When the watch has last advanced, or had nothing to do.
    pub advanced: Instant,
    /// The number of marks that were written.
    pub marks: usize,
    /// The markers that have to precede the open segment.
    pub markers: Vec<Marker>,
    /// When the last mark was added, by both clocks.
    added: Option<(Instant, Time)>,
    /// The sum of the marks of this session.
    state: Mark,
    /// Whether the open segment has more than times.
    has_changes: bool,
    /// When the open segment was begun; `None` if it should end at once.
    opened: Option<Instant>,
}

impl Recorder {
    /// Continues a chain after a segment, whose number is 0 in a new chain.
    pub fn new(chain: Chain, durable: Trailer, compresses: bool) -> Recorder {
        Recorder {
            open: SegmentWriter::create(&chain.path(durable.number + 1, SEGMENT), compresses),
            compresses,
            chain,
            end: following(durable),
            durable,
            added_bytes: 0,
            durable_bytes: 0,
            waiting: VecDeque::new(),
            advanced: Instant::now(),
            added: None,
            marks: 0,
            markers: Vec::new(),
            state: Mark::default(),
            has_changes: false,
            opened: Some(Instant::now()),
        }
    }

    fn write(&mut self, kind: Kind, bytes: &[u8]) {
        self.added_bytes += bytes.len() as u64;
        if let Ok(open) = &mut self.open
            && let Err(error) = open.add(kind, bytes)
        {
            self.open = Err(error);
        }
    }

    /// Adds the responses of the watch that complete the history up to a revision.
    pub fn add_changes<B: AsRef<[u8]>>(
        &mut self,
        responses: impl IntoIterator<Item = io::Result<B>>,
        revision: i64,
    ) {
        for response in responses {
            match response {
                Ok(response) => self.write(Kind::Changes, response.as_ref()),
                Err(error) => {
                    self.open = Err(error);
                    return;
                }
            }
        }
        (self.end.revision, self.has_changes, self.advanced) = (revision, true, Instant::now());
        self.write_marks();
    }

    /// Adds a mark, once the changes have reached its revision.
    pub fn add_mark(&mut self, mark: Mark) {
        if self.waiting.is_empty() {
            self.advanced = Instant::now();
        }
        if let Some((at, time)) = self.added.replace((Instant::now(), mark.time))
            && mark.time.since(time) > at.elapsed() + MARKS_APART_MAX
        {
            self.markers.push(Marker::Clock(time, mark.time));
        }
        self.waiting.push_back(mark);
        self.write_marks();
    }

    fn write_marks(&mut self) {
        while self
            .waiting
            .front()
            .is_some_and(|mark| mark.revision <= self.end.revision)
            && let Some(mark) = self.waiting.pop_front()
        {
            self.write(Kind::Mark, &mark.encode());
            self.marks += 1;
            self.markers.extend(
                (mark.time < self.end.time).then_some(Marker::Clock(mark.time, self.end.time)),
            );
            if mark.revision != self.end.marked {
                (self.end.changed, self.has_changes) = (mark.time, true);
            }
            self.has_changes |= mark.users.is_some() || !mark.leases.is_empty();
            (self.end.marked, self.end.time) = (mark.revision, mark.time);
            self.state.advance(mark);
        }
    }

    /// Writes all leases and users, so that a replay can begin at the open segment with a snapshot that
    /// is taken afterwards. Returns the segment's number; `None` until they are known.
    pub fn begin_base(&mut self) -> Option<u64> {
        self.state.is_whole.then(|| {
            self.write(Kind::Mark, &self.state.encode());
            self.opened = None;
            self.end.number
        })
    }

    /// Records that a snapshot is complete, so that its loss will be noticed.
    pub fn add_snapshot(&mut self, number: u64) {
        (self.end.snapshot, self.has_changes) = (number, true);
    }

    /// Returns whether the open segment should end, given that a segment with changes lasts for
    /// `interval`.
    pub fn is_due(&self, interval: Duration) -> bool {
        let limit = if self.end.number == 1 {
            // Nothing before a chain's first snapshot can be restored, so that snapshot ends this segment.
            Duration::MAX
        } else if self.has_changes {
            interval
        } else {
            HEARTBEAT
        };
        self.open.is_err() || self.opened.is_none_or(|at| at.elapsed() >= limit)
    }

    /// Returns whether the open segment has had only times for a whole [`HEARTBEAT`].
    pub fn is_heartbeat(&self) -> bool {
        !self.has_changes && self.opened.is_some_and(|at| at.elapsed() >= HEARTBEAT)
    }

    /// Ends the open segment. The caller completes its file, and after any error no other.
    pub fn seal(&mut self) -> Result<(Draft, Trailer), CommandError> {
        let mut trailer = self.end;
        let next = SegmentWriter::create(
            &self.chain.path(trailer.number + 1, SEGMENT),
            self.compresses,
        );
        let part =
            std::mem::replace(&mut self.open, next).and_then(|open| open.finish(&mut trailer));
        (self.end, self.has_changes, self.opened) =
            (following(trailer), false, Some(Instant::now()));
        Ok((
            part.map_err(|error| file_error(&self.chain.dir.draft_dir(), error))?,
            trailer,
        ))
    }
}

fn following(trailer: Trailer) -> Trailer {
    let previous = if trailer.number == 0 {
        0
    } else {
        trailer.checksum()
    };
    Trailer {
        number: trailer.number + 1,
        previous,
        ..trailer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::storage::Location;

    #[test]
    fn a_chain_begins_with_its_snapshot_however_late_that_is() {
        let dir = tempfile::tempdir().unwrap();
        let chain = Chain::create(&Location::open(dir.path()).unwrap()).unwrap();
        let mut recorder = Recorder::new(chain, Trailer::default(), false);
        recorder.add_mark(Mark {
            is_whole: true,
            ..Mark::default()
        });
        recorder.add_changes([Ok(b"changes")], 1);
        assert!(!recorder.is_due(Duration::ZERO));

        assert_eq!(recorder.begin_base(), Some(1));
        assert!(recorder.is_due(Duration::MAX));
        recorder.seal().unwrap();
        recorder.add_changes([Ok(b"changes")], 2);
        assert!(recorder.is_due(Duration::ZERO));
    }
}
