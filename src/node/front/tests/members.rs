//! Tests of a front whose member belongs to a cluster of several.

use super::response_stream::messages;
use super::*;
use crate::HttpVersion;
use quoin_etcd::ids::MemberId;
use quoin_etcd::maintenance::{encode_snapshot_as_stored, encode_snapshot_unpadded};
use quoin_etcd::{Code, Member, Method, Status};
use quoin_node_base::messages::{FrontMessage, LeaseRequests, LeaseResponses, LeaseTtlReply};
use quoin_node_base::roster::Roster;
use quoin_protocol::api::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, LeasesResponse};
use quoin_state::apply::{RecordChange, RosterChange, change_roster};
use quoin_storage::mvcc::lease::{self, LeaseRecord};
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::snapshot::SnapshotReader;

pub(super) fn member(id: u64, client_url: &[&str]) -> Member {
    Member {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: client_url.iter().map(|url| (*url).to_owned()).collect(),
        supported_version: 1,
        ..Member::default()
    }
}

/// A front of member 2. Its settings lack the client URLs of member 3.
pub(super) fn bench() -> Bench {
    Bench::configured(|config| {
        config.members = [member(2, &["http://m2:2379"]), member(3, &[])].into();
    })
}

impl Bench {
    /// Stores a record, as the replica would.
    pub(super) fn store_record(&mut self, member_id: u64, record: &[u8]) {
        let meta = self.writer.user_data().to_vec();
        let mut txn = self.writer.begin();
        state::put(
            &mut txn,
            StateKind::MEMBER,
            &member_id.to_be_bytes(),
            record,
        )
        .unwrap();
        txn.commit(&meta);
    }

    /// Grants the leases from 1 to `count`, as the replica would.
    pub(super) fn grant_leases(&mut self, count: i64) {
        let mut meta = Meta::decode(self.writer.user_data()).unwrap();
        let mut txn = self.writer.begin();
        for id in 1..=count {
            let record = LeaseRecord {
                ttl: 60,
                remaining: 0,
                granted_at: 1,
            };
            lease::grant(&mut txn, &mut meta, id, &record).unwrap();
        }
        txn.commit(&meta.encode());
    }

    /// Returns the lease requests that the front has sent to the replica.
    pub(super) fn lease_requests(&mut self) -> Vec<LeaseRequests> {
        let messages = std::iter::from_fn(|| self.front.take_message());
        let requests = messages.filter_map(|message| match message {
            FrontMessage::Leases(requests) => Some(requests),
            _ => None,
        });
        requests.collect()
    }

    /// Returns the records that the front has proposed.
    fn proposed_records(&mut self) -> Vec<Vec<u8>> {
        let batches = self.batches();
        let commands = batches.iter().flat_map(|batch| {
            let batch = Batch::decode(&batch.bytes).unwrap();
            batch.commands().collect::<Vec<_>>()
        });
        let records = commands.map(|command| match command.request() {
            Ok(Request::PublishMember(request)) if request.member_id == 2 => {
                request.record.to_vec()
            }
            other => panic!("{other:?}"),
        });
        records.collect()
    }
}

#[test]
fn a_member_publishes_its_addresses_until_the_cluster_has_them() {
    let mut bench = bench();
    let own = member(2, &["http://m2:2379"]).encode();
    bench.later(1_000);
    assert!(bench.proposed_records().is_empty(), "there is no leader");
    bench.set_leader(3);
    for _ in 0..2 {
        bench.later(1_000);
        assert_eq!(bench.proposed_records(), std::slice::from_ref(&own));
    }
    bench.store_record(2, &own);
    bench.later(1_000);
    assert!(bench.proposed_records().is_empty());
    bench.store_record(2, b"of an earlier start");
    bench.later(1_000);
    assert_eq!(bench.proposed_records(), [own]);
}

