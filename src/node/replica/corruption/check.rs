//! Finds members whose data differs from that of the others.
//!
//! A member compares its history with that of all others, one part after the other. The others hash
//! a part once they have applied everything that the asking member had applied, so members with the
//! same data get the same hash. The leader does this at intervals, and raises the alarm for a
//! member that differs. If so configured, a member also does this after its start, and stops if its
//! own data differs.
//!
//! After the history, the leader compares the other replicated state, such as leases
//! (`node/replica/state_hash.rs`). It keeps no old versions, so hashes can be compared only if all members
//! compute them after the same entry. The leader hashes its state after the last entry that it has
//! applied, and asks the others for theirs after the same entry. They can still hash it then: the
//! leader's messages arrive in order, so a member receives the request before it knows that the
//! next entry is committed, and [`CorruptionCheck::accepts`] keeps that entry back until the hash
//! is computed. If a member was faster all the same, its response says so, and the part is repeated.
//! After their start, members compare only the history, because messages of a follower have no such
//! order. This also applies to a member that leads by then.
//!
//! Data counts as right only if a majority of all voters has it. Without a majority, the alarm
//! names no member, because an operator would replace the data of the member that it names.

use super::data_range::{DataRange, PartHash, hash_changes, hash_entries};
use crate::applier::Applier;
use crate::config::{MS, ReplicaConfig};
use crate::consensus::{Committed, RaftCore};
use crate::fatal::Fatal;
use crate::peer::message::{HashRequest, HashResponse, PeerBody, StateHashRequest};
use quoin_protocol::api::AlarmKind;
use quoin_state::apply::{HistoryHash, is_raised};
use quoin_state::command::Incarnation;
use quoin_state::limits::MEMBERS_MAX;
use quoin_storage::mvcc::Revision;
use std::collections::VecDeque;

/// To compare its data with others, a member hashes at most one part in this time. This takes a few
/// percent of a core at most.
const HISTORY_PART_MS: u64 = 10;
/// If a member has not sent the hash of a part after this time, it is asked again.
const HISTORY_RETRY_MS: u64 = 500;

/// Stands for the members with wrong data if no majority shows which ones these are, as in etcd.
const UNKNOWN: u64 = 0;

/// A comparison of all data.
#[derive(Debug)]
struct Pass {
    /// The other members that have answered for every part so far, and have the same data.
    others: Vec<u64>,
    /// The voters; a majority of them decides which data is right.
    voters: Vec<u64>,
    /// What is not compared yet; the next part begins with the last range.
    ranges: Vec<DataRange>,
    /// When this member first asked for the current part.
    since_ns: u64,
    part: Option<Part>,
}

/// A part that the others were asked to hash.
#[derive(Debug)]
struct Part {
    number: u64,
    /// The last entry that this member had applied when it began to hash the part.
    applied: u64,
    range: DataRange,
    hash: PartHash,
    /// The rest of the range from which the part was taken.
    rest: Option<DataRange>,
    asked_ns: u64,
    /// The members that have answered, with their hashes.
    responses: Vec<(u64, PartHash)>,
}

/// The state of the comparisons.
#[derive(Debug)]
pub struct CorruptionCheck {
    incarnation: Incarnation,
    interval_ns: u64,
    /// Changes, or entries of the other state, hashed at a time.
    events: usize,
    /// A member that has not sent the hash of a part after this time is left out of the comparison.
    patience_ns: u64,
    /// Whether this member has yet to compare its data after its start.
    at_start: bool,
    /// When the next pass begins.
    pass_ns: u64,
    pass: Option<Pass>,
    /// Nothing is hashed before this time.
    next_ns: u64,
    /// The number of the last part that the others were asked for.
    number: u64,
    /// The parts that others have asked for, at most one for each member.
    requests: Vec<(HashRequest, HistoryHash)>,
    /// The part of the other state that the leader has asked for.
    state_request: Option<StateHashRequest>,
    /// Completed passes since the start.
    passes: u64,
}

impl CorruptionCheck {
    pub fn new(config: &ReplicaConfig, now_ns: u64) -> CorruptionCheck {
        let interval_ns = config.corruption_check_ns;
        let at_start = config.corruption_check_at_start;
        CorruptionCheck {
            incarnation: config.incarnation,
            interval_ns,
            events: config.hashed_per_turn,
            patience_ns: config.request_limit_ns(),
            at_start,
            pass_ns: if at_start {
                now_ns
            } else {
                now_ns.saturating_add(interval_ns)
            },
            pass: None,
            next_ns: now_ns,
            number: 0,
            requests: Vec::new(),
            state_request: None,
            passes: 0,
        }
    }

