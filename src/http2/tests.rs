//! Tests a session with frames that are built by hand, and an independent implementation of HPACK.

use crate::frame::*;
use crate::{ClosedWindow, Event, Fields, Session, Settings, fuzz};
use proptest::collection::vec;
use proptest::prelude::*;

const ONE: StreamId = StreamId(1);

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

struct Client {
    session: Session,
    fields: Fields,
    encoder: loona_hpack::Encoder<'static>,
}

impl Client {
    /// Connects with a window of 100 bytes for each response.
    fn connect() -> Client {
        let settings = Settings {
            streams_max: 10,
            list_bytes_max: 1_000,
        };
        let mut client = Client {
            session: Session::new(settings),
            fields: Fields::default(),
            encoder: loona_hpack::Encoder::new(),
        };
        client.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        client.send(&frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 100]));
        client.send(&frame(SETTINGS, ACK, 0, &[]));
        client.read();
        client
    }

    fn send<'b>(&mut self, mut bytes: &'b [u8]) -> Event<'b> {
        let event = self.session.receive(&mut bytes, &mut self.fields);
        assert!(bytes.is_empty());
        event.expect("a whole frame")
    }

    fn open(&mut self, stream: u32, value: &[u8]) {
        let block = self.encoder.encode([(&b"name"[..], value)]);
        let (stream, headers) = (
            StreamId(stream),
            frame(HEADERS, END_HEADERS, stream, &block),
        );
        assert_eq!(
            self.send(&headers),
            Event::Headers {
                stream,
                ends: false
            }
        );
    }

    /// Returns the kind, flags, stream and payload of each frame of the output.
    fn read(&mut self) -> Vec<(u8, u8, u32, Vec<u8>)> {
        let output = std::mem::take(self.session.output_mut());
        let (mut rest, mut frames) = (&output[..], Vec::new());
        while let Some(&[_, high, low, kind, flags, a, b, c, d]) = rest.split_off(..HEAD_BYTES) {
            let payload = rest.split_off(..usize::from(u16::from_be_bytes([high, low])));
            frames.push((
                kind,
                flags,
                u32::from_be_bytes([a, b, c, d]),
                payload.unwrap().to_vec(),
            ));
        }
        frames
    }
}

#[test]
fn a_response_is_sent_as_far_as_the_windows_allow() {
    let mut client = Client::connect();
    client.open(1, b"any value");
    assert_eq!(client.fields.get("name"), Some(&b"any value"[..]));
    let body = [7; 70_000];
    client
        .session
        .send_headers(ONE, &[(b":status", b"200")], false);
    assert_eq!(client.session.send_data(ONE, &body, true), Ok(100));
    assert_eq!(
        client.session.send_data(ONE, &body, true),
        Err(ClosedWindow::Stream)
    );
    let expected = [
        (HEADERS, END_HEADERS, 1, vec![0x88]),
        (DATA, 0, 1, vec![7; 100]),
    ];
    assert_eq!(client.read(), expected);

    let update = frame(WINDOW_UPDATE, 0, 1, &100_000_u32.to_be_bytes());
    assert_eq!(client.send(&update), Event::WindowOpened(ONE));
    let sent = std::iter::from_fn(|| client.session.send_data(ONE, &body, true).ok());
    assert_eq!(Vec::from_iter(sent), [16_384, 16_384, 16_384, 16_283]);
    assert_eq!(
        client.session.send_data(ONE, b"", true),
        Err(ClosedWindow::Connection)
    );
    client.read();
    client.send(&frame(WINDOW_UPDATE, 0, 0, &3_u32.to_be_bytes()));
    assert_eq!(client.session.send_data(ONE, b"end", true), Ok(3));
    assert_eq!(client.read(), [(DATA, END_STREAM, 1, b"end".to_vec())]);
}

#[test]
fn a_window_is_extended_once_half_of_the_wanted_bytes_are_missing() {
    let mut client = Client::connect();
    client.open(1, b"");
    let padded = frame(DATA, PADDED, 1, &[&[2][..], &[7; 397], &[0, 0]].concat());
    let (stream, payload) = (ONE, &[7; 397][..]);
    assert_eq!(
        client.send(&padded),
        Event::Data {
            stream,
            payload,
            ends: false
        }
    );
    client.session.open_window(ONE, 130_000);
    client.session.open_connection_window(130_000);
    assert_eq!(client.read(), []);
    client.session.open_window(ONE, 200_000);
    client.session.open_connection_window(200_000);
    let increment = (200_000 - 65_535 + 400_u32).to_be_bytes().to_vec();
    let expected = [1, 0].map(|stream| (WINDOW_UPDATE, 0, stream, increment.clone()));
    assert_eq!(client.read(), expected);
}

#[test]
fn the_error_of_a_stream_resets_only_that_stream() {
    let ended = frame(DATA, END_STREAM, 1, &[]);
    let late = |frame: Vec<u8>| vec![ended.clone(), frame];
    let update = |bytes: u32| vec![frame(WINDOW_UPDATE, 0, 1, &bytes.to_be_bytes())];
    for (frames, code) in [
        (late(frame(DATA, 0, 1, b"late")), 5),
        (late(frame(HEADERS, END_HEADERS | END_STREAM, 1, &[])), 5),
        (vec![frame(HEADERS, END_HEADERS, 1, &[])], 1),
        (
            vec![frame(HEADERS, END_HEADERS | END_STREAM, 1, &[0x83])],
            1,
        ),
        (vec![frame(DATA, 0, 1, &[7; 16_384]); 4], 3),
        (update(0), 1),
        (update(NUMBER_MAX), 3),
        (vec![frame(PRIORITY, 0, 1, b"four")], 6),
    ] {
        let mut client = Client::connect();
        client.open(1, b"");
        let events = Vec::from_iter(frames.iter().map(|frame| client.send(frame)));
        assert_eq!(events.last(), Some(&Event::Reset(ONE)));
        assert_eq!(client.read(), [(RST_STREAM, 0, 1, vec![0, 0, 0, code])]);
        client.open(3, b"");
    }
}