#[test]
fn a_vacancy_keeps_the_cluster_version_from_rising() {
    let mut bench = bench();
    let members = [2, 3].map(|id| Member {
        supported_version: 8,
        ..member(id, &[])
    });
    for member in &members {
        bench.store_record(member.id.0, &member.encode());
    }
    for (record, version) in [(Some(member(4, &[]).encode()), 7), (None, 8)] {
        let change = RosterChange {
            member: None,
            vacancy: Some(RecordChange { id: 4, record }),
            version_floor: 7,
        };
        let mut txn = bench.writer.begin();
        change_roster(&mut txn, &change).unwrap();
        let roster = Roster::read(&txn, &[], MemberId(2), &members).unwrap();
        assert_eq!(roster.version, version);
    }
}

#[test]
fn a_backup_has_format_5_only_from_cluster_version_8_on_and_only_on_request() {
    // These are the requests of quoinctl and of the archiver, in this release and in 0.10.0.
    let requests = [
        [encode_snapshot_as_stored(), encode_snapshot_unpadded()].concat(),
        encode_snapshot_unpadded(),
        encode_snapshot_as_stored(),
        Vec::new(),
    ];
    for (version, expected) in [(7, [4, 2, 4, 2]), (8, [5, 5, 4, 2])] {
        let formats = requests.each_ref().map(|request| {
            let mut bench = bench();
            for (id, supported_version) in [(2, 8), (3, version)] {
                let member = Member {
                    supported_version,
                    ..member(id, &[])
                };
                bench.store_record(id, &member.encode());
            }
            let id = bench.connect_http();
            bench.front.call(id, 1, Method::Snapshot, request, 0);
            assert_eq!(bench.front.take_purge_hold(), Some(true));
            bench.front.at(0).step(FrontInput::PurgeHeld);
            let (bytes, ended) = bench.take_long(id, |_| {});
            assert_eq!(ended, None);
            let first = messages(&bytes).remove(0);
            let [blob] = quoin_etcd::pb::bytes_of(&first, [3]).unwrap();
            SnapshotReader::open(blob).unwrap().header().format
        });
        assert_eq!(formats, expected, "cluster version {version}");
    }
}

#[test]
fn a_low_or_unpublished_version_counts_as_the_minimum() {
    let mut bench = bench();
    let members = [2, 3].map(|id| member(id, &[]));
    bench.store_record(2, &members[0].encode());
    let roster = Roster::read(&bench.writer.begin(), &[], MemberId(2), &members).unwrap();
    assert_eq!(roster.version, 7);
}

#[test]
fn a_native_client_learns_which_member_leads() {
    let mut bench = bench();
    let mut client = bench.connect();
    client.send(&mut bench);
    for leader in [0, 3] {
        bench.set_leader(leader);
        let mut request = Vec::new();
        wire::encode_leader(1, &mut request);
        bench.front.at(0).received(client.id, &request);
        assert_eq!(client.take(&mut bench), [(1, format!("Leader({leader})"))]);
    }
}

#[test]
fn the_list_has_what_each_member_has_published() {
    let mut bench = bench();
    let other = member(3, &["http://m3:2379", "http://other:2379"]);
    bench.store_record(3, &other.encode());
    let http = bench.connect_http();
    bench.call(http, 1, Method::MemberList, b"");
    let responses = bench.responses(http);
    let list = responses[0].1.as_ref().unwrap();
    let own = member(2, &["http://m2:2379"]);
    let expected = [own, other].map(|mut member| {
        // This field is not part of etcd's API.
        member.supported_version = 0;
        let record = member.encode();
        [&[0x12, record.len() as u8], &record[..]].concat()
    });
    assert!(list.ends_with(&expected.concat()), "{list:?}");
}

/// Returns the waiters for the list of leases that the front has sent to the replica.
pub(super) fn lease_list_waiters(bench: &mut Bench) -> Vec<WaiterId> {
    let requests = bench.lease_requests().into_iter();
    requests.flat_map(|requests| requests.lists).collect()
}

