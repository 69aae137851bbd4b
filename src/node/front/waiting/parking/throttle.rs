//! Decides whether the writes of a heavy writer wait: for watches that are far behind, or for light writers
//! (`pipeline_limit`).

use super::pipeline_limit::PipelineLimit;
use crate::config::FrontConfig;
use crate::connections::clients::Client;
use crate::flow_control::recent::RecentSum;
use crate::flow_control::write_window::WriteWindow;
use crate::requests::parked::Reason;
use quoin_node_base::messages::Replies;
use quoin_state::limits;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A writer does not wait for watches if another one writes more than this many times as much.
const HEAVIER: u64 = 4;
/// A writer does not wait for watches either if it has written less than this in about the last second.
const HEAVY_BYTES_MIN: u64 = 8 * WRITE_BYTES as u64;
/// Each write counts as this many bytes more than it has, so that many small writes make a writer heavy, too.
const WRITE_BYTES: usize = limits::KIB;
/// In the long term, the throttle is closed for watches at most this many times as long as it is open. So heavy writers
/// get a quarter of the time even if the watches never catch up.
const CLOSED_TO_OPEN_RATIO: u64 = 3;
/// The throttle may stay closed this much longer than that ratio allows, so a short lag of watches is not cut off by
/// it.
const HOLD_NS_MAX: u64 = 500_000_000;

#[derive(Debug)]
pub struct Throttle {
    window: Arc<WriteWindow>,
    pipeline_limit: PipelineLimit,
    /// The writes that have passed, and are unanswered.
    proposed: usize,
    /// The most that any connection of this front has written recently; see [`HEAVIER`].
    heaviest: RecentSum,
    pub watches_slow_writers: bool,
    /// Whether this front counts among those with watches that are far behind.
    is_far_behind: bool,
    is_closed_for_watches: bool,
    /// A leaky bucket of the time for which the throttle was closed for watches. It drains [`CLOSED_TO_OPEN_RATIO`]
    /// times as fast as it fills, and the throttle does not close for watches while it holds [`HOLD_NS_MAX`] or more.
    held_ns: u64,
    reviewed_ns: u64,
}

impl Throttle {
    pub fn new(config: &FrontConfig) -> Throttle {
        Throttle {
            window: Arc::clone(&config.window),
            pipeline_limit: PipelineLimit::default(),
            proposed: 0,
            heaviest: RecentSum::default(),
            watches_slow_writers: config.watches_slow_writers,
            is_far_behind: false,
            is_closed_for_watches: false,
            held_ns: 0,
            reviewed_ns: 0,
        }
    }

    /// Counts a client's new write; returns the first reason for which it may have to wait.
    #[inline]
    pub fn review_write(&mut self, client: &mut Client<'_>, bytes: usize) -> Option<Reason> {
        let now_ns = client.shared.now_ns();
        let connection = &mut *client.connection;
        let pipelines = connection.in_flight.is_pipeline();
        if pipelines {
            connection.account.mark_heavy(now_ns);
        } else if connection.account.was_light() {
            self.window.note_light_writer(now_ns);
        }
        let own = &mut connection.recent_writes;
        let is_heavy = own.get(now_ns) >= HEAVY_BYTES_MIN.max(self.heaviest.get(now_ns) / HEAVIER);
        own.add((WRITE_BYTES + bytes) as u64, now_ns);
        self.heaviest.raise_to(*own, now_ns);
        if is_heavy && self.is_closed_for_watches {
            return Some(Reason::Watches);
        }
        (pipelines && self.pipeline_limit.is_on()).then_some(Reason::Throttle)
    }

    /// Returns whether a pipelined write may enter a batch.
    pub fn is_open(&self) -> bool {
        self.pipeline_limit.allows(self.proposed)
    }

    pub fn is_closed_for_watches(&self) -> bool {
        self.is_closed_for_watches
    }

    /// Records that a write to which the throttle applies has passed it.
    pub fn charge(&mut self) {
        self.pipeline_limit.charge();
    }

    /// Returns the number of commands that have entered a batch, and are unanswered.
    pub fn proposed(&self) -> usize {
        self.proposed
    }

    /// Records that a command has entered a batch.
    pub fn begin_write(&mut self) {
        self.proposed += 1;
    }

    /// Records that such a command is answered, or has expired.
    pub fn end_write(&mut self) {
        self.proposed -= 1;
    }

    /// Tells the other fronts whether this one has watches that are far behind, and closes the throttle while any has.
    pub fn review(&mut self, is_far_behind: bool, now_ns: u64) {
        let fronts = &self.window.fronts_far_behind;
        let was_far_behind = std::mem::replace(&mut self.is_far_behind, is_far_behind);
        if is_far_behind && !was_far_behind {
            fronts.fetch_add(1, Relaxed);
        } else if was_far_behind && !is_far_behind {
            fronts.fetch_sub(1, Relaxed);
        }
        let elapsed_ns = now_ns.saturating_sub(std::mem::replace(&mut self.reviewed_ns, now_ns));
        self.held_ns = if self.is_closed_for_watches {
            (self.held_ns + elapsed_ns).min(2 * HOLD_NS_MAX)
        } else {
            self.held_ns
                .saturating_sub(CLOSED_TO_OPEN_RATIO * elapsed_ns)
        };
        self.is_closed_for_watches =
            self.watches_slow_writers && fronts.load(Relaxed) > 0 && self.held_ns < HOLD_NS_MAX;
    }

    /// Returns whether a light client of any front has written recently.
    pub fn has_light_writer(&self, now_ns: u64) -> bool {
        self.window.has_light_writer(now_ns)
    }

    /// Learns from replies whether writes queue at the replica.
    pub fn observe(&mut self, replies: &Replies, now_ns: u64) {
        if self.has_light_writer(now_ns) {
            self.pipeline_limit.adjust(replies, self.proposed);
        } else {
            self.pipeline_limit.lift();
        }
    }
}
