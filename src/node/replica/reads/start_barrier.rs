//! The read barrier that shows that a member has caught up with its cluster since its start.

use crate::messages::FrontId;
use crate::propose::reads::ReadBarriers;
use quoin_state::limits;

/// Stands for the front in this read barrier; no front has this number.
pub const START_BARRIER: FrontId = FrontId(u16::MAX - 1);
const _: () = assert!(limits::FRONTS_MAX < START_BARRIER.0);

/// The state of this read barrier, which each member requests after its start.
#[derive(Debug, PartialEq, Eq)]
pub enum StartBarrier {
    /// Not requested yet, or it has failed.
    Due,
    /// Requested.
    Waiting,
    /// The member has applied everything that was committed when it requested the barrier,
    /// since this time.
    Passed(u64),
    /// The member has also reported that it is ready.
    Reported,
}

impl StartBarrier {
    /// Returns whether the member has caught up.
    pub fn has_passed(&self) -> bool {
        matches!(self, StartBarrier::Passed(_) | StartBarrier::Reported)
    }

    /// Requests the barrier if it is due.
    pub fn request(&mut self, reads: &mut ReadBarriers) {
        if *self == StartBarrier::Due {
            reads.push_own((START_BARRIER, 0));
            *self = StartBarrier::Waiting;
        }
    }
}
