//! What a member begins with: the log and the applied state that are on its disk.

use super::net::{Disk, Node, batch, config, start, summary, terms};
use super::rules::{settle, sole};
use crate::consensus::{
    EntryId, InitialState, LogEntry, RaftCore, RaftOutput, RecoveredLog, StartError,
};
use quoin_node_base::membership::Membership;
use quoin_storage::log::HardState;

fn entry(index: u64, term: u64) -> LogEntry {
    let (data, context) = Default::default();
    LogEntry {
        index,
        term,
        kind: 0,
        data,
        context,
    }
}

fn whole() -> InitialState {
    let entries = vec![entry(3, 1), entry(4, 2), entry(5, 3)];
    InitialState {
        lineage: Default::default(),
        log: RecoveredLog {
            hard_state: HardState {
                term: 3,
                vote: 1,
                commit: 4,
            },
            terms: terms(EntryId { index: 2, term: 1 }, &entries),
            last_index: 5,
            unapplied: summary(&entries),
            entries,
        },
        applied: EntryId { index: 3, term: 1 },
        membership: Membership::initial(&[1]),
    }
}

fn refusal(change: impl FnOnce(&mut InitialState)) -> StartError {
    let mut start = whole();
    change(&mut start);
    start.log.unapplied = summary(&start.log.entries);
    RaftCore::new(config(1), start, 1, &mut RaftOutput::default()).unwrap_err()
}

#[test]
fn rule_7_a_log_and_a_tree_that_do_not_fit_are_refused_not_panicked_over() {
    assert!(RaftCore::new(config(1), whole(), 1, &mut RaftOutput::default()).is_ok());
    let mut only_unapplied = whole();
    only_unapplied.log.entries.remove(0);
    assert!(RaftCore::new(config(1), only_unapplied, 1, &mut RaftOutput::default()).is_ok());
    assert_eq!(
        refusal(|s| s.log.hard_state.commit = 6),
        StartError::CommitBeyondLog { commit: 6, last: 5 }
    );
    assert_eq!(
        refusal(|s| s.applied = EntryId { index: 6, term: 3 }),
        StartError::TreeAheadOfLog {
            applied: 6,
            last: 5
        }
    );
    assert_eq!(
        refusal(|s| s.applied.index = 1),
        StartError::LogBeginsTooLate {
            first: 3,
            applied: 1
        }
    );
    assert_eq!(
        refusal(|s| {
            s.log.entries.drain(..2);
            s.log.terms.truncate_front(4);
        }),
        StartError::LogBeginsTooLate {
            first: 5,
            applied: 3
        }
    );
    assert_eq!(
        refusal(|s| s.applied.term = 2),
        StartError::TermMismatch {
            index: 3,
            tree: 2,
            log: 1
        }
    );
    assert_eq!(
        refusal(|s| s.log.hard_state.term = 2),
        StartError::TermBehindLog { term: 2, last: 3 }
    );
    assert_eq!(
        refusal(|s| s.log.entries[1].index = 5),
        StartError::BrokenLog { index: 5, after: 3 }
    );
    assert_eq!(
        refusal(|s| s.log.entries[2].term = 1),
        StartError::BrokenLog { index: 5, after: 4 }
    );
    assert_eq!(
        refusal(|s| s.log.entries[1].kind = 1),
        StartError::UnknownEntry { index: 4, kind: 1 }
    );
    let unreadable = refusal(|s| s.log.entries[1].data = b"no batch".to_vec().into());
    assert!(matches!(
        unreadable,
        StartError::UnreadableEntry { index: 4, .. }
    ));
    assert!(matches!(
        refusal(|s| s.membership.roles.voters.clear()),
        StartError::ConfState(_)
    ));
}

#[test]
fn rule_7_an_empty_disk_under_an_old_identity_is_refused() {
    let empty = start(&Disk::default(), &[1]);
    let refused = RaftCore::new(config(1), empty, 1, &mut RaftOutput::default()).unwrap_err();
    assert_eq!(refused, StartError::MissingData { member: 1 });
    // Data without a log, and a log without its tree, are refused, too.
    let mut no_log = whole();
    no_log.log = RecoveredLog::default();
    let refused = RaftCore::new(config(1), no_log, 1, &mut RaftOutput::default()).unwrap_err();
    assert_eq!(
        refused,
        StartError::TreeAheadOfLog {
            applied: 3,
            last: 0
        }
    );
    let no_tree = refusal(|s| s.applied = EntryId::default());
    assert_eq!(
        no_tree,
        StartError::LogBeginsTooLate {
            first: 3,
            applied: 0
        }
    );
}

#[test]
fn rule_7_a_restart_goes_on_from_the_applied_index() {
    let mut node = sole();
    settle(&mut node);
    for sequence in 1..=5 {
        node.core
            .propose(std::iter::once(batch(1, sequence, &format!("{sequence}"))))
            .unwrap();
        settle(&mut node);
        if sequence == 3 {
            node.checkpoint();
        }
    }
    let term = node.core.term();
    let mut again = Node::new(config(1), node.disk.clone(), &[1], 2);
    assert_eq!(
        again.texts(),
        ["1", "2", "3"],
        "what the checkpoint holds is not applied again"
    );
    settle(&mut again);
    assert_eq!(again.texts(), ["1", "2", "3", "4", "5"]);
    assert!(again.core.term() > term);
}

#[test]
fn a_bootstrap_member_that_stops_before_its_first_write_begins_again() {
    let mut node = sole();
    node.turn();
    let mut again = Node::new(config(1), node.disk.clone(), &[1], 2);
    settle(&mut again);
    assert!(again.core.is_leader());
    let again = Node::new(config(1), again.disk.clone(), &[1], 3);
    assert!(again.core.is_leader(), "a sole voter campaigns at once");
}
