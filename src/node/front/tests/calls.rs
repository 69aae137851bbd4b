//! Calls of etcd's API at a front: admission, batches, barriers and limits are the same as for
//! native requests.

use super::*;
use crate::HttpVersion;
use quoin_etcd::pb::{Fields, Value};
use quoin_etcd::{Code, Method, Status, message};
use quoin_state::command::CommandKind;

/// The preface of an HTTP/2 client, and the beginning of a frame.
const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0";

impl Bench {
    /// Opens a connection that is detected as HTTP/2.
    pub(super) fn connect_http(&mut self) -> ConnectionId {
        let id = self.front.at(self.now_ns).connect(None).unwrap();
        self.front.at(self.now_ns).received(id, &GREETING[..9]);
        assert_eq!(self.front.socket_action(id), SocketAction::Open);
        self.front.at(self.now_ns).received(id, &GREETING[9..]);
        assert_eq!(
            self.front.socket_action(id),
            SocketAction::Http(HttpVersion::Two)
        );
        assert_eq!(self.front.take_preamble(id), GREETING);
        id
    }

    pub(super) fn call(&mut self, id: ConnectionId, stream: u64, method: Method, message: &[u8]) {
        self.front.call(id, stream, method, message, self.now_ns);
    }

    /// Takes the finished calls, and reports them as sent.
    pub(super) fn responses(&mut self, id: ConnectionId) -> Vec<(u64, Result<Vec<u8>, Status>)> {
        let responses = self.front.take_responses(id);
        self.front.at(self.now_ns).sent(id, responses.bytes.len());
        let mut rest = &responses.bytes[..];
        let mut begin = 0;
        let list = responses.list.into_iter().map(|answer| {
            let (bytes, more) = rest.split_at(answer.end - begin);
            (rest, begin) = (more, answer.end);
            let result = match answer.refused {
                Some(status) => {
                    assert!(bytes.is_empty());
                    Err(status)
                }
                None => Ok(unframed(bytes)),
            };
            (answer.stream, result)
        });
        list.collect()
    }
}

fn unframed(bytes: &[u8]) -> Vec<u8> {
    match message::parse(bytes, usize::MAX) {
        Ok(message::Parsed::Message {
            message, consumed, ..
        }) if consumed == bytes.len() => message.to_vec(),
        other => panic!("{other:?}"),
    }
}

/// A put of `key` (field 1).
fn put(key: u8) -> Vec<u8> {
    vec![0x0a, 1, key, 0x12, 2, b'v', b'v']
}

/// The expected response header: cluster 1, member 2, and a revision.
fn header(revision: u8) -> Vec<u8> {
    vec![0x0a, 6, 8, 1, 16, 2, 24, revision]
}

fn refused(code: Code, text: &'static str) -> Result<Vec<u8>, Status> {
    Err(Status::new(code, text))
}

#[test]
fn a_put_of_either_protocol_is_the_same_command() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    let mut native = bench.connect();
    bench.call(http, 7, Method::Put, &put(b'k'));
    let request = PutRequest::new(b"k", b"vv");
    native.raw.request(&Request::Put(request), 1).unwrap();
    native.send(&mut bench);
    let batches = bench.batches();
    assert_eq!(batches.len(), 1);
    let batch = Batch::decode(&batches[0].bytes).unwrap();
    let commands: Vec<_> = batch.commands().collect();
    assert_eq!(commands.len(), 2);
    assert_eq!(commands[0].kind, CommandKind::Put);
    assert_eq!(commands[0].body, commands[1].body);
    assert!(
        !bench.front.has_responses(http),
        "nothing is acknowledged yet"
    );
    bench.answer(&batches);
    assert!(bench.front.has_responses(http));
    assert_eq!(bench.responses(http), [(7, Ok(header(2)))]);
    assert_eq!(native.take(&mut bench), [(1, "put".to_owned())]);
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_range_is_answered_from_what_is_published() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    bench.publish(b"k", b"v");
    bench.call(http, 1, Method::Range, &[0x0a, 1, b'k']);
    bench.call(http, 2, Method::Range, &[0x0a, 1, b'x']);
    let kv = [0x12, 12, 0x0a, 1, b'k', 16, 2, 24, 2, 32, 1, 0x2a, 1, b'v'];
    let found = [&header(2)[..], &kv, &[32, 1]].concat();
    assert_eq!(bench.responses(http), [(1, Ok(found)), (2, Ok(header(2)))]);
}

