//! Chooses the first revision of a new history; `docs/internals/decisions/bump.md` gives the reasons.

use crate::config::{MS, ReplicaConfig};
use crate::consensus::RaftCore;
use crate::internal_commands::InternalCommands;
use quoin_state::apply::BumpCommand;
use quoin_storage::mvcc::{Meta, REVISION_MAX};

/// The smallest bump.
const BUMP_MIN: i64 = 1_000_000_000;

/// The time at which the clock's revision is 0: 2026-01-01T00:00:00Z, in milliseconds since 1970.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// How fast the clock's revision grows. It stays below 10^14 until 2057.
const REVISIONS_PER_MS: i64 = 100;

/// The bump of a store that is up to this far ahead of the clock's revision grows steadily with the time. Beyond that,
/// it grows in cycles of about a day, because it would otherwise lead ever further ahead.
const LEAD_MAX: i64 = 10 * BUMP_MIN;

/// The bump of such a store grows this many times more slowly than the clock's revision, which therefore catches up.
const SLOWDOWN: i64 = 10;

/// Returns the revision to which a store with `revision` is bumped at this time.
fn bumped_revision(revision: i64, unix_ms: u64) -> i64 {
    let elapsed_ms = i128::from(unix_ms) - i128::from(EPOCH_MS);
    let by_clock = (elapsed_ms * i128::from(REVISIONS_PER_MS)).min(REVISION_MAX.into()) as i64;
    // For hours after a bump, `revision + BUMP_MIN` exceeds the clock's revision. Without this addition, all restores
    // of a backup from that time would begin at the same revision.
    let addition = match (by_clock - revision).saturating_add(LEAD_MAX) {
        ..0 => (by_clock - revision).rem_euclid(LEAD_MAX),
        steady => steady,
    };
    let by_store = revision.saturating_add(BUMP_MIN + addition / SLOWDOWN);
    by_clock.max(by_store).min(REVISION_MAX)
}

/// The leader's task to log a bump that is due.
#[derive(Debug)]
pub struct RevisionBump {
    /// The time of day at which the replica's clock was 0, in milliseconds since 1970.
    origin_ms: u64,
    /// The last term in which this member has proposed the bump. A leader's entries are lost only with its term.
    proposed_term: u64,
}

impl RevisionBump {
    pub fn new(config: &ReplicaConfig, now_ns: u64) -> RevisionBump {
        let started_ms = config.core.started_ms.map_or(0, u64::from);
        RevisionBump {
            origin_ms: started_ms.saturating_sub(now_ns / MS),
            proposed_term: 0,
        }
    }

    /// Proposes the bump if it is due. The member must lead, and have applied all entries of its predecessors.
    pub fn propose_if_due(
        &mut self,
        meta: &Meta,
        commands: &mut InternalCommands,
        raft: &mut RaftCore,
        now_ns: u64,
    ) {
        if !meta.is_bump_due() || self.proposed_term == raft.term() {
            return;
        }
        let revision = bumped_revision(meta.revision, self.origin_ms + now_ns / MS);
        commands.add_bump(BumpCommand::RaiseTo(revision));
        if raft.propose(commands.take().into_iter()).is_ok() {
            self.proposed_term = raft.term();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const TODAY_MS: u64 = EPOCH_MS + 400 * DAY_MS;

    #[test]
    fn a_bump_is_at_least_a_billion_with_any_clock() {
        let today = bumped_revision(1, TODAY_MS);
        for revision in [1, 5_000_000_000, today, 100 * today] {
            for unix_ms in [0, EPOCH_MS, TODAY_MS, u64::MAX] {
                let bumped = bumped_revision(revision, unix_ms);
                assert!((revision + BUMP_MIN..=REVISION_MAX).contains(&bumped));
            }
        }
        assert_eq!(bumped_revision(REVISION_MAX + 5, TODAY_MS), REVISION_MAX);
    }

    #[test]
    fn a_later_restore_begins_above_the_writes_after_an_earlier_one() {
        let first = bumped_revision(7, TODAY_MS);
        assert_eq!(bumped_revision(7, TODAY_MS + 1_000), first + 100_000);
        assert_eq!(bumped_revision(5, TODAY_MS + 1_000), first + 100_000);
    }

    #[test]
    fn that_holds_for_a_backup_from_right_after_several_bumps() {
        let mut revision = 7;
        for _ in 0..7 {
            revision = bumped_revision(revision, TODAY_MS);
            for minutes in 0..3_000 {
                let unix_ms = TODAY_MS + minutes * 60_000;
                let earlier = bumped_revision(revision, unix_ms);
                assert!(bumped_revision(revision, unix_ms + 1_000) >= earlier + 10_000);
            }
        }
    }

    #[test]
    fn a_bump_also_grows_far_ahead_of_the_clock_and_before_the_epoch() {
        for (revision, unix_ms) in [(10i64.pow(13) + 7, TODAY_MS), (7, DAY_MS)] {
            let earlier = bumped_revision(revision, unix_ms + 60_000);
            assert_eq!(
                bumped_revision(revision, unix_ms + 61_000),
                earlier + 10_000
            );
        }
    }

    #[test]
    fn daily_bumps_keep_the_revision_below_10_to_the_14_for_thirty_years() {
        let days = (0..30 * 366).map(|day| TODAY_MS + day * DAY_MS);
        assert!(days.fold(1, bumped_revision) < 10i64.pow(14));
    }
}
