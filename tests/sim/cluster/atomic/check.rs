//! Decides whether the atomic operations of a run are linearizable.
//!
//! [`check_calls`] replays the store's changes on a [`Model`], and places each answered call at its revision. There
//! the call must have the model's response and changes, and must not precede a call that had ended before it began.
//! Every other revision must be the end of a lease, or the work of a call whose outcome is unknown, and no such call
//! may explain two. So no id is handed out twice, each sum is exact, and no item is skipped or completed twice.

mod tests;

use super::calls::{Answer, Operation, Outcome, text};
use super::model::{Change, Model};
use std::collections::{BTreeMap, BTreeSet};

/// All changes of the shared keys.
#[derive(Default)]
pub struct SharedChanges {
    /// By revision, and position within it.
    all: BTreeMap<(i64, u32), Change>,
}

impl SharedChanges {
    /// Records a change; `value` is `None` for a deletion. Every member must report the same one.
    pub fn record(&mut self, at: (i64, u32), key: &[u8], value: Option<&[u8]>, lease: i64) {
        let (key, put) = (text(key), value.map(|value| (value.to_vec(), lease)));
        let change = Change { key, put };
        let known = self.all.entry(at).or_insert_with(|| change.clone());
        assert_eq!(*known, change, "two members differ at revision {at:?}");
    }

    /// Returns the changes in a range of revisions.
    pub fn between(&self, first: i64, last: i64) -> impl Iterator<Item = &Change> {
        let changes = self.all.range((first, 0)..);
        let changes = changes.take_while(move |(at, _)| at.0 <= last);
        changes.map(|(_, change)| change)
    }
}

/// The answered calls by their revisions, each with its number.
type Answers<'o> = BTreeMap<i64, Vec<(usize, &'o Answer)>>;

/// Checks the calls against the changes of the store. Returns how many calls have taken effect although their
/// outcome is unknown. The error names the call or the revision.
pub fn check_calls(operations: &[Operation], shared: &SharedChanges) -> Result<usize, String> {
    let mut answers = Answers::new();
    for (number, operation) in operations.iter().enumerate() {
        if let Some(answer) = operation.answer() {
            answers
                .entry(answer.revision)
                .or_default()
                .push((number, answer));
        }
    }
    let mut replay = Replay::new(operations, &answers);
    let mut candidates = BTreeMap::new();
    let changed = shared.all.keys().map(|at| at.0);
    for revision in BTreeSet::from_iter(changed.chain(answers.keys().copied())) {
        let changes = Vec::from_iter(shared.between(revision, revision).cloned());
        let calls = answers.remove(&revision).unwrap_or_default();
        let (writers, readers): (Vec<_>, Vec<_>) = calls
            .into_iter()
            .partition(|(_, answer)| answer.has_written());
        match writers[..] {
            [] if changes.is_empty() || replay.model.is_end_of_leases(&changes) => {}
            [] => {
                candidates.insert(revision, replay.candidates(revision, &changes));
            }
            [(number, answer)] => replay.check_answer(number, answer, revision, &changes)?,
            [(one, _), (other, _), ..] => {
                return Err(format!("calls {one} and {other} share revision {revision}"));
            }
        }
        replay.model.apply(revision, &changes);
        for (number, answer) in readers {
            replay.check_answer(number, answer, revision + 1, &[])?;
        }
    }
    let mut places = BTreeMap::new();
    for &revision in candidates.keys() {
        if !assign(revision, &candidates, &mut places, &mut BTreeSet::new()) {
            let changes = Vec::from_iter(shared.between(revision, revision));
            return Err(format!("no call explains revision {revision}: {changes:?}"));
        }
    }
    Ok(places.len())
}

struct Replay<'o> {
    operations: &'o [Operation],
    model: Model,
    /// For each revision in an answer, the first moment at which a client knew of it or a later one.
    known_at: BTreeMap<i64, u64>,
}

impl<'o> Replay<'o> {
    fn new(operations: &'o [Operation], answers: &Answers<'_>) -> Replay<'o> {
        let (mut known_at, mut first) = (BTreeMap::new(), u64::MAX);
        for (revision, calls) in answers.iter().rev() {
            first = calls.iter().map(|(_, it)| it.ended).fold(first, u64::min);
            known_at.insert(*revision, first);
        }
        Replay {
            operations,
            model: Model::default(),
            known_at,
        }
    }

    /// Returns whether a call began before any client knew of a revision, so that it may precede or create it.
    fn may_precede(&self, operation: &Operation, revision: i64) -> bool {
        let known = self.known_at.range(revision..).next();
        known.is_none_or(|(_, moment)| operation.begun < *moment)
    }

    /// Checks a call that has made these changes in the model's state, after which the revision `next` comes.
    fn check_answer(
        &self,
        number: usize,
        answer: &Answer,
        next: i64,
        changes: &[Change],
    ) -> Result<(), String> {
        let operation = &self.operations[number];
        let (response, expected) = self.model.effect_of(&operation.call, number, next);
        let wrong = if response != answer.response {
            format!("must answer {response:?}")
        } else if expected != changes {
            format!("must make the changes {expected:?}, not {changes:?}")
        } else if !self.may_precede(operation, next) {
            format!("began after a client knew of revision {next}")
        } else {
            return Ok(());
        };
        Err(format!("call {number}, {operation:?}, {wrong}"))
    }

    /// Returns the calls with an unknown outcome that could have created a revision with these changes.
    fn candidates(&self, revision: i64, changes: &[Change]) -> Vec<usize> {
        let fits = |number: &usize| {
            let operation = &self.operations[*number];
            matches!(operation.outcome, Outcome::Unknown)
                && self.may_precede(operation, revision)
                && self.model.effect_of(&operation.call, *number, revision).1 == changes
        };
        (0..self.operations.len()).filter(fits).collect()
    }
}

/// Gives a revision one of its candidates, and records that in `places`. The store does not say which call has
/// claimed an item, and claims with different limits can have the same effect. So this is a bipartite matching: a
/// call that already has a place is taken if its revision gets another one.
fn assign(
    revision: i64,
    candidates: &BTreeMap<i64, Vec<usize>>,
    places: &mut BTreeMap<usize, i64>,
    tried: &mut BTreeSet<usize>,
) -> bool {
    for &number in &candidates[&revision] {
        let place = places.get(&number).copied();
        if tried.insert(number) && place.is_none_or(|it| assign(it, candidates, places, tried)) {
            places.insert(number, revision);
            return true;
        }
    }
    false
}