    /// Returns how often this member has compared all its data.
    pub fn passes(&self) -> u64 {
        self.passes
    }

    /// Returns whether this member has to ask the others for hashes of other state than the history.
    pub fn compares_state(&self) -> bool {
        let range = self.pass.as_ref().and_then(|pass| pass.ranges.last());
        matches!(range, Some(DataRange::State { .. }))
    }

    /// Returns when the next changes can be hashed, or `u64::MAX` if there are none to hash;
    /// `applied` is the index of the last applied entry.
    pub fn next_ns(&self, applied: u64) -> u64 {
        let asks = self.pass.as_ref().is_some_and(|pass| pass.part.is_none());
        if asks || self.next_request(applied).is_some() {
            self.next_ns
        } else {
            u64::MAX
        }
    }

    fn next_request(&self, applied: u64) -> Option<usize> {
        let is_ready = |(request, _): &(HashRequest, _)| request.applied <= applied;
        self.requests.iter().position(is_ready)
    }

    /// Accepts another member's request for a hash. It replaces that member's earlier request.
    pub fn requested(&mut self, request: HashRequest) {
        let is_same =
            |of: &HashRequest| (of.incarnation, of.number) == (request.incarnation, request.number);
        if self.requests.iter().any(|(earlier, _)| is_same(earlier)) {
            return;
        }
        let member = request.incarnation.member;
        self.requests
            .retain(|(earlier, _)| earlier.incarnation.member != member);
        if self.requests.len() < MEMBERS_MAX {
            let hash = HistoryHash::new(request.first, request.end);
            self.requests.push((request, hash));
        }
    }

    /// Accepts the leader's request for a hash of other state than the history. It replaces the
    /// earlier request.
    pub fn state_requested(&mut self, request: StateHashRequest) {
        self.state_request = Some(request);
    }

    /// Returns how many of these entries this turn may apply: none after the one that the leader
    /// has asked for. Entries never wait longer than a turn for this, because
    /// [`CorruptionCheck::turn`] answers as soon as that entry is applied. `applied` is the index
    /// of the last applied entry.
    pub fn accepts(&self, committed: &VecDeque<Committed>, applied: u64) -> usize {
        match &self.state_request {
            Some(request) if request.applied >= applied => {
                committed.partition_point(|entry| entry.index <= request.applied)
            }
            _ => committed.len(),
        }
    }

    /// Accepts the hash of the member `from`.
    pub fn answered(&mut self, from: u64, response: HashResponse) {
        if let Some(pass) = &mut self.pass
            && let Some(part) = &mut pass.part
            && (response.incarnation, response.number) == (self.incarnation, part.number)
            && pass.others.contains(&from)
            && part.responses.iter().all(|(member, _)| *member != from)
        {
            let hash = (response.hashed_at, response.crc);
            part.responses.push((from, hash));
        }
    }

    /// Continues the comparisons. Returns the members whose data was found to differ from that of
    /// most members, or [`UNKNOWN`]; `leads` says whether this member leads.
    pub fn turn(
        &mut self,
        leads: bool,
        raft: &RaftCore,
        applier: &mut Applier,
        messages: &mut Vec<(u64, PeerBody)>,
        now_ns: u64,
    ) -> Result<Vec<u64>, Fatal> {
        if applier.machine.is_paused() {
            return Ok(Vec::new());
        }
        self.answer_state(applier, messages)?;
        if raft.is_alone() {
            return Ok(Vec::new());
        }
        self.answer(applier, messages, now_ns)?;
        self.begin(leads, raft, applier, now_ns);
        self.ask(applier, messages, now_ns)?;
        let differing = self.compare(now_ns);
        match self.at_start {
            true if differing.contains(&self.incarnation.member) => Err(Fatal::DataDiffers),
            true if differing.contains(&UNKNOWN) => Err(Fatal::DataDisputed),
            _ => Ok(differing),
        }
    }

    /// Begins to compare all data if that is due.
    fn begin(&mut self, leads: bool, raft: &RaftCore, applier: &Applier, now_ns: u64) {
        let is_wanted = self.at_start || leads && self.interval_ns > 0;
        let is_due = is_wanted && now_ns >= self.pass_ns && self.pass.is_none();
        if !is_due || is_raised(applier.meta(), AlarmKind::Corrupt) {
            return;
        }
        let mut others = raft.members();
        others.retain(|id| *id != self.incarnation.member);
        // Later changes are left to the next pass: under steady load they arrive faster than they
        // are hashed.
        let history = DataRange::History {
            first: Revision::NONE,
            end: Revision::first(applier.meta().revision + 1),
        };
        let includes_state = leads && !self.at_start;
        let state = includes_state.then(|| DataRange::State { first: Vec::new() });
        self.pass = Some(Pass {
            others,
            voters: raft.membership().roles.voters.clone(),
            ranges: state.into_iter().chain([history]).collect(),
            since_ns: now_ns,
            part: None,
        });
    }