#[test]
fn a_range_waits_for_its_barrier() {
    let mut bench = Bench::new();
    bench.set_local_reads(false);
    let http = bench.connect_http();
    bench.call(http, 1, Method::Range, &[0x0a, 1, b'k']);
    assert_eq!(bench.responses(http), []);
    let token = bench.front.take_barrier().unwrap();
    bench.call(http, 2, Method::Range, &[0x0a, 1, b'k']);
    let lost = bench.front.take_barrier().unwrap();
    bench.end_barrier(token, true);
    bench.end_barrier(lost, false);
    assert_eq!(
        bench.responses(http),
        [
            (1, Ok(header(1))),
            (2, refused(Code::Unavailable, "etcdserver: no leader"))
        ]
    );
    // A serializable read does not wait.
    bench.call(http, 3, Method::Range, &[0x0a, 1, b'k', 0x38, 1]);
    assert_eq!(bench.responses(http), [(3, Ok(header(1)))]);
}

#[test]
fn refusals_have_the_code_and_the_text_of_etcd() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    let mut ask = |method, message: &[u8]| {
        bench.call(http, 9, method, message);
        let responses = bench.responses(http);
        assert_eq!(responses.len(), 1);
        responses[0].1.clone()
    };
    let invalid = Code::InvalidArgument;
    let empty = refused(invalid, "etcdserver: key is not provided");
    assert_eq!(ask(Method::Put, b""), empty);
    assert_eq!(ask(Method::Range, &[0x28, 7]), empty);
    let sort = refused(invalid, "etcdserver: invalid sort option");
    assert_eq!(ask(Method::Range, &[0x0a, 1, b'k', 0x28, 7]), sort);
    let no_op = refused(invalid, "etcdserver: key not found");
    assert_eq!(ask(Method::Txn, &[0x12, 0]), no_op);
    let many = refused(invalid, "etcdserver: too many operations in txn request");
    assert_eq!(ask(Method::Txn, &[0x12, 0].repeat(129)), many);
    let future = refused(
        Code::OutOfRange,
        "etcdserver: mvcc: required revision is a future revision",
    );
    assert_eq!(ask(Method::Range, &[0x0a, 1, b'k', 0x20, 9]), future);
    let broken = refused(
        Code::Internal,
        "grpc: error unmarshalling request: proto: cannot parse invalid wire-format data",
    );
    assert_eq!(ask(Method::Put, &[0x0a, 9]), broken);
}

#[test]
fn a_call_without_an_answer_times_out() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    bench.call(http, 1, Method::Put, &put(b'k'));
    let batches = bench.batches();
    bench.later(REQUEST_LIMIT_MS + 100);
    let timeout = refused(Code::Unavailable, "etcdserver: request timed out");
    assert_eq!(bench.responses(http), [(1, timeout)]);
    bench.answer(&batches);
    assert_eq!(bench.responses(http), [], "the late answer reaches nobody");
}

#[test]
fn answers_count_until_they_have_left() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    let value = vec![b'v'; 1 << 20];
    bench.publish(b"k", &value);
    let mut calls = 0;
    while bench.front.can_accept_call(http) {
        bench.call(http, calls, Method::Range, &[0x0a, 1, b'k']);
        calls += 1;
        assert!(calls < 100, "the bound never comes");
    }
    assert_eq!(calls, (limits::STREAMED_BYTES_PER_CONNECTION >> 20) as u64);
    let responses = bench.front.take_responses(http);
    assert_eq!(responses.list.len() as u64, calls);
    assert!(!bench.front.can_accept_call(http), "taken is not sent");
    let total = responses.bytes.len();
    assert_eq!(bench.front.waiting().1, total);
    bench.front.at(0).sent(http, total);
    assert!(bench.front.can_accept_call(http));
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_call_that_stalls_keeps_its_watches_waiting_and_no_others() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    // A watch of `k` (field 1 of a request to create one).
    let create = [0x0a, 3, 0x0a, 1, b'k'];
    for stream in [1, 2] {
        bench.call(http, stream, Method::Watch, &create);
    }
    assert_eq!(bench.responses(http).len(), 2);
    let streams = |responses: Vec<(u64, Result<Vec<u8>, Status>)>| -> Vec<u64> {
        responses.into_iter().map(|(stream, _)| stream).collect()
    };
    let value = vec![b'v'; 100 << 10];
    bench.front.set_stalled(http, 1, true);
    for _ in 0..10 {
        bench.publish(b"k", &value);
        bench.deliver_events();
        assert_eq!(streams(bench.responses(http)), [2]);
    }
    // Bytes that wait for the client in one stream do not count against the others.
    bench.publish(b"k", &value);
    bench.deliver_events();
    let responses = bench.front.take_responses(http);
    let mut more = 0;
    for _ in 0..5 {
        let parts = crate::connections::output::Taken {
            bytes: responses.bytes.len(),
            blocked: responses.bytes.len(),
            blocked_events: responses.bytes.len(),
            unwatched: 0,
        };
        bench.front.replace_taken(http, parts);
        bench.publish(b"k", &value);
        bench.deliver_events();
        more += bench.responses(http).len();
    }
    assert_eq!(more, 5);
    bench.front.at(0).sent(http, responses.bytes.len());
    bench.front.set_stalled(http, 1, false);
    let mut bytes = 0;
    for _ in 0..30 {
        bench.deliver_events();
        for (stream, message) in bench.responses(http) {
            assert_eq!(stream, 1);
            bytes += message.unwrap().len();
        }
    }
    assert!(
        (16 * value.len()..17 * value.len()).contains(&bytes),
        "{bytes}"
    );
    // When a call ends, its watch ends, and no other.
    bench.front.end_call(http, 1);
    assert_eq!(bench.front.counts().watches, 1);
    bench.publish(b"k", b"v");
    bench.deliver_events();
    assert_eq!(streams(bench.responses(http)), [2]);
    bench.front.disconnect(http);
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_progress_request_is_answered_once_the_client_keeps_up() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    bench.publish(b"large", &vec![b'v'; 1 << 20]);
    // A watch of `k`, and a request for its progress.
    bench.call(http, 1, Method::Watch, &[0x0a, 3, 0x0a, 1, b'k']);
    assert_eq!(bench.responses(http).len(), 1);
    bench.call(http, 2, Method::Range, b"\x0a\x05large");
    let responses = bench.front.take_responses(http);
    // The response has been taken for the socket, but is not sent.
    bench.call(http, 1, Method::Watch, &[0x1a, 0]);
    bench.deliver_events();
    assert_eq!(bench.responses(http), []);
    bench.front.at(0).sent(http, responses.bytes.len());
    bench.deliver_events();
    let told = bench.responses(http);
    assert!(matches!(told[..], [(1, Ok(_))]), "{told:?}");
    bench.deliver_events();
    assert_eq!(bench.responses(http), [], "the response is sent once");
}

