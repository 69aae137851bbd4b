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
    /// Not requested yet, or it has failed or taken too long.
    Due,
    /// Requested at this time.
    Waiting(u64),
    /// The member has applied everything that was committed when it requested the barrier,
    /// soon afterwards, and since this time.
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
    pub fn request(&mut self, reads: &mut ReadBarriers, now_ns: u64) {
        if *self == StartBarrier::Due {
            reads.push_own((START_BARRIER, 0));
            *self = StartBarrier::Waiting(now_ns);
        }
    }

    /// Records that the barrier is released. If it has taken longer than `limit_ns`, the cluster has
    /// gone on meanwhile, and the reads of clients might wait as long. Another one is due then.
    pub fn release(&mut self, limit_ns: u64, now_ns: u64) {
        let StartBarrier::Waiting(since_ns) = *self else {
            unreachable!("only a requested barrier is released");
        };
        *self = if now_ns.saturating_sub(since_ns) <= limit_ns {
            StartBarrier::Passed(now_ns)
        } else {
            StartBarrier::Due
        };
    }
}