    /// Hashes other state than the history, if everything is applied that the leader had applied.
    /// This cannot wait for `next_ns`, because the next entry may change the state.
    fn answer_state(
        &mut self,
        applier: &mut Applier,
        messages: &mut Vec<(u64, PeerBody)>,
    ) -> Result<(), Fatal> {
        let applied = applier.meta().applied_index;
        let is_ready = |request: &mut StateHashRequest| request.applied <= applied;
        let Some(request) = self.state_request.take_if(is_ready) else {
            return Ok(());
        };
        let (hash, _) = hash_entries(applier, &request.first, request.entries)?;
        messages.push(response(request.incarnation, request.number, hash));
        Ok(())
    }

    /// Continues to hash a part of the history for another member.
    fn answer(
        &mut self,
        applier: &mut Applier,
        messages: &mut Vec<(u64, PeerBody)>,
        now_ns: u64,
    ) -> Result<(), Fatal> {
        let applied = applier.meta().applied_index;
        let Some(at) = self
            .next_request(applied)
            .filter(|_| now_ns >= self.next_ns)
        else {
            return Ok(());
        };
        self.next_ns = now_ns + HISTORY_PART_MS * MS;
        let (request, hash) = &mut self.requests[at];
        hash_changes(hash, applier, self.events)?;
        if hash.is_complete() {
            let hash = (hash.compacted, hash.crc);
            messages.push(response(request.incarnation, request.number, hash));
            self.requests.remove(at);
        }
        Ok(())
    }

    /// Hashes the next part, and asks the others for their hash of it; asks again if they do not
    /// answer.
    fn ask(
        &mut self,
        applier: &mut Applier,
        messages: &mut Vec<(u64, PeerBody)>,
        now_ns: u64,
    ) -> Result<(), Fatal> {
        let Some(pass) = &mut self.pass else {
            return Ok(());
        };
        match &mut pass.part {
            Some(part) if now_ns < part.asked_ns + HISTORY_RETRY_MS * MS => return Ok(()),
            Some(part) => part.asked_ns = now_ns,
            None if now_ns < self.next_ns => return Ok(()),
            None => {
                self.next_ns = now_ns + HISTORY_PART_MS * MS;
                self.number += 1;
                let applied = applier.meta().applied_index;
                let range = pass.ranges.last().expect("there is something to compare");
                let (range, hash, rest) = range.hash_part(applier, self.events)?;
                pass.part = Some(Part {
                    number: self.number,
                    applied,
                    range,
                    hash,
                    rest,
                    asked_ns: now_ns,
                    responses: Vec::new(),
                });
            }
        }
        let part = pass.part.as_ref().expect("it was asked for");
        let incarnation = self.incarnation;
        let number = part.number;
        let applied = part.applied;
        let request = match &part.range {
            &DataRange::History { first, end } => PeerBody::HashRequest(HashRequest {
                incarnation,
                number,
                applied,
                first,
                end,
            }),
            DataRange::State { first } => PeerBody::StateHashRequest(StateHashRequest {
                incarnation,
                number,
                applied,
                entries: self.events as u64,
                first: first.clone(),
            }),
        };
        let has_answered = |member: &u64| part.responses.iter().any(|(from, _)| from == member);
        let missing = pass.others.iter().filter(|member| !has_answered(member));
        messages.extend(missing.map(|to| (*to, request.clone())));
        Ok(())
    }