#[test]
fn all_parts_of_a_revision_but_the_last_say_that_more_follow() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    // Every key from `k` on; field 8 allows fragments.
    let create = [0x0a, 8, 0x0a, 1, b'k', 0x12, 1, 0, 0x40, 1];
    bench.call(http, 1, Method::Watch, &create);
    assert_eq!(bench.responses(http).len(), 1);
    let value = vec![1; 1 << 20];
    bench.write(|write| {
        for key in [b"k1", b"k2", b"k3"] {
            write(key, Some(&value));
        }
    });
    bench.deliver_events();
    let mut parts = Vec::new();
    for (_, message) in bench.responses(http) {
        let message = message.unwrap();
        let (mut more, mut events) = (false, 0);
        let mut fields = Fields::of(&message);
        while let Some((number, value)) = fields.field().unwrap() {
            match (number, value) {
                (7, Value::Varint(number)) => more = number == 1,
                (11, Value::Bytes(_)) => events += 1,
                _ => {}
            }
        }
        parts.push((events, more));
    }
    assert_eq!(parts, [(1, true), (1, true), (1, false)]);
}

#[test]
fn whoever_takes_no_answer_or_never_ends_a_message_is_closed() {
    let mut bench = Bench::new();
    let (stalled, slow, idle) = (
        bench.connect_http(),
        bench.connect_http(),
        bench.connect_http(),
    );
    bench.call(stalled, 1, Method::Range, &[0x0a, 1, b'k']);
    bench.front.set_partial_since(slow, Some(0));
    bench.later(limits::FRAME_DEADLINE_MS.max(limits::STALLED_READER_DEADLINE_MS) + 100);
    assert_eq!(bench.front.socket_action(stalled), SocketAction::Close);
    assert_eq!(bench.front.socket_action(slow), SocketAction::Close);
    assert_eq!(
        bench.front.socket_action(idle),
        SocketAction::Http(HttpVersion::Two)
    );
    bench.front.disconnect(stalled);
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_stop_refuses_new_calls_and_finishes_old_ones() {
    let mut bench = Bench::new();
    let http = bench.connect_http();
    bench.call(http, 1, Method::Put, &put(b'k'));
    let batches = bench.batches();
    bench.front.at(bench.now_ns).step(FrontInput::Stop);
    bench.call(http, 2, Method::Put, &put(b'k'));
    let stopped = refused(Code::Unavailable, "etcdserver: server stopped");
    assert_eq!(bench.responses(http), [(2, stopped)]);
    assert!(!bench.front.is_drained());
    assert_eq!(bench.front.socket_action(http), SocketAction::Open);
    bench.answer(&batches);
    assert_eq!(bench.responses(http), [(1, Ok(header(2)))]);
    assert!(bench.front.is_drained());
    assert_eq!(bench.front.socket_action(http), SocketAction::CloseWrite);
}
