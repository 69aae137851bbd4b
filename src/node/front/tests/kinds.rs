//! The kinds of commands that a front logs.

use super::*;

#[test]
fn a_delete_in_a_nested_transaction_is_unbounded() {
    let mut bench = Bench::new();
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
    assert_eq!(kinds, [CommandKind::DeletingTxn]);
}
