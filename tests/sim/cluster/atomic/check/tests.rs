//! Right and wrong histories, and what the checker says about each.

use super::{SharedChanges, check_calls};
use crate::cluster::atomic::calls::{
    Answer, COMPLETED, Call, Claim, IDS, ITEMS, Operation, Outcome, STOCK, mark_of,
};
use crate::cluster::atomic::model::Change;
use crate::values::value;
use quoin_protocol::api::{
    AddResponse, AppendResponse, ClaimResponse, DeleteRangeResponse, OutOfBoundsResponse,
    OwnedKeyValue, Response, TxnResponse,
};

const LEASE: i64 = 7;

/// A history in which each call begins after the previous one has ended. Its first revision is 1.
#[derive(Default)]
struct Story {
    operations: Vec<Operation>,
    shared: SharedChanges,
    revision: i64,
}

impl Story {
    /// Adds a revision, unless there are no changes.
    fn changes(mut self, changes: &[Change]) -> Story {
        self.revision += i64::from(!changes.is_empty());
        let places = (0..).map(|sub| (self.revision, sub));
        self.shared.all.extend(places.zip(changes.iter().cloned()));
        self
    }

    fn call(mut self, call: Call, outcome: Outcome) -> Story {
        let begun = 2 * self.operations.len() as u64;
        self.operations.push(Operation {
            call,
            begun,
            outcome,
        });
        self
    }

    fn answered_at(self, revision: i64, call: Call, response: Response) -> Story {
        let ended = 2 * self.operations.len() as u64 + 1;
        let answer = Answer {
            ended,
            revision,
            response,
        };
        self.call(call, Outcome::Done(answer))
    }

    /// Adds an answered call, and the changes that the store has made for it.
    fn done(self, call: Call, response: Response, changes: &[Change]) -> Story {
        let story = self.changes(changes);
        let revision = story.revision;
        story.answered_at(revision, call, response)
    }

    /// Adds an allocation. The first call takes one id, the second two, and so on.
    fn allocates(self, answered: i64, stored: i64) -> Story {
        self.done(Call::Allocate, sum(answered), &[counter(IDS, stored)])
    }

    /// Adds a claim of one item, which marks the item of this revision.
    fn marks(self, revision: i64) -> Story {
        let call = Call::Mark {
            limit: 1,
            lease: LEASE,
        };
        let mark = Change::put(&mark_of(&item(revision)), "", LEASE);
        self.done(call, claimed(&[revision]), &[mark])
    }

    /// Adds the successful completion of an item, after which no other one is free.
    fn completes(self, revision: i64, marked_at: i64, count: i64) -> Story {
        let deleted = Response::DeleteRange(DeleteRangeResponse {
            deleted: 1,
            prev_kvs: Vec::new(),
        });
        let responses = vec![deleted.clone(), deleted, sum(count), claimed(&[])];
        let response = Response::Txn(TxnResponse::new(true, responses));
        let changes = [
            deletion(revision),
            unmarking(revision),
            counter(COMPLETED, count),
        ];
        self.done(completion(revision, marked_at), response, &changes)
    }

    fn verdict(&self) -> Result<usize, String> {
        check_calls(&self.operations, &self.shared)
    }

    #[track_caller]
    fn assert_wrong(&self, reason: &str) {
        let violation = self.verdict().expect_err("the history is wrong");
        assert!(violation.contains(reason), "{violation}");
    }
}

fn sum(sum: i64) -> Response {
    Response::Add(AddResponse::new(sum))
}

fn counter(key: &str, sum: i64) -> Change {
    Change::put(key, sum.to_string(), 0)
}

fn item(revision: i64) -> String {
    format!("{ITEMS}{revision:016x}")
}

fn deletion(revision: i64) -> Change {
    Change::delete(&item(revision))
}

fn unmarking(revision: i64) -> Change {
    Change::delete(&mark_of(&item(revision)))
}

fn completion(revision: i64, marked_at: i64) -> Call {
    Call::Complete(Claim {
        item: item(revision),
        lease: LEASE,
        revision: marked_at,
    })
}

/// Returns a history that has appended items at the revisions from 1 to `count`.
fn queue(count: i64) -> Story {
    (1..=count).fold(Story::default(), |story, revision| {
        let response = Response::Append(AppendResponse::new(item(revision).into()));
        let put = Change::put(&item(revision), value(revision as usize - 1), 0);
        story.done(Call::Append, response, &[put])
    })
}

/// Returns the response of a claim that has chosen these items of a [`queue`].
fn claimed(revisions: &[i64]) -> Response {
    let pair = |&revision: &i64| OwnedKeyValue {
        key: item(revision).into(),
        create_revision: revision,
        mod_revision: revision,
        version: 1,
        value: value(revision as usize - 1),
        lease: 0,
    };
    Response::Claim(ClaimResponse::new(revisions.iter().map(pair).collect()))
}

#[test]
fn an_id_that_is_handed_out_twice_is_found() {
    let first = || Story::default().allocates(1, 1);
    assert_eq!(first().allocates(3, 3).verdict(), Ok(0));
    first().allocates(2, 2).assert_wrong("must answer");
    let shared = first().answered_at(1, Call::Allocate, sum(1));
    shared.assert_wrong("share revision 1");
}

