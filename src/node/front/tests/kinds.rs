//! The kinds of commands that a front logs.

use super::*;
use quoin_etcd::Member;
use quoin_etcd::ids::MemberId;

#[test]
fn a_delete_in_a_transaction_is_unbounded_only_if_all_members_can_apply_that() {
    // No member has published what it supports, which counts only if there are others.
    for (ids, expected) in [
        (&[2][..], CommandKind::DeletingTxn),
        (&[1, 2], CommandKind::Txn),
    ] {
        let member = |&id| Member {
            id: MemberId(id),
            ..Member::default()
        };
        let mut bench =
            Bench::configured(|config| config.members = ids.iter().map(member).collect());
        let mut client = bench.connect();
        let txn = |op| TxnRequest {
            failure: vec![op],
            ..TxnRequest::default()
        };
        let delete = RequestOp::DeleteRange(DeleteRangeRequest::new(b"a", b"b"));
        let request = Request::Txn(txn(RequestOp::Txn(txn(delete))));
        client.raw.request(&request, 1).unwrap();
        client.send(&mut bench);
        let batches = bench.batches();
        let batch = Batch::decode(&batches[0].bytes).unwrap();
        let kinds: Vec<_> = batch.commands().map(|command| command.kind).collect();
        assert_eq!(kinds, [expected]);
    }
}
