//! Random histories on the in-memory model of the tree.

use super::history::{Model, Step, check, compact_both, steps, transact};
use crate::mvcc::{Meta, Purger, compact_step};
use crate::snapshot::tests::{restored, written};
use crate::tree::model::ModelTree;
use proptest::prelude::*;

fn run(steps: &[Step]) {
    let mut working = (ModelTree::new(), Meta::default(), Model::default());
    let mut committed = working.clone();
    let mut purger = Purger::default();
    for step in steps {
        let (tree, meta, model) = &mut working;
        match step {
            Step::Txn(ops) => transact(tree, meta, model, ops),
            Step::Compact(part) => compact_both(meta, model, *part),
            Step::Purge(events) => {
                purger.step(tree, meta, *events as usize).unwrap();
                // However far the purge has progressed, what is left can be restored.
                let (copy, copied, _) = restored(&written(tree, meta)).unwrap();
                crate::mvcc::check(&copy, &copied).unwrap();
                check(tree, meta, model);
            }
            Step::Commit => committed = working.clone(),
            Step::Abort => {
                working = committed.clone();
                purger = Purger::open(&working.0).unwrap();
            }
            Step::Restart => {
                let user_data = committed.1.encode();
                working = committed.clone();
                working.1 = Meta::open(&working.0, &user_data).unwrap();
                assert_eq!(working.1, committed.1);
                purger = Purger::open(&working.0).unwrap();
            }
        }
    }
    let (tree, meta, model) = &mut working;
    check(tree, meta, model);
    while purger.is_pending(meta) {
        purger.step(tree, meta, 3).unwrap();
        check(tree, meta, model);
    }
    check(tree, meta, model);
    let before = tree.clone();
    assert!(compact_step(tree, meta, 3).unwrap());
    assert_eq!(*tree, before);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn the_store_answers_as_the_model(steps in steps(60)) {
        run(&steps);
    }
}
