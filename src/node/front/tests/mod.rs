//! Tests of a front alone: they pass in bytes, inspect the resulting bytes and batches, and control
//! the clock.

mod access;
mod atomic;
mod batching;
mod budget;
mod calls;
mod chunked_deliveries;
mod claim_waits;
mod cold;
mod deadlines;
mod flow;
mod giving_up;
mod http2_peer;
mod http2_streams;
mod http2_turns;
mod kinds;
mod lists;
mod locks;
mod long_reads;
mod members;
mod native_input;
mod parts;
mod prefixes;
mod required_leader;
mod response_stream;
mod runs;
mod scheduling;
mod shares;
mod shortcuts;
mod stopping;
mod streams;
mod watch_responses;
mod watching;

use super::{ConnectionId, Front, FrontConfig, FrontOutput, Notice, SocketAction};
use crate::watch::WatchLimits;
use quoin_client::raw::{Connection, ConnectionError, Options, RawReply};
use quoin_node_base::messages::{FrontId, FrontInput, RaftStatus, Replies, Reply};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{
    DeleteRangeRequest, Error, LeaseCheckpointRequest, LeaseExpireRequest, LeaseGrantRequest,
    PublishMemberRequest, PutRequest, RangeRequest, Request, RequestOp, TxnRequest,
};
use quoin_protocol::wire;
use quoin_state::apply::OutcomeKind;
use quoin_state::apply::validate::Limits;
use quoin_state::command::{Batch, CommandKind, EncodedBatch};
use quoin_state::limits;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::mvcc::{Meta, WriteTxn};
use quoin_storage::tree::{self, TreeOptions, Writer};
use std::sync::Arc;

const MS: u64 = 1_000_000;

/// How long a request may wait, with an election timeout of a second.
const REQUEST_LIMIT_MS: u64 = 7_000;

/// The quota. Only the test of the quota writes more.
const QUOTA: usize = 4 << 20;

/// A front on an initially empty tree, and the tree's writer.
struct Bench {
    front: Front,
    writer: Writer,
    disk: Arc<SimDisk>,
    raft_status: RaftStatus,
    now_ns: u64,
    /// The outputs that no test has taken.
    outputs: Vec<FrontOutput>,
}

impl Bench {
    fn new() -> Bench {
        Bench::configured(|_| {})
    }

    /// Creates a front with changed settings.
    fn configured(change: impl FnOnce(&mut FrontConfig)) -> Bench {
        let disk = Arc::new(SimDisk::new(1));
        let options = TreeOptions {
            address_space_bytes: 1 << 30,
            reserve_file_bytes: 0,
            ..TreeOptions::default()
        };
        let (writer, shared) = tree::open(disk.clone(), "tree", options).unwrap();
        let mut config = FrontConfig {
            history_id: quoin_etcd::ids::HistoryId::from_random(0x1d),
            seed: 7,
            hash_seed: 7,
            front: FrontId(0),
            has_own_worker: false,
            cluster_id: 1,
            member_id: 2,
            boot: 3,
            limits: Limits::default(),
            quota_bytes: Some(QUOTA as u64),
            watch_limits: WatchLimits::default(),
            watch_progress_ns: 1_000 * MS,
            version: "0",
            election_ns: 1_000 * MS,
            members: Arc::default(),
            has_no_store: false,
            is_detached: false,
            awaits_members: false,
            awaited_bump: None,
            snapshot_format: None,
            compress_values: true,
            watches_slow_writers: true,
            auth: super::AuthConfig::new(crate::access::login::tokens::Secret([7; 32])),
            window: Arc::default(),
        };
        change(&mut config);
        let mut bench = Bench {
            front: Front::new(config, shared.reader().unwrap(), 0),
            writer,
            disk,
            raft_status: RaftStatus::default(),
            now_ns: 0,
            outputs: Vec::new(),
        };
        bench.set_local_reads(true);
        bench
    }

    /// Changes the status of Raft, and sends it to the front, as the replica would.
    fn change_raft_status(&mut self, change: impl FnOnce(&mut RaftStatus)) {
        change(&mut self.raft_status);
        let input = FrontInput::RaftStatus(self.raft_status);
        self.front.at(self.now_ns).step(input);
    }

    fn set_local_reads(&mut self, on: bool) {
        self.change_raft_status(|status| status.local_reads = on);
    }

