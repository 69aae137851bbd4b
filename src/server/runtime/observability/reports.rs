//! The last report of each member, shared by the workers and by the threads that ask the members.
//!
//! A request for the overview begins a round, in which all members are asked at the same moment, so
//! that their indexes can be compared. Without requests there are no rounds, unless this member has a
//! fault that the others cannot ask about.

use quoin_replica::peer::connectivity::{Connectivity, Diagnosis};
use quoin_replica::peer::report::{Report, Transfer};
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The shortest time between two rounds, and the longest time that a request waits for one.
pub const ROUND: Duration = Duration::from_secs(1);

/// An older report is not shown.
const AGE_MAX: Duration = Duration::from_secs(3);

/// For this time after a member has failed to answer, requests do not wait for it.
const SILENCE: Duration = Duration::from_secs(5);

/// No thread holds a lock during I/O.
#[derive(Debug, Default)]
pub struct Reports {
    state: Mutex<State>,
    requested: Condvar,
    /// The snapshot that this member is receiving.
    pub transfer: Mutex<Option<Transfer>>,
    /// The connections of this member.
    pub connectivity: Mutex<Connectivity>,
    /// What follows from the connections of all members.
    pub diagnosis: Mutex<Diagnosis>,
}

#[derive(Debug, Default)]
struct State {
    /// Whether a request waits for a round that has not begun.
    is_requested: bool,
    began: Option<Instant>,
    members: BTreeMap<u64, MemberState>,
}

#[derive(Debug, Default)]
struct MemberState {
    /// The last report, and when it arrived.
    report: Option<(Report, Instant)>,
    /// When the open question to the member was asked.
    asked: Option<Instant>,
    /// When the last question failed, unless a later one has been answered.
    failed: Option<Instant>,
}

fn is_within(time: Option<Instant>, limit: Duration) -> bool {
    time.is_some_and(|time| time.elapsed() < limit)
}

/// Returns whether a member sends such reports by itself, and may accept no connections.
fn is_sent_unasked(report: &Report) -> bool {
    report.transfer.is_some()
        || report
            .connectivity
            .as_ref()
            .is_some_and(Connectivity::has_fault)
}

impl Reports {
    /// Requests a round, unless the last one is recent.
    pub fn request(&self) {
        let mut state = lock(&self.state);
        if !is_within(state.began, ROUND) {
            state.is_requested = true;
            self.requested.notify_one();
        }
    }

    /// Returns whether an answer of the requested round is worth waiting for.
    pub fn is_pending(&self) -> bool {
        let is_awaited = |member: &MemberState| {
            is_within(member.asked, ROUND) && !is_within(member.failed, SILENCE)
        };
        let state = lock(&self.state);
        state.is_requested || state.members.values().any(is_awaited)
    }

    /// Returns the report of a member, unless it is too old.
    pub fn get(&self, member: u64) -> Option<Report> {
        let state = lock(&self.state);
        let (report, arrived) = state.members.get(&member)?.report.as_ref()?;
        (arrived.elapsed() < AGE_MAX).then(|| report.clone())
    }

    /// Blocks until a round is requested, or for at most `limit`. Returns whether one is requested.
    pub fn wait_for_request(&self, limit: Duration) -> bool {
        let is_idle = |state: &mut State| !state.is_requested;
        let waited = self
            .requested
            .wait_timeout_while(lock(&self.state), limit, is_idle);
        let (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_requested
    }

    /// Begins a round with these members, and forgets all others. Returns the members to ask: those
    /// without an open question. For each of them, the caller must call [`Reports::finish`].
    pub fn begin_round(&self, members: &[u64]) -> Vec<u64> {
        let mut state = lock(&self.state);
        let now = Instant::now();
        (state.is_requested, state.began) = (false, Some(now));
        state.members.retain(|id, _| members.contains(id));
        let mut to_ask = members.to_vec();
        to_ask.retain(|id| {
            let asked = &mut state.members.entry(*id).or_default().asked;
            let is_free = asked.is_none();
            asked.get_or_insert(now);
            is_free
        });
        to_ask
    }

    /// Records the answer of a member, or that it has given none.
    pub fn finish(&self, member: u64, answer: Option<Report>) {
        let mut state = lock(&self.state);
        let now = Instant::now();
        let Some(member) = state.members.get_mut(&member) else {
            return;
        };
        (member.asked, member.failed) = (None, answer.is_none().then_some(now));
        match answer {
            Some(report) => member.report = Some((report, now)),
            None => drop(member.report.take_if(|(last, _)| !is_sent_unasked(last))),
        }
    }

    /// Records a report that a member has sent without being asked.
    pub fn insert(&self, member: u64, report: Report) {
        let mut state = lock(&self.state);
        state.members.entry(member).or_default().report = Some((report, Instant::now()));
    }
}
