//! A store that runs out of space in spite of all precautions.

use super::batches::{entries, finish, open};
use super::random::request;
use super::*;
use proptest::prelude::*;

proptest! {
    /// Wherever space runs out, even in the middle of a command: what was not applied has no
    /// effect, and when there is space again, applying continues normally.
    #[test]
    fn a_batch_that_finds_no_space_has_not_begun(
        history in prop::collection::vec(request(), 1..50),
        sizes in prop::collection::vec(1..6usize, 1..4),
        left in 0..4_000usize,
    ) {
        let entries = entries(&history, &sizes);
        let mut model = open(MapStore::default(), 4);
        let mut expected = Vec::new();
        model.apply(&entries, &mut { usize::MAX }, &mut expected).unwrap();
        let expected = finish(&mut model, expected);

        let mut machine = open(MapStore { left: Some(left), ..Default::default() }, 4);
        let mut outcomes = Vec::new();
        if let Err(failure) = machine.apply(&entries, &mut { usize::MAX }, &mut outcomes) {
            prop_assert_eq!(failure.to_api(), Error::NoSpace);
            let published = Meta::decode(machine.store().user_data()).unwrap();
            prop_assert_eq!(machine.meta(), &published);
            let applied = usize::try_from(published.applied_index).unwrap();
            machine.store_mut().left = None;
            machine.apply(&entries[applied..], &mut { usize::MAX }, &mut outcomes).unwrap();
        }
        // The purge follows, and needs some space, too.
        machine.store_mut().left = None;
        let outcomes = finish(&mut machine, outcomes);
        prop_assert_eq!(outcomes, expected);
        prop_assert_eq!(&machine.store().tree, &model.store().tree);
    }
}

#[test]
fn a_purge_that_finds_no_space_is_tried_again() {
    let mut server = Server::new();
    server.put("a", "1");
    server.put("a", "2");
    server.compact(3).unwrap();
    let mut full = server.machine.store().clone();
    full.refuses_commits = true;
    server.machine = StateMachine::open(full, BatchLimits::default()).unwrap();
    let before = server.machine.meta().clone();
    let failure = server
        .machine
        .continue_purge(10, &mut Vec::new())
        .unwrap_err();
    assert_eq!(failure.to_api(), Error::NoSpace);
    assert_eq!(server.machine.meta(), &before);
    server.machine.store_mut().refuses_commits = false;
    server.purge(10);
    assert_eq!(server.machine.store().tree.len(TreeId::Revision), 1);
}

#[test]
fn which_requests_add_data() {
    let put = PutRequest::default();
    let nested = |op| {
        let inner = TxnRequest {
            failure: vec![op],
            ..Default::default()
        };
        Request::Txn(TxnRequest {
            success: vec![RequestOp::Txn(inner)],
            ..Default::default()
        })
    };
    assert!(validate::adds_data(&Request::Put(put.clone())));
    assert!(validate::adds_data(&nested(RequestOp::Put(put))));
    let delete = DeleteRangeRequest::default();
    assert!(!validate::adds_data(&nested(RequestOp::DeleteRange(
        delete.clone()
    ))));
    assert!(!validate::adds_data(&Request::DeleteRange(delete)));
    assert!(!validate::adds_data(&Request::Compact(
        CompactRequest::default()
    )));
}