    fn set_leader(&mut self, leader: u64) {
        self.change_raft_status(|status| status.leader = leader);
    }

    /// Publishes one revision, as the replica would. `write` passes each key with its new value, or
    /// with `None` to delete it.
    fn write(&mut self, write: impl FnOnce(&mut dyn FnMut(&[u8], Option<&[u8]>))) {
        let mut meta = Meta::decode(self.writer.user_data()).unwrap();
        let mut txn = self.writer.begin();
        let mut store = WriteTxn::begin(&mut txn, &mut meta);
        write(&mut |key, value| match value {
            Some(value) => drop(store.put(key, value, 0).unwrap()),
            None => drop(store.delete(key).unwrap()),
        });
        store.finish();
        txn.commit(&meta.encode());
    }

    fn publish(&mut self, key: &[u8], value: &[u8]) {
        self.write(|write| write(key, Some(value)));
    }

    fn connect(&mut self) -> Client {
        Client {
            id: self.front.at(self.now_ns).connect(None).unwrap(),
            raw: Connection::new(Options::default()),
        }
    }

    fn later(&mut self, ms: u64) {
        self.now_ns += ms * MS;
        self.front.at(self.now_ns).step(FrontInput::Tick);
    }

    /// Runs a turn, but takes no messages for the replica.
    fn turn(&mut self) {
        self.front.at(self.now_ns).begin_turn();
        self.front.at(self.now_ns).end_turn(&mut self.outputs);
    }

    /// Passes in the replica's reply to a read barrier, and runs a turn.
    fn end_barrier(&mut self, token: u64, ok: bool) {
        let ready = FrontInput::ReadReady { token, ok };
        self.front.at(self.now_ns).step(ready);
        self.turn();
    }

    fn batches(&mut self) -> Vec<EncodedBatch> {
        self.front.run_quantum(self.now_ns);
        std::iter::from_fn(|| self.front.take_batch()).collect()
    }

    fn waiters(batches: &[EncodedBatch]) -> Vec<WaiterId> {
        batches
            .iter()
            .flat_map(|batch| {
                let batch = Batch::decode(&batch.bytes).unwrap();
                batch.commands().map(|c| WaiterId(c.waiter))
            })
            .collect()
    }

    /// Returns the replies to the puts of the batches.
    fn replies(batches: &[EncodedBatch]) -> Vec<Reply> {
        let waiters = Bench::waiters(batches).into_iter();
        waiters
            .map(|waiter| Reply {
                waiter,
                outcome: OutcomeKind::HeaderOnly.at(2),
            })
            .collect()
    }

    /// Replies to every put of the batches.
    fn answer(&mut self, batches: &[EncodedBatch]) {
        self.reply(Bench::replies(batches), 0);
    }

    /// Delivers replies from the replica.
    fn reply(&mut self, list: Vec<Reply>, response_bytes: usize) {
        let replies = Replies {
            list,
            response_bytes,
            ..Replies::default()
        };
        self.front
            .at(self.now_ns)
            .step(FrontInput::Replies(replies));
    }
}

/// A client without a socket.
struct Client {
    id: ConnectionId,
    raw: Connection,
}

impl Client {
    fn put(&mut self, key: &[u8], id: u64) {
        let put = PutRequest::new(key, b"value");
        self.raw.request(&Request::Put(put), id).unwrap();
    }

    fn get(&mut self, key: &[u8], id: u64) {
        let range = RangeRequest::new(key, b"");
        self.raw.request(&Request::Range(range), id).unwrap();
    }

    fn send(&mut self, bench: &mut Bench) {
        let bytes = self.raw.to_send().to_vec();
        // A worker has a turn between two reads of a socket.
        let scheduler = &mut bench.front.clients.shared.scheduler;
        if !scheduler.has_backlog() {
            scheduler.end_turn(false, bench.now_ns);
        }
        bench.front.at(bench.now_ns).received(self.id, &bytes);
        self.raw.sent(bytes.len());
    }

    /// Reads at most `bytes_max` bytes of the output, and passes the replies to `visit`.
    fn read(
        &mut self,
        bench: &mut Bench,
        bytes_max: usize,
        mut visit: impl FnMut(RawReply<'_>),
    ) -> Result<(), ConnectionError> {
        let mut bytes = bench.front.output(self.id);
        bytes.truncate(bytes_max);
        bench.front.at(bench.now_ns).sent(self.id, bytes.len());
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let space = self.raw.space();
            let count = space.len().min(rest.len());
            space[..count].copy_from_slice(&rest[..count]);
            self.raw.received(count);
            rest = &rest[count..];
            while let Some(reply) = self.raw.next_reply()? {
                visit(reply);
            }
        }
        Ok(())
    }

