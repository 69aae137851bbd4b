//! Decides whether the calls of clients are linearizable.
//!
//! etcd's revisions number all changes of the store. [`check_clients`] places every call at its
//! revision. Then it checks that each call has the result that it must have at that place, and that
//! no call is placed before another one that had ended before it began. If both are true, the
//! history of the whole store is linearizable, and this order is the proof.

use crate::values::{value, writer_of};
use quoin_protocol::api::{
    Compare, CompareTarget, DeleteRangeRequest, PutRequest, RangeRequest, Request, RequestOp,
    TxnRequest,
};
use std::collections::{BTreeMap, BTreeSet};

/// Keys from this one on belong to leases. They change without calls of clients.
pub const LEASED: u8 = 100;

/// A client's call; keys are one byte long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// Reads the key.
    Get,
    /// Writes the number of the operation.
    Put,
    /// Deletes the key.
    Delete,
    /// Deletes all keys of clients.
    Clear,
    /// A put, if the key has the value of the operation `expected`.
    Swap {
        /// The number of that operation.
        expected: usize,
    },
}

impl Call {
    /// Passes the request of the operation `number` to `send`.
    pub fn with_request<T>(
        self,
        key: u8,
        number: usize,
        send: impl FnOnce(&Request<'_>) -> T,
    ) -> T {
        let (key, new) = (&[key], value(number));
        let put = PutRequest::new(key, &new);
        let delete = |key, range_end| Request::DeleteRange(DeleteRangeRequest::new(key, range_end));
        match self {
            Call::Get => send(&Request::Range(RangeRequest::new(key, b""))),
            Call::Put => send(&Request::Put(put)),
            Call::Delete => send(&delete(key, b"")),
            Call::Clear => send(&delete(&[0], &[LEASED])),
            Call::Swap { expected } => send(&Request::Txn(TxnRequest {
                compare: vec![Compare::equal(key, CompareTarget::Value(&value(expected)))],
                success: vec![RequestOp::Put(put)],
                failure: Vec::new(),
            })),
        }
    }
}

/// The result of a call from its client's point of view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The operation may take effect at any time after it began, or never.
    Unknown,
    /// The operation has not taken effect, and never will.
    Refused,
    /// The server has answered.
    Done {
        /// The revision that the operation created, or the one that it read.
        revision: i64,
        /// Whether the operation changed its key.
        changed: bool,
        /// The operation that wrote the value that a get returned.
        found: Option<usize>,
    },
}

/// One call. Beginnings and ends have numbers in the order in which they happened.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    /// What the client has asked for.
    pub call: Call,
    /// The key of the call.
    pub key: u8,
    /// The moment at which the client sent the call.
    pub begun: u64,
    /// The moment at which the call returned, if it has.
    pub ended: Option<u64>,
    /// What the client has learned.
    pub outcome: Outcome,
}

/// A change of a key: the operation that wrote the value, or `None` for a deletion.
pub type Change = (u8, Option<usize>);

/// Returns the change that an event records; `value` is `None` for a deletion.
pub fn change(key: &[u8], value: Option<&[u8]>) -> Change {
    (key[0], value.map(writer_of))
}

/// All changes of the store.
#[derive(Default)]
pub struct Changes {
    /// By revision, and position within it.
    all: BTreeMap<(i64, u32), Change>,
    by_key: BTreeMap<u8, BTreeMap<i64, Option<usize>>>,
}

impl Changes {
    /// Records a change. Every member must report the same one.
    pub fn record(&mut self, at: (i64, u32), change: Change) {
        let known = *self.all.entry(at).or_insert(change);
        assert_eq!(known, change, "two members differ at revision {at:?}");
        let (key, writer) = change;
        self.by_key.entry(key).or_default().insert(at.0, writer);
    }

    /// Returns the number of changes in a range of revisions.
    pub fn count(&self, first: i64, last: i64) -> usize {
        if first <= last {
            self.all.range((first, 0)..=(last, u32::MAX)).count()
        } else {
            0
        }
    }

    /// Returns the changes of the clients' keys.
    pub fn of_clients(&self) -> impl Iterator<Item = (i64, Change)> {
        let changes = self.all.iter().map(|(at, change)| (at.0, *change));
        changes.filter(|(_, (key, _))| *key < LEASED)
    }

