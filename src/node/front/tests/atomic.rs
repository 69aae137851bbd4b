//! How a front admits and logs the atomic operations.

use super::members::{self, member};
use super::*;
use quoin_etcd::Member;
use quoin_protocol::api::{AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest};

impl Bench {
    pub(super) fn connect_negotiating(&mut self) -> Client {
        Client {
            id: self.front.at(self.now_ns).connect(None).unwrap(),
            raw: Connection::negotiating(Options::default()),
        }
    }

    /// Returns the kinds of the commands that the front has proposed for its clients.
    fn proposed_kinds(&mut self) -> Vec<CommandKind> {
        let mut kinds = Vec::new();
        for batch in self.batches() {
            let batch = Batch::decode(&batch.bytes).unwrap();
            kinds.extend(batch.commands().map(|command| command.kind));
        }
        kinds.retain(|kind| *kind != CommandKind::PublishMember);
        kinds
    }

    fn confirm_barrier(&mut self) {
        let token = self.front.take_barrier().expect("a request waits");
        self.end_barrier(token, true);
        self.turn();
    }

    fn publish_versions(&mut self, versions: [u8; 2]) {
        for (id, supported_version) in (2..).zip(versions) {
            let record = Member {
                supported_version,
                ..member(id, &[])
            };
            self.store_record(id, &record.encode());
        }
    }
}

/// Returns the front of a follower that has just found its leader. No member has published its version yet.
fn follower() -> Bench {
    let mut bench = members::bench();
    bench.set_local_reads(false);
    bench.set_leader(3);
    bench
}

fn add() -> Request<'static> {
    Request::Add(AddRequest::new(b"n", 1))
}

fn nested_add() -> Request<'static> {
    let txn = |op| TxnRequest {
        failure: vec![op],
        ..TxnRequest::default()
    };
    let inner = txn(RequestOp::Add(AddRequest::new(b"n", 1)));
    Request::Txn(txn(RequestOp::Txn(inner)))
}

fn refused(id: u64, error: Error) -> (u64, String) {
    (id, format!("{:?}", Some(error)))
}

#[test]
fn each_atomic_operation_is_a_command_of_its_own() {
    let mut bench = Bench::new();
    let mut client = bench.connect_negotiating();
    let long = [b'x'; 2_000];
    let claim = ClaimRequest::new(ClaimPrefixes::new(b"q/", b"m/"), 1, ClaimAction::Delete);
    let requests = [
        add(),
        Request::Add(AddRequest::new(b"", 1)),
        add(),
        Request::Append(AppendRequest::new(b"q/", b"item")),
        Request::Append(AppendRequest::new(b"q/", &long)),
        Request::Claim(claim),
    ];
    for (id, request) in (1..).zip(&requests) {
        client.raw.request(request, id).unwrap();
    }
    client.send(&mut bench);
    use CommandKind::{Add, Append, Claim, CompressedAppend};
    assert_eq!(
        bench.proposed_kinds(),
        [Add, Add, Append, CompressedAppend, Claim]
    );
    assert_eq!(client.take(&mut bench), [refused(2, Error::EmptyKey)]);
}

#[test]
fn the_marks_that_a_claim_may_put_count_against_the_quota() {
    let mut bench = Bench::new();
    bench.publish(b"key", &vec![b'v'; QUOTA - 100_000]);
    bench.later(1);
    let mut client = bench.connect_negotiating();
    let claim = |limit, action| ClaimRequest::new(ClaimPrefixes::new(b"q/", b"m/"), limit, action);
    let mark = ClaimAction::Mark { lease: 7 };
    let requests = [
        Request::Claim(claim(32, mark)),
        Request::Claim(claim(5_000, mark)),
        Request::Txn(TxnRequest {
            failure: vec![RequestOp::Claim(claim(5_000, mark))],
            ..TxnRequest::default()
        }),
        Request::Claim(claim(5_000, ClaimAction::Delete)),
    ];
    for (id, request) in (1..).zip(&requests) {
        client.raw.request(request, id).unwrap();
    }
    client.send(&mut bench);
    use CommandKind::{Alarm, Claim};
    assert_eq!(bench.proposed_kinds(), [Claim, Alarm, Alarm, Claim]);
}

#[test]
fn a_connection_needs_the_feature() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.raw.request(&add(), 1).unwrap();
    client.raw.request(&nested_add(), 2).unwrap();
    client.send(&mut bench);
    assert_eq!(bench.proposed_kinds(), []);
    let expected = [1, 2].map(|id| refused(id, Error::Unimplemented));
    assert_eq!(client.take(&mut bench), expected);
}

#[test]
fn a_new_cluster_gets_time_to_publish_its_versions() {
    let mut bench = follower();
    let mut client = bench.connect_negotiating();
    client.raw.request(&add(), 1).unwrap();
    client.send(&mut bench);
    bench.confirm_barrier();
    assert_eq!(bench.proposed_kinds(), []);
    bench.publish_versions([8, 8]);
    bench.confirm_barrier();
    assert_eq!(bench.proposed_kinds(), [CommandKind::Add]);
    assert_eq!(client.take(&mut bench), []);

    client.raw.request(&add(), 2).unwrap();
    client.send(&mut bench);
    assert_eq!(bench.front.take_barrier(), None, "the version never falls");
}

#[test]
fn an_atomic_operation_is_refused_during_a_rolling_upgrade() {
    let mut bench = follower();
    bench.publish_versions([8, 7]);
    bench.later(limits::VERSIONS_WAIT_MS);
    let mut client = bench.connect_negotiating();
    client.raw.request(&add(), 1).unwrap();
    client.raw.request(&nested_add(), 2).unwrap();
    client.put(b"key", 3);
    client.send(&mut bench);
    bench.confirm_barrier();
    assert_eq!(bench.proposed_kinds(), [CommandKind::Put]);
    let expected = [1, 2].map(|id| refused(id, Error::ClusterVersionTooLow));
    assert_eq!(client.take(&mut bench), expected);
}