    /// Reads all pending output; returns the ids and kinds of the responses.
    fn take(&mut self, bench: &mut Bench) -> Vec<(u64, String)> {
        let mut responses = Vec::new();
        let read = self.read(bench, usize::MAX, |reply| {
            responses.push((reply.id, describe(&reply.body)));
        });
        responses.extend(read.err().map(|fault| (0, fault.to_string())));
        responses
    }
}

fn describe(reply: &wire::Reply<'_>) -> String {
    match reply {
        wire::Reply::Put { .. } => "put".to_owned(),
        wire::Reply::Range { kvs, .. } => {
            let values: Vec<_> = kvs
                .iter()
                .map(|kv| String::from_utf8_lossy(kv.value).into_owned())
                .collect();
            format!("range [{}]", values.join(","))
        }
        wire::Reply::Refused(refusal) => format!("{:?}", refusal.error()),
        other => format!("{other:?}"),
    }
}

#[test]
fn puts_of_a_turn_are_one_batch_and_answers_find_their_requests() {
    let mut bench = Bench::new();
    let (mut a, mut b) = (bench.connect(), bench.connect());
    a.put(b"x", 11);
    a.put(b"y", 12);
    a.send(&mut bench);
    b.put(b"z", 21);
    b.send(&mut bench);
    let batches = bench.batches();
    assert_eq!(batches.len(), 1);
    assert_eq!(batches[0].count, 3);
    assert!(a.take(&mut bench).is_empty(), "nothing is acknowledged yet");
    bench.answer(&batches);
    let put = |id| (id, "put".to_owned());
    assert_eq!(a.take(&mut bench), [put(11), put(12)]);
    assert_eq!(b.take(&mut bench), [put(21)]);
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_batch_says_whether_a_command_may_change_much() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    for (id, range_end, may_change_much) in [(1, &b""[..], false), (3, b"z", true), (5, b"", false)]
    {
        let delete = Request::DeleteRange(DeleteRangeRequest::new(b"key", range_end));
        client.put(b"key", id);
        client.raw.request(&delete, id + 1).unwrap();
        client.send(&mut bench);
        let batches = bench.batches();
        assert_eq!(batches[0].may_change_much, may_change_much);
        bench.answer(&batches);
        client.take(&mut bench);
    }
}

#[test]
fn reads_see_what_is_published() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    bench.publish(b"key", b"one");
    client.get(b"key", 1);
    client.send(&mut bench);
    assert_eq!(client.take(&mut bench), [(1, "range [one]".to_owned())]);
    bench.publish(b"key", b"two");
    client.get(b"key", 2);
    client.get(b"none", 3);
    client.send(&mut bench);
    let expected = [(2, "range [two]".to_owned()), (3, "range []".to_owned())];
    assert_eq!(client.take(&mut bench), expected);
}

#[test]
fn reads_that_come_together_are_answered_as_if_each_came_alone() {
    let mut bench = Bench::new();
    let key = |n: u64| format!("key-{:03}", n * 37 % 400).into_bytes();
    for n in 0..300 {
        bench.publish(&key(n), format!("value {n}").as_bytes());
    }
    let mut client = bench.connect();
    let mut expected = Vec::new();
    for id in 1..200 {
        // Some keys are missing, some occur twice, and some requests are not reads of a single key.
        let n = (id * id) % 330;
        match id % 11 {
            0 => {
                let range = RangeRequest {
                    key: &key(n),
                    range_end: b"\0",
                    count_only: true,
                    ..RangeRequest::default()
                };
                client.raw.request(&Request::Range(range), id).unwrap();
            }
            _ => client.get(&key(n), id),
        }
        let value = match (id % 11, n) {
            (1.., ..300) => format!("value {n}"),
            _ => String::new(),
        };
        expected.push((id, format!("range [{value}]")));
    }
    client.send(&mut bench);
    assert_eq!(client.take(&mut bench), expected);
    // An invalid frame does not affect the requests before it.
    client.get(&key(1), 200);
    client.get(&key(2), 201);
    client.get(&key(3), 202);
    let mut bytes = client.raw.to_send().to_vec();
    client.raw.sent(bytes.len());
    *bytes.last_mut().unwrap() ^= 1;
    bench.front.at(0).received(client.id, &bytes);
    let responses = client.take(&mut bench);
    assert_eq!(
        responses[..2],
        [
            (200, "range [value 1]".to_owned()),
            (201, "range [value 2]".to_owned())
        ]
    );
    assert_eq!(responses.len(), 3);
}