    /// Returns whether clients have no keys at a revision.
    fn is_empty(&self, revision: i64) -> bool {
        let mut keys = self.by_key.keys().filter(|key| **key < LEASED);
        keys.all(|key| self.value(*key, revision).is_none())
    }

    /// Returns the operation whose value a key has at a revision.
    fn value(&self, key: u8, revision: i64) -> Option<usize> {
        let (_, writer) = self.by_key.get(&key)?.range(..=revision).next_back()?;
        *writer
    }
}

/// Checks the clients' calls against the changes of the store. The error names the call.
pub fn check_clients(operations: &[Operation], changes: &Changes) -> Result<(), String> {
    let mut places = vec![None; operations.len()];
    for (revision, (key, writer)) in changes.of_clients() {
        let Some(number) = writer else {
            continue;
        };
        let operation = &operations[number];
        let writes = matches!(operation.call, Call::Put | Call::Swap { .. });
        let fits = match operation.outcome {
            Outcome::Unknown => true,
            Outcome::Refused => false,
            Outcome::Done {
                revision: at,
                changed,
                ..
            } => changed && at == revision,
        };
        if !writes || operation.key != key || !fits || places[number].is_some() {
            return Err(format!(
                "call {number}, {operation:?}, took place at {revision}"
            ));
        }
        places[number] = Some(revision);
    }
    for (number, operation) in operations.iter().enumerate() {
        if let Some(wrong) = check_result(operation, places[number], changes) {
            return Err(format!("call {number}, {operation:?}: {wrong}"));
        }
        if let Outcome::Done { revision, .. } = operation.outcome {
            places[number] = Some(revision);
        }
    }
    check_deletions(operations, changes)?;
    check_times(operations, &places)
}

/// Checks that each revision with deletions belongs to one call. The store does not record which
/// call deleted a key. So the revisions that no successful call explains must not outnumber the
/// calls with an unknown outcome.
fn check_deletions(operations: &[Operation], changes: &Changes) -> Result<(), String> {
    let deletions = changes.of_clients();
    let deletions = deletions.filter(|(_, (_, writer))| writer.is_none());
    let mut unexplained: BTreeSet<i64> = deletions.map(|(revision, _)| revision).collect();
    let mut unknown = 0;
    let deletes = |operation: &&Operation| matches!(operation.call, Call::Delete | Call::Clear);
    for operation in operations.iter().filter(deletes) {
        match operation.outcome {
            Outcome::Unknown => unknown += 1,
            Outcome::Done {
                revision,
                changed: true,
                ..
            } if !unexplained.remove(&revision) => {
                return Err(format!(
                    "another call has deleted what {operation:?} claims"
                ));
            }
            _ => {}
        }
    }
    if unexplained.len() <= unknown {
        Ok(())
    } else {
        Err(format!(
            "nobody has asked for all deletions at {unexplained:?}"
        ))
    }
}

/// Returns what is wrong with the result of a call at its revision. `place` is the revision of the
/// call's change in the store.
fn check_result(
    operation: &Operation,
    place: Option<i64>,
    changes: &Changes,
) -> Option<&'static str> {
    let Outcome::Done {
        revision,
        changed,
        found,
    } = operation.outcome
    else {
        return None;
    };
    let value = |revision| changes.value(operation.key, revision);
    let is_right = match (operation.call, changed) {
        (Call::Get, _) => value(revision) == found,
        (Call::Put, _) => place == Some(revision),
        (Call::Delete, true) => value(revision).is_none() && value(revision - 1).is_some(),
        (Call::Delete, false) => value(revision).is_none(),
        (Call::Clear, true) => changes.is_empty(revision) && !changes.is_empty(revision - 1),
        (Call::Clear, false) => changes.is_empty(revision),
        (Call::Swap { expected }, true) => {
            place == Some(revision) && value(revision - 1) == Some(expected)
        }
        (Call::Swap { expected }, false) => value(revision) != Some(expected),
    };
    (!is_right).then_some("the store says otherwise")
}