#[test]
fn the_leases_are_read_from_the_store_where_their_time_is_not_counted() {
    let mut bench = Bench::new();
    let count = 3 * limits::SLICE_ENTRIES as i64;
    bench.grant_leases(count);
    let mut client = bench.connect();
    client.raw.request(&Request::Leases, 1).unwrap();
    client.send(&mut bench);
    let responses = LeaseResponses {
        lists: lease_list_waiters(&mut bench),
        ..LeaseResponses::default()
    };
    bench.front.at(0).step(FrontInput::Leases(responses));
    while bench.front.has_work() {
        bench.front.run_quantum(0);
        bench.front.take_changed();
    }
    let ids: Vec<i64> = (1..=count).collect();
    let expected = format!("{:?}", wire::Reply::Leases(LeasesResponse { ids }));
    assert_eq!(client.take(&mut bench), [(1, expected)]);
}

#[test]
fn requests_for_the_time_of_a_lease_do_not_travel_through_the_cluster() {
    let mut bench = Bench::new();
    bench.grant_leases(1);
    let mut client = bench.connect();
    let request = LeaseTimeToLiveRequest {
        id: 1,
        ..LeaseTimeToLiveRequest::default()
    };
    let request = Request::LeaseTimeToLive(request);
    client.raw.request(&request, 5).unwrap();
    client.send(&mut bench);
    let requests = bench.lease_requests().into_iter();
    let times = requests.flat_map(|requests| requests.times);
    let times: Vec<_> = times
        .map(|request| LeaseTtlReply { request, ttl: 30 })
        .collect();
    let responses = LeaseResponses {
        times,
        ..LeaseResponses::default()
    };
    bench.front.at(0).step(FrontInput::Leases(responses));
    let expected = LeaseTimeToLiveResponse {
        id: 1,
        ttl: 30,
        granted_ttl: 60,
        ..LeaseTimeToLiveResponse::default()
    };
    let expected = format!("{:?}", wire::Reply::LeaseTimeToLive(expected));
    assert_eq!(client.take(&mut bench), [(5, expected)]);
}

#[test]
fn the_leadership_moves_as_in_etcd() {
    let mut bench = bench();
    let http = bench.connect_http();
    let refused = |text| Err(Status::new(Code::FailedPrecondition, text));
    let ask = |bench: &mut Bench, target: u8| {
        bench.call(http, 9, Method::MoveLeader, &[8, target]);
        let mut responses = bench.responses(http);
        responses.pop().map(|(_, response)| response)
    };
    bench.set_leader(3);
    let not_leader = refused("etcdserver: not leader");
    assert_eq!(ask(&mut bench, 3), Some(not_leader));
    bench.set_leader(2);
    let unknown = refused("etcdserver: bad leader transferee");
    assert_eq!(ask(&mut bench, 5), Some(unknown));
    assert_eq!(ask(&mut bench, 2), Some(Ok(Vec::new())));

    let asked = |bench: &mut Bench| {
        let mut messages = std::iter::from_fn(|| bench.front.take_message());
        messages.any(|message| matches!(message, FrontMessage::TransferLeader { to: 3 }))
    };
    assert!(!asked(&mut bench), "so far nothing had to move");
    assert_eq!(ask(&mut bench, 3), None);
    assert!(asked(&mut bench));
    bench.set_leader(0);
    assert_eq!(bench.responses(http), []);
    bench.set_leader(3);
    assert_eq!(bench.responses(http), [(9, Ok(Vec::new()))]);

    bench.set_leader(2);
    assert_eq!(ask(&mut bench, 3), None);
    bench.later(REQUEST_LIMIT_MS + 1_000);
    let text = "etcdserver: request timed out, leader transfer took too long";
    let overdue = Err(Status::new(Code::Unknown, text));
    assert_eq!(bench.responses(http), [(9, overdue)]);
}

#[test]
fn the_status_shows_how_far_a_member_is_behind_in_applying_entries() {
    let mut bench = Bench::new();
    let stats = FrontInput::Stats {
        total_bytes: 0,
        commit_index: 5,
    };
    bench.front.at(0).step(stats);
    for (applied, expected) in [(3, (5, 3)), (8, (8, 8))] {
        let mut meta = Meta::decode(bench.writer.user_data()).unwrap();
        meta.applied_index = applied;
        bench.writer.begin().commit(&meta.encode());
        let status = bench.front.member_metrics().member_status;
        assert_eq!((status.commit_index, status.applied_index), expected);
    }
}