#[test]
fn reads_wait_for_their_barrier_unless_local() {
    let mut bench = Bench::new();
    bench.set_local_reads(false);
    let mut client = bench.connect();
    client.get(b"key", 1);
    client.send(&mut bench);
    assert!(client.take(&mut bench).is_empty());
    let first = bench.front.take_barrier().unwrap();
    assert_eq!(bench.front.take_barrier(), None);
    client.get(b"key", 2);
    client.send(&mut bench);
    let second = bench.front.take_barrier().unwrap();
    assert_ne!(first, second, "a token is used once");
    bench.publish(b"key", b"value");
    bench.end_barrier(second, true);
    bench.end_barrier(first, false);
    bench.end_barrier(first, true);
    let expected = [
        (2, "range [value]".to_owned()),
        (1, format!("{:?}", Some(Error::NoLeader))),
    ];
    assert_eq!(client.take(&mut bench), expected);
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_connection_with_too_much_in_flight_is_not_read_and_goes_on_later() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    let count = limits::REQUESTS_PER_CONNECTION + 100;
    for id in 1..=count as u64 {
        client.put(b"key", id);
    }
    client.send(&mut bench);
    let mut taken = Vec::new();
    loop {
        let batches = bench.batches();
        if batches.is_empty() {
            break;
        }
        taken.extend(batches);
    }
    assert_eq!(bench.front.waiting().0, limits::REQUESTS_PER_CONNECTION);
    assert!(!bench.front.can_read(client.id));
    bench.answer(&taken);
    assert_eq!(
        client.take(&mut bench).len(),
        limits::REQUESTS_PER_CONNECTION
    );
    let rest = bench.batches();
    bench.answer(&rest);
    assert_eq!(client.take(&mut bench).len(), 100);
    assert!(bench.front.can_read(client.id));
}

