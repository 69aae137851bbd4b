//! Tests watch streams over HTTP/2 whose client stops reading, or abandons them.

use super::raw::{
    COMPACT, PUT, WATCH, call, connect_with, expect_ok, field, fields, framed, open, put, request,
    run,
};
use super::{start, start_with};
use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};

/// Returns a request to watch everything: key and range end are both a single zero byte.
pub fn watch_all(start_revision: u8) -> Vec<u8> {
    let create = [field(1, b"\0"), field(2, b"\0"), vec![24, start_revision]].concat();
    framed(&field(1, &create))
}

/// A watch stream, seen from the client.
pub struct WatchCall {
    pub body: RecvStream,
    requests: SendStream<Bytes>,
    kept: Vec<u8>,
    trailers: Option<http::HeaderMap>,
}

impl WatchCall {
    pub async fn open(client: &SendRequest<Bytes>, message: Vec<u8>) -> WatchCall {
        WatchCall::begin(client, request(WATCH), message).await
    }

    /// Begins any stream with a message.
    pub async fn begin(
        client: &SendRequest<Bytes>,
        request: http::request::Builder,
        message: Vec<u8>,
    ) -> WatchCall {
        let (response, mut requests) = open(client, request).await;
        requests.send_data(message.into(), false).expect("open");
        WatchCall {
            body: response.await.expect("headers").into_body(),
            requests,
            kept: Vec::new(),
            trailers: None,
        }
    }

    /// Receives the next message.
    pub async fn message(&mut self) -> Vec<u8> {
        loop {
            if let Some(prefix) = self.kept.first_chunk::<5>() {
                let [_, length @ ..] = *prefix;
                let end = 5 + u32::from_be_bytes(length) as usize;
                if self.kept.len() >= end {
                    let message = self.kept[5..end].to_vec();
                    self.kept.drain(..end);
                    return message;
                }
            }
            let chunk = self.body.data().await.expect("it goes on").expect("open");
            let _ = self.body.flow_control().release_capacity(chunk.len());
            self.kept.extend_from_slice(&chunk);
        }
    }

    /// Returns the status and message at the end of the stream; no other message may precede it.
    pub async fn end(&mut self) -> (Option<&str>, Option<&str>) {
        assert!(self.body.data().await.is_none() && self.kept.is_empty());
        let trailers = self.body.trailers().await.expect("open");
        let trailers = self.trailers.insert(trailers.expect("trailers"));
        let of = |name: &str| trailers.get(name).and_then(|value| value.to_str().ok());
        (of("grpc-status"), of("grpc-message"))
    }

    /// Receives events until a revision has arrived; returns the revisions of the events.
    pub async fn read_events_until(&mut self, last: u64) -> Vec<u64> {
        let mut revisions = Vec::new();
        while revisions.last() != Some(&last) {
            let message = self.message().await;
            revisions.extend(fields(&message).filter_map(|(number, event)| {
                let (_, pair) = fields(event.bytes()?).find(|(number, _)| *number == 2)?;
                let (_, revision) = fields(pair.bytes()?).find(|(number, _)| *number == 3)?;
                (number == 11).then_some(revision.number()?)
            }));
        }
        revisions
    }
}

pub fn wide_open() -> Builder {
    let mut builder = Builder::new();
    builder
        .initial_window_size(64 << 10)
        .initial_connection_window_size(64 << 20);
    builder
}