#[test]
fn streams_that_require_a_leader_may_begin_while_the_next_one_is_elected() {
    let mut bench = bench();
    let http = bench.connect_http();
    for leader in [3, 0] {
        bench.set_leader(leader);
        assert!(bench.front.has_leader(http));
    }
    bench.later(900);
    assert!(bench.front.has_leader(http));
    bench.later(200);
    assert!(!bench.front.has_leader(http));
}

#[test]
fn streams_that_require_a_leader_end_once_there_has_been_none_for_long() {
    let mut bench = bench();
    let (requires_leader, other) = (bench.connect_http(), bench.connect_http());
    // Returns the connections that the runtime has to check after this time.
    let woken = |bench: &mut Bench, ms| {
        bench.front.take_changed();
        bench.later(ms);
        bench.front.take_changed()
    };
    bench.set_leader(3);
    bench.front.require_leader(requires_leader);
    assert_eq!(woken(&mut bench, 10_000), []);
    bench.set_leader(0);
    assert_eq!(woken(&mut bench, 2_900), []);
    // The time is measured from the loss of the last leader.
    bench.set_leader(3);
    bench.set_leader(0);
    assert_eq!(woken(&mut bench, 2_900), []);
    assert!(!bench.front.take_leader_loss(requires_leader));
    assert_eq!(woken(&mut bench, 300), [requires_leader]);
    assert!(bench.front.take_leader_loss(requires_leader));
    assert!(!bench.front.take_leader_loss(other));
    assert_eq!(woken(&mut bench, 300), [], "the streams have ended");
}

#[test]
fn a_member_that_is_behind_its_leader_has_no_grpc_clients() {
    let mut bench = bench();
    let mut native = bench.connect();
    native.send(&mut bench);
    let grpc = bench.connect_http();
    let http1 = bench.front.connect_http(None, 0).unwrap();
    bench.front.take_changed();
    bench.change_raft_status(|status| status.is_behind = true);
    assert_eq!(bench.front.take_changed(), [grpc]);
    assert_eq!(bench.front.socket_action(grpc), SocketAction::Close);
    assert_eq!(bench.front.socket_action(native.id), SocketAction::Open);
    let served = SocketAction::Http(HttpVersion::One);
    assert_eq!(bench.front.socket_action(http1), served);

    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let next = bench.connect().id;
    bench.front.at(bench.now_ns).received(next, preface);
    assert_eq!(bench.front.socket_action(next), SocketAction::Close);
    bench.change_raft_status(|status| status.is_behind = false);
    bench.connect_http();
}

#[test]
fn a_snapshot_contains_every_acknowledged_write_unless_its_client_allows_stale_data() {
    let mut bench = bench();
    let http = bench.connect_http();
    bench.set_local_reads(false);
    // Requests a snapshot, and ends its barrier. Returns why it is refused; `None` if it begins.
    let save = |bench: &mut Bench, leader, passed, message: &[u8]| {
        bench.set_leader(leader);
        bench.call(http, 1, Method::Snapshot, message);
        // The snapshot waits, however long this member needs to catch up.
        bench.later(60_000);
        assert_eq!(bench.front.take_purge_hold(), None);
        let barrier = bench.front.take_barrier().unwrap();
        bench.end_barrier(barrier, passed);
        if bench.front.take_purge_hold() == Some(true) {
            bench.front.end_call(http, 1);
            assert_eq!(bench.front.take_purge_hold(), Some(false));
            return None;
        }
        Some(bench.responses(http).remove(0).1.unwrap_err())
    };
    let allow_stale = b"\xa0\x06\x01";
    assert_eq!(save(&mut bench, 3, true, b""), None);
    for (leader, advice) in [(0, "of another member"), (3, "of the leader, 'm3'")] {
        let refused = save(&mut bench, leader, false, b"").unwrap();
        assert_eq!(refused.code, Code::FailedPrecondition);
        for part in [advice, "--allow-stale"] {
            assert!(refused.message.contains(part), "{refused:?}");
        }
        assert_eq!(save(&mut bench, leader, false, allow_stale), None);
    }
}
