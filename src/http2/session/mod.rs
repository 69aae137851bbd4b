//! One connection: its streams and their windows, and each frame that the caller asks for as bytes. `receiving` turns
//! the client's bytes into events.

mod receiving;

pub use receiving::Event;

use crate::frame::{
    self, CONNECTION, ErrorCode, FRAME_BYTES_MAX, HEAD_BYTES, Head, INITIAL_WINDOW_BYTES,
    NUMBER_MAX, StreamId,
};
use crate::framing::Framing;
use crate::hpack::{Decoder, Encoder};
use std::collections::BTreeMap;

/// What a server announces to its client.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The most streams at a time. Further ones are refused.
    pub streams_max: u32,
    /// The largest list of fields; see [`Fields::is_too_large`](crate::Fields::is_too_large).
    pub list_bytes_max: u32,
}

/// The flow-control window that keeps the server from sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClosedWindow {
    /// That of the stream.
    Stream,
    /// That of the connection.
    Connection,
}

/// How far a session is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    AwaitsPreface,
    AwaitsSettings,
    Open,
    /// Only the open streams continue.
    ShutDown,
    Failed,
}

#[derive(Debug)]
struct Stream {
    /// By how much the window for sending exceeds the client's initial one. So new settings change no stream.
    send_credit: i64,
    receive_window: i64,
    has_request_ended: bool,
}

/// The server's side of a connection. Frames for a stream that has ended are dropped.
#[derive(Debug)]
pub struct Session {
    settings: Settings,
    stage: Stage,
    framing: Framing,
    decoder: Decoder,
    encoder: Encoder,
    /// The client chooses the ids, so it could make them collide in a hash table. A tree also shrinks after a burst.
    streams: BTreeMap<StreamId, Stream>,
    last_stream: StreamId,
    /// The window for sending with which the client lets each stream begin.
    initial_send_window: i64,
    send_window: i64,
    receive_window: i64,
    output: Vec<u8>,
}

impl Session {
    /// Creates a session, whose output begins with these settings.
    pub fn new(settings: Settings) -> Session {
        let mut session = Session {
            settings,
            stage: Stage::AwaitsPreface,
            framing: Framing::default(),
            decoder: Decoder::new(),
            encoder: Encoder::new(),
            streams: BTreeMap::new(),
            last_stream: CONNECTION,
            initial_send_window: INITIAL_WINDOW_BYTES as i64,
            send_window: INITIAL_WINDOW_BYTES as i64,
            receive_window: INITIAL_WINDOW_BYTES as i64,
            output: Vec::new(),
        };
        let payload = [
            (frame::MAX_CONCURRENT_STREAMS, settings.streams_max),
            (frame::MAX_HEADER_LIST_SIZE, settings.list_bytes_max),
        ]
        .map(|(name, value)| [&name.to_be_bytes()[..], &value.to_be_bytes()].concat());
        session.write(frame::SETTINGS, 0, CONNECTION, &payload.concat());
        session
    }

    /// Returns the encoded frames. The caller removes those that it has sent, and may replace an empty buffer.
    pub fn output_mut(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }

    /// Returns the encoded frames.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// Returns whether the client has made an error, or no stream is left after [`Session::shut_down`].
    pub fn has_ended(&self) -> bool {
        self.stage == Stage::Failed || self.stage == Stage::ShutDown && self.streams.is_empty()
    }

    fn write(&mut self, kind: u8, flags: u8, stream: StreamId, payload: &[u8]) {
        if self.stage != Stage::Failed {
            let head = Head {
                payload_bytes: payload.len(),
                kind,
                flags,
                stream,
            };
            self.output.extend_from_slice(&head.to_bytes());
            self.output.extend_from_slice(payload);
        }
    }

    // ---- windows for receiving

    /// Lets the client send `bytes` more on a stream, unless it still may send over half as much.
    pub fn open_window(&mut self, stream: StreamId, bytes: usize) {
        let open = self.streams.get_mut(&stream);
        if let Some(increment) = open.and_then(|it| extend(&mut it.receive_window, bytes)) {
            self.write(frame::WINDOW_UPDATE, 0, stream, &increment.to_be_bytes());
        }
    }

    /// Like [`Session::open_window`], for all streams together.
    pub fn open_connection_window(&mut self, bytes: usize) {
        if let Some(increment) = extend(&mut self.receive_window, bytes) {
            let payload = increment.to_be_bytes();
            self.write(frame::WINDOW_UPDATE, 0, CONNECTION, &payload);
        }
    }

    // ---- responses