#[test]
fn a_watch_stream_that_stands_still_holds_up_no_other() {
    let server = start();
    run(async {
        let (client, _) = connect_with(server.address, &wide_open()).await;
        let mut stalled = WatchCall::open(&client, watch_all(0)).await;
        let mut other = WatchCall::open(&client, watch_all(0)).await;
        let value = vec![b'v'; 40_000];
        let first = stalled.message().await;
        assert!(first.ends_with(&[24, 1]), "created: {first:?}");
        // Far more than a stream's window, and more than the server buffers for a connection.
        for n in 0..200u8 {
            let key = [b'k', n];
            expect_ok(&call(&client, PUT, put(&key, &value)).await);
        }
        let all: Vec<u64> = (2..=201).collect();
        assert_eq!(other.read_events_until(201).await, all);
        let mut late = WatchCall::open(&client, watch_all(100)).await;
        assert_eq!(late.read_events_until(201).await, all[98..]);
        // When the stalled stream is read again, it delivers all events, without a gap.
        assert_eq!(stalled.read_events_until(201).await, all);
        expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
        assert_eq!(stalled.read_events_until(202).await, [202]);
        assert_eq!(other.read_events_until(202).await, [202]);
    });
}

#[test]
fn a_watch_stream_that_stood_still_too_long_is_told_of_the_compaction() {
    let server = start();
    run(async {
        let (client, _) = connect_with(server.address, &wide_open()).await;
        let mut stalled = WatchCall::open(&client, watch_all(0)).await;
        let value = vec![b'v'; 40_000];
        for _ in 0..50 {
            expect_ok(&call(&client, PUT, put(b"k", &value)).await);
        }
        // It is physical, because a watch that has been live reads on until its events are purged.
        let compact = framed(&[8, 40, 16, 1]);
        expect_ok(&call(&client, COMPACT, compact).await);
        let mut revisions = Vec::new();
        let compacted = loop {
            let message = stalled.message().await;
            if let Some((_, revision)) = fields(&message).find(|(number, _)| *number == 5) {
                break revision.number();
            }
            revisions.extend(
                fields(&message)
                    .filter(|(number, _)| *number == 11)
                    .map(|_| ()),
            );
        };
        assert_eq!(compacted, Some(40));
        assert!((1..20).contains(&revisions.len()), "{}", revisions.len());
    });
}

#[test]
fn streams_that_stand_still_cost_little_memory() {
    let server = start();
    run(async {
        let (client, _) = connect_with(server.address, &wide_open()).await;
        let mut stalled = Vec::new();
        for _ in 0..500 {
            stalled.push(WatchCall::open(&client, watch_all(0)).await);
        }
        let value = vec![b'v'; 20_000];
        let before = server.resident_kib();
        let mut other = WatchCall::open(&client, watch_all(0)).await;
        for _ in 0..100 {
            expect_ok(&call(&client, PUT, put(b"k", &value)).await);
        }
        assert_eq!(other.read_events_until(101).await.len(), 100);
        // Each stalled stream would use 2 MB if its events were queued, 1 GB in total.
        let grown = server.resident_kib().saturating_sub(before);
        assert!(grown < 64 << 10, "memory grew by {grown} KiB");
        let all: Vec<u64> = (2..=101).collect();
        for mut stream in stalled.drain(..20) {
            assert_eq!(stream.read_events_until(101).await, all);
        }
    });
}

/// With these tokens, each stream counts as 16 calls. Only both connections together make the front ration its calls.
#[test]
fn half_closed_streams_give_their_places_to_another_connection() {
    let server = start_with(&["--fronts=1"]);
    let (token, cancel) = ("t".repeat(15 << 10), framed(&field(2, &[])));
    let requests = [watch_all(0), cancel].concat();
    run(async {
        let mut connections = Vec::new();
        for count in [28_600, 200] {
            let (client, _) = connect_with(server.address, &wide_open()).await;
            let mut streams = Vec::new();
            for _ in 0..count {
                let request = request(WATCH).header("token", &token);
                let mut stream = WatchCall::begin(&client, request, requests.clone()).await;
                let _created_and_cancelled = (stream.message().await, stream.message().await);
                let closed = stream.requests.send_data(Bytes::new(), true);
                closed.expect("it is open");
                streams.push(stream);
            }
            connections.push(streams);
        }
        assert_eq!(connections[0][0].end().await.0, Some("14"));
    });
}