#[test]
fn a_client_that_does_not_take_its_answers_is_paused_then_closed() {
    let mut bench = Bench::new();
    bench.publish(b"key", &vec![b'v'; 100_000]);
    let mut client = bench.connect();
    for id in 1..=100 {
        client.get(b"key", id);
    }
    client.send(&mut bench);
    let bound = limits::OUTPUT_BYTES_PER_CONNECTION + 100_000 + 1_000;
    for _ in 0..100 {
        bench.front.run_quantum(bench.now_ns);
        assert!(bench.front.output(client.id).len() <= bound);
    }
    assert!(!bench.front.can_read(client.id));
    let mut responses = 0;
    while responses < 100 {
        let taken = client.take(&mut bench).len();
        assert!(taken > 0, "{responses} answers");
        responses += taken;
        bench.front.run_quantum(bench.now_ns);
    }
    client.get(b"key", 101);
    client.send(&mut bench);
    bench.later(limits::STALLED_READER_DEADLINE_MS - 1_000);
    assert_eq!(bench.front.socket_action(client.id), SocketAction::Open);
    bench.later(2_000);
    assert_eq!(bench.front.socket_action(client.id), SocketAction::Close);
    bench.front.disconnect(client.id);
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn over_the_quota_writes_that_add_are_refused_and_others_served() {
    let mut bench = Bench::new();
    bench.publish(b"key", &vec![b'v'; QUOTA]);
    bench.later(1);
    let mut client = bench.connect();
    client.put(b"key", 1);
    client.get(b"none", 2);
    let delete = DeleteRangeRequest::new(b"key", b"");
    let txn = |op| TxnRequest {
        failure: vec![op],
        ..TxnRequest::default()
    };
    let put = RequestOp::Put(PutRequest::new(b"key", b""));
    let adds = txn(RequestOp::Txn(txn(put)));
    let removes = txn(RequestOp::DeleteRange(delete.clone()));
    client
        .raw
        .request(&Request::DeleteRange(delete), 3)
        .unwrap();
    client.raw.request(&Request::Txn(adds), 4).unwrap();
    client.raw.request(&Request::Txn(removes), 5).unwrap();
    client.send(&mut bench);
    let no_space = format!("{:?}", Some(Error::NoSpace));
    // Refused writes wait until the alarm that they raise has been applied.
    assert_eq!(client.take(&mut bench), [(2, "range []".to_owned())]);
    let batches = bench.batches();
    let batch = Batch::decode(&batches[0].bytes).unwrap();
    let kinds: Vec<_> = batch.commands().map(|command| command.kind).collect();
    let (alarm, delete) = (CommandKind::Alarm, CommandKind::DeleteRange);
    assert_eq!(kinds, [alarm, delete, alarm, CommandKind::Txn]);
    bench.answer(&batches);
    let refused: Vec<_> = client.take(&mut bench);
    assert!(refused.contains(&(1, no_space.clone())) && refused.contains(&(4, no_space.clone())));
    // Without a reply for the alarm, the write is refused at its deadline with the same error.
    client.put(b"key", 6);
    client.send(&mut bench);
    assert_eq!(bench.batches().len(), 1);
    bench.later(REQUEST_LIMIT_MS - 100);
    assert!(client.take(&mut bench).is_empty(), "it waits for the alarm");
    bench.later(200);
    assert_eq!(client.take(&mut bench), [(6, no_space)]);
}

#[test]
fn damage_that_the_check_of_a_write_finds_is_logged() {
    let mut bench = Bench::new();
    bench.writer.begin().commit(b"damaged");
    let delete = DeleteRangeRequest::new(b"a", b"b");
    let txn = TxnRequest {
        success: vec![RequestOp::DeleteRange(delete)],
        ..TxnRequest::default()
    };
    let mut client = bench.connect();
    client.raw.request(&Request::Txn(txn), 1).unwrap();
    client.send(&mut bench);
    let refused = [(1, format!("{:?}", Some(Error::Corrupt)))];
    assert_eq!(client.take(&mut bench), refused);
    let notices = bench.front.take_notices();
    assert!(matches!(notices[..], [Notice::Corrupt(_)]), "{notices:?}");
}

#[test]
fn what_a_grant_leaves_open_is_settled_before_the_log() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    for (number, (ttl, id)) in [(0, 0), (60, 0), (1, -7)].into_iter().enumerate() {
        let grant = Request::LeaseGrant(LeaseGrantRequest { ttl, id });
        client.raw.request(&grant, number as u64 + 1).unwrap();
    }
    client.send(&mut bench);
    let batches = bench.batches();
    let batch = Batch::decode(&batches[0].bytes).unwrap();
    let settled: Vec<_> = batch
        .commands()
        .map(|command| match command.request() {
            Ok(Request::LeaseGrant(grant)) => grant,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!((settled[0].ttl, settled[1].ttl), (2, 60));
    assert!(settled[0].id > 0 && settled[1].id > 0 && settled[0].id != settled[1].id);
    assert_eq!(settled[2], LeaseGrantRequest { ttl: 2, id: -7 });
}

#[test]
fn what_members_alone_may_propose_is_refused_from_a_client() {
    let mut bench = Bench::new();
    for request in [
        Request::LeaseExpire(LeaseExpireRequest::default()),
        Request::LeaseCheckpoint(LeaseCheckpointRequest::default()),
        Request::PublishMember(PublishMemberRequest::default()),
    ] {
        let mut client = bench.connect();
        client.raw.request(&request, 1).unwrap();
        client.send(&mut bench);
        assert!(bench.batches().is_empty());
        let refused = [(1, format!("{:?}", Some(Error::Unimplemented)))];
        assert_eq!(client.take(&mut bench), refused);
    }
}

#[test]
fn a_stop_answers_what_waits_and_serves_nothing_new() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.raw = Connection::negotiating(Options::default());
    client.put(b"key", 1);
    client.send(&mut bench);
    let batches = bench.batches();
    bench.front.at(bench.now_ns).step(FrontInput::Stop);
    assert!(!bench.front.is_drained());
    client.put(b"key", 2);
    client.send(&mut bench);
    assert!(bench.batches().is_empty());
    bench.answer(&batches);
    let notice = (0, "GoingAway { unanswered: [1] }".to_owned());
    assert_eq!(client.take(&mut bench), [notice, (1, "put".to_owned())]);
    assert!(bench.front.is_drained());
    assert_eq!(
        bench.front.socket_action(client.id),
        SocketAction::CloseWrite
    );
}
