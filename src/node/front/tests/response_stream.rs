//! Responses in pieces: they may be of any length, and the front never holds more than one piece.

use super::parts::{key, message};
use super::*;
use crate::{CallResponse, SliceJob, SnapshotFormat};
use quoin_data::etcd_file::EtcdFile;
use quoin_etcd::pb::{Fields, Value};
use quoin_etcd::{Code, Method, Status};
use quoin_node_base::messages::FrontMessage;
use quoin_storage::mvcc;
use quoin_storage::snapshot::SnapshotReader;
use sha2::{Digest as _, Sha256};

/// Every key from `a` on.
pub(super) const ALL: &[u8] = b"\x0a\x01a\x12\x01\0";

/// The number of pairs in the store, and the size of a value.
pub(super) const PAIRS: usize = 3_000;
pub(super) const VALUE: usize = 500;

impl Bench {
    /// Publishes all pairs in one revision, with values made of this byte.
    pub(super) fn publish_many(&mut self, value: u8) {
        self.write(|write| (0..PAIRS).for_each(|n| write(&key(n), Some(&[value; VALUE]))));
    }

    pub(super) fn compact_at(&mut self, revision: i64) {
        let mut meta = Meta::decode(self.writer.user_data()).unwrap();
        let txn = self.writer.begin();
        mvcc::compact(&mut meta, revision).unwrap();
        txn.commit(&meta.encode());
    }

    /// Purges until all changes before a revision have been processed.
    pub(super) fn purge_up_to(&mut self, revision: i64) {
        let mut meta = Meta::decode(self.writer.user_data()).unwrap();
        while meta.purge_pending() && meta.horizon().kept < revision {
            let mut txn = self.writer.begin();
            // One step covers all changes of a revision, and none of the next.
            mvcc::compact_step(&mut txn, &mut meta, PAIRS).unwrap();
            txn.commit(&meta.encode());
        }
    }

    /// Takes all pending pieces, and reports them as sent.
    fn pieces(&mut self, id: ConnectionId) -> Vec<(CallResponse, Vec<u8>)> {
        let responses = self.front.take_responses(id);
        self.front.at(self.now_ns).sent(id, responses.bytes.len());
        let pieces = responses.into_messages();
        pieces
            .map(|(response, bytes)| (response, bytes.to_vec()))
            .collect()
    }

    /// Takes all pending responses and reports them as sent; returns their number.
    pub(super) fn take_responses(&mut self, id: ConnectionId) -> usize {
        let pieces = self.pieces(id);
        assert!(
            pieces
                .iter()
                .all(|(response, _)| response.refused.is_none())
        );
        pieces.len()
    }

    /// Reads a response to its end, and calls `between` between the pieces. Returns its bytes, and
    /// its error if there is one.
    pub(super) fn take_long(
        &mut self,
        id: ConnectionId,
        mut between: impl FnMut(&mut Bench),
    ) -> (Vec<u8>, Option<Status>) {
        let mut all = Vec::new();
        for _ in 0..10_000 {
            self.front.run_quantum(self.now_ns);
            let jobs = self.begin_slices();
            end_jobs(self, jobs);
            for (response, bytes) in self.pieces(id) {
                // A piece may exceed the limit by one pair and the fields around it.
                assert!(bytes.len() < limits::CHUNK_BYTES + VALUE + 200);
                all.extend(bytes);
                if !response.more {
                    assert_eq!(self.front.waiting(), (0, 0));
                    return (all, response.refused);
                }
                between(self);
                self.front
                    .at(self.now_ns)
                    .continue_response(id, response.stream);
            }
        }
        panic!("it never ends");
    }
}

pub(super) fn messages(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let length = u32::from_be_bytes(bytes[1..5].try_into().unwrap()) as usize;
        all.push(bytes[5..5 + length].to_vec());
        bytes = &bytes[5 + length..];
    }
    all
}

