//! Slows the writers of a saturated leader to half their rate while that lets a voter catch up.
//!
//! A follower applies writes about as fast as its leader. If the leader takes all that it can, a
//! follower that was away never catches up, and the cluster survives no further failure. But a slow
//! minority must not hurt the clients. So the leader reviews each period, and:
//!
//! - begins a slowdown only if it is saturated ([`load`]), and a voter lags that could gain;
//! - goes on only while the load falls and the voter's lag shrinks ([`slowdown`]);
//! - rests afterwards, longer each time that the same voter needs help again ([`backoff`]).
//!
//! Load and lag are in bytes ([`log_bytes`]), because the size of entries depends on the pace.

mod backoff;
mod load;
mod log_bytes;
mod slowdown;

use self::backoff::Backoff;
use self::load::{Load, LoadMeter};
use self::log_bytes::LogBytes;
use self::slowdown::{Progress, Slowdown, Verdict};
use super::in_flight::InFlightBatch;
use crate::config::ReplicaConfig;
use crate::consensus::RaftCore;
use std::collections::BTreeMap;

/// The pace of a leader's proposals.
#[derive(Debug)]
pub struct Pacing {
    is_enabled: bool,
    election_ns: u64,
    /// Followers keep this, too: any of them may lead next.
    log_bytes: LogBytes,
    /// `None` unless this member leads other voters.
    term: Option<Term>,
    slowdowns: u64,
}

/// The state of one leadership.
#[derive(Debug)]
struct Term {
    number: u64,
    election_ns: u64,
    meter: LoadMeter,
    /// The load of the last period, if it has saturated the leader at the full rate.
    saturating: Option<Load>,
    voters: BTreeMap<u64, Voter>,
    slowdown: Option<Slowdown>,
}

/// Another voter.
#[derive(Debug, Default)]
struct Voter {
    /// The last entry that it had applied when the period began; `None` if it was silent.
    position: Option<u64>,
    /// The bytes of a snapshot that this member has sent it since.
    snapshot_bytes: u64,
    backoff: Backoff,
}

impl Pacing {
    pub fn new(config: &ReplicaConfig) -> Pacing {
        Pacing {
            is_enabled: config.catch_up_slows_writers,
            election_ns: config.election_ns(),
            log_bytes: LogBytes::new(config.tick_ns),
            term: None,
            slowdowns: 0,
        }
    }

    /// Returns whether the writers are slowed.
    pub fn is_slowing(&self) -> bool {
        self.slowdown().is_some()
    }

    /// Returns how many slowdowns have begun since the start.
    pub fn slowdowns(&self) -> u64 {
        self.slowdowns
    }

    fn slowdown(&self) -> Option<&Slowdown> {
        self.term.as_ref()?.slowdown.as_ref()
    }

    /// Returns how many of the queued batches may be proposed now.
    pub fn admit(&mut self, queued: &[InFlightBatch], now_ns: u64) -> usize {
        let slowdown = self.term.as_mut().and_then(|term| term.slowdown.as_mut());
        slowdown.map_or(queued.len(), |it| it.admit(queued, now_ns))
    }

    /// Returns when proposals may continue; `None` if they may now.
    pub fn paused_until(&self, now_ns: u64) -> Option<u64> {
        self.slowdown()?.paused_until(now_ns)
    }

    /// Records a proposal of this many commands and bytes, which ends with the entry `last`.
    pub fn proposed(&mut self, last: u64, commands: u64, bytes: u64, now_ns: u64) {
        let Some(term) = self.term.as_mut().filter(|_| commands > 0) else {
            return;
        };
        term.meter.proposed(last, commands, bytes, now_ns);
        if let Some(slowdown) = &mut term.slowdown {
            slowdown.pause(bytes, now_ns);
        }
    }

    /// Records that an entry with a batch of this many bytes is about to be applied.
    pub fn committed(&mut self, index: u64, bytes: u64, now_ns: u64) {
        self.log_bytes.push(index, bytes, now_ns);
    }

