//! etcd's rules for leases, one by one.

use super::*;
use quoin_storage::mvcc::lease::LeaseRecord;

impl Server {
    fn grant(&mut self, id: i64, ttl: i64) -> Result<i64, Error> {
        match self.serve(&Request::LeaseGrant(LeaseGrantRequest { ttl, id }))? {
            Response::LeaseGrant(granted) => {
                assert_eq!(granted.id, id);
                Ok(granted.ttl)
            }
            other => panic!("{other:?}"),
        }
    }

    fn revoke(&mut self, id: i64) -> Result<(), Error> {
        let response = self.serve(&Request::LeaseRevoke(LeaseRevokeRequest { id }))?;
        assert_eq!(response, Response::LeaseRevoke);
        Ok(())
    }

    fn put_on(&mut self, key: &str, lease: i64) -> Result<Response, Error> {
        self.serve(&Request::Put(PutRequest {
            key: key.as_bytes(),
            lease,
            ..Default::default()
        }))
    }

    fn ask(&self, request: LeaseTimeToLiveRequest<'_>) -> LeaseTimeToLiveResponse {
        self.time_to_live(&request, 9, 1 << 20).unwrap()
    }

    fn keys_of(&self, id: i64) -> Vec<Vec<u8>> {
        let keys = true;
        self.ask(LeaseTimeToLiveRequest {
            id,
            keys,
            ..Default::default()
        })
        .keys
    }

    fn record(&mut self, id: i64) -> Option<LeaseRecord> {
        let mut found = None;
        let visit = &mut |of, record| {
            if of == id {
                found = Some(record);
            }
        };
        self.machine.leases(visit).unwrap();
        found
    }

    /// Returns a lease with the index of the entry that granted it.
    fn granted(&mut self, id: i64) -> GrantedLease {
        let granted_at = self.record(id).unwrap().granted_at;
        GrantedLease { id, granted_at }
    }
}

fn put_on<'a>(key: &'a str, lease: i64) -> RequestOp<'a> {
    RequestOp::Put(PutRequest {
        key: key.as_bytes(),
        lease,
        ..Default::default()
    })
}

#[test]
fn a_grant_is_refused_as_etcd_refuses_it_and_makes_no_revision() {
    let mut server = Server::new();
    assert_eq!(server.grant(7, 60), Ok(60));
    assert_eq!(server.grant(7, 60), Err(Error::LeaseExists));
    let max = 9_000_000_000;
    assert_eq!(server.grant(7, max + 1), Err(Error::LeaseTtlTooLarge));
    assert_eq!(server.grant(8, max), Ok(max));
    assert_eq!(server.grant(-1, 5), Ok(5));
    // Fronts choose valid values, but the state machine does not rely on that.
    assert_eq!(server.grant(0, 5), Err(Error::LeaseNotFound));
    assert_eq!(server.grant(9, -3), Ok(1));
    assert_eq!(server.revision(), 1);
    assert_eq!(server.revoke(7), Ok(()));
    assert_eq!(server.revoke(7), Err(Error::LeaseNotFound));
    assert_eq!(server.revoke(0), Err(Error::LeaseNotFound));
    assert_eq!(server.revision(), 1, "no key, no revision");
    assert_eq!(server.machine.meta().live_bytes, 3 * 128);
}

#[test]
fn a_revocation_deletes_all_keys_in_one_revision_and_in_order() {
    let mut server = Server::new();
    server.grant(7, 60).unwrap();
    for key in ["b", "a", "c"] {
        server.put_on(key, 7).unwrap();
    }
    server.put("d", "stays");
    let before = server.revision();
    server.revoke(7).unwrap();
    assert_eq!(server.revision(), before + 1);
    let view = server.view();
    let mut events = Vec::new();
    view.events(
        quoin_storage::mvcc::Revision::first(before + 1),
        &mut |event| {
            assert!(event.tombstone && event.revision.main == before + 1);
            events.push(event.key.to_vec());
            Ok(true)
        },
    )
    .unwrap();
    assert_eq!(events, [b"a", b"b", b"c"]);
    assert_eq!(keys(&server.range(all()).unwrap()), ["d"]);
}