/// Checks that a call that began after another had ended is not placed before it.
fn check_times(operations: &[Operation], places: &[Option<i64>]) -> Result<(), String> {
    let mut moments = BTreeMap::new();
    for (number, operation) in operations.iter().enumerate() {
        moments.insert(operation.begun, (number, false));
        if let (Some(ended), Outcome::Done { .. }) = (operation.ended, operation.outcome) {
            moments.insert(ended, (number, true));
        }
    }
    // The newest revision of a call that has ended.
    let mut newest = (0, 0);
    for (number, has_ended) in moments.into_values() {
        let Some(place) = places[number] else {
            continue;
        };
        if has_ended {
            newest = newest.max((place, number));
            continue;
        }
        let operation = &operations[number];
        let changes = match operation.outcome {
            Outcome::Done { changed, .. } => changed,
            _ => true,
        };
        if place < newest.0 || changes && place == newest.0 {
            return Err(format!(
                "call {number}, {operation:?}, is placed at {place}, but call {} had ended at {}",
                newest.1, newest.0
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(revision: i64, changed: bool, found: Option<usize>) -> Outcome {
        Outcome::Done {
            revision,
            changed,
            found,
        }
    }

    /// Checks calls on one key, each with its beginning and end, against the store's changes.
    fn verdict(calls: &[(Call, u64, u64, Outcome)], changes: &[(i64, Option<usize>)]) -> bool {
        let operation = |&(call, begun, ended, outcome): &(Call, u64, u64, Outcome)| Operation {
            call,
            key: 7,
            begun,
            ended: Some(ended),
            outcome,
        };
        let operations: Vec<_> = calls.iter().map(operation).collect();
        let mut all = Changes::default();
        for &(revision, writer) in changes {
            all.record((revision, 0), (7, writer));
        }
        check_clients(&operations, &all).is_ok()
    }

    #[test]
    fn a_stale_read_is_found() {
        let put = (Call::Put, 1, 4, done(2, true, None));
        let changes = [(2, Some(0))];
        let get = |begun, found, revision| (Call::Get, begun, 9, done(revision, false, found));
        assert!(verdict(&[put, get(5, Some(0), 2)], &changes));
        assert!(!verdict(&[put, get(5, None, 1)], &changes), "stale");
        assert!(!verdict(&[put, get(5, None, 2)], &changes), "wrong");
        assert!(verdict(&[put, get(3, None, 1)], &changes), "at once");
    }

    #[test]
    fn lost_invented_and_repeated_writes_are_found() {
        let put = |outcome| (Call::Put, 1, 4, outcome);
        assert!(!verdict(&[put(done(2, true, None))], &[]), "lost");
        assert!(verdict(&[put(Outcome::Unknown)], &[]));
        assert!(verdict(&[put(Outcome::Unknown)], &[(2, Some(0))]));
        assert!(!verdict(&[put(Outcome::Refused)], &[(2, Some(0))]));
        let twice = [(2, Some(0)), (3, Some(0))];
        assert!(!verdict(&[put(Outcome::Unknown)], &twice));
    }

    #[test]
    fn a_write_cannot_take_place_before_it_began() {
        let early = (Call::Put, 1, 2, done(3, true, None));
        let late = (Call::Put, 5, 6, Outcome::Unknown);
        assert!(verdict(&[early, late], &[(3, Some(0)), (4, Some(1))]));
        assert!(!verdict(&[early, late], &[(2, Some(1)), (3, Some(0))]));
    }

    #[test]
    fn deletes_and_swaps_must_fit_the_state_before_them() {
        let put = (Call::Put, 1, 2, done(2, true, None));
        let delete = |changed, revision| (Call::Delete, 3, 4, done(revision, changed, None));
        assert!(verdict(&[put, delete(true, 3)], &[(2, Some(0)), (3, None)]));
        assert!(!verdict(&[put, delete(false, 2)], &[(2, Some(0))]));
        let refused = (Call::Delete, 3, 4, Outcome::Refused);
        assert!(!verdict(&[put, refused], &[(2, Some(0)), (3, None)]));
        let clear = |changed, revision| (Call::Clear, 3, 4, done(revision, changed, None));
        assert!(verdict(&[put, clear(true, 3)], &[(2, Some(0)), (3, None)]));
        assert!(!verdict(&[put, clear(false, 2)], &[(2, Some(0))]));
        let swap = |expected, changed, revision| {
            let call = Call::Swap { expected };
            (call, 3, 4, done(revision, changed, None))
        };
        let changes = [(2, Some(0)), (3, Some(1))];
        assert!(verdict(&[put, swap(0, true, 3)], &changes));
        assert!(!verdict(&[put, swap(1, true, 3)], &changes));
        assert!(verdict(&[put, swap(1, false, 2)], &changes[..1]));
        assert!(!verdict(&[put, swap(0, false, 2)], &changes[..1]));
    }
}
