//! A slice of a long range that another thread reads, decompresses and encodes, so that it delays no events.

use super::native::BufferedRange;
use super::range::StreamedRange;
use super::task::{LentRange, StreamTask};
use crate::flow_control::turn::{SliceResult, TurnContext};
use crate::requests::ids::ConnectionId;
use quoin_state::apply::Failure;
use quoin_state::limits;
use quoin_storage::mvcc::View;
use quoin_storage::tree::{Reader, Snapshot};

const SLICES_PER_JOB: usize = 4;

/// The kinds of [`StreamTask`] that can move between threads.
#[derive(Debug)]
enum Range {
    Streamed(Box<StreamedRange>),
    Buffered(Box<BufferedRange>),
}

impl Range {
    /// Processes several slices in one job. Slices are short so that a front's clients do not wait for them, but none
    /// waits for this thread, and each job costs two wake-ups. A stream of messages gets only one slice, because each
    /// of its pieces is a message of its own.
    fn read(
        &mut self,
        view: &View<'_, Snapshot<'_>>,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        for _ in 0..SLICES_PER_JOB {
            let sliced = match self {
                Range::Streamed(range) if !range.is_single_message() => {
                    return range.step(view, out);
                }
                Range::Streamed(range) => range.step(view, out)?,
                Range::Buffered(range) => range.step(view, out)?,
            };
            if sliced == SliceResult::Complete || out.len() >= limits::CHUNK_BYTES / 2 {
                return Ok(sliced);
            }
        }
        Ok(if out.is_empty() {
            SliceResult::Working
        } else {
            SliceResult::Chunk
        })
    }
}

/// The result must be passed to [`Front::end_slice`](crate::Front::end_slice) of the same front: the
/// job has the state of the response, which cannot continue without it.
#[derive(Debug)]
pub struct SliceJob {
    pub(crate) connection: ConnectionId,
    /// The number of the job, which is unique within the front. The number of the request would not identify the
    /// response, because a client may cancel the request and reuse its number while the job runs.
    pub(crate) number: u64,
    range: Range,
}

/// A [`SliceJob`] that has run.
#[derive(Debug)]
pub struct ReadSlice {
    pub(crate) job: SliceJob,
    pub(crate) result: Result<SliceResult, Failure>,
    /// The bytes for the client.
    pub(crate) output: Vec<u8>,
}

impl SliceJob {
    /// Takes the state out of a task, and leaves a [`StreamTask::Lent`]; `None` if the task is not a range.
    fn take(task: &mut StreamTask, connection: ConnectionId, number: u64) -> Option<SliceJob> {
        let lent = StreamTask::Lent(LentRange {
            job: number,
            revision: task.reading_revision()?,
            call_bytes: task.call_bytes(),
            buffered: task.buffered(),
        });
        let range = match std::mem::replace(task, lent) {
            StreamTask::Range(range) => Range::Streamed(range),
            StreamTask::Buffered(range) => Range::Buffered(range),
            other => {
                *task = other;
                return None;
            }
        };
        Some(SliceJob {
            connection,
            number,
            range,
        })
    }

    /// Processes the slice on the newest root.
    pub fn run(mut self, reader: &Reader, now_ns: u64) -> ReadSlice {
        let mut output = Vec::new();
        let mut turn = TurnContext::new(reader, now_ns);
        let view = turn.view().map_err(Failure::from);
        let result = view.and_then(|view| self.range.read(&view.unpurged(), &mut output));
        ReadSlice {
            job: self,
            result,
            output,
        }
    }

    pub(crate) fn into_task(self) -> StreamTask {
        match self.range {
            Range::Streamed(range) => StreamTask::Range(range),
            Range::Buffered(range) => StreamTask::Buffered(range),
        }
    }
}

/// The jobs of a front.
#[derive(Debug, Default)]
pub struct SliceJobs {
    /// The time from which slices may become jobs; `None` if the server has not allowed that.
    allowed_from_ns: Option<u64>,
    are_wanted: bool,
    /// Those that the worker has yet to pass on.
    new: Vec<SliceJob>,
    begun: u64,
    ended: u64,
}

impl SliceJobs {
    pub fn allow_from(&mut self, at_ns: u64) {
        self.allowed_from_ns = Some(at_ns);
    }

    /// Decides whether slices become jobs. A job keeps a slice from delaying events, but costs two wake-ups. So a front
    /// that has no events to deliver reads its slices itself.
    pub fn review(&mut self, has_events: bool, now_ns: u64) {
        self.are_wanted = has_events && self.allowed_from_ns.is_some_and(|at_ns| now_ns >= at_ns);
    }

    pub fn has_new(&self) -> bool {
        !self.new.is_empty()
    }

    /// Returns the jobs that have begun since the last call.
    pub fn take_new(&mut self) -> impl Iterator<Item = SliceJob> {
        self.new.drain(..)
    }

    /// Makes the next slice of a task a job, if that is wanted and possible; returns whether it did.
    pub(crate) fn try_begin(&mut self, task: &mut StreamTask, connection: ConnectionId) -> bool {
        if self.are_wanted
            && self.begun - self.ended < limits::SLICE_JOBS
            && let Some(job) = SliceJob::take(task, connection, self.begun)
        {
            self.begun += 1;
            self.new.push(job);
            return true;
        }
        false
    }

    pub(crate) fn count_end(&mut self) {
        assert!(self.ended < self.begun, "a job ends once");
        self.ended += 1;
    }
}