#[test]
fn a_key_hangs_on_the_lease_of_its_last_put() {
    let mut server = Server::new();
    server.grant(1, 60).unwrap();
    server.grant(2, 60).unwrap();
    server.put_on("k", 1).unwrap();
    server.put_on("k", 2).unwrap();
    assert_eq!(
        (server.keys_of(1), server.keys_of(2)),
        (vec![], vec![b"k".to_vec()])
    );
    server.put_on("k", 0).unwrap();
    assert_eq!(server.keys_of(2), Vec::<Vec<u8>>::new());
    server.put_on("k", 1).unwrap();
    let keep = PutRequest {
        key: b"k",
        value: b"v",
        ignore_lease: true,
        ..Default::default()
    };
    server.serve(&Request::Put(keep)).unwrap();
    assert_eq!(server.keys_of(1), [b"k"]);
    server.delete("k", "");
    assert_eq!(server.keys_of(1), Vec::<Vec<u8>>::new());
    server.put("k", "not on a lease");
    server.revoke(1).unwrap();
    assert_eq!(keys(&server.range(all()).unwrap()), ["k"]);
}

#[test]
fn an_unknown_lease_refuses_a_put_before_anything_else() {
    let mut server = Server::new();
    server.put("k", "v");
    assert_eq!(server.put_on("k", 5), Err(Error::LeaseNotFound));
    let missing = PutRequest {
        key: b"missing",
        lease: 5,
        ignore_value: true,
        prev_kv: true,
        ..Default::default()
    };
    assert_eq!(
        server.serve(&Request::Put(missing.clone())),
        Err(Error::LeaseNotFound)
    );
    // In a transaction, the lease is checked on the branches that run, before anything is written.
    let before = server.revision();
    for op in [put_on("b", 5), RequestOp::Put(missing)] {
        let txn = always(vec![put_op("a", "1"), op]);
        assert_eq!(server.txn(txn), Err(Error::LeaseNotFound));
    }
    assert_eq!(server.revision(), before);
    let other = TxnRequest {
        success: vec![put_op("a", "1")],
        failure: vec![put_on("b", 5)],
        ..Default::default()
    };
    assert!(server.txn(other).unwrap().succeeded);
}

#[test]
fn the_lease_of_a_key_can_be_compared() {
    let mut server = Server::new();
    server.grant(3, 60).unwrap();
    server.put_on("k", 3).unwrap();
    for (operand, holds) in [(3, true), (0, false)] {
        let txn = TxnRequest {
            compare: vec![compare(
                "k",
                CompareResult::Equal,
                CompareTarget::Lease(operand),
            )],
            ..Default::default()
        };
        assert_eq!(server.txn(txn).unwrap().succeeded, holds);
    }
}

#[test]
fn an_expiry_hits_the_lease_it_was_meant_for_or_none() {
    let mut server = Server::new();
    server.grant(1, 60).unwrap();
    server.put_on("k", 1).unwrap();
    let first = server.granted(1);
    server.revoke(1).unwrap();
    server.grant(1, 60).unwrap();
    server.put_on("k", 1).unwrap();
    let before = server.revision();
    let expire = |leases| Request::LeaseExpire(LeaseExpireRequest { leases });
    server.serve(&expire(vec![first])).unwrap();
    assert_eq!(server.revision(), before, "that lease was gone already");
    server.grant(2, 60).unwrap();
    server.put_on("l", 2).unwrap();
    let both = vec![server.granted(1), first, server.granted(2)];
    let before = server.revision();
    server.serve(&expire(both)).unwrap();
    assert_eq!(server.revision(), before + 2, "one for each lease");
    assert!(server.range(all()).unwrap().kvs.is_empty());
    assert_eq!(server.revoke(2), Err(Error::LeaseNotFound));
}

#[test]
fn times_are_written_down_for_the_lease_they_belong_to() {
    let mut server = Server::new();
    server.grant(1, 60).unwrap();
    let lease = server.granted(1);
    let write = |server: &mut Server, lease, remaining| {
        let leases = vec![(lease, remaining)];
        let request = Request::LeaseCheckpoint(LeaseCheckpointRequest { leases });
        server.serve(&request).unwrap();
        server.record(1).unwrap().seconds_left()
    };
    assert_eq!(write(&mut server, lease, 40), 40);
    assert_eq!(write(&mut server, lease, 60), 60, "no more than granted");
    assert_eq!(write(&mut server, lease, 40), 40);
    assert_eq!(write(&mut server, lease, 0), 60);
    let other = GrantedLease {
        granted_at: lease.granted_at + 1,
        ..lease
    };
    assert_eq!(write(&mut server, other, 40), 60);
    let unknown = GrantedLease { id: 77, ..lease };
    assert_eq!(write(&mut server, unknown, 40), 60);
}

