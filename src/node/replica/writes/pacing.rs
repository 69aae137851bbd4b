//! Slows a leader's writers to half their rate while that lets a voter catch up.
//!
//! A follower applies writes about as fast as its leader. If the leader takes all that it can, a
//! follower that was away never catches up, and the cluster survives no further failure.
//!
//! The leader reviews its lagging voters once in each election timeout. The writers are slowed only
//! if a voter makes progress, but would need long; and only for as long as it then gains on the leader.

use crate::consensus::LaggingVoter;
use crate::replica::config::{MS, ReplicaConfig};
use std::collections::BTreeMap;

/// A voter that will have caught up after this many periods needs no help.
const SOON_PERIODS: u64 = 3;
/// After this many slow periods, the writers run freely for one, which shows their rate again.
const SLOW_PERIODS_MAX: u32 = 10;
/// The leader gives up when the periods without a gain outnumber the later ones with a gain by this
/// many. A single one may be a checkpoint of the voter.
const MISSES_MAX: u32 = 3;
/// The periods after which the leader tries again. They double each time that it gives up.
const REST_PERIODS_MIN: u64 = 4;
const REST_PERIODS_MAX: u64 = 128;
/// No write waits longer than this. So clients that do not wait for their responses keep their rate,
/// and no queue grows.
const PAUSE_MAX_NS: u64 = 100 * MS;

/// The pace of a leader's proposals; see the module.
#[derive(Debug)]
pub struct Pacing {
    period_ns: u64,
    /// Fewer writes in a second leave the machines time enough; see [`ReplicaConfig::busy_changes`].
    busy_commands: u64,
    period: Period,
    /// The voters that lagged at the beginning of the period.
    voters: BTreeMap<u64, Voter>,
    slowdown: Option<Slowdown>,
    /// No proposal is made before this time.
    resume_ns: u64,
    /// No slowdown begins before this time.
    rest_until_ns: u64,
    /// The length of the next rest.
    rest_periods: u64,
}

/// The time since the last review, and what was proposed in it.
#[derive(Debug, Default)]
struct Period {
    began_ns: u64,
    /// The commit index at that time.
    commit: u64,
    commands: u64,
    bytes: u64,
}

/// A lagging voter in the current period.
#[derive(Debug)]
struct Voter {
    /// Its position at the beginning.
    position: u64,
    /// The bytes of a snapshot that this member has sent it since.
    snapshot_bytes: u64,
}

/// What a lagging voter has achieved in a period.
struct Progress {
    entries: u64,
    snapshot_bytes: u64,
    /// The committed entries that it still lacks.
    lag: u64,
}

#[derive(Debug)]
struct Slowdown {
    /// The pause for each proposed command.
    command_ns: u64,
    /// Half the entries of the last period at the full rate. The backlog of a voter consists of such
    /// entries, which may be larger than those of slow periods.
    entries: u64,
    periods: u32,
    misses: u32,
}

impl Pacing {
    pub fn new(config: &ReplicaConfig) -> Pacing {
        Pacing {
            period_ns: config.election_ns(),
            busy_commands: config.busy_changes,
            period: Period::default(),
            voters: BTreeMap::new(),
            slowdown: None,
            resume_ns: 0,
            rest_until_ns: 0,
            rest_periods: REST_PERIODS_MIN,
        }
    }

    /// Returns whether the writers are slowed.
    pub fn is_slowing(&self) -> bool {
        self.slowdown.is_some()
    }

    /// Returns when proposals may continue; `None` if they may now.
    pub fn paused_until(&self, now_ns: u64) -> Option<u64> {
        (now_ns < self.resume_ns).then_some(self.resume_ns)
    }

    /// Records a proposal of this many commands and bytes.
    pub fn proposed(&mut self, commands: u64, bytes: u64, now_ns: u64) {
        self.period.commands += commands;
        self.period.bytes += bytes;
        if let Some(slowdown) = &self.slowdown {
            self.resume_ns = now_ns + (commands * slowdown.command_ns).min(PAUSE_MAX_NS);
        }
    }

