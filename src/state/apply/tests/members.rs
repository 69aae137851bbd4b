//! The records that members publish.

use super::*;
use quoin_storage::mvcc::state::{self, StateKind};

#[test]
fn a_member_replaces_its_own_record_alone() {
    let mut server = Server::new();
    for (member_id, record) in [(2, &b"old"[..]), (0x0102, b"other"), (2, b"new")] {
        let request = PublishMemberRequest { member_id, record };
        server.serve(&Request::PublishMember(request)).unwrap();
    }
    assert_eq!(server.revision(), 1, "it is no change of keys");
    let txn = server.machine.store().tree.clone();
    let mut stored = Vec::new();
    state::scan(&txn, StateKind(6), b"", &mut |name, value| {
        stored.push((name.to_vec(), value.to_vec()));
        true
    })
    .unwrap();
    let expected = [
        (vec![0, 0, 0, 0, 0, 0, 0, 2], b"new".to_vec()),
        (vec![0, 0, 0, 0, 0, 0, 1, 2], b"other".to_vec()),
    ];
    assert_eq!(stored, expected);
    assert_eq!(member_record(&txn, 2).unwrap(), Some(&b"new"[..]));
    assert_eq!(member_record(&txn, 3).unwrap(), None);
}