#[test]
fn a_stream_beyond_the_limit_is_refused() {
    let mut client = Client::connect();
    (1..20).step_by(2).for_each(|id| client.open(id, b""));
    client.send(&frame(HEADERS, END_HEADERS, 21, &[0x83]));
    assert_eq!(client.read(), [(RST_STREAM, 0, 21, vec![0, 0, 0, 7])]);
    client.session.reset(ONE, ErrorCode::Cancel);
    client.open(23, b"");
}

#[test]
fn long_fields_of_a_response_take_several_frames() {
    let mut client = Client::connect();
    client.open(1, b"");
    let fields = [(b"name".to_vec(), vec![0xff; 40_000])];
    let borrowed = [(&fields[0].0[..], &fields[0].1[..])];
    client.session.send_headers(ONE, &borrowed, true);
    let frames = client.read();
    assert_eq!(
        Vec::from_iter(frames.iter().map(|it| (it.0, it.1))),
        [
            (HEADERS, END_STREAM),
            (CONTINUATION, 0),
            (CONTINUATION, END_HEADERS)
        ]
    );
    let block = Vec::from_iter(frames.into_iter().flat_map(|it| it.3));
    assert_eq!(loona_hpack::Decoder::new().decode(&block).unwrap(), fields);
}

#[test]
fn no_number_of_lawful_frames_ends_a_session() {
    let mut client = Client::connect();
    let unknown_settings = [0x77; 600];
    for stream in (1..20_000).step_by(2) {
        client.open(stream, b"");
        client.send(&frame(DATA, 0, stream, &[]));
        client
            .session
            .reset(StreamId(stream), ErrorCode::RefusedStream);
        for (kind, stream, payload) in [
            (DATA, stream, &[7; 100][..]),
            (RST_STREAM, stream, &[0, 0, 0, 8]),
            (SETTINGS, 0, &unknown_settings),
            (0x77, 0, b"unknown"),
        ] {
            client.send(&frame(kind, 0, stream, payload));
        }
    }
    assert!(!client.session.has_ended());
}

#[test]
fn a_header_block_is_decoded_when_it_is_complete_and_has_a_limit() {
    let mut client = Client::connect();
    let block = client.encoder.encode([(&b"name"[..], &[b'v'; 965][..])]);
    let parts = block.chunks(1).map(|byte| frame(CONTINUATION, 0, 1, byte));
    let mut bytes = [frame(HEADERS, 0, 1, &[]), parts.flatten().collect()].concat();
    assert_eq!(
        client.session.receive(&mut &bytes[..], &mut client.fields),
        None
    );
    assert_eq!(client.session.missing_bytes(&bytes), HEAD_BYTES);
    bytes.extend(frame(CONTINUATION, END_HEADERS, 1, &[]));
    client.send(&bytes);
    assert!(client.fields.is_too_large());
    client.open(3, &[b'v'; 964]);
    assert!(!client.fields.is_too_large());

    let endless = [
        frame(HEADERS, 0, 5, &[]),
        frame(CONTINUATION, 0, 5, &[]).repeat(8_000),
    ]
    .concat();
    assert_eq!(
        client
            .session
            .receive(&mut &endless[..], &mut client.fields),
        None
    );
    assert!(client.session.has_ended());
    assert_eq!(
        client.read(),
        [(GOAWAY, 0, 0, vec![0, 0, 0, 3, 0, 0, 0, 11])]
    );
}

#[test]
fn a_shutdown_lets_the_open_streams_end() {
    let mut client = Client::connect();
    client.session.announce_shutdown();
    client.session.send_ping(*b"shutdown");
    assert_eq!(
        Vec::from_iter(client.read().iter().map(|it| it.0)),
        [GOAWAY, PING]
    );
    client.open(1, b"");
    assert_eq!(
        client.send(&frame(PING, ACK, 0, b"shutdown")),
        Event::Pong(*b"shutdown")
    );
    client.session.shut_down();
    assert_eq!(
        client.send(&frame(HEADERS, END_HEADERS | END_STREAM, 3, &[])),
        Event::Handled
    );
    assert!(!client.session.has_ended());
    client.session.reset(ONE, ErrorCode::NoError);
    assert!(client.session.has_ended());
}

fn any_frame() -> impl Strategy<Value = Vec<u8>> {
    let stream = || (0..4_u32).prop_map(|at| 2 * at + 1);
    prop_oneof![
        6 => (stream(), 0..2_u8).prop_map(|(id, ends)| frame(HEADERS, END_HEADERS | ends, id, &[0x83])),
        4 => (stream(), 0..400_usize).prop_map(|(id, length)| frame(DATA, 0, id, &vec![0; length])),
        2 => (0..4_u32, 1..99_999_u32).prop_map(|(id, more)| frame(WINDOW_UPDATE, 0, id, &more.to_be_bytes())),
        2 => any::<u8>().prop_map(|window| frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, window])),
        1 => (0..10_u8, any::<u8>(), 0..4_u32, vec(any::<u8>(), 0..12))
            .prop_map(|(kind, flags, id, payload)| frame(kind, flags, id, &payload)),
    ]
}

proptest! {
    #[test]
    fn random_sessions_keep_their_invariants(choices in any::<[u8; 17]>(), frames in vec(any_frame(), 0..20)) {
        fuzz::fuzz_session(&[choices.to_vec(), frames.concat()].concat());
    }
}