#[test]
fn lost_invented_and_repeated_adds_are_found() {
    let lost = Story::default().answered_at(1, Call::Allocate, sum(1));
    lost.assert_wrong("must make the changes");
    Story::default()
        .allocates(1, 2)
        .assert_wrong("must make the changes");

    let executed = |outcome| {
        let story = Story::default().call(Call::Allocate, outcome);
        story.changes(&[counter(IDS, 1)])
    };
    assert_eq!(executed(Outcome::Unknown).verdict(), Ok(1));
    executed(Outcome::Refused).assert_wrong("no call explains revision 1");
    let twice = executed(Outcome::Unknown).changes(&[counter(IDS, 2)]);
    twice.assert_wrong("no call explains revision 2");
    // This is what a session does that has forgotten a result.
    let repeated = Story::default().changes(&[counter(IDS, 1)]).allocates(2, 2);
    repeated.assert_wrong("no call explains revision 1");
}

#[test]
fn a_bound_must_hold_for_the_newest_sum() {
    let adjust = |delta| Call::Adjust { delta };
    let below = |stock| Response::OutOfBounds(OutOfBoundsResponse::new(STOCK.into(), stock, false));
    let stocked = || Story::default().done(adjust(2), sum(2), &[counter(STOCK, 2)]);
    assert_eq!(stocked().done(adjust(-3), below(2), &[]).verdict(), Ok(0));
    stocked()
        .done(adjust(-2), below(2), &[])
        .assert_wrong("must answer");
    let passed = stocked().done(adjust(-3), sum(-1), &[counter(STOCK, -1)]);
    passed.assert_wrong("must answer");
    let stale = stocked().answered_at(0, adjust(-1), below(0));
    stale.assert_wrong("began after a client knew of revision 1");
}

#[test]
fn a_write_cannot_take_place_before_it_began() {
    let early = || Story::default().changes(&[counter(IDS, 2)]).allocates(3, 3);
    let answered = early().answered_at(1, Call::Allocate, sum(2));
    answered.assert_wrong("began after a client knew of revision 1");
    let mut unknown = early().call(Call::Allocate, Outcome::Unknown);
    unknown.assert_wrong("no call explains revision 1");
    unknown.operations[1].begun = 0;
    assert_eq!(unknown.verdict(), Ok(1));
}

#[test]
fn an_append_must_write_the_key_of_its_revision() {
    let response = Response::Append(AppendResponse::new(item(1).into()));
    let story = queue(1).done(
        Call::Append,
        response,
        &[Change::put(&item(1), value(1), 0)],
    );
    story.assert_wrong("must answer");
}

#[test]
fn an_item_that_is_claimed_twice_or_skipped_is_found() {
    assert_eq!(queue(2).marks(1).marks(2).verdict(), Ok(0));
    queue(2).marks(1).marks(1).assert_wrong("must answer");
    queue(2).marks(2).assert_wrong("must answer");
    let empty = queue(1).done(Call::Take { limit: 1 }, claimed(&[]), &[]);
    empty.assert_wrong("must answer");

    let released = || queue(2).marks(1).changes(&[unmarking(1)]);
    assert_eq!(released().marks(1).verdict(), Ok(0));
    // This is what a cursor does that has missed the end of the lease.
    released().marks(2).assert_wrong("must answer");
}

#[test]
fn an_item_that_is_completed_twice_is_found() {
    let completed = || queue(1).marks(1).completes(1, 2, 1);
    let lost = Response::Txn(TxnResponse::default());
    assert_eq!(
        completed().done(completion(1, 2), lost, &[]).verdict(),
        Ok(0)
    );
    completed().completes(1, 2, 2).assert_wrong("must answer");

    let claimed_again = || queue(1).marks(1).changes(&[unmarking(1)]).marks(1);
    assert_eq!(claimed_again().completes(1, 4, 1).verdict(), Ok(0));
    claimed_again()
        .completes(1, 2, 1)
        .assert_wrong("must answer");
}

#[test]
fn items_and_marks_do_not_vanish() {
    let lost_item = queue(1).changes(&[deletion(1)]);
    lost_item.assert_wrong("no call explains revision 2");
    let marked = || queue(2).marks(1).marks(2);
    let ended = marked().changes(&[unmarking(2), unmarking(1)]);
    assert_eq!(ended.verdict(), Ok(0));
    let lost_mark = marked().changes(&[unmarking(1)]);
    lost_mark.assert_wrong("no call explains revision 5");
}

#[test]
fn each_revision_gets_a_call_of_its_own() {
    let take = |story: Story, limit| story.call(Call::Take { limit }, Outcome::Unknown);
    // Both calls explain the first deletion, but only the first call explains the second revision.
    let story = |first_limit| {
        let story = take(take(queue(1), first_limit), 1).changes(&[deletion(1)]);
        let story = story.call(Call::Append, Outcome::Unknown);
        let story = story.changes(&[Change::put(&item(3), value(3), 0)]);
        let story = story.call(Call::Append, Outcome::Unknown);
        let story = story.changes(&[Change::put(&item(4), value(4), 0)]);
        story.changes(&[deletion(3), deletion(4)])
    };
    assert_eq!(story(2).verdict(), Ok(4));
    story(1).assert_wrong("no call explains revision 5");
}

#[test]
#[should_panic(expected = "two members differ")]
fn members_that_mark_different_items_are_found() {
    let mut shared = SharedChanges::default();
    for revision in [1, 2] {
        shared.record(
            (3, 0),
            mark_of(&item(revision)).as_bytes(),
            Some(&[]),
            LEASE,
        );
    }
}