    /// Records that this member has sent further bytes of a snapshot to another one.
    pub fn snapshot_sent(&mut self, member: u64, bytes: u64) {
        if let Some(voter) = self.voters.get_mut(&member) {
            voter.snapshot_bytes += bytes;
        }
    }

    /// Ends the period if its time is up, and decides on the pace of the next one.
    pub fn review(
        &mut self,
        commit: u64,
        lagging: impl Iterator<Item = LaggingVoter>,
        now_ns: u64,
    ) {
        if now_ns < self.period.began_ns + self.period_ns {
            return;
        }
        let progress = self.measure(commit, lagging);
        let entries = commit.saturating_sub(self.period.commit);
        self.slowdown = match self.slowdown.take() {
            _ if progress.is_empty() => None,
            Some(slowdown) => self.continue_slowdown(slowdown, &progress, entries, now_ns),
            None => self.begin_slowdown(&progress, entries, now_ns),
        };
        if self.voters.is_empty() {
            self.rest_periods = REST_PERIODS_MIN;
        }
        self.period = Period {
            began_ns: now_ns,
            commit,
            ..Period::default()
        };
    }

    /// Returns the progress of the voters that have lagged for the whole period, and records where
    /// all lagging voters begin the next one.
    fn measure(
        &mut self,
        commit: u64,
        lagging: impl Iterator<Item = LaggingVoter>,
    ) -> Vec<Progress> {
        let earlier = std::mem::take(&mut self.voters);
        let mut progress = Vec::new();
        for LaggingVoter { member, position } in lagging {
            if let Some(before) = earlier.get(&member) {
                progress.push(Progress {
                    entries: position.saturating_sub(before.position),
                    snapshot_bytes: before.snapshot_bytes,
                    lag: commit.saturating_sub(position),
                });
            }
            let voter = Voter {
                position,
                snapshot_bytes: 0,
            };
            self.voters.insert(member, voter);
        }
        progress
    }

    /// Returns a slowdown if a voter needs one, after a period in which `entries` were committed at the
    /// full rate.
    fn begin_slowdown(&self, progress: &[Progress], entries: u64, now_ns: u64) -> Option<Slowdown> {
        let needs_help = |voter: &Progress| {
            let is_moving = voter.entries > 0 || voter.snapshot_bytes > 0;
            is_moving && voter.entries.saturating_sub(entries) * SOON_PERIODS < voter.lag
        };
        let command_ns = (now_ns - self.period.began_ns).checked_div(self.period.commands)?;
        let is_busy = command_ns * self.busy_commands <= 1_000 * MS;
        if !is_busy || now_ns < self.rest_until_ns || !progress.iter().any(needs_help) {
            return None;
        }
        Some(Slowdown {
            command_ns: 2 * command_ns,
            entries: entries / 2,
            periods: 0,
            misses: 0,
        })
    }

