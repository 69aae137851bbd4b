//! The outcomes must not depend on how entries are grouped into transactions of the tree, or on
//! where a crash interrupts them.

use super::random::request;
use super::*;
use proptest::prelude::*;
use quoin_storage::mvcc::{self, Revision};

type Outcomes = Vec<(u64, Outcome)>;

/// Creates entries of one or more commands; each command has its own number.
pub fn entries(history: &[Request<'static>], sizes: &[usize]) -> Vec<Entry<'static, u64>> {
    let mut commands = history.iter().enumerate().map(|(at, request)| Command {
        waiter: at as u64,
        envelope: Envelope::default(),
        action: Action::Store(
            request.clone(),
            [
                CommandKind::UnboundedTxn,
                CommandKind::DeletingTxn,
                CommandKind::Txn,
            ][at % 3],
        ),
    });
    let mut entries = Vec::new();
    for (at, size) in sizes.iter().cycle().enumerate() {
        let commands: Vec<_> = commands.by_ref().take(*size).collect();
        // An entry of size 0 is not the end: every log contains entries without commands.
        if commands.is_empty() && *size > 0 {
            break;
        }
        let index = at as u64 + 1;
        let conf_state = index.is_multiple_of(5).then(|| vec![at as u8]);
        entries.push(Entry {
            index,
            term: 1 + index / 7,
            bytes: 100,
            conf_state,
            roster: None,
            commands,
        });
    }
    entries
}

pub fn open(store: MapStore, commands: usize) -> StateMachine<MapStore, u64> {
    StateMachine::open(
        store,
        BatchLimits {
            commands,
            bytes: 450,
            steps: u64::MAX,
        },
    )
    .unwrap()
}

/// Applies entries in as many turns as it takes.
pub fn apply<S: Store>(
    machine: &mut StateMachine<S, u64>,
    entries: &[Entry<'static, u64>],
    outcomes: &mut Outcomes,
) {
    loop {
        let before = (machine.meta().clone(), outcomes.len());
        if machine
            .apply(entries, &mut { usize::MAX }, outcomes)
            .unwrap()
        {
            assert!(!machine.is_paused());
            return;
        }
        if machine.is_paused() && machine.meta().applied_index == before.0.applied_index {
            // The suspended command has no visible effect.
            assert_eq!((machine.meta(), outcomes.len()), (&before.0, before.1));
        }
    }
}

/// Purges to the end. The outcomes of physical compactions arrive last, so this sorts all of them.
pub fn finish<S: Store>(machine: &mut StateMachine<S, u64>, mut outcomes: Outcomes) -> Outcomes {
    while machine.has_purge_work() {
        machine.continue_purge(3, &mut outcomes).unwrap();
    }
    outcomes.sort_by_key(|(waiter, _)| *waiter);
    outcomes
}

fn run_one_by_one(entries: &[Entry<'static, u64>]) -> (StateMachine<MapStore, u64>, Outcomes) {
    let mut machine = open(MapStore::default(), 1);
    let mut outcomes = Vec::new();
    for entry in entries {
        machine
            .apply(
                std::slice::from_ref(entry),
                &mut { usize::MAX },
                &mut outcomes,
            )
            .unwrap();
    }
    let outcomes = finish(&mut machine, outcomes);
    (machine, outcomes)
}

/// Returns all changes and the rest of the state, without what depends on the progress of the purge:
/// the links between the changes of a key.
fn contents(machine: &StateMachine<MapStore, u64>) -> Vec<String> {
    let (tree, meta) = (&machine.store().tree, machine.meta());
    check_store(tree, meta).unwrap();
    let mut contents = Vec::new();
    let mut add = |event: &mvcc::Event<'_>| {
        let prev = Revision::NONE;
        contents.push(format!("{:?}", mvcc::Event { prev, ..*event }));
        Ok(true)
    };
    View::new(tree, meta.horizon())
        .history_part(Revision::NONE, meta.revision, usize::MAX, &mut add)
        .unwrap();
    tree.scan(TreeId::State, Interval::ALL, &mut |key, value| {
        contents.push(format!("{key:?} {value:?}"));
        true
    })
    .unwrap();
    contents
}

proptest! {
    #[test]
    fn outcomes_do_not_depend_on_the_batches(
        history in prop::collection::vec(request(), 1..60),
        sizes in prop::collection::vec(0..5usize, 1..4).prop_filter("progress", |s| s.iter().any(|&s| s > 0)),
        turns in prop::collection::vec(1..8usize, 1..5),
        commands in 1..12usize,
        steps in 1..9u64,
    ) {
        let entries = entries(&history, &sizes);
        let (one, expected) = run_one_by_one(&entries);
        prop_assert_eq!(expected.len(), history.len());
        let limits = BatchLimits { commands, bytes: 450, steps };
        let mut machine = StateMachine::open(MapStore::default(), limits).unwrap();
        let mut outcomes = Vec::new();
        let mut rest = &entries[..];
        for turn in turns.iter().cycle() {
            let (now, later) = rest.split_at((*turn).min(rest.len()));
            apply(&mut machine, now, &mut outcomes);
            rest = later;
            if rest.is_empty() {
                break;
            }
            if turn % 2 == 0 {
                machine.continue_purge(1, &mut outcomes).unwrap();
            }
        }
        let outcomes = finish(&mut machine, outcomes);
        prop_assert_eq!(outcomes, expected);
        prop_assert_eq!(machine.meta(), one.meta());
        prop_assert_eq!(contents(&machine), contents(&one));
    }

    #[test]
    fn a_replay_applies_each_entry_once(
        history in prop::collection::vec(request(), 1..40),
        durable in 0..40usize,
        applied in 0..40usize,
        back in 0..40usize,
    ) {
        let entries = entries(&history, &[2, 0, 1]);
        let (one, expected) = run_one_by_one(&entries);
        let durable = durable.min(entries.len());
        let applied = applied.clamp(durable, entries.len());
        // Apply some entries before a checkpoint, and some after it that are lost.
        let mut machine = open(MapStore::default(), 4);
        machine.apply(&entries[..durable], &mut { usize::MAX }, &mut Vec::new()).unwrap();
        let saved = machine.store().clone();
        machine.apply(&entries[durable..applied], &mut { usize::MAX }, &mut Vec::new()).unwrap();
        // The log may begin with entries whose effects the checkpoint already contains.
        let mut machine = open(saved, 3);
        let mut outcomes = Vec::new();
        machine.apply(&entries[durable.saturating_sub(back)..], &mut { usize::MAX }, &mut outcomes).unwrap();
        let outcomes = finish(&mut machine, outcomes);
        let before: usize = entries[..durable].iter().map(|entry| entry.commands.len()).sum();
        prop_assert_eq!(&outcomes, &expected[before..]);
        prop_assert_eq!(machine.meta(), one.meta());
        prop_assert_eq!(&machine.store().tree, &one.store().tree);
    }
}

#[test]
fn a_batch_is_one_transaction_of_the_tree() {
    let put = |value: &'static [u8]| Request::Put(PutRequest::new(b"k", value));
    let history: Vec<_> = (0..10).map(|_| put(b"v")).collect();
    let entries = entries(&history, &[1]);
    let mut machine = StateMachine::open(
        MapStore::default(),
        BatchLimits {
            commands: 4,
            ..Default::default()
        },
    )
    .unwrap();
    let mut outcomes = Vec::new();
    machine
        .apply(&entries, &mut { usize::MAX }, &mut outcomes)
        .unwrap();
    assert_eq!(machine.store().commits, 3, "four, four and two commands");
    let revisions: Vec<_> = outcomes
        .iter()
        .map(|(_, outcome)| outcome.clone())
        .collect();
    let expected: Vec<_> = (2..12)
        .map(|revision| OutcomeKind::HeaderOnly.at(revision))
        .collect();
    assert_eq!(revisions, expected);
}

#[test]
fn a_physical_compaction_is_answered_when_the_purge_is_done() {
    let mut server = Server::new();
    for value in ["1", "2", "3", "4", "5"] {
        server.put("k", value);
    }
    let entry = server.next_entry([Request::Compact(CompactRequest {
        revision: 6,
        physical: true,
    })]);
    let waiter = entry.commands[0].waiter;
    let mut outcomes = Vec::new();
    server
        .machine
        .apply(&[entry], &mut { usize::MAX }, &mut outcomes)
        .unwrap();
    assert_eq!(outcomes, []);
    assert_eq!(
        server.range(RangeRequest {
            revision: 5,
            ..all()
        }),
        Err(Error::Compacted)
    );
    let mut slices = 0;
    while outcomes.is_empty() {
        assert!(server.machine.has_purge_work());
        server.machine.continue_purge(2, &mut outcomes).unwrap();
        slices += 1;
    }
    assert_eq!(
        slices,
        3 + 2,
        "five events are hashed and read, and four removed, two at a time"
    );
    let done = OutcomeKind::Done(Box::new(Response::Compact)).at(6);
    assert_eq!(outcomes, [(waiter, done)]);
    assert_eq!(server.machine.store().tree.len(TreeId::Revision), 1);
}

#[test]
#[should_panic(expected = "the log has a gap")]
fn a_gap_in_the_log_stops_everything() {
    let entry = |index| Entry {
        index,
        term: 1,
        bytes: 0,
        conf_state: None,
        roster: None,
        commands: vec![],
    };
    let mut machine = open(MapStore::default(), 9);
    let _ = machine.apply(&[entry(1), entry(3)], &mut { usize::MAX }, &mut Vec::new());
}

#[test]
fn an_answer_beyond_the_budget_is_left_out_but_its_write_takes_place() {
    let mut server = Server::new();
    server.put("a", &"x".repeat(1000));
    let put = Request::Put(PutRequest {
        key: b"a",
        ignore_value: true,
        prev_kv: true,
        ..Default::default()
    });
    let responses = |server: &mut Server| {
        let entry = server.next_entry(vec![put.clone(); 3]);
        let mut outcomes = Vec::new();
        let applied = server.machine.apply(&[entry], &mut 2500, &mut outcomes);
        applied.unwrap();
        outcomes
            .iter()
            .map(|(_, outcome)| match &outcome.kind {
                OutcomeKind::Failed(error) => Err(*error),
                _ => Ok(()),
            })
            .collect::<Vec<_>>()
    };
    // Two of the three responses fit. The next turn has its full budget again.
    for _ in 0..2 {
        let expected = [Ok(()), Ok(()), Err(Error::ResponseTooLarge)];
        assert_eq!(responses(&mut server), expected);
    }
    assert_eq!(server.revision(), 8, "all six were written");
    assert!(Error::ResponseTooLarge.has_unknown_outcome());
}