/// Returns the pairs, whether there is a header, and the count.
fn read_range(message: &[u8]) -> (Vec<Vec<u8>>, bool, i64) {
    let (mut pairs, mut header, mut count) = (Vec::new(), false, 0);
    let mut fields = Fields::of(message);
    while let Some((number, value)) = fields.field().unwrap() {
        match (number, value) {
            (1, Value::Bytes(_)) => header = true,
            (2, Value::Bytes(pair)) => pairs.push(pair.to_vec()),
            (4, Value::Varint(number)) => count = number as i64,
            (3, Value::Varint(_)) => {}
            other => panic!("{other:?}"),
        }
    }
    (pairs, header, count)
}

fn unwrapped(message: &[u8]) -> &[u8] {
    match Fields::of(message).field().unwrap() {
        Some((1, Value::Bytes(inner))) => inner,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_long_answer_is_of_one_revision_however_slowly_it_is_taken() {
    let mut bench = Bench::new();
    bench.publish_many(b'1');
    let id = bench.connect_http();
    bench.front.call(id, 1, Method::Range, ALL, 0);
    let (bytes, ended) = bench.take_long(id, |bench| bench.publish_many(b'2'));
    assert_eq!(ended, None);
    let all = messages(&bytes);
    assert_eq!(all.len(), 1);
    let (pairs, header, count) = read_range(&all[0]);
    assert!(header);
    assert_eq!((pairs.len(), count), (PAIRS, PAIRS as i64));
    assert!(pairs.iter().all(|pair| pair.ends_with(&[b'1'; VALUE])));

    // The same range as a stream of messages has as many pairs. The stream begins later, so it
    // reads newer values.
    bench.front.call(id, 2, Method::RangeStream, ALL, 0);
    let (bytes, ended) = bench.take_long(id, |bench| bench.publish_many(b'3'));
    assert_eq!(ended, None);
    let all = messages(&bytes);
    let read: Vec<_> = all.iter().map(|all| read_range(unwrapped(all))).collect();
    let found: usize = read.iter().map(|(pairs, ..)| pairs.len()).sum();
    assert_eq!(found, PAIRS);
    let (last, full) = all.split_last().unwrap();
    let piece = limits::SLICE_VALUES * VALUE..limits::SLICE_VALUES * (VALUE + 40);
    assert!(full.len() > 5 && full.iter().all(|message| piece.contains(&message.len())));
    assert!(last.len() < piece.end);
    for (at, (pairs, header, count)) in read.iter().enumerate() {
        let last = at + 1 == read.len();
        assert_eq!((*header, *count > 0), (last, last));
        assert!(pairs.iter().all(|pair| pair.ends_with(&[b'2'; VALUE])));
    }
    assert_eq!(read.last().unwrap().2, PAIRS as i64);
}

/// The responses of a connection share its output. If a filter leaves out the first keys of a long
/// response, it has nothing to send in its first slices, and other responses are written in
/// between.
#[test]
fn a_long_answer_stays_apart_from_others_while_it_finds_no_pair() {
    let mut bench = Bench::new();
    bench.publish_many(b'1');
    let changed = 2 * limits::SLICE_ENTRIES..PAIRS;
    bench.write(|write| changed.for_each(|n| write(&key(n), Some(b"new"))));
    let long = RangeRequest {
        key: b"k",
        range_end: b"l",
        limit: 1,
        min_mod_revision: bench.newest(),
        ..RangeRequest::default()
    };
    let short = RangeRequest::new(b"k002900", b"");
    let expected = [&long, &short].map(|range| bench.encoded(range));
    let id = bench.connect_http();
    bench.front.call(id, 1, Method::Range, &message(&long), 0);
    let (mut read, mut is_complete) = (Vec::new(), false);
    for stream in 2..100 {
        bench.front.run_quantum(0);
        bench
            .front
            .call(id, stream, Method::Range, &message(&short), 0);
        for (response, bytes) in bench.pieces(id) {
            assert_eq!(response.refused, None);
            if response.stream != 1 {
                assert_eq!(bytes, expected[1]);
                continue;
            }
            read.extend(bytes);
            is_complete = !response.more;
            if response.more {
                bench.front.at(0).continue_response(id, 1);
            }
        }
    }
    assert!(is_complete);
    assert_eq!(read, expected[0]);
    assert!(bench.front.is_drained());
}

#[test]
fn a_compaction_alone_ends_no_long_answer_and_its_purge_does() {
    let mut bench = Bench::new();
    bench.publish_many(b'0');
    // Write changes that the purge removes, before and after the revision that is read.
    bench.publish_many(b'1');
    bench.publish_many(b'2');
    let id = bench.connect_http();
    for (n, method) in [(0, Method::Range), (1, Method::RangeStream)] {
        let revision = bench.newest();
        bench.front.call(id, 1, method, ALL, 0);
        assert_eq!(bench.front.take_oldest_read(), Some(Some(revision)));
        assert_eq!(bench.front.take_oldest_read(), None);
        let mut done = false;
        let (bytes, ended) = bench.take_long(id, |bench| {
            if !std::mem::replace(&mut done, true) {
                bench.publish_many(b'3' + n);
                let newest = bench.newest();
                bench.compact_at(newest);
                // The purge removes only what the response does not need.
                bench.purge_up_to(revision);
            }
        });
        assert_eq!(ended, None);
        let all = messages(&bytes);
        let pairs: Vec<Vec<u8>> = match method {
            Method::Range => read_range(&all[0]).0,
            _ => all
                .iter()
                .flat_map(|all| read_range(unwrapped(all)).0)
                .collect(),
        };
        assert_eq!(pairs.len(), PAIRS);
        let value = [b'2' + n; 9];
        assert!(pairs.iter().all(|pair| pair.ends_with(&value)));
        assert_eq!(bench.front.take_oldest_read(), Some(None));
        bench.purge_up_to(i64::MAX);
    }
    for method in [Method::Range, Method::RangeStream] {
        bench.front.call(id, 1, method, ALL, 0);
        let mut done = false;
        let (_, ended) = bench.take_long(id, |bench| {
            if !std::mem::replace(&mut done, true) {
                bench.publish_many(b'9');
                let newest = bench.newest();
                bench.compact_at(newest);
                bench.purge_up_to(i64::MAX);
            }
        });
        let compacted = "etcdserver: mvcc: required revision has been compacted";
        assert_eq!(ended, Some(Status::new(Code::OutOfRange, compacted)));
    }
}

/// Requests every pair over the native protocol.
fn ask_all(client: &mut Client, id: u64) {
    let range = RangeRequest::new(b"k", b"l");
    client.raw.request(&Request::Range(range), id).unwrap();
}

/// The response to [`ask_all`] if all values are made of this byte.
fn all_of(value: u8) -> String {
    let value = String::from_utf8(vec![value; VALUE]).unwrap();
    format!("range [{}]", vec![value; PAIRS].join(","))
}

#[test]
fn a_native_range_takes_turns_and_is_of_one_revision() {
    let mut bench = Bench::new();
    bench.publish_many(b'7');
    let (mut reader, mut other) = (bench.connect(), bench.connect());
    ask_all(&mut reader, 1);
    reader.send(&mut bench);
    let mut turns = 0;
    while bench.front.output(reader.id).len() < 1000 {
        // Other requests are served in the meantime, and see new data.
        bench.publish_many(b'8');
        other.get(b"k000000", 2);
        other.send(&mut bench);
        let responses = other.take(&mut bench);
        assert_eq!(responses, [(2, format!("range [{}]", "8".repeat(VALUE)))]);
        assert!(bench.front.has_work());
        bench.front.run_quantum(bench.now_ns);
        turns += 1;
    }
    let slices = PAIRS * VALUE / limits::CHUNK_BYTES;
    assert!(turns >= slices, "{turns}");
    assert_eq!(reader.take(&mut bench), [(1, all_of(b'7'))]);
    assert_eq!(bench.front.waiting(), (0, 0));
    assert!(bench.front.is_drained());
}

#[test]
fn a_cancelled_native_range_is_read_no_further() {
    let mut bench = Bench::new();
    bench.publish_many(b'7');
    let mut reader = bench.connect();
    ask_all(&mut reader, 1);
    reader.send(&mut bench);
    let mut cancel = Vec::new();
    wire::encode_cancel(1, &mut cancel);
    bench.front.at(bench.now_ns).received(reader.id, &cancel);
    (0..2).for_each(|_| bench.front.run_quantum(0));
    let cancelled = format!("{:?}", Some(Error::Cancelled));
    assert_eq!(reader.take(&mut bench), [(1, cancelled)]);
    assert_eq!(bench.front.clients.shared.budgets.used().buffered_bytes, 0);
    assert!(bench.front.is_drained());
}

#[test]
fn native_ranges_are_answered_a_few_at_a_time_and_all() {
    let mut bench = Bench::new();
    bench.publish_many(b'7');
    let mut reader = bench.connect();
    let count = 3 * limits::BUFFERED_RESPONSES_PER_CONNECTION as u64;
    (1..=count).for_each(|id| ask_all(&mut reader, id));
    reader.send(&mut bench);
    assert!(!bench.front.can_read(reader.id), "it has enough");
    let mut responses = Vec::new();
    for _ in 0..1000 {
        bench.front.run_quantum(bench.now_ns);
        let buffered = bench.front.clients.shared.budgets.used().buffered_bytes;
        let most = limits::BUFFERED_RESPONSES_PER_CONNECTION * PAIRS * (VALUE + 100);
        assert!(buffered < most, "{buffered}");
        responses.extend(reader.take(&mut bench));
    }
    responses.sort();
    assert_eq!(
        responses,
        (1..=count).map(|id| (id, all_of(b'7'))).collect::<Vec<_>>()
    );
    assert!(bench.front.can_read(reader.id));
    assert!(bench.front.is_drained());
}

#[test]
fn a_native_range_ends_with_its_connection_or_its_revision() {
    let mut bench = Bench::new();
    bench.publish_many(b'7');
    bench.publish(b"k", b"v");
    let (mut gone, mut late) = (bench.connect(), bench.connect());
    for client in [&mut gone, &mut late] {
        ask_all(client, 1);
        client.send(&mut bench);
    }
    bench.front.run_quantum(bench.now_ns);
    assert!(bench.front.clients.shared.budgets.used().buffered_bytes > limits::CHUNK_BYTES);
    bench.front.disconnect(gone.id);
    bench.publish(b"k", b"v");
    bench.compact_at(4);
    bench.purge_up_to(i64::MAX);
    bench.front.run_quantum(bench.now_ns);
    let compacted = format!("{:?}", Some(quoin_protocol::api::Error::Compacted));
    assert_eq!(late.take(&mut bench), [(1, compacted)]);
    assert_eq!(bench.front.clients.shared.budgets.used().buffered_bytes, 0);
    assert!(bench.front.is_drained());
}

/// A client that requests much and reads nothing uses a bounded part of the memory. None of its
/// requests is refused, and it gets every response when it reads.
#[test]
fn long_answers_wait_for_a_client_that_takes_nothing() {
    let mut bench = Bench::new();
    bench.publish_many(b'1');
    let id = bench.connect_http();
    let calls = 2 * limits::STREAMED_BYTES_PER_CONNECTION / limits::CHUNK_BYTES;
    // 400 pairs, which take two pieces.
    let request = [ALL, &[0x18, 0x90, 0x03]].concat();
    let mut left: Vec<usize> = vec![0; calls];
    for stream in 0..calls {
        assert!(bench.front.can_accept_call(id));
        let stream = stream as u64;
        bench
            .front
            .call(id, stream, Method::RangeStream, &request, 0);
        for _ in 0..4 {
            bench.front.run_quantum(0);
        }
    }
    while bench.front.has_work() {
        bench.front.run_quantum(0);
        bench.front.take_changed();
    }
    let (_, untaken) = bench.front.waiting();
    assert!(untaken < limits::STREAMED_BYTES_PER_CONNECTION * 3 / 4);
    let mut ended = 0;
    while ended < calls {
        for (response, bytes) in bench.pieces(id) {
            assert_eq!(response.refused, None);
            left[response.stream as usize] += bytes.len();
            if response.more {
                bench.front.at(0).continue_response(id, response.stream);
            } else {
                ended += 1;
            }
        }
        bench.front.run_quantum(0);
    }
    assert!(left.iter().all(|bytes| *bytes > 400 * VALUE));
    assert!(bench.front.is_drained());
}

/// While memory is short, a long response waits until its client has read its other responses. If
/// memory becomes free first, the long response continues, even if the client reads nothing.
#[test]
fn a_long_answer_goes_on_when_others_have_freed_memory() {
    let mut bench = Bench::new();
    bench.publish_many(b'1');
    let id = bench.connect_http();
    bench.call(id, 1, Method::Range, &[0x0a, 1, b'k']);
    let unread = bench.front.take_responses(id);
    let others = limits::OUTPUT_BYTES_PER_FRONT - 64 * limits::MIB;
    bench.front.clients.shared.budgets.used_mut().output_bytes += others;
    bench.call(id, 2, Method::RangeStream, ALL);
    bench.turn();
    assert!(!bench.front.has_responses(id));
    bench.front.clients.shared.budgets.used_mut().output_bytes -= others;
    bench.later(limits::DEADLINE_SCAN_MS);
    bench.turn();
    assert!(bench.front.has_responses(id));
    bench.front.at(bench.now_ns).sent(id, unread.bytes.len());
    assert_eq!(bench.take_long(id, |_| {}).1, None);
    assert!(bench.front.is_drained());
}

#[test]
fn who_gives_up_a_long_answer_is_charged_no_more() {
    let mut bench = Bench::new();
    bench.publish_many(b'1');
    let id = bench.connect_http();
    bench.front.call(id, 1, Method::Range, ALL, 0);
    bench.front.call(id, 2, Method::RangeStream, ALL, 0);
    bench.front.run_quantum(0);
    bench.pieces(id);
    assert!(!bench.front.is_drained());
    bench.front.end_call(id, 1);
    bench.front.end_call(id, 2);
    bench.front.at(0).continue_response(id, 1);
    bench.front.run_quantum(0);
    assert!(bench.pieces(id).is_empty());
    assert!(bench.front.is_drained());

    // Closing the whole connection also ends the charges for its responses.
    bench.front.call(id, 3, Method::Range, ALL, 0);
    bench.front.disconnect(id);
    bench.front.run_quantum(0);
    assert!(bench.front.is_drained());
}

/// Returns the file in the messages of a snapshot, after checking their lengths and the checksum.
fn snapshot_file(bytes: &[u8]) -> Vec<u8> {
    let (mut file, mut ends) = (Vec::new(), Vec::new());
    for message in messages(bytes) {
        let (mut fields, mut remaining) = (Fields::of(&message), 0);
        while let Some(field) = fields.field().unwrap() {
            match field {
                (2, value) => remaining = value.number().unwrap() as usize,
                (3, Value::Bytes(blob)) => file.extend(blob),
                _ => {}
            }
        }
        ends.push(file.len() + remaining);
    }
    let sum = file.split_off(file.len() - 32);
    assert_eq!(sum[..], Sha256::digest(&file)[..]);
    ends.pop();
    assert!(ends.iter().all(|end| *end == file.len()), "{ends:?}");
    file
}

/// Begins a snapshot in etcd's format, and runs its first turn.
fn begin_etcd_snapshot(bench: &mut Bench) -> ConnectionId {
    let id = bench.connect_http();
    bench.front.call(id, 1, Method::Snapshot, b"", 0);
    assert_eq!(bench.front.take_purge_hold(), Some(true));
    bench.front.at(0).step(FrontInput::PurgeHeld);
    bench.front.run_quantum(0);
    assert!(bench.pieces(id).is_empty(), "it takes several turns");
    id
}

#[test]
fn a_snapshot_in_etcds_format_takes_turns_and_shows_one_moment() {
    let mut bench = Bench::configured(|config| config.snapshot_format = Some(SnapshotFormat::Etcd));
    bench.publish_many(b'1');
    let id = begin_etcd_snapshot(&mut bench);
    // The store changes during both passes.
    bench.publish_many(b'2');
    bench.compact_at(3);
    let write = |bench: &mut Bench| bench.write(|write| write(b"later", Some(b"v")));
    let (bytes, ended) = bench.take_long(id, write);
    assert_eq!(ended, None);
    assert_eq!(bench.front.take_purge_hold(), Some(false));
    let file = EtcdFile::from_bytes(snapshot_file(&bytes)).unwrap();
    assert_eq!((file.summary().revision, file.summary().compacted), (2, -1));
    let mut pairs = Vec::new();
    file.events(&mut |event| pairs.push((event.key.to_vec(), event.value.stored().to_vec())))
        .unwrap();
    let expected = (0..PAIRS).map(|n| (key(n).to_vec(), vec![b'1'; VALUE]));
    assert!(pairs.into_iter().eq(expected));
}

#[test]
fn a_purge_ends_a_snapshot_in_etcds_format() {
    let mut bench = Bench::configured(|config| config.snapshot_format = Some(SnapshotFormat::Etcd));
    bench.publish_many(b'1');
    bench.publish_many(b'2');
    let id = begin_etcd_snapshot(&mut bench);
    bench.compact_at(3);
    bench.purge_up_to(4);
    let (bytes, ended) = bench.take_long(id, |_| {});
    assert!(bytes.is_empty());
    assert_eq!(ended.map(|status| status.code), Some(Code::Aborted));
}

#[test]
fn a_snapshot_waits_until_the_purge_is_held_and_lets_it_go() {
    let mut bench = Bench::new();
    bench.publish_many(b'1');
    let id = bench.connect_http();
    assert_eq!(bench.front.take_purge_hold(), None);
    bench.front.call(id, 1, Method::Snapshot, b"", 0);
    bench.front.run_quantum(0);
    assert!(bench.pieces(id).is_empty());
    assert_eq!(bench.front.take_purge_hold(), Some(true));
    assert_eq!(bench.front.take_purge_hold(), None);
    bench.front.at(0).step(FrontInput::PurgeHeld);
    // The response does not contain later writes.
    let (bytes, ended) = bench.take_long(id, |bench| bench.publish_many(b'2'));
    assert_eq!(ended, None);
    let file = snapshot_file(&bytes);
    let mut reader = SnapshotReader::open(&file[..]).unwrap();
    let mut events = 0;
    while reader.next_record().unwrap().is_some() {
        events += 1;
    }
    assert_eq!((events, reader.header().revision), (PAIRS, 2));
    assert_eq!(bench.front.take_purge_hold(), Some(false));

    // A cancelled snapshot releases the purge, too.
    bench.front.call(id, 2, Method::Snapshot, b"", 0);
    assert_eq!(bench.front.take_purge_hold(), Some(true));
    bench.front.end_call(id, 2);
    assert_eq!(bench.front.take_purge_hold(), Some(false));
    bench.front.at(0).step(FrontInput::PurgeHeld);
    bench.front.run_quantum(0);
    assert!(bench.front.is_drained());
}

#[test]
fn a_hash_takes_turns_and_keeps_the_purge_of_later_compactions_waiting() {
    let mut bench = Bench::new();
    bench.publish_many(b'1');
    let id = bench.connect_http();
    let hashing = |bench: &mut Bench| {
        std::iter::from_fn(|| bench.front.take_message()).find_map(|message| match message {
            FrontMessage::Hashing { oldest, .. } => Some(oldest),
            _ => None,
        })
    };
    let hash = |bench: &mut Bench, compacts: bool| {
        bench.front.call(id, 1, Method::HashKv, b"", 0);
        bench.front.run_quantum(0);
        assert!(bench.pieces(id).is_empty(), "it takes several turns");
        assert!(hashing(bench).is_some_and(|oldest| oldest.is_some()));
        if compacts {
            bench.compact_at(2);
        }
        let (bytes, ended) = bench.take_long(id, |_| {});
        assert_eq!(ended, None);
        assert_eq!(hashing(bench), Some(None));
        messages(&bytes).remove(0)
    };
    let before = hash(&mut bench, false);
    let across = hash(&mut bench, true);
    assert_eq!(across, before);
    assert_ne!(hash(&mut bench, false), across);
}

#[test]
fn the_health_does_not_depend_on_the_leader() {
    let mut bench = Bench::new();
    let id = bench.connect_http();
    let (serving, unknown) = ([8, 1], [8, 3]);
    bench.call(id, 1, Method::HealthWatch, b"");
    bench.call(id, 2, Method::HealthWatch, b"\x0a\x01x");
    bench.call(id, 3, Method::HealthCheck, b"");
    let expected = [(1, serving), (2, unknown), (3, serving)];
    let expected = expected.map(|(stream, message)| (stream, Ok(message.to_vec())));
    assert_eq!(bench.responses(id), expected);
    for leader in [7, 0] {
        bench.set_leader(leader);
        assert_eq!(bench.responses(id), []);
    }
}

/// Returns a front that leaves its slices to jobs, because it has a watch.
fn bench_with_jobs() -> Bench {
    let mut bench = Bench::new();
    bench.front.lend_slices_from(0);
    bench.publish_many(b'7');
    let mut watcher = bench.connect();
    watcher.watch(&mut bench, b"watched", 1);
    watcher.take(&mut bench);
    bench
}

fn end_jobs(bench: &mut Bench, jobs: Vec<SliceJob>) {
    for job in jobs {
        let slice = job.run(&bench.front.reader, bench.now_ns);
        bench.front.at(bench.now_ns).end_slice(slice);
    }
}

#[test]
fn jobs_read_a_long_answer_at_one_revision() {
    let answer = |mut bench: Bench| {
        let id = bench.connect_http();
        bench.front.call(id, 1, Method::Range, ALL, 0);
        bench.publish_many(b'8');
        let (bytes, ended) = bench.take_long(id, |_| {});
        assert_eq!(ended, None);
        bytes
    };
    let mut without_jobs = Bench::new();
    without_jobs.publish_many(b'7');
    assert!(answer(bench_with_jobs()) == answer(without_jobs));
}

#[test]
fn the_job_of_a_cancelled_range_does_not_continue_another_with_the_same_number() {
    let mut bench = bench_with_jobs();
    let mut reader = bench.connect();
    let begin = |bench: &mut Bench, reader: &mut Client| {
        ask_all(reader, 1);
        reader.send(bench);
        bench.front.run_quantum(0);
        bench.begin_slices()
    };
    let mut jobs = begin(&mut bench, &mut reader);
    let mut cancel = Vec::new();
    wire::encode_cancel(1, &mut cancel);
    bench.front.at(bench.now_ns).received(reader.id, &cancel);
    (0..2).for_each(|_| bench.front.run_quantum(0));
    assert_eq!(reader.take(&mut bench).len(), 1);

    bench.publish_many(b'8');
    jobs.extend(begin(&mut bench, &mut reader));
    assert_eq!(jobs.len(), 2);
    while !jobs.is_empty() {
        end_jobs(&mut bench, jobs);
        bench.front.run_quantum(0);
        jobs = bench.begin_slices();
    }
    assert_eq!(reader.take(&mut bench), [(1, all_of(b'8'))]);

    let jobs = begin(&mut bench, &mut reader);
    bench.front.disconnect(reader.id);
    end_jobs(&mut bench, jobs);
    assert_eq!(bench.front.clients.shared.budgets.used().buffered_bytes, 0);
    assert!(bench.front.router.store_mut().streams().is_empty());
}