    /// Returns the slowdown unless it ends, after a slow period in which `entries` were committed.
    fn continue_slowdown(
        &mut self,
        mut slowdown: Slowdown,
        progress: &[Progress],
        entries: u64,
        now_ns: u64,
    ) -> Option<Slowdown> {
        let gains = |voter: &Progress| {
            voter.entries > entries.min(slowdown.entries)
                || voter.snapshot_bytes > self.period.bytes
        };
        if progress.iter().any(gains) {
            slowdown.misses = slowdown.misses.saturating_sub(1);
        } else {
            slowdown.misses += 1;
        }
        if slowdown.misses == MISSES_MAX {
            self.rest_until_ns = now_ns + self.rest_periods * self.period_ns;
            self.rest_periods = (2 * self.rest_periods).min(REST_PERIODS_MAX);
            return None;
        }
        slowdown.periods += 1;
        (slowdown.periods < SLOW_PERIODS_MAX).then_some(slowdown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::ClusterId;
    use quoin_state::command::MemberRun;

    const ENTRY_COMMANDS: u64 = 20;
    const COMMAND_BYTES: u64 = 100;

    /// A leader whose writers complete one entry in each `entry_ms` if nothing slows them, and a voter.
    struct Model {
        pacing: Pacing,
        entry_ms: u64,
        now_ms: u64,
        commit: u64,
        position: u64,
    }

    impl Model {
        /// Begins with a voter that lacks the entries of ten seconds.
        fn new(entry_ms: u64) -> Model {
            let run = MemberRun { member: 1, boot: 1 };
            Model {
                pacing: Pacing::new(&ReplicaConfig::single_member(ClusterId(1), run, 1)),
                entry_ms,
                now_ms: 0,
                commit: 10_000 / entry_ms,
                position: 0,
            }
        }

        /// Runs for a second, in which the voter applies `applied` entries at most and receives
        /// `snapshot_bytes`. Returns the number of new entries.
        fn second(&mut self, applied: u64, snapshot_bytes: u64) -> u64 {
            let before = self.commit;
            for _ in 0..1_000 / self.entry_ms {
                self.now_ms += self.entry_ms;
                let now_ns = self.now_ms * MS;
                if self.pacing.paused_until(now_ns).is_none() {
                    let bytes = ENTRY_COMMANDS * COMMAND_BYTES;
                    self.pacing.proposed(ENTRY_COMMANDS, bytes, now_ns);
                    self.commit += 1;
                }
            }
            self.position = self.commit.min(self.position + applied);
            self.pacing.snapshot_sent(2, snapshot_bytes);
            let voter = LaggingVoter {
                member: 2,
                position: self.position,
            };
            let lagging = [voter].into_iter().filter(|it| it.position < before);
            self.pacing.review(self.commit, lagging, self.now_ms * MS);
            self.commit - before
        }

        fn rates(&mut self, seconds: usize, applied: u64, snapshot_bytes: u64) -> Vec<u64> {
            let rates = (0..seconds).map(|_| self.second(applied, snapshot_bytes));
            rates.collect()
        }
    }

    #[test]
    fn a_voter_as_fast_as_the_leader_catches_up_while_writers_keep_half_their_rate() {
        let mut model = Model::new(1);
        let rates = model.rates(30, 1_000, 0);
        assert_eq!(rates.iter().min(), Some(&500));
        assert!(model.commit - model.position <= 1_000, "{rates:?}");
        assert_eq!(model.rates(20, 1_000, 0), [1_000; 20]);
    }

    #[test]
    fn a_voter_that_cannot_gain_costs_little() {
        let mut model = Model::new(1);
        let total: u64 = model.rates(600, 300, 0).iter().sum();
        assert!(total > 600 * 1_000 * 97 / 100, "{total}");
    }

    #[test]
    fn nobody_is_slowed_for_a_voter_that_stands_still_or_needs_no_help() {
        assert_eq!(Model::new(1).rates(20, 0, 0), [1_000; 20]);
        assert_eq!(Model::new(1).rates(20, 5_000, 0), [1_000; 20]);
    }

    #[test]
    fn an_ordinary_load_is_never_slowed() {
        assert_eq!(Model::new(50).rates(20, 20, 0), [20; 20]);
    }

    #[test]
    fn a_snapshot_counts_as_a_gain_if_it_is_faster_than_the_writes() {
        let slow_bytes = 500 * ENTRY_COMMANDS * COMMAND_BYTES;
        let slow_seconds = |snapshot_bytes| {
            let rates = Model::new(1).rates(24, 0, snapshot_bytes);
            rates.into_iter().filter(|rate| *rate < 1_000).count()
        };
        assert_eq!(slow_seconds(2 * slow_bytes), 20);
        assert!(slow_seconds(slow_bytes / 2) <= 9);
    }
}