    /// Sends the head or the trailers of a response. If the response `ends` before its request, the stream stays open
    /// until [`Session::reset`].
    pub fn send_headers(&mut self, stream: StreamId, fields: &[(&[u8], &[u8])], ends: bool) {
        if !self.streams.contains_key(&stream) || self.stage == Stage::Failed {
            return;
        }
        let start = self.output.len();
        self.output.extend_from_slice(&[0; HEAD_BYTES]);
        self.encoder.encode(fields, &mut self.output);
        let payload_bytes = (self.output.len() - start - HEAD_BYTES).min(FRAME_BYTES_MAX);
        let rest = self.output.split_off(start + HEAD_BYTES + payload_bytes);
        let head = Head {
            payload_bytes,
            kind: frame::HEADERS,
            flags: flag(frame::END_STREAM, ends) | flag(frame::END_HEADERS, rest.is_empty()),
            stream,
        };
        self.output[start..][..HEAD_BYTES].copy_from_slice(&head.to_bytes());
        let mut parts = rest.chunks(FRAME_BYTES_MAX);
        while let Some(part) = parts.next() {
            let flags = flag(frame::END_HEADERS, parts.len() == 0);
            self.write(frame::CONTINUATION, flags, stream, part);
        }
        if ends {
            self.end_response(stream);
        }
    }

    /// Returns whether the session goes on, and its window lets the server send a part of any body.
    pub fn can_send_data(&self) -> bool {
        self.send_window > 0 && !self.has_ended()
    }

    /// Sends one frame with as many of `bytes` as it and the windows allow, and returns their number. If that is all
    /// and `ends` is set, the response is complete. Even an empty frame needs open windows.
    pub fn send_data(
        &mut self,
        stream: StreamId,
        bytes: &[u8],
        ends: bool,
    ) -> Result<usize, ClosedWindow> {
        let Some(open) = self.streams.get_mut(&stream) else {
            return Ok(bytes.len());
        };
        let window = match (
            self.initial_send_window + open.send_credit,
            self.send_window,
        ) {
            (..=0, _) => return Err(ClosedWindow::Stream),
            (_, 0) => return Err(ClosedWindow::Connection),
            (of_stream, of_connection) => of_stream.min(of_connection) as usize,
        };
        let count = bytes.len().min(window).min(FRAME_BYTES_MAX);
        open.send_credit -= count as i64;
        self.send_window -= count as i64;
        let ends = ends && count == bytes.len();
        let flags = flag(frame::END_STREAM, ends);
        self.write(frame::DATA, flags, stream, &bytes[..count]);
        if ends {
            self.end_response(stream);
        }
        Ok(count)
    }

    fn end_response(&mut self, stream: StreamId) {
        if self.streams[&stream].has_request_ended {
            self.streams.remove(&stream);
        }
    }

    /// Closes a stream, if it is open. Its later frames are ignored.
    pub fn reset(&mut self, stream: StreamId, code: ErrorCode) {
        if self.streams.remove(&stream).is_some() {
            self.write(frame::RST_STREAM, 0, stream, &(code as u32).to_be_bytes());
        }
    }

    // ---- the connection

    /// Asks the client for an [`Event::Pong`] with this payload.
    pub fn send_ping(&mut self, payload: [u8; 8]) {
        self.write(frame::PING, 0, CONNECTION, &payload);
    }

    /// Answers [`Event::Ping`].
    pub fn send_pong(&mut self, payload: [u8; 8]) {
        self.write(frame::PING, frame::ACK, CONNECTION, &payload);
    }

    /// Asks the client to open no further streams. Once it has answered a later ping, none is on its way.
    pub fn announce_shutdown(&mut self) {
        self.go_away(StreamId(NUMBER_MAX), ErrorCode::NoError);
    }

    /// Accepts no further streams. The session ends with the last open one.
    pub fn shut_down(&mut self) {
        self.go_away(self.last_stream, ErrorCode::NoError);
        if self.stage != Stage::Failed {
            self.stage = Stage::ShutDown;
        }
    }

    /// Ends the session with all its streams.
    fn fail(&mut self, code: ErrorCode) {
        self.go_away(self.last_stream, code);
        self.stage = Stage::Failed;
    }

    fn go_away(&mut self, last: StreamId, code: ErrorCode) {
        let payload = [last.0, code as u32].map(u32::to_be_bytes);
        self.write(frame::GOAWAY, 0, CONNECTION, payload.as_flattened());
    }
}

/// Raises a window to `bytes` if at most half of that is left; returns the increment.
fn extend(window: &mut i64, bytes: usize) -> Option<u32> {
    let wanted = bytes.min(NUMBER_MAX as usize) as i64;
    (*window <= wanted / 2 && *window < wanted)
        .then(|| (wanted - std::mem::replace(window, wanted)) as u32)
}

fn flag(flag: u8, is_set: bool) -> u8 {
    if is_set { flag } else { 0 }
}