    /// Records that this member has sent further bytes of a snapshot to another one.
    pub fn snapshot_sent(&mut self, member: u64, bytes: u64) {
        if let Some(voter) = self.term.as_mut().and_then(|it| it.voters.get_mut(&member)) {
            voter.snapshot_bytes += bytes;
        }
    }

    /// Measures the load after the proposals of a turn, and reviews the period if it has ended.
    /// `applied` is the last entry that this member has applied.
    pub fn end_turn(&mut self, raft: &RaftCore, applied: u64, now_ns: u64) {
        if !self.is_enabled || !raft.is_leader() || raft.is_sole_voter() {
            self.term = None;
            return;
        }
        self.term.take_if(|term| term.number != raft.term());
        let term = self.term.get_or_insert_with(|| Term {
            number: raft.term(),
            election_ns: self.election_ns,
            meter: LoadMeter::new(raft.last_index(), now_ns),
            saturating: None,
            voters: BTreeMap::new(),
            slowdown: None,
        });
        term.meter.observe(raft.commit_index(), applied, now_ns);
        let period_ns = term.slowdown.as_ref().map(Slowdown::period_ns);
        if term.meter.elapsed_ns(now_ns) < period_ns.unwrap_or(self.election_ns) {
            return;
        }
        let load = term.meter.end_period(now_ns);
        let progress = term.measure_voters(raft, &self.log_bytes, &load);
        if term.slowdown.is_some() {
            term.continue_slowdown(&load, &progress, now_ns);
        } else {
            term.slowdown = term.begin_slowdown(load, &progress, now_ns);
            self.slowdowns += u64::from(term.slowdown.is_some());
        }
    }
}

impl Term {
    /// Returns the progress of the voters that have run for the whole period, and begins the next one.
    fn measure_voters(&mut self, raft: &RaftCore, log: &LogBytes, load: &Load) -> Vec<Progress> {
        let mut earlier = std::mem::take(&mut self.voters);
        let mut all = Vec::new();
        for member in raft.other_voters() {
            let before = earlier.remove(&member).unwrap_or_default();
            let mut voter = Voter {
                position: raft.applied_by(member),
                snapshot_bytes: 0,
                backoff: before.backoff,
            };
            if let (Some(from), Some(to)) = (before.position, voter.position) {
                let lag = log.bytes_after(to);
                let applied = log.bytes_after(from).saturating_sub(lag);
                let bytes = applied + before.snapshot_bytes;
                all.push(Progress { member, bytes, lag });
                voter.backoff.observe(lag, load.bytes);
            } else {
                voter.backoff.observe_silence();
            }
            self.voters.insert(member, voter);
        }
        all
    }

    /// Returns a slowdown if a voter needs one, after a period at the full rate.
    fn begin_slowdown(&mut self, load: Load, all: &[Progress], now_ns: u64) -> Option<Slowdown> {
        // A single period may only show that a disk has stalled.
        let before = self.saturating.take();
        self.saturating = Some(load).filter(|load| load.is_saturating);
        let (before, load) = before.zip(self.saturating)?;
        let may_be_helped = |it: &&Progress| {
            let backoff = &self.voters[&it.member].backoff;
            it.needs_help(&load) && backoff.allows(it.lag / load.bytes, now_ns)
        };
        let voter = all.iter().filter(may_be_helped).max_by_key(|it| it.bytes)?;
        self.saturating = None;
        let is_higher = before.bytes_in(load.ns) > load.bytes;
        let full = if is_higher { before } else { load };
        Some(Slowdown::new(voter.member, full, self.election_ns))
    }

    /// Ends the slowdown, unless the period has shown that it helps.
    fn continue_slowdown(&mut self, load: &Load, all: &[Progress], now_ns: u64) {
        let slowdown = self.slowdown.as_mut().expect("the caller has checked");
        let member = slowdown.member;
        let verdict = slowdown.review(load, all.iter().find(|it| it.member == member));
        if verdict == Verdict::GoOn {
            return;
        }
        self.slowdown = None;
        if let Some(voter) = self.voters.get_mut(&member) {
            let has_caught_up = verdict == Verdict::CaughtUp;
            voter.backoff.rest(has_caught_up, self.election_ns, now_ns);
        }
    }
}