#[test]
fn the_keys_of_a_lease_come_in_pages() {
    let mut server = Server::new();
    server.grant(1, 60).unwrap();
    for key in ["a", "b", "c", "d"] {
        server.put_on(key, 1).unwrap();
    }
    let page = |after: &'static str, limit| {
        let response = server.ask(LeaseTimeToLiveRequest {
            id: 1,
            keys: true,
            limit,
            after: after.as_bytes(),
        });
        assert_eq!((response.ttl, response.granted_ttl), (9, 60));
        let keys = response.keys.into_iter().map(|key| key[0]).collect();
        (String::from_utf8(keys).unwrap(), response.more)
    };
    assert_eq!(page("", 0), ("abcd".into(), false));
    assert_eq!(page("", 2), ("ab".into(), true));
    assert_eq!(page("b", 2), ("cd".into(), false));
    assert_eq!(page("b", -1), ("cd".into(), false));
    let none = server.ask(LeaseTimeToLiveRequest {
        id: 2,
        ..Default::default()
    });
    assert_eq!((none.ttl, none.granted_ttl), (-1, 0));
    let keys = LeaseTimeToLiveRequest {
        id: 1,
        keys: true,
        ..Default::default()
    };
    let small = server.time_to_live(&keys, 9, 60);
    assert!(matches!(
        small,
        Err(Failure::Refused(Error::ResponseTooLarge))
    ));
}

/// The keys of the lease change while they are read, before and after the current position. The
/// response must be the state at the end.
#[test]
fn the_keys_of_a_lease_are_those_of_one_moment() {
    let mut server = Server::new();
    server.grant(1, 60).unwrap();
    server.grant(2, 60).unwrap();
    for n in 0..30 {
        server.put_on(&format!("{n:02}"), 1).unwrap();
    }
    let request = LeaseTimeToLiveRequest {
        id: 1,
        keys: true,
        after: b"02",
        limit: 25,
    };
    let begin = |server: &Server| {
        let view = server.view();
        LeaseReader::new(&view, &request, 9, 1 << 20)
    };
    let step = |server: &Server, reader: &mut LeaseReader| {
        let view = server.view();
        reader.step(&view, 5).unwrap()
    };
    let mut reader = begin(&server);
    let mut turns = 0;
    while !step(&server, &mut reader) {
        // In each turn, one key is deleted, one moves to another lease, one is new, and one is put
        // again.
        server.delete(&format!("{:02}", turns * 2), "");
        server.put_on(&format!("{:02}", 28 - turns), 2).unwrap();
        server.put_on(&format!("{:02}x", turns * 3), 1).unwrap();
        server.put_on("07", 1).unwrap();
        turns += 1;
    }
    assert!(turns >= 3, "{turns}");
    let response = reader.take_response();
    assert_eq!(response, server.ask(request));
    assert!(response.keys.len() > 10 && response.keys.iter().any(|key| key.len() == 3));

    let mut reader = begin(&server);
    assert!(!step(&server, &mut reader));
    server.revoke(1).unwrap();
    assert!(step(&server, &mut reader));
    let gone = reader.take_response();
    assert_eq!((gone.ttl, gone.keys.len()), (-1, 0));
}

#[test]
fn a_key_that_is_put_again_takes_its_place_in_the_response_only_once() {
    let mut server = Server::new();
    server.grant(1, 60).unwrap();
    for key in ["a", "b", "c", "d"] {
        server.put_on(key, 1).unwrap();
    }
    let request = LeaseTimeToLiveRequest {
        id: 1,
        keys: true,
        ..Default::default()
    };
    let four_keys = 4 * (1 + size_of::<Vec<u8>>());
    let mut reader = LeaseReader::new(&server.view(), &request, 9, four_keys);
    while !reader.step(&server.view(), 2).unwrap() {
        server.put_on("a", 1).unwrap();
    }
    assert_eq!(reader.take_response().keys.len(), 4);
}

#[test]
fn changes_are_told_in_order_and_a_failed_batch_tells_nothing() {
    let mut server = Server::new();
    server.grant(1, 60).unwrap();
    let lease = server.granted(1);
    server.grant(1, 60).unwrap_err();
    server.revoke(1).unwrap();
    let mut changes = Vec::new();
    server.machine.take_lease_changes(&mut changes);
    let expected = [
        LeaseChange::Granted { lease, ttl: 60 },
        LeaseChange::Revoked { id: 1 },
    ];
    assert_eq!(changes, expected);
    server.machine.store_mut().refuses_commits = true;
    let grant = LeaseGrantRequest { ttl: 9, id: 9 };
    let entry = server.next_entry([Request::LeaseGrant(grant)]);
    assert!(
        server
            .machine
            .apply(&[entry], &mut { usize::MAX }, &mut Vec::new())
            .is_err()
    );
    let mut changes = Vec::new();
    server.machine.take_lease_changes(&mut changes);
    assert_eq!(changes, []);
}
