//! Tests watch streams over HTTP/2 whose client stops reading, or abandons them.

use super::raw::{
    COMPACT, Call, Client, PUT, Response, WATCH, Windows, call, connect_with, expect_ok, field,
    fields, framed, open, put, request, run,
};
use super::{start, start_with};

/// The connection's window is so wide that a stream which is not read blocks no other.
pub const WIDE_OPEN: Windows = Windows {
    stream: 64 << 10,
    connection: 64 << 20,
};

/// Returns a request to watch everything: key and range end are both a single zero byte.
pub fn watch_all(start_revision: u8) -> Vec<u8> {
    let create = [field(1, b"\0"), field(2, b"\0"), vec![24, start_revision]].concat();
    framed(&field(1, &create))
}

/// A watch stream, seen from the client.
pub struct WatchCall {
    pub call: Call,
}

impl WatchCall {
    pub async fn open(client: &Client, message: Vec<u8>) -> WatchCall {
        WatchCall::begin(client, request(WATCH), message).await
    }

    /// Begins any stream with a message.
    pub async fn begin(
        client: &Client,
        request: http::request::Builder,
        message: Vec<u8>,
    ) -> WatchCall {
        let mut call = open(client, request).await;
        call.send(message).expect("open");
        call.head().await.expect("headers");
        WatchCall { call }
    }

    /// Receives the next message.
    pub async fn message(&mut self) -> Vec<u8> {
        self.call.message().await.expect("it goes on")
    }

    /// Returns the end of the stream; no other message may precede it.
    pub async fn end(&mut self) -> Response {
        let end = self.call.finish().await.expect("an end");
        assert!(end.bytes.is_empty(), "{end:?}");
        end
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

#[test]
fn a_watch_stream_that_stands_still_holds_up_no_other() {
    let server = start();
    run(async {
        let (client, _) = connect_with(server.address, WIDE_OPEN).await;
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
        let (client, _) = connect_with(server.address, WIDE_OPEN).await;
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
        let (client, _) = connect_with(server.address, WIDE_OPEN).await;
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
            let (client, _) = connect_with(server.address, WIDE_OPEN).await;
            let mut streams = Vec::new();
            for _ in 0..count {
                let request = request(WATCH).header("token", &token);
                let mut stream = WatchCall::begin(&client, request, requests.clone()).await;
                let _created_and_cancelled = (stream.message().await, stream.message().await);
                stream.call.send_last(Vec::new()).expect("it is open");
                streams.push(stream);
            }
            connections.push(streams);
        }
        let oldest = connections[0][0].end().await;
        assert_eq!(oldest.status.as_deref(), Some("14"));
    });
}
