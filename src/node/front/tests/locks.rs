//! The workflow of locks and elections when clients give up, or the store refuses a request.

use crate::ConnectionId;
use crate::services::lock_workflows::workflow::{Action, LockEvent, LockWorkflow, StoreOp};
use quoin_etcd::election::ElectionRequest;
use quoin_protocol::api::{
    DeleteRangeResponse, Error, LeaseGrantResponse, OwnedKeyValue, PutResponse, RangeResponse,
    Response, TxnResponse,
};

const LOCK: ElectionRequest<'static> = ElectionRequest::Lock {
    name: b"name",
    lease: 7,
};
const CAMPAIGN: ElectionRequest<'static> = ElectionRequest::Campaign {
    name: b"name",
    lease: 7,
    value: b"",
};

/// Returns the response to a range with one pair, or with none.
fn found(is_found: bool) -> Response {
    let pair = is_found.then(OwnedKeyValue::default);
    Response::Range(RangeResponse {
        kvs: pair.into_iter().collect(),
        ..RangeResponse::default()
    })
}

/// Returns the response to a range that finds the call's own key.
fn own_key(create_revision: i64) -> Response {
    let own = OwnedKeyValue {
        create_revision,
        ..OwnedKeyValue::default()
    };
    Response::Range(RangeResponse {
        kvs: vec![own],
        ..RangeResponse::default()
    })
}

/// Begins a call that puts its key, or finds it because an earlier call with the same lease has put
/// it. With `cancelled`, the client gives up before the store responds.
fn key_created(
    request: &ElectionRequest<'_>,
    is_new: bool,
    cancelled: bool,
) -> (LockWorkflow, Action) {
    let mut workflow = LockWorkflow::new(ConnectionId::new(0, 1), 1, request, 0);
    let mut action = workflow.step(LockEvent::Begin);
    if let Action::Execute(StoreOp::Grant) = action {
        let grant = Response::LeaseGrant(LeaseGrantResponse { id: 9, ttl: 60 });
        action = workflow.step(LockEvent::Done(4, grant));
    }
    assert!(matches!(action, Action::Execute(StoreOp::CreateKey)));
    if cancelled {
        assert!(matches!(workflow.step(LockEvent::Cancelled), Action::Wait));
    }
    let response = if is_new {
        Response::Put(PutResponse::default())
    } else {
        found(true)
    };
    let txn = Response::Txn(TxnResponse::new(is_new, vec![response]));
    let action = workflow.step(LockEvent::Done(5, txn));
    (workflow, action)
}

/// Like [`key_created`], for a call that then searches for an older key.
fn searching(request: &ElectionRequest<'_>, is_new: bool, cancelled: bool) -> LockWorkflow {
    let (workflow, action) = key_created(request, is_new, cancelled);
    assert!(matches!(action, Action::Execute(StoreOp::FindOlder)));
    workflow
}

/// The client may hold the lock through another call with the same lease. If such a call has
/// created the key anew, the key is not deleted either.
#[test]
fn a_cancelled_call_deletes_its_key_only_if_it_would_have_had_to_wait() {
    for request in [LOCK, CAMPAIGN] {
        for is_new in [false, true] {
            let mut first = searching(&request, is_new, true);
            let action = first.step(LockEvent::Done(5, found(false)));
            assert!(matches!(action, Action::End), "{request:?}: {action:?}");
            let mut second = searching(&request, is_new, true);
            let action = second.step(LockEvent::Done(5, found(true)));
            assert!(
                matches!(action, Action::Execute(StoreOp::DeleteOwn)),
                "{request:?}: {action:?}"
            );
        }
    }
    // No other call has a lease that the server granted for this one.
    let request = ElectionRequest::Lock {
        name: b"name",
        lease: 0,
    };
    let (_, action) = key_created(&request, true, true);
    assert!(matches!(action, Action::Execute(StoreOp::DeleteOwn)));
}

/// The client may repeat a failed call. A delete that is applied later would take away the lock
/// that the repetition has acquired.
#[test]
fn a_failed_call_deletes_its_key_only_if_it_had_to_wait_and_before_its_client_is_told() {
    for is_new in [false, true] {
        let mut first = searching(&LOCK, is_new, false);
        let action = first.step(LockEvent::Failed(Error::NoLeader));
        assert!(matches!(action, Action::Refuse(_)), "{action:?}");

        for is_cancelled in [false, true] {
            let mut second = searching(&LOCK, is_new, false);
            let action = second.step(LockEvent::Done(5, found(true)));
            assert!(matches!(action, Action::Watch(Some(_), 5)), "{action:?}");
            let action = second.step(LockEvent::Failed(Error::TooManyRequests));
            assert!(
                matches!(action, Action::Execute(StoreOp::DeleteOwn)),
                "{action:?}"
            );
            if is_cancelled {
                assert!(matches!(second.step(LockEvent::Cancelled), Action::Wait));
            }
            let deleted = Response::DeleteRange(DeleteRangeResponse::default());
            let action = second.step(LockEvent::Done(7, deleted));
            assert_eq!(
                matches!(action, Action::Refuse(_)),
                !is_cancelled,
                "{action:?}"
            );
        }
    }
}

/// Otherwise two clients could be told that they lead: this one, and the next candidate.
#[test]
fn a_call_whose_key_was_deleted_while_it_waited_is_refused() {
    for request in [LOCK, CAMPAIGN] {
        for (own, is_held) in [
            (own_key(5), true),
            (own_key(8), false),
            (found(false), false),
        ] {
            let mut workflow = searching(&request, true, false);
            let action = workflow.step(LockEvent::Done(5, found(true)));
            assert!(matches!(action, Action::Watch(Some(_), 5)), "{action:?}");
            let action = workflow.step(LockEvent::Changed);
            assert!(matches!(action, Action::Execute(StoreOp::FindOlder)));
            let action = workflow.step(LockEvent::Done(9, found(false)));
            assert!(matches!(action, Action::Execute(StoreOp::FindOwn)));
            let action = workflow.step(LockEvent::Done(9, own));
            assert_eq!(
                matches!(action, Action::Respond(..)),
                is_held,
                "{request:?}: {action:?}"
            );
        }
    }
}

/// The holder may write and unlock between the creation of the next key and its search. A response with
/// the revision of that key would be older than the holder's own, and than the holder's writes.
#[test]
fn a_lock_is_granted_at_a_revision_at_which_it_is_held() {
    let mut workflow = searching(&LOCK, true, false);
    let action = workflow.step(LockEvent::Done(9, found(false)));
    assert!(matches!(action, Action::Execute(StoreOp::FindOwn)));
    let action = workflow.step(LockEvent::Done(9, own_key(5)));
    assert!(matches!(action, Action::Respond(9, None)), "{action:?}");
}