    /// Compares the hashes of a part once all members have answered, or have had enough time to
    /// answer.
    fn compare(&mut self, now_ns: u64) -> Vec<u64> {
        let Some(pass) = &mut self.pass else {
            return Vec::new();
        };
        let gives_up = now_ns >= pass.since_ns + self.patience_ns;
        let others = pass.others.len();
        let is_answered = |part: &mut Part| part.responses.len() == others || gives_up;
        let Some(mut part) = pass.part.take_if(is_answered) else {
            return Vec::new();
        };
        let before = part.responses.len();
        part.responses.retain(|(_, hash)| hash.0 <= part.hash.0);
        if part.responses.len() < before && !gives_up {
            // A compaction or, for other state than the history, an entry came between the hashes,
            // so they may differ: the part is repeated.
            return Vec::new();
        }
        // The others had applied everything that this member had, so a lower compacted revision is
        // a difference, too.
        let mut hashes = vec![(self.incarnation.member, part.hash)];
        hashes.extend(&part.responses);
        let differing = outvoted(&hashes, &pass.voters);
        let is_right =
            !differing.contains(&self.incarnation.member) && !differing.contains(&UNKNOWN);
        // A member that does not answer, or that differs, is left out until the next pass.
        let others = part.responses.iter().map(|(from, _)| *from);
        pass.others = others.filter(|id| !differing.contains(id)).collect();
        pass.since_ns = now_ns;
        pass.ranges.pop();
        pass.ranges.extend(part.rest);
        let is_last = pass.ranges.is_empty();
        if is_last && !pass.others.is_empty() && is_right {
            self.passes += 1;
            self.at_start = false;
        }
        if is_last || pass.others.is_empty() || !is_right {
            self.pass = None;
            self.pass_ns = now_ns.saturating_add(if self.at_start {
                HISTORY_RETRY_MS * MS
            } else {
                self.interval_ns
            });
        }
        differing
    }
}

/// Returns the response to the request with this number, for the `incarnation` that has asked.
fn response(incarnation: Incarnation, number: u64, (hashed_at, crc): PartHash) -> (u64, PeerBody) {
    let response = HashResponse {
        incarnation,
        number,
        hashed_at,
        crc,
    };
    (incarnation.member, PeerBody::HashResponse(response))
}

/// Returns the members whose hash differs from that of a majority; [`UNKNOWN`] if there are
/// different hashes, and no majority has the same.
fn outvoted<H: Copy + PartialEq>(hashes: &[(u64, H)], voters: &[u64]) -> Vec<u64> {
    if hashes.iter().all(|hash| hash.1 == hashes[0].1) {
        return Vec::new();
    }
    let majority = voters.len() / 2 + 1;
    let votes = |of: H| {
        hashes
            .iter()
            .filter(|hash| hash.1 == of && voters.contains(&hash.0))
            .count()
    };
    let Some(&(_, right)) = hashes.iter().find(|hash| votes(hash.1) >= majority) else {
        return vec![UNKNOWN];
    };
    let differing = hashes.iter().filter(|hash| hash.1 != right);
    differing.map(|hash| hash.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::CommittedData;
    use quoin_etcd::ids::ClusterId;

    #[test]
    fn no_entry_is_applied_before_the_state_after_the_previous_one_is_hashed() {
        let incarnation = Incarnation { member: 1, boot: 1 };
        let config = ReplicaConfig::single_member(ClusterId(7), incarnation, 1);
        let mut check = CorruptionCheck::new(&config, 0);
        let entry = |index| Committed {
            index,
            term: 1,
            data: CommittedData::Empty,
        };
        let committed: VecDeque<_> = (4..8).map(entry).collect();
        assert_eq!(check.accepts(&committed, 3), 4);
        check.state_requested(StateHashRequest {
            incarnation,
            number: 1,
            applied: 5,
            entries: 1,
            first: Vec::new(),
        });
        assert_eq!(check.accepts(&committed, 3), 2);
        let rest = committed.iter().skip(2).cloned().collect();
        assert_eq!(check.accepts(&rest, 5), 0);
        assert_eq!(check.accepts(&rest, 6), 2, "it is too late for the hash");
    }

    #[test]
    fn only_a_majority_of_all_voters_shows_which_hash_is_right() {
        assert_eq!(outvoted(&[(1, 7), (2, 8), (3, 8)], &[1]), [2, 3]);
        assert!(outvoted(&[(1, 7), (2, 7), (3, 7)], &[1, 2, 3]).is_empty());
        assert_eq!(outvoted(&[(1, 7), (2, 7), (3, 8)], &[1, 2, 3]), [3]);
        assert_eq!(outvoted(&[(1, 7), (2, 8), (3, 8)], &[1, 2, 3]), [1]);
        assert_eq!(outvoted(&[(1, 7), (2, 8)], &[1, 2, 3]), [UNKNOWN]);
        assert_eq!(
            outvoted(&[(1, 7), (2, 7), (3, 8)], &[1, 2, 3, 4, 5]),
            [UNKNOWN]
        );
        assert_eq!(outvoted(&[(1, 7), (2, 8), (3, 9)], &[1, 2, 3]), [UNKNOWN]);
        assert!(outvoted(&[(1, 7), (2, 7)], &[1, 2, 3, 4, 5]).is_empty());
        assert!(outvoted(&[(1, 7)], &[1, 2, 3]).is_empty());
    }
}
